//! Starts and stops the fronts of a gateway, for a node, a router and `wardlock dev` alike.

use std::{io, net::SocketAddr, thread, time::Duration};

use futures_util::FutureExt;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use wardlock_client::Client;
use wardlock_link::wakeups;
use wardlock_process::findings::{self, Findings};
use wardlock_router::{
    front::Front,
    http::Gateway,
    listener::{MutualTls, ServeError, ServerConfig},
    webhook::Origin,
};

use crate::{connections::ConnectionLimit, notify, threads};

/// The default delay of a gateway's stop while its readiness is polled. HAProxy's default checks need up to 6 s, and
/// `docker stop` kills a process after 10.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(7);
/// The time that a process may need to stop after that delay.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of [`Options::max_connection_age`].
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(600);

/// A front with its socket.
#[derive(Debug)]
pub struct Listener {
    front: Front,
    socket: std::net::TcpListener,
    address: SocketAddr,
    tls: Option<MutualTls>,
}

impl Listener {
    /// Prepares a bound socket for `front`. Beyond loopback, every front but the probes needs `tls`.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn new(front: Front, socket: std::net::TcpListener, tls: Option<MutualTls>) -> io::Result<Listener> {
        socket.set_nonblocking(true)?;
        Ok(Listener { front, address: socket.local_addr()?, socket, tls })
    }

    /// The address, with the port that the system has chosen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The settings that the fronts of a gateway share.
#[derive(Debug)]
pub struct Options {
    /// Maximum number of connections of all fronts together.
    pub limit: ConnectionLimit,
    /// Further origins whose pages may call from a browser. By default none.
    pub origins: Vec<Origin>,
    /// The time that requests may take after the drain has begun.
    pub drain: Duration,
    /// The number of threads that each front gets, so that it cannot delay a node's heartbeats. By default the fronts
    /// share the caller's runtime, which spares a router the wake-ups between them and its client.
    pub threads: Option<usize>,
    /// The time for which [`Fronts::announce_stop`] waits. By default 7 s if something polls the gateway's readiness,
    /// and otherwise none.
    pub shutdown_delay: Option<Duration>,
    /// The age by which the client of a socket is asked to move; zero means never. By default 10 minutes.
    pub max_connection_age: Option<Duration>,
}

impl Options {
    /// The defaults, with this limit.
    pub fn new(limit: ConnectionLimit) -> Options {
        Options {
            limit,
            origins: Vec::new(),
            drain: ServerConfig::default().drain,
            threads: None,
            shutdown_delay: None,
            max_connection_age: None,
        }
    }
}

/// The running fronts of a gateway. They stop when this is dropped.
#[derive(Debug)]
pub struct Fronts {
    clients: Stage,
    /// The probes answer until the end, so that they show the drain.
    probes: Stage,
    failures: mpsc::Receiver<ServeError>,
    gateway: Gateway<Client>,
    shutdown_delay: Option<Duration>,
    _full: findings::Source,
}

/// Fronts that stop together.
#[derive(Debug, Default)]
struct Stage {
    stop: CancellationToken,
    running: TaskTracker,
}

impl Fronts {
    /// Serves `gateway` on all listeners, and reports to `findings` while it is full.
    ///
    /// # Errors
    /// If the process can have no more threads or files.
    pub fn start(
        gateway: Gateway<Client>,
        listeners: Vec<Listener>,
        options: Options,
        findings: &Findings,
    ) -> io::Result<Fronts> {
        let Options { limit, origins, drain, threads, shutdown_delay, max_connection_age } = options;
        gateway.api().turnover().set_max_age(max_connection_age.unwrap_or(MAX_CONNECTION_AGE));
        let config = ServerConfig { origins, connections: limit.max, drain, ..ServerConfig::default() };
        let (clients, probes, (failed, failures)) = (Stage::default(), Stage::default(), mpsc::channel(1));
        for Listener { front, socket, address, tls } in listeners {
            let (stage, threads) = match front {
                Front::Probes => (&probes, threads.map(|_| 1)),
                _ => (&clients, threads),
            };
            let (name, protocol, config) = (front.name(), front.protocol(), ServerConfig { tls, ..config.clone() });
            let (gateway, stop, failed) = (gateway.clone(), stage.stop.clone(), failed.clone());
            let serve = stage.running.track_future(async move {
                let served = async { front.serve(TcpListener::from_std(socket)?, gateway, stop, config).await };
                if let Err(error) = served.await {
                    tracing::error!("{protocol} at {address} ended: {error}");
                    // The first failure is enough.
                    let _ = failed.try_send(error);
                }
            });
            let Some(threads) = threads else {
                tokio::spawn(serve.boxed());
                continue;
            };
            let runtime = threads::gateway_runtime(name, threads)?;
            let run = async {
                wakeups::batch_this_thread();
                serve.await;
            };
            thread::Builder::new().name(name.to_owned()).spawn(move || threads::block_on(&runtime, run))?;
        }
        let watched = gateway.clone();
        let _full = findings.add_source(move || watched.is_full().then(|| limit.reached()));
        Ok(Fronts { clients, probes, failures, gateway, shutdown_delay, _full })
    }

    /// Resolves when a front has failed, and never otherwise.
    pub async fn failed(&mut self) -> ServeError {
        match self.failures.recv().await {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    /// Fails all further health checks, and waits until load balancers can have noticed. The fronts serve meanwhile.
    pub async fn announce_stop(&self) {
        let turnover = self.gateway.api().turnover();
        let default = if turnover.is_watched() { SHUTDOWN_DELAY } else { Duration::ZERO };
        let delay = self.shutdown_delay.unwrap_or(default);
        turnover.announce_stop();
        if !delay.is_zero() {
            tracing::info!("not ready, but serving for {} s more, so that load balancers notice", delay.as_secs());
            notify::extend_timeout(delay.saturating_add(STOP_TIMEOUT));
            tokio::time::sleep(delay).await;
        }
    }

    /// Accepts no more clients, and waits for the requests in flight. The probes still answer.
    pub async fn drain(&self) {
        self.clients.stop().await;
    }

    /// Stops all fronts, and waits until their sockets are closed.
    pub async fn shutdown(self) {
        self.drain().await;
        self.probes.stop().await;
    }
}

impl Stage {
    async fn stop(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
