//! Connects to the cluster that `--server` names.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use parking_lot::Mutex;
use wardlock_client::{Client, ConnectError, DiscoverError, internal};
use wardlock_link::tls::Identity;
use wardlock_node::{disk::identity::DataDir, error_chain::chain};
use wardlock_protocol::{Metadata, limits};
use wardlock_wire::access::BEARER_BYTES;

use super::{local_node, status_line::with_status_line, text_file};
use crate::common::{
    failure::Failure,
    log,
    output::{self, Format},
};

/// How long one call to the cluster may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The gateway of `wardlock dev`.
const DEFAULT_SERVER: &str = "http://127.0.0.1:7400";

/// The heading of the flags that all client commands share.
const HEADING: &str = "Global options";

const TOKEN_IS_NOT_ENOUGH: &str =
    "; this command needs a client certificate even with a bearer token, but the HTTP API takes the token alone";

/// The cluster, and the output format.
#[derive(Args, Clone, Debug)]
pub(crate) struct Server {
    /// URLs of gateways (`http://HOST:PORT` or `https://HOST:PORT,…`), QUIC addresses of one or more nodes
    /// (`HOST:PORT,HOST:PORT`), or the admin socket in a node's data directory (`unix:DIR`, for root and the node's
    /// user). Where UDP is blocked, give a gateway: commands then reach the nodes through it, over TCP. [default:
    /// http://127.0.0.1:7400]
    #[arg(long, env = "WARDLOCK_SERVER", value_name = "ADDRESS", global = true, help_heading = HEADING)]
    #[allow(rustdoc::bare_urls, reason = "this is the flag's help")]
    server: Option<String>,

    /// Directory with `ca.pem`, `client.pem` and `client.key`. [default: the one that a local gateway advertises]
    #[arg(long, env = "WARDLOCK_CERTS", value_name = "DIR", global = true, help_heading = HEADING)]
    certs: Option<PathBuf>,

    /// File with a bearer token or JWT, whose identity replaces that of the certificate. The file is reloaded every
    /// second, so you can rotate it while a command runs.
    #[arg(long, env = "WARDLOCK_TOKEN_FILE", value_name = "FILE", global = true, help_heading = HEADING)]
    token_file: Option<PathBuf>,

    /// Expected cluster name; nodes of another cluster are rejected. [default: the name that the server reports]
    #[arg(long, env = "WARDLOCK_CLUSTER", value_name = "NAME", global = true, help_heading = HEADING)]
    pub(crate) cluster: Option<String>,

    /// Output format.
    #[arg(short, long, env = "WARDLOCK_OUTPUT", value_name = "FORMAT", value_enum, default_value_t, global = true,
          help_heading = HEADING)]
    pub(crate) output: Format,

    /// Whether the command sends or receives many megabytes.
    #[arg(skip)]
    is_bulk: bool,
}

impl Server {
    /// Connects for a command that sends or receives many megabytes.
    pub(super) async fn connect_for_bulk(&self) -> Result<Client, Failure> {
        Server { is_bulk: true, ..self.clone() }.connect().await
    }

    /// Connects.
    ///
    /// # Errors
    /// One line that names the server.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        self.connect_to_address().await.map_err(|mut failure| {
            if let Some(dir) = self.local_node() {
                let socket = output::word(&format!("unix:{}", dir.display()));
                failure.message = format!(
                    "no --server is given, and {DEFAULT_SERVER} does not work ({failure}). To use the node on this \
                     host with all rights, run the command as root with --server {socket}"
                );
            }
            failure
        })
    }

    /// Connects for a command that changes nothing. If no server is given, it falls back to the node on this host.
    pub(super) async fn connect_to_examine(&self) -> Result<Client, Failure> {
        let failure = match self.connect_to_address().await {
            Ok(client) => return Ok(client),
            Err(failure) => failure,
        };
        local_node::connect(&self.local_node().ok_or(failure)?).await
    }

    /// The data directory of the node on this host, unless the user may mean another cluster.
    fn local_node(&self) -> Option<PathBuf> {
        if self.is_given() {
            return None;
        }
        let owner = |dir: &Path| Some(DataDir::owner(dir).ok()??.0);
        local_node::data_dir().filter(|dir| self.cluster.is_none() || self.cluster == owner(dir))
    }

    fn address(&self) -> &str {
        self.server.as_deref().filter(|_| self.is_given()).map_or(DEFAULT_SERVER, str::trim)
    }

    fn first_address(&self) -> Option<&str> {
        internal::list_items(self.address()).next()
    }

    /// Whether the user has named the server.
    pub(super) fn is_given(&self) -> bool {
        self.server.as_deref().is_some_and(|list| internal::list_items(list).next().is_some())
    }

    /// Connects to the given server or the default one, and to no other.
    pub(super) async fn connect_to_address(&self) -> Result<Client, Failure> {
        if let Some(dir) = self.address().strip_prefix("unix:") {
            return local_node::connect(dir.as_ref()).await;
        }
        let token = self.token_file.as_deref().map(token_source).transpose()?;
        let client = self.connect_by_certificate().await?;
        Ok(token.map_or_else(|| client.clone(), |source| client.with_token_source(source)))
    }

    /// The cluster's name if it was given, or else its address.
    pub(super) fn label(&self) -> String {
        self.cluster.clone().unwrap_or_else(|| self.address().trim_start_matches("http://").to_owned())
    }

    /// The URL of the gateway, if the server is one.
    pub(super) fn gateway(&self) -> Option<&str> {
        self.first_address().filter(|first| first.contains("://")).map(|url| url.trim_end_matches('/'))
    }

    /// Reads a path from any gateway or probes listener of the cluster, with the credentials of this command.
    pub(super) async fn fetch(&self, origin: &str, path: &str) -> Result<String, String> {
        let identity = self.certs.as_deref().and_then(|dir| Identity::from_dir(dir, "client").ok());
        // `connect` has used up a pipe.
        let token_file = self.token_file.as_deref().filter(|path| path.is_file());
        let token = token_file.and_then(|path| text_file::read(path, BEARER_BYTES).ok());
        internal::fetch(origin, path, identity.as_ref(), token.as_deref().map(str::trim)).await
    }

    /// Explains a failure to connect if the address takes TCP, which a node's QUIC port does not.
    async fn lacks_scheme(&self) -> Option<String> {
        let address = self.first_address().filter(|first| !first.contains("://"))?;
        let stream =
            tokio::time::timeout(Duration::from_secs(1), tokio::net::TcpStream::connect(address)).await.ok()?.ok()?;
        let scheme = if stream.peer_addr().ok()?.ip().is_loopback() { "http" } else { "https" };
        Some(format!(". {address} seems to be a gateway: use --server {scheme}://{address}"))
    }

    async fn connect_by_certificate(&self) -> Result<Client, Failure> {
        // The client reports its fallback to TCP. A command logs nothing else, unless `WARDLOCK_LOG` asks for it.
        log::start("wardlock_client::connect=info,wardlock_link::log_queue=error");
        let mut builder = Client::builder().on_current_runtime();
        if !self.is_bulk {
            builder = internal::for_few_calls(builder);
        }
        if let Some(cluster) = &self.cluster {
            builder = builder.cluster(cluster);
        }
        if let Some(certs) = &self.certs {
            builder = builder.certs(certs);
        }
        let line = async || Some(format!("connecting to {}", self.address()));
        let connected = with_status_line(line, builder.connect_at(self.address())).await;
        let error = match connected {
            Ok(client) => return Ok(client),
            Err(error) => error,
        };
        let mut failure = match &error {
            DiscoverError::Address { .. } => Failure::usage(format!("--server: {error}")),
            DiscoverError::Nodes { source: ConnectError::NoCertificates, .. } => {
                Failure::usage("--certs DIR (or WARDLOCK_CERTS) is required: nodes accept mutual TLS only")
            }
            DiscoverError::Nodes { source: ConnectError::Tls(error), .. } => {
                let hint = self.token_file.as_ref().map_or("", |_| TOKEN_IS_NOT_ENOUGH);
                Failure::usage(format!("--certs: {}{hint}", chain(error)))
            }
            _ => Failure::error(chain(&error)),
        };
        failure.message.extend(self.lacks_scheme().await);
        Err(failure)
    }
}

/// Reads a token file, and returns the function that reads it again.
fn token_source(path: &Path) -> Result<impl Fn() -> io::Result<String> + use<>, Failure> {
    let first = text_file::read(path, BEARER_BYTES)?;
    if first.trim().is_empty() {
        return Err(Failure::usage(format!("--token-file: {} is empty", path.display())));
    }
    // A pipe has its content once, and stdin belongs to the command that this one may start.
    let renewed = Some(path.to_owned()).filter(|path| path.is_file());
    let unused = Mutex::new(Some(first.clone()));
    Ok(move || match (unused.lock().take(), &renewed) {
        (None, Some(path)) => text_file::read(path, BEARER_BYTES).map_err(|failure| io::Error::other(failure.message)),
        _ => Ok(first.clone()),
    })
}

/// The name of this process as a client: `host:pid`.
pub(crate) fn client_id() -> String {
    let mut id = format!("{}:{}", host(), std::process::id());
    id.truncate(limits::LABEL_BYTES);
    id
}

/// The metadata of this process, which clients see that wait for it.
pub(crate) fn metadata(reason: Option<&str>) -> Result<Metadata, Failure> {
    let mut metadata = Metadata::new();
    metadata.insert("host".to_owned(), host());
    metadata.insert("pid".to_owned(), std::process::id().to_string());
    if let Ok(user) = std::env::var("USER") {
        metadata.insert("user".to_owned(), user);
    }
    if let Some(reason) = reason {
        if reason.len() > limits::LABEL_BYTES {
            return Err(Failure::usage(format!("--reason must be at most {} bytes long", limits::LABEL_BYTES)));
        }
        metadata.insert("reason".to_owned(), reason.to_owned());
    }
    let size: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    // Users choose USER and the host's name, which may be long.
    if size > limits::METADATA_BYTES {
        metadata.remove("user");
    }
    Ok(metadata)
}

fn host() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "unknown".to_owned() } else { name }
}
