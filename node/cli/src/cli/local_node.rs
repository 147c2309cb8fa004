//! Finds the node on this host, and connects to its admin socket.
//!
//! The socket has all rights. So only commands that change nothing use it unasked, and the others need `--server unix:DIR`.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde_json::{Map, Value};
use tokio::time::timeout;
use wardlock_client::{Client, internal::variable, raw::Dialer};
use wardlock_node::admin_socket::AdminSocket;

use super::{connect::TIMEOUT, text_file};
use crate::common::failure::Failure;

/// The configuration file of an installed node.
pub(super) const DEFAULT_CONFIG: &str = "/etc/wardlock/wardlock.toml";
/// The maximum size of a file with settings.
pub(super) const FILE_BYTES: usize = 1 << 20;

/// The data directory of the node that the environment names, or else of the installed one.
pub(super) fn data_dir() -> Option<PathBuf> {
    let configured = || {
        let file = variable("WARDLOCK_CONFIG").map_or_else(|| DEFAULT_CONFIG.into(), PathBuf::from);
        Some(PathBuf::from(read_config(&file).ok()?.get("data_dir")?.as_str()?))
    };
    // The package also installs a configuration file on hosts that never run a node.
    variable("WARDLOCK_DATA_DIR").map(PathBuf::from).or_else(configured).filter(|dir| dir.is_dir())
}

/// Reads a configuration file without checking its keys, because the node may be of another release.
pub(super) fn read_config(path: &Path) -> Result<Map<String, Value>, String> {
    let text = text_file::read(path, FILE_BYTES).map_err(|failure| failure.message)?;
    // The later lines of the error quote the file.
    toml::from_str(&text).map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
}

/// Connects to the admin socket in a data directory.
pub(super) async fn connect(dir: &Path) -> Result<Client, Failure> {
    let open = async {
        let socket = AdminSocket::open(dir).await?;
        let node = socket.connect_seed("").await.map_err(io::Error::other)?;
        io::Result::Ok((socket, node))
    };
    let opened = timeout(TIMEOUT, open).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let (socket, node) = opened.map_err(|error| {
        let advice = match error.kind() {
            // The node hangs up on other users.
            io::ErrorKind::PermissionDenied | io::ErrorKind::UnexpectedEof => {
                "only root and the node's user may use it, so try sudo"
            }
            io::ErrorKind::ConnectionRefused => "the node is not running",
            io::ErrorKind::TimedOut => "the node does not respond",
            _ => "check that a node runs in this directory",
        };
        Failure::error(format!("cannot open the admin socket in {}: {error}; {advice}", dir.display()))
    })?;
    let client = Client::with_dialer(Arc::new(socket), [dir.to_string_lossy()]);
    let Err(error) = client.ready(TIMEOUT).await else { return Ok(client) };
    let why = client.admin().node_health(node, TIMEOUT).await.ok().and_then(|health| health.not_ready);
    Err(Failure::error(why.map_or_else(|| error.to_string(), |why| format!("node {node} is not ready: {why}"))))
}
