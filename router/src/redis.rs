//! The Redis front: the commands and scripts that lock libraries send, and nothing else.
//!
//! A key is the lock with the same name, its expiry is the lease, and its value is in the grant's metadata. All state is
//! in the cluster, so any gateway can serve any key. `router/REDIS.md` describes the front for users.
//!
//! # Guarantees
//! 1. A reply that reports a change is sent only after the change is committed. An unknown outcome is an error.
//! 2. A lock never ends before its expiry, even if its gateway dies: see `sessions`.
//! 3. A lock is released only by a client's command. An acquire whose client has gone is kept from running, if that is
//!    still possible: see `acquires`.
//! 4. Replies are in the order of the commands, and a connection's commands on one key take effect in that order.
//! 5. As with HTTP, a client beyond loopback needs TLS, and a certificate or a token that the nodes accept.

mod acquires;
mod action;
mod command;
mod connection;
mod hangup;
mod locks;
mod missed;
mod outages;
mod pipeline;
mod redisson;
mod refusals;
pub mod resp;
mod scripts;
mod sessions;
mod set;
mod unknown;
mod wakeups;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicU64},
};

use futures_util::future::OptionFuture;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use wardlock_link::tls::PeerCertificate;
use wardlock_process::{findings::Findings, open_files};
use wardlock_wire::access::Proof;

pub(crate) use self::locks::CLIENT;
pub use self::scripts::ScriptInfo;
use self::{acquires::Acquires, connection::Connection, refusals::Refusals, scripts::Scripts, sessions::Sessions};
use crate::{
    api::{Api, Backend},
    connections::Connections,
    listener::{BACKLOG, ServeError, ServerConfig, check_for},
    logins::{self, Login},
};

/// A Redis endpoint. It shares the limit of connections with the HTTP listener of the same [`Api`].
pub struct Server<B> {
    api: Api<B>,
    config: ServerConfig,
    slots: Arc<Connections>,
    sessions: Sessions<B>,
    acquires: Acquires,
    outages: outages::Outages,
    scripts: Arc<Scripts>,
    refusals: Arc<Refusals>,
    last_client_id: AtomicU64,
    stopping: CancellationToken,
}

impl<B: Backend> Server<B> {
    /// An endpoint for `api`. The idle timeout and the origins of `config` do not apply to it.
    pub fn new(api: Api<B>, config: ServerConfig) -> Arc<Server<B>> {
        let slots = api.size_for(config.connections);
        Arc::new(Server {
            api,
            config,
            slots,
            sessions: Sessions::new(),
            acquires: Acquires::new(),
            outages: Default::default(),
            scripts: Arc::default(),
            refusals: Refusals::new(),
            last_client_id: AtomicU64::new(0),
            stopping: CancellationToken::new(),
        })
    }

    /// Serves until `shutdown` completes, then finishes the commands in flight. Held locks stay held.
    ///
    /// # Errors
    /// The listener is beyond loopback, and the configuration has no TLS; or its socket fails.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), ServeError> {
        check_for(&self.api, &listener, &self.config)?;
        SockRef::from(&listener).listen(BACKLOG)?;
        let refusals = Arc::clone(&self.refusals);
        let _findings = Findings::process().add_source(move || refusals.findings());
        let mut connections = JoinSet::new();
        let connect = |tcp, from, login| Arc::clone(&self).connect(tcp, from, login);
        tokio::select! {
            () = shutdown => {}
            () = logins::accept(listener, "redis_logins", open_files::REDIS_LOGINS, &self.slots, &mut connections, connect) => {}
            () = self.sessions.keep_all_alive() => {}
        }
        self.stopping.cancel();
        let drained = async {
            while connections.join_next().await.is_some() {}
            self.acquires.drain().await;
        };
        if timeout(self.config.drain, drained).await.is_err() {
            tracing::warn!(left = connections.len(), "Redis connections are closed with commands in flight");
        }
        Ok(())
    }

    /// Serves one open connection of a local client until it ends or fails.
    pub async fn serve_stream(&self, stream: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        Connection::new(self, Proof::Local, None).run(std::pin::pin!(stream), |_| None).await
    }

    async fn connect(self: Arc<Self>, tcp: TcpStream, from: SocketAddr, login: Login) -> io::Result<()> {
        let connection = |proof| Connection::new(&self, proof, Some((from, login)));
        let Some(tls) = &self.config.tls else { return connection(Proof::Local).run(tcp, |tcp| Some(tcp)).await };
        let handshake = async { tls.accept(tcp, from, self.api.takes_tokens().await).await };
        let (stream, proof, certificate) = timeout(self.config.header_timeout, handshake).await??;
        tokio::select! {
            served = connection(proof).run(stream, |tls| Some(tls.get_ref().0)) => served,
            Some(why) = OptionFuture::from(certificate.as_ref().map(PeerCertificate::ended)) => Err(io::Error::other(why)),
        }
    }
}
