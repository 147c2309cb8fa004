//! A real HAProxy, with the configuration that the manual recommends.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;

use crate::{
    client::repository,
    cluster::spawn_logged,
    process::{self, Process, START_TIMEOUT, retry},
};

/// The configuration, within the repository.
const SHIPPED: &str = "deploy/haproxy.cfg";
/// The line that the master process logs when a new worker has taken over.
const LOADED: &str = "Loading success.";

pub(super) struct Balancer {
    master: Process,
    config: PathBuf,
    log: PathBuf,
}

impl Balancer {
    /// Starts HAProxy as its systemd unit does, with a master process, and waits until it listens at `address`.
    pub(super) async fn start(
        address: SocketAddr,
        routers: &[Ipv4Addr],
        config: PathBuf,
        log: PathBuf,
    ) -> Result<Balancer> {
        write_config(&config, routers).await?;
        let master = spawn_logged(process::command("haproxy").args(["-W", "-db", "-f"]).arg(&config), &log)?;
        let listening = retry(START_TIMEOUT, async || Ok(TcpStream::connect(address).await?)).await;
        listening
            .with_context(|| format!("HAProxy does not start:\n{}", fs::read_to_string(&log).unwrap_or_default()))?;
        Ok(Balancer { master, config, log })
    }

    /// Does what `systemctl reload haproxy` does: the old worker keeps its connections, and a new one takes the rest.
    pub(super) async fn reload(&self, routers: &[Ipv4Addr]) -> Result<()> {
        write_config(&self.config, routers).await?;
        let loads = || fs::read_to_string(&self.log).map(|log| log.matches(LOADED).count());
        let before = loads()?;
        let master = self.master.child.id().and_then(|id| Pid::from_raw(id as i32)).context("HAProxy has exited")?;
        kill_process(master, Signal::USR2)?;
        retry(START_TIMEOUT, async || {
            ensure!(loads()? > before, "HAProxy has not reloaded");
            Ok(())
        })
        .await
    }
}

async fn write_config(path: &Path, routers: &[Ipv4Addr]) -> Result<()> {
    let shipped = fs::read_to_string(repository()?.join(SHIPPED)).context(SHIPPED)?;
    fs::write(path, with_routers(&shipped, routers)?)?;
    process::output(process::command("haproxy").args(["-c", "-f"]).arg(path)).await.map(drop)
}

/// Replaces the `server` lines, which end the file, with a copy of the first one for each router.
fn with_routers(shipped: &str, routers: &[Ipv4Addr]) -> Result<String> {
    let (servers, mut lines): (Vec<_>, Vec<_>) =
        shipped.lines().map(str::to_owned).partition(|line| line.trim_start().starts_with("server "));
    let first = servers.first().with_context(|| format!("{SHIPPED} has no server"))?;
    for (address, number) in routers.iter().zip(1..) {
        let line = first.replace("router1.example.net", &address.to_string());
        lines.push(line.replace("router1", &format!("router{number}")));
    }
    Ok(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_the_shipped_file_change() {
        let shipped = fs::read_to_string(repository().unwrap().join(SHIPPED)).unwrap();
        let routers = [Ipv4Addr::new(198, 51, 100, 1), Ipv4Addr::new(198, 51, 100, 2)];
        let expected =
            shipped.replace("router1.example.net", "198.51.100.1").replace("router2.example.net", "198.51.100.2");
        assert_eq!(with_routers(&shipped, &routers).unwrap(), expected);
    }
}
