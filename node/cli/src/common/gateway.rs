//! Runs the HTTP gateway over a client, for `wardlock router`, `wardlock dev` and `wardlock console`.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use wardlock_node::{connections::ConnectionLimit, metrics};
use wardlock_router::{
    Client,
    findings::Findings,
    http::{Gateway, GatewayInfo, MutualTls, ServerConfig, console::Console, probes::serve_probes},
    redis,
    webhook::{Origin, Targets},
};

use super::failure::{Failure, chain};

/// Parses a listen address that must be loopback.
pub(crate) fn loopback(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text.parse().map_err(|_| format!("{text:?} is not IP:PORT"))?;
    match address.ip().is_loopback() {
        true => Ok(address),
        false => Err(format!("{} is not a loopback address; use `wardlock router` for other addresses", address.ip())),
    }
}

/// Listens on a TCP port.
///
/// # Errors
/// If the address cannot be used. The message names the port.
pub async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address)
        .await
        .map_err(|e| Failure::error(format!("TCP port {} on {} cannot be used: {e}", address.port(), address.ip())))
}

/// The sockets of a gateway.
#[derive(Debug)]
pub struct Listeners {
    /// For API calls.
    pub http: TcpListener,
    /// The maximum number of connections for API calls.
    pub limit: ConnectionLimit,
    /// The certificates for HTTPS; required beyond loopback.
    pub tls: Option<MutualTls>,
    /// Further origins whose pages may call from a browser.
    pub origins: Vec<Origin>,
    /// For health checks and metrics, without certificates.
    pub probes: Option<TcpListener>,
    /// The web console, which shares the socket for API calls.
    pub console: Console,
    /// For Redis clients, with the certificates that it requires beyond loopback.
    pub redis: Option<(TcpListener, Option<MutualTls>)>,
}

/// Serves until `stop`.
///
/// # Errors
/// If the socket fails.
pub async fn run(
    listeners: Listeners,
    client: Client,
    cluster: String,
    certs_hint: Option<PathBuf>,
    targets: Targets,
    stop: CancellationToken,
) -> Result<(), Failure> {
    let known = client.clone();
    let ready = move || match known.raw().shard_map().shards().next() {
        None => Err("the shard map has not arrived yet".to_owned()),
        Some(_) => known.raw().connectivity().map_err(|error| error.to_string()),
    };
    let exporter = metrics::install();
    let metrics = Arc::new(|| exporter.render());
    let info = GatewayInfo { cluster, certs_hint, ready: Arc::new(ready), metrics };
    let _reports = AbortOnDropHandle::new(tokio::spawn(Findings::process().report(client.clone())));
    let gateway = Gateway::with_webhooks(client, info, targets);
    let Listeners { http, limit, tls, origins, probes, console, redis } = listeners;
    let watched = gateway.clone();
    let _findings = Findings::process().add_source(move || watched.is_full().then(|| limit.reached()));
    if let Some(probes) = probes {
        // Probes are served until the process ends, so that they show the draining.
        tokio::spawn(serve_probes(probes, gateway.clone(), std::future::pending()));
    }
    let config =
        ServerConfig { tls, origins, connections: limit.max, drain: Duration::from_secs(5), ..ServerConfig::default() };
    let redis = redis.map(|(listener, tls)| {
        let server = redis::Server::new(gateway.api().clone(), ServerConfig { tls, ..config.clone() });
        server.serve(listener, stop.cancelled())
    });
    let redis = async { OptionFuture::from(redis).await.unwrap_or(Ok(())) };
    let served = tokio::try_join!(console.serve(http, gateway, stop.cancelled(), config), redis);
    served.map(drop).map_err(|e| Failure::error(chain(&e)))
}
