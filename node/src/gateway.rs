//! Starts and stops the fronts of a gateway, for a node, a router and `wardlock dev` alike.

use std::{io, net::SocketAddr, thread, time::Duration};

use futures_util::FutureExt;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use wardlock_client::Client;
use wardlock_link::wakeups;
use wardlock_router::{
    findings::{self, Findings},
    front::Front,
    http::{Gateway, MutualTls, ServeError, ServerConfig},
    webhook::Origin,
};

use crate::{connections::ConnectionLimit, threads};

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
#[non_exhaustive]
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
}

impl Options {
    /// The defaults, with this limit.
    pub fn new(limit: ConnectionLimit) -> Options {
        Options { limit, origins: Vec::new(), drain: ServerConfig::default().drain, threads: None }
    }
}

/// The running fronts of a gateway. They stop when this is dropped.
#[derive(Debug)]
pub struct Fronts {
    clients: Stage,
    /// The probes answer until the end, so that they show the drain.
    probes: Stage,
    failures: mpsc::Receiver<ServeError>,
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
        let Options { limit, origins, drain, threads } = options;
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
        let _full = findings.add_source(move || gateway.is_full().then(|| limit.reached()));
        Ok(Fronts { clients, probes, failures, _full })
    }

    /// Resolves when a front has failed, and never otherwise.
    pub async fn failed(&mut self) -> ServeError {
        match self.failures.recv().await {
            Some(error) => error,
            None => std::future::pending().await,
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
