//! A cluster of real processes: `wardlock dev`, and up to two routers.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex},
};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    sync::OnceCell,
    time::timeout,
};

use crate::{
    api,
    certs::Certs,
    process::{self, Process, START_TIMEOUT, retry},
};

/// The access rules. Only a token may write: all other calls have the identity of the cluster's client certificate.
const ACCESS: &str = r#"
role.suite = { members = ["client"], rules = ["administer cluster", "read * *"] }
role.applications = { members = ["token:*"], rules = ["write * *"] }
"#;

/// The current addresses of the two gateways that clients use: those of the routers, once they are started.
pub(crate) type Gateways = Arc<Mutex<[SocketAddr; 2]>>;

pub(crate) struct Cluster {
    binary: PathBuf,
    /// The gateway of `wardlock dev`, which is never killed.
    pub(crate) api: SocketAddr,
    pub(crate) gateways: Gateways,
    /// The routers' addresses for Redis clients, once they are started.
    pub(crate) redis: Gateways,
    /// The QUIC addresses of the nodes.
    pub(crate) nodes: Vec<SocketAddr>,
    routers: Mutex<[Option<Process>; 2]>,
    /// The process ids of the running nodes, by their numbers.
    node_pids: Mutex<BTreeMap<u64, Pid>>,
    /// `wardlock dev`, and the nodes that were started again.
    processes: Mutex<Vec<Process>>,
    certs: OnceCell<Certs>,
    /// This is the last field, so that it is deleted after the processes are killed.
    directory: TempDir,
}

impl Cluster {
    pub(crate) async fn start(binary: &Path, nodes: u64, shards: u64) -> Result<Cluster> {
        let directory = TempDir::with_prefix("wardlock-suite-")?;
        let log = directory.path().join("dev.log");
        let mut command = process::command(binary);
        command.args(["dev", "-o", "json", "--exit-with-stdin", "--listen-http", "127.0.0.1:0", "--data-dir"]);
        command.arg(directory.path().join("data")).arg(format!("--nodes={nodes}")).arg(format!("--shards={shards}"));
        command.args((nodes > 1).then_some("--processes"));
        let mut dev = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?))?;

        let mut lines = BufReader::new(dev.child.stdout.take().context("`wardlock dev` has no stdout")?).lines();
        let Ok(Ok(Some(line))) = timeout(START_TIMEOUT, lines.next_line()).await else {
            bail!("`wardlock dev` does not start:\n{}", fs::read_to_string(&log)?);
        };
        let ready: Value = serde_json::from_str(&line)?;
        let api = api::text(&ready["url"]).trim_start_matches("http://").parse()?;
        let nodes = || ready["nodes"].as_array().into_iter().flatten();
        let pid = |node: &Value| Some((node["id"].as_u64()?, Pid::from_raw(node["pid"].as_u64()?.try_into().ok()?)?));
        Ok(Cluster {
            binary: binary.to_owned(),
            api,
            gateways: Arc::new(Mutex::new([api; 2])),
            redis: Arc::new(Mutex::new([api; 2])),
            nodes: nodes().map(|node| api::text(&node["quic"]).parse()).collect::<Result<_, _>>()?,
            routers: Mutex::default(),
            node_pids: Mutex::new(nodes().filter_map(pid).collect()),
            processes: Mutex::new(vec![dev]),
            certs: OnceCell::new(),
            directory,
        })
    }

    /// Returns a path in the cluster's temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the directory with the cluster's own certificates.
    pub(crate) fn certs_directory(&self) -> PathBuf {
        self.path("data/certs")
    }

    /// Returns the right and the wrong certificates, which are created at first use.
    pub(crate) async fn certs(&self) -> Result<&Certs> {
        self.certs.get_or_try_init(|| Certs::create(&self.binary, self.certs_directory(), self.path("certs"))).await
    }

    pub(crate) async fn with_routers(self) -> Result<Cluster> {
        tokio::try_join!(self.start_router(0), self.start_router(1))?;
        Ok(self)
    }

    pub(crate) async fn start_router(&self, index: usize) -> Result<()> {
        let log = self.path(&format!("router-{index}.log"));
        // Another process can take the port first, and then the router ends.
        for _ in 0..3 {
            let (address, redis) = (process::free_address()?, process::free_address()?);
            let mut command = process::command(&self.binary);
            command.args(["router", "--cluster=dev", "--certs"]).arg(self.certs_directory());
            command
                .arg(format!("--listen-http={address}"))
                .arg(format!("--redis-listen={redis}"))
                .args(self.nodes.iter().map(|node| format!("--join={node}")));
            let mut router = spawn_logged(&mut command, &log)?;
            tokio::select! {
                ready = retry(START_TIMEOUT, async || api::probe(address, "/readyz").await) => ready?,
                _ = router.child.wait() => continue,
            }
            self.gateways.lock().unwrap()[index] = address;
            self.redis.lock().unwrap()[index] = redis;
            self.routers.lock().unwrap()[index] = Some(router);
            return Ok(());
        }
        bail!("the router does not start:\n{}", fs::read_to_string(log)?)
    }

    pub(crate) fn kill_router(&self, index: usize) -> Result<()> {
        self.routers.lock().unwrap()[index].take().map(drop).context("this router is not running")
    }

    /// Kills the node that leads a shard, and returns its number. Shards are numbered from 1.
    pub(crate) async fn kill_leader(&self, shard: usize) -> Result<u64> {
        retry(START_TIMEOUT, async || {
            let shards = api::get(self.api, "/cluster/shards", &Value::Null).await?;
            let node = shards["shards"][shard - 1]["leader"].as_u64().context("the shard has no leader")?;
            let pid = self.node_pids.lock().unwrap().remove(&node).context("the leader is no running process")?;
            kill_process(pid, Signal::KILL)?;
            Ok(node)
        })
        .await
    }

    /// Starts a killed node again, and waits until all its replicas are reachable.
    pub(crate) async fn start_node(&self, node: u64) -> Result<()> {
        let mut command = process::command(&self.binary);
        command.args(["node", "--config"]).arg(self.path(&format!("data/node-{node}.toml")));
        let process = spawn_logged(&mut command, &self.path(&format!("node-{node}.log")))?;
        let pid = process.child.id().and_then(|id| Pid::from_raw(id as i32)).context("the node has no process id")?;
        self.node_pids.lock().unwrap().insert(node, pid);
        self.processes.lock().unwrap().push(process);
        retry(START_TIMEOUT, async || {
            let shards = api::get(self.api, "/cluster/shards", &Value::Null).await?;
            let is_whole = |shard: &Value| {
                shard["replicas"].as_array().is_some_and(|all| all.iter().all(|it| it["reachable"] == true))
            };
            ensure!(shards["shards"].as_array().is_some_and(|all| all.iter().all(is_whole)), "node {node} is missing");
            Ok(())
        })
        .await
    }

    pub(crate) async fn enable_access_control(&self) -> Result<()> {
        let rules = self.path("access.toml");
        fs::write(&rules, ACCESS)?;
        self.cli(&["access", "apply", &rules.to_string_lossy()]).await?;
        self.cli(&["access", "on"]).await.map(drop)
    }

    /// Runs the command line against the cluster, and returns its output.
    pub(crate) async fn cli(&self, arguments: &[&str]) -> Result<String> {
        let mut command = process::command(&self.binary);
        command.args(arguments).env("WARDLOCK_SERVER", format!("http://{}", self.api));
        timeout(START_TIMEOUT, process::output(&mut command)).await?
    }

    /// Causes more events of locks under the prefix than a shard stores, and leaves no lock behind.
    pub(crate) async fn flood_locks(&self, prefix: &str) -> Result<()> {
        let session = self.post("/sessions", json!({"clientId": "flood", "ttl": 600})).await?;
        let locks: Vec<_> = (0..64).map(|index| json!({"lockName": format!("{prefix}{index}")})).collect();
        for _ in 0..4096 / (2 * locks.len()) + 2 {
            let held = self.post("/locks:acquire", json!({"sessionId": session["sessionId"], "locks": locks})).await?;
            let held = held["locks"].as_array().into_iter().flatten();
            let held: Vec<_> = held.map(|it| json!({"lockName": it["lockName"], "lockId": it["lockId"]})).collect();
            self.post("/locks:release", json!({"locks": held})).await?;
        }
        Ok(())
    }

    /// Causes more events of values under the prefix than a shard stores, and leaves no value behind.
    pub(crate) async fn flood_config(&self, prefix: &str) -> Result<()> {
        let paths = || (0..128).map(|index| format!("{prefix}{index}"));
        let puts: Vec<_> = paths().map(|path| json!({"op": "put", "path": path, "value": ""})).collect();
        for _ in 0..16384 / puts.len() + 2 {
            self.post("/txn", json!({"success": puts})).await?;
        }
        let deletes: Vec<_> = paths().map(|path| json!({"op": "delete", "path": path})).collect();
        self.post("/txn", json!({"success": deletes})).await.map(drop)
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value> {
        api::call(self.api, "POST", path, &body).await?.into_body()
    }
}

/// Starts a server whose output is appended to a file.
pub(crate) fn spawn_logged(command: &mut Command, log: &Path) -> Result<Process> {
    let log = File::options().create(true).append(true).open(log)?;
    Process::spawn(command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log))
}
