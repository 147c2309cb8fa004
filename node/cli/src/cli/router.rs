//! `wardlock router`: the HTTP gateway without a node.

use std::{net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::{FutureExt, TryFutureExt, future::try_join};
use tokio_util::sync::CancellationToken;
use wardlock_client::{
    Client,
    internal::{send_heartbeat, split_host_port},
};
use wardlock_link::{random, tls::Identity};
use wardlock_node::{
    config::{LogFormat, check_ports, duration},
    connections::{self, ConnectionLimit},
    dns::{self, DnsThread, ZONE},
    error_chain::chain,
    memory::gateway_memory,
    notify, threads,
};
use wardlock_process::{
    findings::Findings,
    open_files::{self, Beside},
};
use wardlock_router::{
    front::Front,
    http::console::{Console, ConsoleMode},
    listener::{CONNECTIONS, MutualTls},
    webhook::{Origin, Targets},
};
use wardlock_wire::RouterHeartbeat;

use super::{
    check::{CheckArgs, Scope},
    kubernetes::pod,
};
use crate::common::{
    failure::Failure,
    gateway::{self, Router},
    log, runtime, shutdown,
    signals::Signals,
};

/// How long a heartbeat may take. A node that is down delays the shutdown by this much.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(500);

/// Run a standalone HTTP gateway.
///
/// A router multiplexes many clients over a few connections to the nodes. It is stateless: run as many as you like,
/// next to the clients or behind a load balancer.
#[derive(Args, Debug)]
#[command(after_help = "\
On a non-loopback address it serves HTTPS and requires client certificates.

Example:
  wardlock router --join wl1:7401,wl2:7401 --listen-http 127.0.0.1:7400 --certs /etc/wardlock/certs
  wardlock router --join wl1:7401 --certs certs --dns-listen 127.0.0.1:7453
  dig @127.0.0.1 -p 7453 SRV payments.service.wardlock")]
pub(super) struct RouterArgs {
    /// QUIC addresses of one or more nodes, from which the router discovers the others.
    #[arg(long = "join", value_name = "HOST:PORT", required = true, value_parser = seed,
          value_delimiter = ',')]
    seed: Vec<String>,

    /// Listen address of the HTTP gateway.
    #[arg(long = "listen-http", value_name = "IP:PORT", default_value = "127.0.0.1:7400")]
    http: SocketAddr,

    /// Maximum number of connections to the gateway, over all clients. A low hard limit on open files (`ulimit -Hn`)
    /// reduces it.
    #[arg(long, env = "WARDLOCK_HTTP_CONNECTIONS", value_name = "COUNT", default_value_t = CONNECTIONS, value_parser = connections::parse)]
    http_connections: usize,

    /// Number of threads for the listeners and the connections to the nodes. [default: one fewer than the cores, 1 to 16]
    #[arg(long, env = "WARDLOCK_HTTP_THREADS", value_name = "COUNT", value_parser = runtime::thread_count(1))]
    http_threads: Option<usize>,

    /// How long the router keeps serving after a signal to stop, while `/readyz` already fails, so that a load balancer
    /// can take it out first. [default: 7s if something polls `/readyz`, otherwise 0]
    #[arg(long, env = "WARDLOCK_SHUTDOWN_DELAY", value_name = "DURATION", value_parser = duration::seconds::<u32>)]
    shutdown_delay: Option<u32>,

    /// Age by which the router asks a client library to move, so that clients spread over gateways that have restarted
    /// or were added. That costs no call and no lock. 0 means never. [default: 10m]
    #[arg(long, env = "WARDLOCK_MAX_CONNECTION_AGE", value_name = "DURATION", value_parser = duration::seconds::<u32>)]
    max_connection_age: Option<u32>,

    /// The gateway's web console at `/ui/`: `on`, `read-only` or `off`.
    #[arg(long, env = "WARDLOCK_CONSOLE", value_name = "MODE", default_value = "on")]
    console: ConsoleMode,

    /// Listen address for `/livez`, `/readyz` and `/metrics` over plain HTTP, for kubelets, load balancers and
    /// Prometheus servers without a certificate. It need not be loopback. [default: none]
    #[arg(long, env = "WARDLOCK_LISTEN_PROBES", value_name = "IP:PORT")]
    listen_probes: Option<SocketAddr>,

    /// Web origins allowed to call the gateway from a browser (CORS). The gateway's own origin is allowed if its host
    /// is `localhost` or an IP address; add it if browsers use another name, such as that of a proxy. May be repeated.
    /// [default: none]
    #[arg(long = "http-origins", env = "WARDLOCK_HTTP_ORIGINS", value_name = "URL", value_delimiter = ',')]
    http_origin: Vec<Origin>,

    /// Format of the log on stderr.
    #[arg(long, env = "WARDLOCK_LOG_FORMAT", value_name = "FORMAT", value_enum, default_value_t, ignore_case = true)]
    log_format: LogFormat,

    /// Cluster name.
    #[arg(long, env = "WARDLOCK_CLUSTER", value_name = "NAME", default_value = "wardlock")]
    cluster: String,

    /// Directory with `ca.pem`, `client.pem` and `client.key`. To listen on a non-loopback address, the certificate
    /// must name this host: `wardlock certs --client=HOST`.
    #[arg(long, env = "WARDLOCK_CERTS", value_name = "DIR")]
    certs: PathBuf,

    /// Origins that webhooks may deliver to. The nodes must allow them too. May be repeated. [default: none, so this
    /// gateway rejects webhooks]
    #[arg(long = "webhook-targets", env = "WARDLOCK_WEBHOOK_TARGETS", value_name = "URL", value_delimiter = ',')]
    webhook_target: Vec<Origin>,

    /// Listen address for Redis lock clients. A non-loopback address serves TLS, and requires a client certificate or a
    /// bearer token. [default: none]
    #[arg(long, env = "WARDLOCK_REDIS_LISTEN", value_name = "IP:PORT")]
    redis_listen: Option<SocketAddr>,

    /// Listen address for etcd lock and election clients. A non-loopback address serves TLS, and requires a client
    /// certificate or a bearer token. [default: none]
    #[arg(long, env = "WARDLOCK_ETCD_LISTEN", value_name = "IP:PORT")]
    etcd_listen: Option<SocketAddr>,

    /// Listen address for DNS service discovery, UDP and TCP. [default: none]
    #[arg(long, env = "WARDLOCK_DNS_LISTEN", value_name = "IP:PORT")]
    dns_listen: Option<SocketAddr>,

    /// DNS zone to serve.
    #[arg(long, env = "WARDLOCK_DNS_ZONE", value_name = "NAME", default_value = ZONE)]
    dns_zone: String,

    /// TTL of DNS answers: 0 or 1s.
    #[arg(long, env = "WARDLOCK_DNS_TTL", value_name = "DURATION", default_value_t = 0,
          value_parser = duration::seconds::<u32>)]
    dns_ttl: u32,

    /// Allow DNS on a non-loopback address. DNS is unauthenticated: anyone who can reach it can look up services.
    #[arg(long)]
    dns_beyond_loopback: bool,

    #[command(flatten)]
    check: CheckArgs,
}

fn seed(text: &str) -> Result<String, String> {
    split_host_port(text).map(|_| text.to_owned())
}

/// Runs the command.
pub(super) fn run(args: RouterArgs) -> Result<ExitCode, Failure> {
    log::set_format(args.log_format);
    log::start_for_server();
    open_files::raise();
    let threads = args.http_threads.unwrap_or_else(|| threads::default_for_router(threads::cores()));
    runtime::block_on_threads(threads, serve(args))
}

async fn serve(args: RouterArgs) -> Result<ExitCode, Failure> {
    let dns = args.dns_listen.map(|listen| {
        let settings = dns::Settings::new(listen, &args.dns_zone, args.dns_ttl, args.dns_beyond_loopback);
        settings.map_err(|e| Failure::usage(format!("--{}: {e}", e.field().replace('_', "-"))))
    });
    let dns = dns.transpose()?;
    check_ports(&[
        ("--listen-http", Some(args.http)),
        ("--listen-probes", args.listen_probes),
        ("--redis-listen", args.redis_listen),
        ("--etcd-listen", args.etcd_listen),
        ("--dns-listen", args.dns_listen),
    ])
    .map_err(|e| Failure::usage(chain(&e)))?;
    if args.check.scope == Some(Scope::Settings) {
        return Scope::Settings.report_success();
    }
    let mut signals = Signals::to_stop()?;
    tokio::spawn(notify::alive());
    let unusable = |e| Failure::usage(format!("--certs: {}", chain(&e)));
    let identity = Identity::from_dir(&args.certs, "client").map_err(unusable)?;
    let own = identity.clone();
    let _gauges = wardlock_node::metrics::install().add_source(move |sample| sample.certificate(&own));
    let own = identity.clone();
    let _findings = Findings::process().add_source(move || own.findings());
    let tls_at = |address: SocketAddr| match address.ip().is_loopback() {
        true => Ok(None),
        false => MutualTls::new(&identity).map(Some).map_err(unusable),
    };
    let tls = tls_at(args.http)?;
    if args.check.scope == Some(Scope::All) {
        for address in args.redis_listen.into_iter().chain(args.etcd_listen) {
            tls_at(address)?;
        }
        return Scope::All.report_success();
    }
    let console = Console::new(args.console, Some(super::doctor::report));
    let http = gateway::bind(Front::Http(console), args.http, tls).await?;
    let address = http.address();
    let mut listeners = vec![http];
    if let Some(address) = args.listen_probes {
        listeners.push(gateway::bind(Front::Probes, address, None).await?);
    }
    if let Some(address) = args.redis_listen {
        listeners.push(gateway::bind(Front::Redis, address, tls_at(address)?).await?);
    }
    if let Some(address) = args.etcd_listen {
        listeners.push(gateway::bind(Front::Etcd, address, tls_at(address)?).await?);
    }
    let connecting = Client::builder().on_current_runtime().cluster(&args.cluster).identity(identity);
    let seeds = args.seed.join(",");
    let client = tokio::select! {
        connected = connecting.connect_at(&seeds) => connected.map_err(|e| Failure::error(chain(&e)))?,
        _ = signals.next() => return Ok(ExitCode::SUCCESS),
    };
    let failed = |e: std::io::Error| Failure::error(format!("--dns-listen: {e}"));
    let _dns = dns.map(|dns| DnsThread::start(dns, client.clone()).map_err(failed)).transpose()?;
    let stopping = CancellationToken::new();
    let targets = Targets::new(args.webhook_target, []);
    let limit = ConnectionLimit::new(args.http_connections, Beside::default());
    let mut options = gateway::options(limit, args.http_origin);
    let seconds = |seconds: u32| Duration::from_secs(seconds.into());
    options.shutdown_delay = args.shutdown_delay.or_else(pod::shutdown_delay).map(seconds);
    options.max_connection_age = args.max_connection_age.map(seconds);
    let (cluster, memory) = (args.cluster, gateway_memory(Beside::default()));
    let router = Router { listeners, options, memory, cluster, certs_hint: None, open: None, targets };
    let heartbeats = send_heartbeats(client.clone(), address.port(), stopping.clone());
    let serving = try_join(router.serve(client, stopping.clone()), heartbeats.map(Ok)).map_ok(drop);
    tokio::pin!(serving);
    // A router has no files, so its log is where a bug report finds these.
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.display().to_string()).collect();
    tracing::info!("wardlock {} runs as: {}", env!("CARGO_PKG_VERSION"), words.join(" "));
    tracing::info!(http = %address, "ready");
    notify::ready();
    tokio::select! {
        served = &mut serving => served?,
        _ = signals.next() => {
            notify::stopping();
            tracing::info!("draining; a second signal stops at once");
            stopping.cancel();
            shutdown::drain(&mut signals, serving, || ()).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sends heartbeats to the nodes, and a last one at `stopping`, so that `wardlock doctor` does not miss this router.
async fn send_heartbeats(client: Client, port: u16, stopping: CancellationToken) {
    let heartbeat = RouterHeartbeat { port, process: random::any(), is_stopping: false };
    let running = async {
        loop {
            send_heartbeat(&client, heartbeat, HEARTBEAT_TIMEOUT).await;
            tokio::time::sleep(RouterHeartbeat::PERIOD).await;
        }
    };
    stopping.run_until_cancelled(running).await;
    send_heartbeat(&client, RouterHeartbeat { is_stopping: true, ..heartbeat }, HEARTBEAT_TIMEOUT).await;
}
