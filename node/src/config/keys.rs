//! The keys of a node's configuration: one struct for the file, the environment and the flags.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use clap::Args;
use serde::{Deserialize, Serialize, Serializer};
use wardlock_router::{http::console::ConsoleMode, listener::CONNECTIONS};

use super::{LogFormat, Peers, duration};

/// The default number of shards of a new cluster. It divides evenly among two, three or six nodes.
pub const SHARDS: u32 = 6;

/// The settings of a node, all of them optional. The key `data_dir` has the same name in the file and in messages.
/// The flag is `--data-dir`, and the variable `WARDLOCK_DATA_DIR`.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Keys {
    /// Cluster name. Peers and data directories of another cluster are rejected. Give each cluster its own name, so
    /// that a wrong address cannot merge two of them. [default: wardlock]
    #[arg(long, env = "WARDLOCK_CLUSTER", value_name = "NAME")]
    pub cluster: Option<String>,

    /// Node number, starting at 1. A data directory belongs to one node number. [default: that of the only node key in
    /// `certs`]
    #[arg(long, env = "WARDLOCK_NODE", value_name = "NUMBER")]
    pub node: Option<u32>,

    /// Directory for the log and snapshots. Every write waits for an fsync here, so use a local SSD. Required.
    #[arg(long, env = "WARDLOCK_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// UDP listen address for nodes, routers and clients. It always uses mutual TLS. [default: 127.0.0.1:7401]
    #[arg(long, env = "WARDLOCK_LISTEN_QUIC", value_name = "IP:PORT")]
    pub listen_quic: Option<SocketAddr>,

    /// Address at which others can reach `listen_quic`. [default: the entry in `peers`, or `listen_quic`]
    #[arg(long, env = "WARDLOCK_ADVERTISE_QUIC", value_name = "HOST:PORT")]
    pub advertise_quic: Option<String>,

    /// Listen address of the built-in HTTP gateway. On a non-loopback address it requires client certificates. A
    /// separate `wardlock router` keeps that work off the node's CPU. [default: no gateway]
    #[arg(long, env = "WARDLOCK_LISTEN_HTTP", value_name = "IP:PORT")]
    pub listen_http: Option<SocketAddr>,

    /// Address at which others can reach `listen_http`. [default: `listen_http`, with the host of `advertise_quic` in
    /// place of a wildcard such as 0.0.0.0]
    #[arg(long, env = "WARDLOCK_ADVERTISE_HTTP", value_name = "HOST:PORT")]
    pub advertise_http: Option<String>,

    /// Maximum number of connections to the gateway, over all clients. Each needs a file descriptor and tens of
    /// kilobytes of memory. A low hard limit on open files (`ulimit -Hn`) reduces it, and little memory reduces
    /// the default. [default: 50000]
    #[arg(long, env = "WARDLOCK_HTTP_CONNECTIONS", value_name = "COUNT")]
    pub http_connections: Option<usize>,

    /// Number of threads of the gateway. The Redis and etcd listeners each get as many. [default: half of the cores,
    /// 1 to 8]
    #[arg(long, env = "WARDLOCK_HTTP_THREADS", value_name = "COUNT")]
    pub http_threads: Option<usize>,

    /// The gateway's web console at `/ui/`: `on`, `read-only` or `off`. [default: on]
    #[arg(long, env = "WARDLOCK_CONSOLE", value_name = "MODE")]
    pub console: Option<ConsoleMode>,

    /// Listen address for `/livez`, `/readyz` and `/metrics` over plain HTTP, for kubelets, load balancers and
    /// Prometheus servers without a certificate. It need not be loopback: callers can read metrics but change nothing.
    /// [default: none]
    #[arg(long, env = "WARDLOCK_LISTEN_PROBES", value_name = "IP:PORT")]
    pub listen_probes: Option<SocketAddr>,

    /// Web origins allowed to call the gateway from a browser (CORS), such as `https://locks.example.net`. Add the
    /// gateway's own origin if browsers reach it by a name other than `localhost` or an IP address. [default: none]
    #[arg(long, env = "WARDLOCK_HTTP_ORIGINS", value_name = "URL", value_delimiter = ',')]
    pub http_origins: Option<Vec<String>>,

    /// QUIC addresses of one or more members of an existing cluster. A node with an empty data directory joins that
    /// cluster, and never bootstraps one without `--bootstrap`. [default: none]
    #[arg(long, env = "WARDLOCK_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Option<Vec<String>>,

    /// QUIC addresses of the initial members, which bootstrap the cluster together. Include this node, and use the same
    /// list on each. If one of them already has a cluster, the others join it. In the file this is a table: `[peers]`,
    /// then `1 = "host:port"`. [default: none]
    #[arg(long, env = "WARDLOCK_PEERS", value_name = "1=HOST:PORT,2=…")]
    pub peers: Option<Peers>,

    /// Number of shards. It is fixed at bootstrap, and must be the same on each node. Shards cannot be split, so leave
    /// some for the nodes and threads that you plan to add. Each shard has its own log, which costs CPU time: on small
    /// machines, many shards are slower than one per node. [default: 6]
    #[arg(long, env = "WARDLOCK_SHARDS", value_name = "COUNT")]
    pub shards: Option<u32>,

    /// Number of worker threads for the shards. With 0 they share the thread of the network, which is fastest on a
    /// small machine. Each shard uses one thread at most. [default: 0 with up to 3 cores, otherwise half of the
    /// cores, at most 8]
    #[arg(long, env = "WARDLOCK_THREADS", value_name = "COUNT")]
    pub threads: Option<usize>,

    /// Replicas per shard in a new cluster, once it has that many nodes. 3 tolerate one failed node, 5 tolerate two.
    /// Every write waits for a majority. `wardlock cluster replicas` changes it later. [default: 3]
    #[arg(long, env = "WARDLOCK_REPLICAS", value_name = "COUNT")]
    pub replicas: Option<u8>,

    /// How long a node may be unreachable before its replicas are rebuilt on other nodes. Use the same value on each
    /// node. 0 turns automatic replacement off. [default: 600]
    #[arg(long, env = "WARDLOCK_REPLACE_AFTER_S", value_name = "DURATION", value_parser = duration::seconds::<u64>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub replace_after_s: Option<u64>,

    /// Directory with `ca.pem`, `node-N.pem` and `node-N.key`, as written by `wardlock certs`. [default: `certs` beside
    /// the configuration file]
    #[arg(long, env = "WARDLOCK_CERTS", value_name = "DIR")]
    pub certs: Option<PathBuf>,

    /// Failure domain of this node: its rack, zone or host. The replicas of a shard are spread over different domains
    /// where possible. [default: none]
    #[arg(long, env = "WARDLOCK_DOMAIN", value_name = "NAME")]
    pub domain: Option<String>,

    /// Raft heartbeat interval; a bare number is milliseconds. A shorter one detects a dead leader sooner, but uses
    /// more CPU when idle. heartbeat × 2.5 must be less than election_min + election_max. [default: 150]
    #[arg(long, env = "WARDLOCK_HEARTBEAT_MS", value_name = "DURATION", value_parser = duration::milliseconds)]
    #[serde(deserialize_with = "duration::deserialize_milliseconds")]
    pub heartbeat_ms: Option<u64>,

    /// Minimum election timeout; a bare number is milliseconds. The node adds the round trips and fsync times that it
    /// measures. [default: 170]
    #[arg(long, env = "WARDLOCK_ELECTION_MIN_MS", value_name = "DURATION", value_parser = duration::milliseconds)]
    #[serde(deserialize_with = "duration::deserialize_milliseconds")]
    pub election_min_ms: Option<u64>,

    /// Maximum election timeout; a bare number is milliseconds. Followers also stay with a leader for this long after
    /// its last heartbeat, so a failover takes about twice as long. A wide gap to the minimum makes split votes rare.
    /// The defaults suit one region; across regions, scale all three timings by the same factor. [default: 300]
    #[arg(long, env = "WARDLOCK_ELECTION_MAX_MS", value_name = "DURATION", value_parser = duration::milliseconds)]
    #[serde(deserialize_with = "duration::deserialize_milliseconds")]
    pub election_max_ms: Option<u64>,

    /// Free space on the data disk, in MiB, below which the node rejects new locks and sessions. Releases still work.
    /// [default: 512]
    #[arg(long, env = "WARDLOCK_DISK_LOW_MARK_MIB", value_name = "MIB")]
    pub disk_low_mark_mib: Option<u64>,

    /// Space on the data disk, in MiB, reserved so that the node can start when the disk is full. It must be less than
    /// the low mark. [default: 64]
    #[arg(long, env = "WARDLOCK_DISK_RESERVE_MIB", value_name = "MIB")]
    pub disk_reserve_mib: Option<u64>,

    /// Directory for scheduled backups of the whole cluster. Put it on different storage than `data_dir`. Backups
    /// contain secrets. [default: none, so no scheduled backups]
    #[arg(long, env = "WARDLOCK_BACKUP_DIR", value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,

    /// Interval between scheduled backups, such as 1h. [default: 3600]
    #[arg(long, env = "WARDLOCK_BACKUP_EVERY_S", value_name = "DURATION", value_parser = duration::seconds::<u64>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub backup_every_s: Option<u64>,

    /// Number of this node's scheduled backups to keep. [default: 48]
    #[arg(long, env = "WARDLOCK_BACKUP_KEEP", value_name = "COUNT")]
    pub backup_keep: Option<usize>,

    /// Local directory with client certificates. `GET /api/v1/cluster` advertises its path to callers on loopback, so
    /// that the command line finds it. [default: none]
    #[arg(long, env = "WARDLOCK_CERTS_HINT", value_name = "DIR")]
    pub certs_hint: Option<PathBuf>,

    /// Origins (scheme, host and port) that webhooks may deliver to. Use the same list on each node. A host name must
    /// resolve to public addresses; a literal IP address may be private. [default: none, so webhooks are off]
    #[arg(long, env = "WARDLOCK_WEBHOOK_TARGETS", value_name = "URL", value_delimiter = ',')]
    pub webhook_targets: Option<Vec<String>>,

    /// Like `webhook_targets`, but host names may also resolve to private addresses. [default: none]
    #[arg(long, env = "WARDLOCK_WEBHOOK_PRIVATE_TARGETS", value_name = "URL", value_delimiter = ',')]
    pub webhook_private_targets: Option<Vec<String>>,

    /// PEM file with the CAs for verifying webhook targets. [default: the system's CAs]
    #[arg(long, env = "WARDLOCK_WEBHOOK_CA", value_name = "FILE")]
    pub webhook_ca: Option<PathBuf>,

    /// How long to retry a failed webhook delivery before it becomes a dead letter. Later events for the same name wait
    /// in the meantime. [default: 3600]
    #[arg(long, env = "WARDLOCK_WEBHOOK_RETRY_S", value_name = "DURATION", value_parser = duration::seconds::<u64>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub webhook_retry_s: Option<u64>,

    /// Listen address for Redis lock clients. A non-loopback address serves TLS, and requires a client certificate or a
    /// bearer token. [default: none]
    #[arg(long, env = "WARDLOCK_REDIS_LISTEN", value_name = "IP:PORT")]
    pub redis_listen: Option<SocketAddr>,

    /// Listen address for DNS service discovery, UDP and TCP: `dig @IP -p PORT SRV NAME.service.wardlock`. [default:
    /// none]
    #[arg(long, env = "WARDLOCK_DNS_LISTEN", value_name = "IP:PORT")]
    pub dns_listen: Option<SocketAddr>,

    /// DNS zone to serve. [default: wardlock]
    #[arg(long, env = "WARDLOCK_DNS_ZONE", value_name = "NAME")]
    pub dns_zone: Option<String>,

    /// TTL of DNS answers: 0 or 1s. With 1s, resolvers send fewer queries but may return a dead instance for a second
    /// longer. [default: 0]
    #[arg(long, env = "WARDLOCK_DNS_TTL", value_name = "DURATION", value_parser = duration::seconds::<u32>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub dns_ttl: Option<u32>,

    /// Allow `dns_listen` to be a non-loopback address. DNS is unauthenticated: anyone who can reach it can look up
    /// services. [default: false]
    #[arg(
        long,
        env = "WARDLOCK_DNS_BEYOND_LOOPBACK",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true"
    )]
    pub dns_beyond_loopback: Option<bool>,

    /// File with the node's private key, if it is kept apart from the certificates. [default: node-N.key in `certs`]
    #[arg(long, env = "WARDLOCK_KEY_FILE", value_name = "FILE")]
    #[serde(serialize_with = "lossy")]
    pub key_file: Option<PathBuf>,

    /// Listen address for etcd lock and election clients. A non-loopback address serves TLS, and requires a client
    /// certificate or a bearer token. [default: none]
    #[arg(long, env = "WARDLOCK_ETCD_LISTEN", value_name = "IP:PORT")]
    pub etcd_listen: Option<SocketAddr>,

    /// Compress scheduled backups with gzip. [default: false]
    #[arg(long, env = "WARDLOCK_BACKUP_COMPRESS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub backup_compress: Option<bool>,

    /// Public keys (age1…) to encrypt scheduled backups to. Each of their private keys can decrypt them. [default: none,
    /// so no encryption]
    #[arg(long, env = "WARDLOCK_BACKUP_RECIPIENTS", value_name = "KEY", value_delimiter = ',')]
    pub backup_recipients: Option<Vec<String>>,

    /// Command that gets each scheduled backup on its stdin, such as 'rclone rcat s3:bucket/{name}'. It runs without a
    /// shell, and {name} stands for the file's name. Needs `backup_dir`. [default: none]
    #[arg(long, env = "WARDLOCK_BACKUP_UPLOAD", value_name = "COMMAND", hide_env_values = true)]
    pub backup_upload: Option<String>,

    /// Format of the log on stderr. [default: text]
    #[arg(long, env = "WARDLOCK_LOG_FORMAT", value_name = "FORMAT", ignore_case = true)]
    pub log_format: Option<LogFormat>,

    /// Maximum TTL of a new session, and so of a Redis lock. It bounds how long a dead client keeps its locks, and how
    /// long a restore must wait. Use the same value on each node. [default: 24h]
    #[arg(long, env = "WARDLOCK_MAX_SESSION_TTL_S", value_name = "DURATION", value_parser = duration::seconds::<u64>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub max_session_ttl_s: Option<u64>,

    /// Memory for locks, sessions and values, at which new ones are refused. The node needs up to four times as much.
    /// [default: under a quarter of the RAM, or of the process's limit]
    #[arg(long, env = "WARDLOCK_MEMORY_BUDGET_MIB", value_name = "MIB")]
    pub memory_budget_mib: Option<u32>,

    /// Minimum share of the time in which snapshots, replica moves and large writes may work. A higher one speeds them up
    /// on a busy node, at the cost of latency. [default: 8]
    #[arg(long, env = "WARDLOCK_BACKGROUND_PERCENT", value_name = "PERCENT")]
    pub background_percent: Option<u8>,

    /// How long the gateway keeps serving after a signal to stop, while `/readyz` already fails, so that a load
    /// balancer can take it out first. [default: 7s if something polls `/readyz`, otherwise 0]
    #[arg(long, env = "WARDLOCK_SHUTDOWN_DELAY", value_name = "DURATION", value_parser = duration::seconds::<u32>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub shutdown_delay: Option<u32>,

    /// Age by which the gateway asks a client library to move, so that clients spread over gateways that have
    /// restarted or were added. That costs no call and no lock. 0 means never. [default: 10m]
    #[arg(long, env = "WARDLOCK_MAX_CONNECTION_AGE", value_name = "DURATION", value_parser = duration::seconds::<u32>)]
    #[serde(deserialize_with = "duration::deserialize_seconds")]
    pub max_connection_age: Option<u32>,

    /// Lead a shard only while no other node can. Set it on a node that is far from the clients, such as a tie-breaker
    /// in a third site. The node still votes and stores its replicas. [default: false]
    #[arg(long, env = "WARDLOCK_AVOID_LEADERSHIP", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub avoid_leadership: Option<bool>,
}

impl Keys {
    /// The defaults that depend on no other key. [`Keys::effective`] adds the others.
    pub fn defaults() -> Keys {
        Keys {
            cluster: Some("wardlock".to_owned()),
            listen_quic: Some(SocketAddr::from(([127, 0, 0, 1], 7401))),
            http_connections: Some(CONNECTIONS),
            console: Some(ConsoleMode::default()),
            shards: Some(SHARDS),
            replace_after_s: Some(wardlock_placement::REPLACE_AFTER.as_secs()),
            heartbeat_ms: Some(150),
            election_min_ms: Some(170),
            election_max_ms: Some(300),
            disk_low_mark_mib: Some(512),
            disk_reserve_mib: Some(64),
            backup_every_s: Some(3600),
            backup_keep: Some(48),
            dns_zone: Some(crate::dns::ZONE.to_owned()),
            dns_ttl: Some(0),
            dns_beyond_loopback: Some(false),
            ..Keys::default()
        }
    }

    /// Adds the defaults that depend on other keys.
    #[must_use]
    pub fn effective(mut self) -> Keys {
        self.node = self.node.or_else(|| only_node(self.certs.as_deref()?));
        if let Some(Peers(peers)) = &self.peers {
            let own = self.node.and_then(|node| peers.get(&wardlock_placement::NodeId(node)));
            self.advertise_quic = self.advertise_quic.or_else(|| own.cloned());
        }
        let reachable = self.listen_quic.filter(|at| !at.ip().is_unspecified());
        self.advertise_quic = self.advertise_quic.or(reachable.map(|at| at.to_string()));
        self.advertise_http = self.advertise_http.take().or_else(|| self.reachable_http());
        self
    }

    fn reachable_http(&self) -> Option<String> {
        let listen = self.listen_http.filter(|at| at.port() != 0)?;
        if !listen.ip().is_unspecified() {
            return Some(listen.to_string());
        }
        let (host, _) = self.advertise_quic.as_deref()?.rsplit_once(':')?;
        Some(format!("{host}:{}", listen.port()))
    }

    /// The configuration file with the same settings.
    #[inline]
    pub fn to_toml(&self) -> String {
        // JSON's strings and numbers are valid TOML, with one exception: the control character that JSON does not
        // escape. Tables differ.
        let plain = |value: &serde_json::Value| value.to_string().replace('\u{7f}', "\\u007F");
        let mut lines = String::new();
        let mut tables = String::new();
        let all = serde_json::to_value(self).unwrap_or_default();
        for (key, value) in all.as_object().into_iter().flatten() {
            match value {
                serde_json::Value::Null => {}
                serde_json::Value::Object(table) => {
                    tables.push_str(&format!("\n[{key}]\n"));
                    for (key, value) in table {
                        tables.push_str(&format!("{key} = {}\n", plain(value)));
                    }
                }
                value => lines.push_str(&format!("{key} = {}\n", plain(value))),
            }
        }
        lines + &tables
    }
}

/// Prints a path even if it is not UTF-8.
fn lossy<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    path.as_deref().map(Path::to_string_lossy).serialize(to)
}

/// The number of the only node whose key is in the directory.
fn only_node(certs: &Path) -> Option<u32> {
    let number =
        |file: std::fs::DirEntry| file.file_name().to_str()?.strip_prefix("node-")?.strip_suffix(".key")?.parse().ok();
    let mut numbers = std::fs::read_dir(certs).ok()?.flatten().filter_map(number);
    numbers.next().filter(|_| numbers.next().is_none())
}
