//! The folder of one language's client.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::process;

/// The folder of all clients, within the repository.
pub(crate) const CLIENTS: &str = "router/clients";

/// The way in which a client reaches the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Transport {
    /// A WebSocket to a gateway, in which the proxy can read each call.
    Socket,
    /// QUIC to each node. It is encrypted, so the proxy sees only datagrams.
    Quic,
}

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    pub(crate) checkout: PathBuf,
    pub(crate) transport: Transport,
}

impl Client {
    /// Returns the clients with these names, or all that have a driver.
    pub(crate) fn select(names: &[String]) -> Result<Vec<Client>> {
        let checkout = repository()?;
        let root = checkout.join(CLIENTS);
        let mut all = Vec::new();
        for entry in root.read_dir()? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let transport = if name == "rust" { Transport::Quic } else { Transport::Socket };
            if entry.path().join("driver").is_file() {
                all.push(Client { name, folder: entry.path(), checkout: checkout.clone(), transport });
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        let known: Vec<_> = all.iter().map(|client| client.name.clone()).collect();
        ensure!(!known.is_empty(), "no folder in {} has a driver", root.display());
        for name in names {
            ensure!(
                known.contains(name),
                "there is no client {name:?} with a driver; choose from {}",
                known.join(", ")
            );
        }
        all.retain(|client| names.is_empty() || names.contains(&client.name));
        Ok(all)
    }

    /// Returns the same client in another checkout.
    pub(crate) fn of(&self, checkout: &Path) -> Result<Client> {
        let checkout = checkout.canonicalize().with_context(|| format!("cannot use {}", checkout.display()))?;
        Ok(Client { folder: checkout.join(CLIENTS).join(&self.name), checkout, ..self.clone() })
    }

    /// Returns the command for one of the folder's programs.
    pub(crate) fn command(&self, program: &str) -> Result<Command> {
        let mut command = process::command(self.folder.join(program));
        command.env("WARDLOCK_REPOSITORY", &self.checkout);
        Ok(command)
    }

    /// Runs the driver without commands, so that it is built before a scenario waits for it.
    pub(crate) async fn build(&self) -> Result<()> {
        process::output(&mut self.command("driver")?).await.map(drop)
    }
}

/// Returns the root of the repository around the current directory.
pub(crate) fn repository() -> Result<PathBuf> {
    let here = std::env::current_dir()?;
    let root = here.ancestors().find(|folder| folder.join(CLIENTS).is_dir()).map(Path::to_owned);
    root.with_context(|| format!("{} is not inside Wardlock's repository", here.display()))
}
