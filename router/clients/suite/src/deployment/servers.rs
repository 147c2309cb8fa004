//! The nodes, the routers and the load balancer, set up with the commands of INSTALL.md.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

use super::{
    balancer::Balancer,
    monitoring::Prometheus,
    network::{Host, Network, Subnet},
};
use crate::{
    api,
    cluster::spawn_logged,
    process::{self, Process, START_TIMEOUT, retry},
};

pub(super) const NODES: u8 = 3;
/// The number of routers at the start.
pub(super) const ROUTERS: u8 = 2;
/// With the default of ten minutes, the fleet would not spread again within the run.
pub(super) const MAX_CONNECTION_AGE: Duration = Duration::from_secs(20);

const HTTP_PORT: u16 = 7400;
const QUIC_PORT: u16 = 7401;
const PROBES_PORT: u16 = 7409;

pub(super) struct Servers {
    pub(super) nodes: Vec<Server>,
    pub(super) routers: Vec<Server>,
    pub(super) network: Network,
    pub(super) prometheus: Prometheus,
    balancer: Balancer,
    /// A router on loopback for the suite's own calls. No client uses it, and no step touches it.
    pub(super) api: SocketAddr,
    _api_router: Process,
    /// This is the last field, so that its directory is deleted after the processes are killed.
    setup: Setup,
}

/// Gateways that serve the same clients.
pub(super) struct Pool {
    /// The URLs that those clients are given.
    pub(super) urls: Vec<String>,
    /// The name of each gateway, and the address of its probes and metrics.
    pub(super) gateways: Vec<(String, SocketAddr)>,
    pub(super) route: &'static str,
}

impl Servers {
    /// Starts everything in a [network](Network::enter) of its own.
    pub(super) async fn start(binary: &Path, logs: Option<&Path>) -> Result<Servers> {
        let setup = Setup::create(binary, logs).await?;
        let network = Network::enter().await?;
        let (mut nodes, mut routers) = (Vec::new(), Vec::new());
        for number in 1..=NODES {
            nodes.push(setup.node(network.add_host(Subnet::Nodes, number).await?, number)?);
        }
        try_join_all(nodes.iter_mut().map(Server::start)).await?;
        for number in 1..=ROUTERS {
            routers.push(setup.router(network.add_host(Subnet::Routers, number).await?, number));
        }
        try_join_all(routers.iter_mut().map(Server::start)).await?;

        let (config, log) = (setup.path("haproxy.cfg"), setup.logs.join("haproxy.log"));
        let balancer = Balancer::start(balancer_address(), &addresses(&routers), config, log).await?;
        let api = process::free_address()?;
        let mut command = process::command(binary);
        setup.add_router_arguments(&mut command).arg(format!("--listen-http={api}"));
        let _api_router = spawn_logged(&mut command, &setup.logs.join("suite-router.log"))?;
        retry(START_TIMEOUT, || api::probe(api, "/readyz")).await?;
        let prometheus = Prometheus::start(setup.path("prometheus"), &setup.logs.join("prometheus.log")).await?;
        let servers = Servers { nodes, routers, network, prometheus, balancer, api, _api_router, setup };
        servers.update_targets()?;
        Ok(servers)
    }

    fn update_targets(&self) -> Result<()> {
        let probes = |servers: &[Server]| servers.iter().map(Server::probes).collect::<Vec<_>>();
        self.prometheus.set_targets(&probes(&self.nodes), &probes(&self.routers))
    }

    /// Returns the directory with the clients' certificate.
    pub(super) fn certs(&self) -> PathBuf {
        self.setup.path("certs")
    }

    /// Returns the nodes, which their clients list, and the routers behind the load balancer.
    pub(super) fn pools(&self) -> [Pool; 2] {
        let gateways = |servers: &[Server]| servers.iter().map(|it| (it.name.clone(), it.probes())).collect();
        let listed = self.nodes.iter().map(|node| format!("https://{}:{HTTP_PORT}", node.host.address)).collect();
        let balanced = vec![format!("https://{}", balancer_address())];
        [
            Pool { urls: listed, gateways: gateways(&self.nodes), route: "list" },
            Pool { urls: balanced, gateways: gateways(&self.routers), route: "balancer" },
        ]
    }

    /// The nodes are not asked, because a gateway whose readiness is polled delays its shutdown.
    async fn ensure_routers_ready(&self) -> Result<()> {
        for router in &self.routers {
            api::probe(router.probes(), "/readyz").await.with_context(|| router.name.clone())?;
        }
        Ok(())
    }

    /// Succeeds if all shards and all routers serve.
    pub(super) async fn ensure_serving(&self) -> Result<()> {
        self.ensure_routers_ready().await?;
        api::probe(self.api, "/api/v1/locks?limit=1").await
    }

    /// Waits until the other nodes can serve without this one.
    pub(super) async fn wait_until_spare(&self, node: u8) -> Result<()> {
        let mut command = process::command(&self.setup.binary);
        command.args(["cluster", "can-stop", &node.to_string(), "--wait", "--timeout=1m"]);
        command.env("WARDLOCK_SERVER", quic_addresses()).env("WARDLOCK_CERTS", self.certs());
        process::output(&mut command).await.map(drop)
    }

    pub(super) async fn add_router(&mut self) -> Result<()> {
        let number = u8::try_from(self.routers.len())? + 1;
        let mut router = self.setup.router(self.network.add_host(Subnet::Routers, number).await?, number);
        router.start().await?;
        self.routers.push(router);
        self.update_targets()?;
        self.balancer.reload(&addresses(&self.routers)).await
    }

    /// Kills all routers, and starts them again.
    pub(super) async fn replace_routers(&mut self) -> Result<()> {
        for router in &mut self.routers {
            router.kill().await;
            router.start().await?;
        }
        Ok(())
    }
}

pub(super) fn balancer_address() -> SocketAddr {
    (Subnet::Routers.suite_address(), HTTP_PORT).into()
}

/// Returns the nodes' addresses for routers and the CLI, separated by commas.
pub(super) fn quic_addresses() -> String {
    let addresses: Vec<_> =
        (1..=NODES).map(|number| format!("{}:{QUIC_PORT}", Subnet::Nodes.address(number))).collect();
    addresses.join(",")
}

fn addresses(servers: &[Server]) -> Vec<Ipv4Addr> {
    servers.iter().map(|server| server.host.address).collect()
}

/// A node or a router, on a host of its own.
pub(super) struct Server {
    name: String,
    process: Option<Process>,
    command: Command,
    host: Host,
    log: PathBuf,
}

impl Server {
    /// Starts the process, and waits until it is ready.
    pub(super) async fn start(&mut self) -> Result<()> {
        let probes = self.probes();
        let process = self.process.insert(spawn_logged(&mut self.command, &self.log)?);
        tokio::select! {
            ready = retry(START_TIMEOUT, || api::probe(probes, "/readyz")) => ready.context(self.name.clone()),
            _ = process.child.wait() => bail!("{} does not start:\n{}", self.name, fs::read_to_string(&self.log)?),
        }
    }

    /// Does what `systemctl restart` does. The process starts again even if it has not stopped properly.
    pub(super) async fn restart(&mut self) -> Result<()> {
        let stopped = self.stop().await;
        self.kill().await;
        self.start().await.and(stopped)
    }

    async fn stop(&mut self) -> Result<()> {
        let process = self.process.as_mut().with_context(|| format!("{} is not running", self.name))?;
        process.signal(Signal::TERM)?;
        let status = timeout(START_TIMEOUT, process.child.wait()).await;
        let status = status.with_context(|| format!("{} does not stop", self.name))??;
        ensure!(status.success(), "{} has stopped with {status}", self.name);
        Ok(())
    }

    pub(super) async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // This fails only if the process has already exited.
            let _ = process.child.kill().await;
        }
    }

    fn probes(&self) -> SocketAddr {
        (self.host.address, PROBES_PORT).into()
    }
}

/// The certificates and the settings of all servers.
struct Setup {
    binary: PathBuf,
    logs: PathBuf,
    directory: TempDir,
}

impl Setup {
    async fn create(binary: &Path, logs: Option<&Path>) -> Result<Setup> {
        let directory = TempDir::with_prefix("wardlock-deployment-")?;
        let logs = logs.unwrap_or(directory.path()).to_owned();
        fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;

        let certs = directory.path().join("certs");
        let hosts = (1..=NODES).map(|number| Subnet::Nodes.address(number).to_string());
        process::output(process::command(binary).args(["init", "--shards=3", "--dir"]).arg(&certs).args(hosts)).await?;
        let name = format!("--client={}", balancer_address().ip());
        process::output(process::command(binary).args(["certs", &name, "--name=router", "--dir"]).arg(&certs)).await?;

        Ok(Setup { binary: binary.to_owned(), logs, directory })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn node(&self, host: Host, number: u8) -> Result<Server> {
        let folder = self.path(&format!("certs/hosts/{}", host.address));
        let mut command = host.command(&self.binary);
        command.args(["node", "--config"]).arg(folder.join("wardlock.toml"));
        command.arg("--data-dir").arg(self.path(&format!("data-{number}")));
        let variables = fs::read_to_string(folder.join("wardlock.env"))?;
        command.envs(variables.lines().filter_map(|line| line.split_once('=')));
        Ok(self.server(format!("node {number}"), host, command))
    }

    fn router(&self, host: Host, number: u8) -> Server {
        let mut command = host.command(&self.binary);
        self.add_router_arguments(&mut command).arg(format!("--listen-http=0.0.0.0:{HTTP_PORT}"));
        self.server(format!("router {number}"), host, command)
    }

    fn add_router_arguments<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.args(["router", "--cluster=production", "--certs"]).arg(self.path("certs/router"));
        command.arg(format!("--join={}", quic_addresses()))
    }

    fn server(&self, name: String, host: Host, mut command: Command) -> Server {
        command.arg(format!("--listen-probes=0.0.0.0:{PROBES_PORT}"));
        command.arg(format!("--max-connection-age={}s", MAX_CONNECTION_AGE.as_secs()));
        let log = self.logs.join(format!("{}.log", name.replace(' ', "-")));
        Server { name, process: None, command, host, log }
    }
}
