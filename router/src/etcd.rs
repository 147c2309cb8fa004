//! The etcd front: the gRPC calls that etcd's lock and election recipes make, and nothing else.
//!
//! A lease is a session, a key is that session's grant or its place in a queue, and a holder's revision is its fencing
//! token. All state is in the cluster, so each call of a client may go to another gateway. `router/ETCD.md` describes the
//! front for users.
//!
//! # Guarantees
//! 1. A waiter sees no key ahead of it only while it holds the lock. One that has lost its place gets an
//!    error: see `queue`.
//! 2. A grant that its client may have seen ends only with its key or its lease, or by an operator: see `locks`.
//! 3. A session outlasts the TTL that its client counts from the response: see `leases`.
//! 4. A request that is not part of a known recipe is refused before anything changes: see `recipe`.
//! 5. A watch reports the end of a holder, or that its start is compacted: see `history`.
//! 6. As with HTTP, a client beyond loopback needs TLS, and a certificate or a token that the nodes accept.

mod calls;
mod campaign;
mod connection;
mod follow;
pub(crate) mod grpc;
mod health;
mod history;
mod keys;
mod kv;
mod leases;
mod locks;
pub(crate) mod messages;
mod prefix;
mod put;
mod queue;
mod recipe;
mod services;
pub(crate) mod status;
#[allow(missing_docs, reason = "the names are those of etcd's API")]
pub mod test_client;
mod watch;

use std::{io, net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use wardlock_link::random;
use wardlock_process::open_files;
use wardlock_protocol::LockId;
use wardlock_wire::access::Proof;

use self::connection::Connection;
pub(crate) use self::keys::CLIENT;
use crate::{
    api::{Api, Backend},
    connections::Connections,
    listener::{BACKLOG, ServeError, ServerConfig, check_for},
    logins::{self, Login},
    refusal_log::RefusalLog,
};

const REFUSALS: &str = "wardlock_etcd_refusals_total";
/// Maximum number of calls in flight on all connections that have not authenticated.
const UNAUTHENTICATED_CALLS: usize = 16_384;

/// An etcd endpoint. It shares the limits of connections and watches with the HTTP listener of the same [`Api`].
pub struct Server<B> {
    api: Api<B>,
    config: ServerConfig,
    slots: Arc<Connections>,
    /// Recent grants that need no further confirmation.
    confirmed: Mutex<random::Set<LockId>>,
    /// Bounds the memory of strangers, who can have many connections.
    unauthenticated_calls: Semaphore,
    refusals: RefusalLog,
    pub(crate) stopping: CancellationToken,
}

impl<B: Backend> Server<B> {
    /// An endpoint for `api`. The idle timeout and the origins of `config` do not apply to it.
    pub fn new(api: Api<B>, config: ServerConfig) -> Arc<Server<B>> {
        metrics::counter!(REFUSALS).increment(0);
        let (slots, stopping) = (api.size_for(config.connections), CancellationToken::new());
        Arc::new(Server {
            api,
            config,
            slots,
            confirmed: Mutex::default(),
            unauthenticated_calls: Semaphore::new(UNAUTHENTICATED_CALLS),
            refusals: RefusalLog::default(),
            stopping,
        })
    }

    /// Serves until `shutdown` completes, then finishes the calls in flight. Held locks stay held.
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
        let mut connections = JoinSet::new();
        let connect = |tcp, from, login| Arc::clone(&self).connect(tcp, from, login);
        tokio::select! {
            () = shutdown => {}
            () = logins::accept(listener, "etcd_logins", open_files::ETCD_LOGINS, &self.slots, &mut connections, connect) => {}
        }
        self.stopping.cancel();
        if timeout(self.config.drain, async { while connections.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!(left = connections.len(), "etcd connections are closed with calls in flight");
        }
        Ok(())
    }

    /// Serves one open connection of a local client until it ends or fails.
    pub async fn serve_stream(&self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<()> {
        Connection::new(self, Proof::Local, None).run(Box::new(stream), None).await
    }

    async fn connect(self: Arc<Self>, tcp: TcpStream, from: SocketAddr, login: Login) -> io::Result<()> {
        let connection = |proof| Connection::new(&self, proof, Some((from, login)));
        let Some(tls) = &self.config.tls else { return connection(Proof::Local).run(Box::new(tcp), None).await };
        let handshake = async { tls.accept_http2(tcp, from, self.api.takes_tokens().await).await };
        let (stream, proof, certificate) = timeout(self.config.header_timeout, handshake).await??;
        connection(proof).run(Box::new(stream), certificate).await
    }
}
