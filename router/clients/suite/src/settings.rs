//! Checks that the five clients and the CLI read the environment in the same way.
//!
//! `settings/cases.toml` has the cases. They need default ports, an address beyond loopback, and names that do not
//! resolve, so everything runs in a network namespace.

mod proxy;

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::Path,
};

use anyhow::{Result, ensure};
use futures_util::{StreamExt, future::try_join_all, stream};
use serde::Deserialize;
use serde_json::json;
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

use self::proxy::Proxy;
use crate::{
    api,
    client::{CLIENTS, Client, repository},
    cluster::{Cluster, spawn_logged},
    driver::Driver,
    namespace::{Namespace, ip},
    outcome::Outcome,
    process::{self, Process, START_TIMEOUT, retry},
};

const NODE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, 1), 7400);
const NODE_PROBES: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7409);
const NODE_QUIC: &str = "192.0.2.1:7401";
/// The router has the address that clients use by default.
const ROUTER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7400);
const PROXY_VARIABLES: [&str; 4] = ["http_proxy", "https_proxy", "all_proxy", "no_proxy"];
/// The name of the CLI among those of the clients.
const CLI: &str = "cli";
/// The number of cases that run at once.
const JOBS: usize = 3;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The folders in router/clients to test, and `cli` [default: all]
    clients: Vec<String>,
    /// Run only the cases whose name contains this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    env: BTreeMap<String, String>,
    error: Option<String>,
    #[serde(default)]
    proxied: bool,
}

pub(crate) async fn run(binary: &Path, options: &Options) -> Result<()> {
    let folder = repository()?.join(CLIENTS).join("suite/settings");
    let mut cases: BTreeMap<String, Case> = toml::from_str(&fs::read_to_string(folder.join("cases.toml"))?)?;
    cases.retain(|name, _| name.contains(&options.only));
    ensure!(!cases.is_empty(), "no case matches --only");
    let (cli, names): (Vec<_>, Vec<_>) = options.clients.iter().cloned().partition(|name| name == CLI);
    let clients = if names.is_empty() && !cli.is_empty() { Vec::new() } else { Client::select(&names)? };
    let has_cli = names.is_empty() || !cli.is_empty();

    // A build may download packages, so it comes before the suite leaves the machine's network.
    try_join_all(clients.iter().map(Client::build)).await?;
    let servers = Servers::start(binary, &folder).await?;
    let mut all_passed = true;
    for client in clients.iter().map(Some).chain(has_cli.then_some(None)) {
        let title = client.map_or(CLI, |client| &client.name);
        let checks = stream::iter(&cases).map(async |(name, case)| {
            let result = servers.check(client, case).await;
            result.inspect_err(|error| println!("FAILED {title} {name}\n    {error:#}\n")).is_ok()
        });
        let passed = checks.buffer_unordered(JOBS).fold(0, async |count, passed| count + usize::from(passed)).await;
        println!("{title}: {passed} cases passed, {} failed", cases.len() - passed);
        all_passed &= passed == cases.len();
    }
    ensure!(all_passed, "some cases failed; run one with `settings CLIENT --only NAME`");
    Ok(())
}

struct Servers<'a> {
    binary: &'a Path,
    /// It advertises its certificates, so the CLI needs no setting for them.
    dev: Cluster,
    _processes: [Process; 2],
    /// This is the last field, so that it is deleted after the processes are killed.
    files: TempDir,
}

impl<'a> Servers<'a> {
    async fn start(binary: &'a Path, folder: &Path) -> Result<Servers<'a>> {
        let files = TempDir::with_prefix("wardlock-settings-")?;
        process::output(process::command(folder.join("certificates")).current_dir(&files)).await?;
        Namespace::create().await?.enter()?;
        ip(process::command("ip"), "link set lo up").await?;
        ip(process::command("ip"), &format!("address add {}/32 dev lo", NODE.ip())).await?;

        let start = async |role: &str, command: &mut Command, probes: SocketAddr| {
            let log = files.path().join(format!("{role}.log"));
            let process =
                spawn_logged(command.arg("--cluster=settings").arg("--certs").arg(files.path().join("plain")), &log)?;
            let ready = retry(START_TIMEOUT, || api::probe(probes, "/readyz")).await;
            ensure!(ready.is_ok(), "the {role} does not start:\n{}", process::log_text(&log));
            Ok(process)
        };
        let mut node = process::command(binary);
        node.args(["node", "--bootstrap", "--node=1", "--shards=1", "--replicas=1", "--data-dir"]);
        node.arg(files.path().join("data")).arg(format!("--listen-quic={NODE_QUIC}"));
        node.arg(format!("--listen-http={NODE}")).arg(format!("--listen-probes={NODE_PROBES}"));
        let mut router = process::command(binary);
        router.arg("router").arg(format!("--join={NODE_QUIC}")).arg(format!("--listen-http={ROUTER}"));
        let _processes =
            [start("node", &mut node, NODE_PROBES.into()).await?, start("router", &mut router, ROUTER.into()).await?];
        Ok(Servers { binary, dev: Cluster::start(binary, 1, 1).await?, _processes, files })
    }

    /// Runs a case with a client's driver, or else with the CLI.
    async fn check(&self, client: Option<&Client>, case: &Case) -> Result<()> {
        let proxy = Proxy::start().await?;
        let mut command = client.map_or_else(|| Ok(process::command(self.binary)), |it| it.command("driver"))?;
        for name in PROXY_VARIABLES {
            command.env_remove(name).env_remove(name.to_uppercase());
        }
        command
            .env("WARDLOCK_SERVER", format!("https://{NODE}"))
            .env("WARDLOCK_CERTS", self.files.path().join("plain"));
        for (name, value) in &case.env {
            let value = value.replace("PROXY", &proxy.address.to_string()).replace("DEV", &self.dev.api.to_string());
            command.env(name, value.replace("FILES", &self.files.path().to_string_lossy()));
        }
        if client.is_some() {
            let outcome = timeout(START_TIMEOUT, put_with_driver(&mut command)).await??;
            let expected = case.error.as_deref().unwrap_or("ok");
            ensure!(outcome.code == expected, "expected {expected}, got {outcome}");
        } else {
            let result = timeout(START_TIMEOUT, process::output(command.args(["config", "set", "a", "b"]))).await?;
            match &case.error {
                Some(code) => ensure!(result.is_err(), "expected {code}, got ok"),
                None => drop(result?),
            }
        }
        ensure!(proxy.is_used() == case.proxied, "the proxy was {}", if case.proxied { "not used" } else { "used" });
        Ok(())
    }
}

async fn put_with_driver(command: &mut Command) -> Result<Outcome> {
    let driver = Driver::spawn(command)?;
    let client = driver.send("connect", None, json!({"clientId": "settings", "ttlMs": 10_000}));
    let connected = driver.response(client).await;
    let connected = connected.map_err(|error| error.context(driver.stderr_report(0)))?;
    if !connected.is_ok() {
        return Ok(connected);
    }
    driver.call("put", client, json!({"path": "a", "value": "b"})).await
}
