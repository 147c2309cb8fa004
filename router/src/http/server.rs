//! The HTTP server: connections, TLS, timeouts and shutdown.
//!
//! # Promises
//! 1. Beyond loopback it only serves TLS, to clients with a certificate. While the cluster has access control, a token
//!    can take its place: without a valid one, a request is refused before its body is read. A connection ends when
//!    its client's certificate expires, or its CA is removed. Only `wardlock dev --insecure` is exempt.
//! 2. A new connection is closed if its first head, or its TLS handshake, takes longer than
//!    [`ServerConfig::header_timeout`]. Each later head may take [`ServerConfig::idle_timeout`], the silence before it
//!    included. The gateway limits the time for bodies.
//! 3. There are at most [`ServerConfig::connections`]. Some are a reserve for calls that do not wait, so that waits,
//!    streams and slow clients cannot shut out keep-alives, releases and probes: see `slots`.
//! 4. A connection is closed if its client has read nothing of a response for a minute, or for a second while
//!    memory is short.
//! 5. At shutdown it accepts no more connections, ends the event streams and the sockets, lets requests finish for
//!    [`ServerConfig::drain`], then closes the rest.
//! 6. A connection whose gateway is about to stop ends after its next response: see `turnover`.

mod detach;
mod read_timer;
mod slots;
mod stall;

use std::{
    future::Future,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum_core::response::Response;
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{Either, OptionFuture},
};
use http::{
    HeaderValue, Request, Version,
    header::{CONNECTION, HOST, UPGRADE},
};
use hyper::{
    body::{Body, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
};
use tokio_io_timeout::TimeoutStream;
use tokio_util::sync::CancellationToken;
use wardlock_link::{LogThrottle, tls::PeerCertificate};
use wardlock_wire::access::Proof;

use self::{detach::detach_head, read_timer::ReadTimer, slots::Slots, stall::Measured};
use crate::{
    api::{Backend, Caller, Code, Problem},
    capacity::Capacity,
    connections::Connections,
    http::{
        Gateway, Sites, Visitor,
        socket::{
            self, Budget,
            handshake::{Accepted, Upgradable},
        },
        wake_filter::when_woken,
    },
    listener::{BACKLOG, MutualTls, ServeError, ServerConfig, check_for},
    memory::slow_readers::{Evictable, Unread},
    turnover::Turnover,
};

/// Maximum size of a request's head: the longest name with every byte escaped, and some headers. hyper allows 100
/// headers; another number would cost an allocation for each request.
const HEAD_BYTES: usize = 16 * 1024;

/// The most that the kernel holds for a client beyond what is on its way. That memory counts toward a container's
/// limit.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 64 << 10;

/// Marks a request whose connection is in the reserve.
#[derive(Clone, Copy)]
pub(crate) struct InReserve;

/// Answers the requests of a listener.
pub(crate) trait RequestHandler: Clone + Send + Sync + 'static {
    /// The time that a client has to read more of a response.
    const UNREAD: Duration;

    /// Answers one request.
    fn answer(
        &self,
        visitor: &Visitor,
        request: Request<impl Body<Data = Bytes, Error: Send> + Send>,
    ) -> impl Future<Output = Response> + Send;

    /// Serves a connection after a response that is marked as [`Accepted`]. `early` has the bytes that followed the
    /// request.
    fn upgraded(
        &self,
        _accepted: Accepted,
        _stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        _early: Bytes,
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The memory for which slow clients are cut off.
    fn unread(&self) -> Arc<Unread> {
        Arc::default()
    }

    /// Tells whether the gateway is about to stop.
    fn turnover(&self) -> Option<&Turnover>;

    /// Whether clients may connect without a certificate.
    fn takes_tokens(&self) -> impl Future<Output = bool> + Send;

    /// Ends the responses that have no end of their own.
    fn stop(&self);
}

/// A gateway with the rules that one listener has for browsers.
pub(super) struct GatewayHandler<B> {
    gateway: Gateway<B>,
    sites: Sites,
    sockets: Arc<Budget>,
}

impl<B: Backend> GatewayHandler<B> {
    pub(super) fn new(gateway: Gateway<B>, config: &ServerConfig) -> Arc<GatewayHandler<B>> {
        socket::start_metrics();
        let sites = Sites::new(&config.origins, config.tls.is_some());
        let sockets = Budget::new(gateway.api().memory());
        Arc::new(GatewayHandler { gateway, sites, sockets })
    }
}

impl<B: Backend> RequestHandler for Arc<GatewayHandler<B>> {
    const UNREAD: Duration = Duration::from_secs(60);

    // This is not an `async fn`, whose future would store the request a second time.
    fn answer(
        &self,
        visitor: &Visitor,
        mut request: Request<impl Body<Data = Bytes, Error: Send> + Send>,
    ) -> impl Future<Output = Response> + Send {
        if request.headers().contains_key(UPGRADE) {
            request.extensions_mut().insert(Upgradable);
        }
        match check_host(&request) {
            Ok(()) => Either::Left(self.gateway.handle_for(&self.sites, visitor, request)),
            Err(problem) => Either::Right(std::future::ready(self.gateway.refuse(problem))),
        }
    }

    async fn upgraded(&self, accepted: Accepted, stream: impl AsyncRead + AsyncWrite + Unpin + Send, early: Bytes) {
        let (api, budget) = (self.gateway.api(), &self.sockets);
        // The boxes keep the state of a WebSocket out of every HTTP connection.
        match accepted {
            Accepted::Socket { credential, features } => {
                Box::pin(socket::serve(stream, early, Caller::new(api, credential), features, budget)).await
            }
            Accepted::Tunnel => Box::pin(socket::tunnel::serve(stream, early, api, budget)).await,
        }
    }

    fn unread(&self) -> Arc<Unread> {
        Arc::clone(self.gateway.api().unread())
    }

    fn turnover(&self) -> Option<&Turnover> {
        Some(self.gateway.api().turnover())
    }

    async fn takes_tokens(&self) -> bool {
        self.gateway.api().takes_tokens().await
    }

    fn stop(&self) {
        self.gateway.api().stopping().cancel();
    }
}

/// A request has exactly one host (RFC 9112, section 3.2), so that all programs on its way see the same one.
fn check_host<R>(request: &Request<R>) -> Result<(), Problem> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let detail = match (hosts.next(), hosts.next()) {
        (None, _) if request.version() < Version::HTTP_11 => return Ok(()),
        (Some(host), None) if !host.as_bytes().iter().any(|byte| b" \t/\\?#@".contains(byte)) => return Ok(()),
        (None, _) => "the Host header is missing, and HTTP/1.1 requires it",
        (Some(_), None) => "the Host header must be HOST or HOST:PORT",
        (Some(_), Some(_)) => "the request has more than one Host header",
    };
    Err(Code::InvalidHost.because(detail))
}

/// Serves until `shutdown` completes, then drains.
pub async fn serve<B: Backend>(
    listener: TcpListener,
    gateway: Gateway<B>,
    shutdown: impl Future<Output = ()>,
    config: ServerConfig,
) -> Result<(), ServeError> {
    check_for(gateway.api(), &listener, &config)?;
    let limit = gateway.api().size_for(config.connections);
    listen(listener, GatewayHandler::new(gateway, &config), limit, shutdown, config).await;
    Ok(())
}

/// Serves any handler at any address, within `limit`. The caller has checked which clients may connect.
pub(crate) async fn listen<A: RequestHandler>(
    listener: TcpListener,
    handler: A,
    limit: Arc<Connections>,
    shutdown: impl Future<Output = ()>,
    config: ServerConfig,
) {
    // A whole fleet connects at once after a restart. Linux lets a listening socket change its backlog.
    if let Err(error) = socket2::SockRef::from(&listener).listen(BACKLOG) {
        tracing::debug!(%error, "the backlog cannot be raised");
    }
    let mut slots = Slots::new();
    let draining = CancellationToken::new();
    let warnings = LogThrottle::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(()) = slots.next_end() => continue,
            accepted = listener.accept() => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // The connection failed, or the process has no file descriptors left. Both pass.
                if let Some(suppressed) = warnings.allow(&error.to_string()) {
                    tracing::warn!(%error, suppressed, "a connection could not be accepted");
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
        };
        let socket = tokio::select! {
            biased;
            () = &mut shutdown => break,
            socket = slots.make_room(&limit) => socket,
        };
        let terms = Terms {
            regular: Arc::clone(&limit.regular),
            draining: draining.child_token(),
            timer: ReadTimer::new(&config),
        };
        let stall = Arc::clone(&terms.timer.stall);
        slots.spawn(socket, stall, connection(stream, from, config.tls.clone(), handler.clone(), terms));
    }
    drop(listener);
    handler.stop();
    draining.cancel();
    if tokio::time::timeout(config.drain, async { while slots.next_end().await.is_some() {} }).await.is_err() {
        tracing::warn!(left = slots.used(), "connections are closed with requests in them");
    }
    slots.close().await;
}

/// Serves one open connection until it ends, like those that [`serve`] accepts.
pub async fn serve_stream<B, S>(stream: S, gateway: Gateway<B>, config: &ServerConfig)
where
    B: Backend,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let handler = GatewayHandler::new(gateway, config);
    let terms = Terms { regular: Capacity::new(1), draining: CancellationToken::new(), timer: ReadTimer::new(config) };
    exchange(stream, Visitor::default(), None, handler, terms).await;
}

/// The state that a listener shares with its connections.
struct Terms {
    /// The listener's regular slots.
    regular: Arc<Capacity>,
    /// Cancelled when the shutdown begins.
    draining: CancellationToken,
    timer: ReadTimer,
}

async fn connection<A: RequestHandler>(
    stream: TcpStream,
    from: SocketAddr,
    tls: Option<MutualTls>,
    handler: A,
    terms: Terms,
) {
    // A small response must not wait for the acknowledgement of earlier ones.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "TCP_NODELAY");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES) {
        tracing::debug!(%error, "TCP_NOTSENT_LOWAT");
    }
    let visitor = |proof| Visitor { proof, address: Some(from.ip().to_canonical()) };
    let Some(tls) = tls else { return exchange(stream, visitor(Proof::Local), None, handler, terms).await };
    let handshake = async { tls.accept(stream, from, handler.takes_tokens().await).await };
    let accepted = tokio::time::timeout(terms.timer.first, handshake).await;
    match accepted {
        Ok(Ok((stream, proof, certificate))) => {
            let ended = pin!(OptionFuture::from(certificate.as_ref().map(PeerCertificate::ended)));
            tokio::select! {
                () = exchange(stream, visitor(proof), certificate.as_ref(), handler, terms) => {}
                Some(why) = when_woken(ended) => tracing::debug!(%from, why, "closing a connection"),
            }
        }
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
}

async fn exchange<A, S>(stream: S, visitor: Visitor, certificate: Option<&PeerCertificate>, handler: A, terms: Terms)
where
    A: RequestHandler,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Terms { regular, draining, timer: read_timer } = terms;
    let (header_timeout, stall) = (read_timer.first, Arc::clone(&read_timer.stall));
    let mut stream = TimeoutStream::new(Evictable::new(stream, &handler.unread(), 0));
    stream.set_write_timeout(Some(A::UNREAD));
    let stream = Measured(Box::pin(stream), Arc::clone(&stall));
    let (handler, visitor) = (&handler, &visitor);
    // A socket keeps the slot of its handshake.
    let (slot, accepted) = (&OnceLock::new(), &OnceLock::new());
    let answer = service_fn(move |mut request: Request<Incoming>| {
        stall.has_request();
        detach_head(&mut request);
        let in_reserve = slot.get_or_init(|| regular.take()).is_none();
        if in_reserve {
            request.extensions_mut().insert(InReserve);
        }
        let request = request.map(|body| Measured(body, Arc::clone(&stall)));
        handler.answer(visitor, request).map(move |mut response| {
            if let Some(upgrade) = response.extensions_mut().remove::<Accepted>() {
                accepted.get_or_init(|| upgrade);
            } else if in_reserve
                || certificate.is_some_and(PeerCertificate::expires_soon)
                || handler.turnover().is_some_and(Turnover::is_leaving)
            {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, !>(response)
        })
    });
    let mut served = http1::Builder::new()
        .timer(read_timer)
        .header_read_timeout(header_timeout)
        .max_buf_size(HEAD_BYTES)
        // Responses are small: one copy costs the kernel less than two pieces.
        .writev(false)
        .serve_connection(TokioIo::new(stream), answer);
    let draining = pin!(draining.cancelled());
    let ended = tokio::select! {
        biased;
        () = when_woken(draining) => {
            std::pin::Pin::new(&mut served).graceful_shutdown();
            (&mut served).await
        }
        ended = &mut served => ended,
    };
    match (ended, accepted.get()) {
        (Err(error), _) => tracing::debug!(%error, "a connection ended badly"),
        (Ok(()), Some(upgrade)) => {
            let http1::Parts { io, read_buf, .. } = served.into_parts();
            handler.upgraded(upgrade.clone(), io.into_inner(), read_buf).await;
        }
        (Ok(()), None) => {}
    }
}
