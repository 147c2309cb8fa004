//! A client of a gateway's WebSocket, with any number of calls in flight. Calls that are ready go out in one message.
//!
//! # Promises
//! 1. A call whose future is dropped is abandoned at the gateway.
//! 2. When a socket closes, its calls fail. [`Sockets`] opens it again for the next call.

use std::{
    collections::HashMap,
    fmt::Write,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::{Method, Request, StatusCode, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::{
    net::TcpStream,
    sync::{Notify, RwLock, oneshot},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        protocol::{Role, WebSocketConfig},
    },
};
use tokio_util::task::AbortOnDropHandle;

use crate::drivers::Failure;

/// The gateway's limit of calls in a message.
const MESSAGE_CALLS: usize = 1_000;

/// A fixed number of sockets to one gateway, which calls use in turn.
pub(super) struct Sockets {
    gateway: String,
    sockets: Vec<RwLock<Option<Arc<Socket>>>>,
    turn: AtomicUsize,
}

impl Sockets {
    /// Opens sockets to `host:port` when they are needed.
    pub(super) fn new(gateway: &str, count: u32) -> Sockets {
        let sockets = (0..count).map(|_| RwLock::default()).collect();
        Sockets { gateway: gateway.to_owned(), sockets, turn: AtomicUsize::new(0) }
    }

    pub(super) fn count(&self) -> u32 {
        self.sockets.len() as u32
    }

    /// Makes a call, and hands the body of its answer to `decode`.
    pub(super) async fn send<T>(
        &self,
        method: Method,
        path: &str,
        body: &str,
        timeout: Duration,
        decode: fn(&[u8]) -> T,
    ) -> Result<(StatusCode, T), Failure> {
        let exchange = async {
            let (status, body) = self.next().await?.call(&method, path, body).await?;
            Ok((status, decode(&body)))
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| Err(Failure::new("timeout")))
    }

    async fn next(&self) -> Result<Arc<Socket>, Failure> {
        let slot = &self.sockets[self.turn.fetch_add(1, Ordering::Relaxed) % self.sockets.len()];
        let open = |slot: &Option<Arc<Socket>>| slot.clone().filter(|socket| socket.is_open());
        if let Some(socket) = open(&*slot.read().await) {
            return Ok(socket);
        }
        let mut slot = slot.write().await;
        match open(&slot) {
            Some(socket) => Ok(socket),
            // The box keeps the handshake out of the future of every call.
            None => Ok(Arc::clone(slot.insert(Arc::new(Box::pin(Socket::open(&self.gateway)).await?)))),
        }
    }
}

/// An open socket. Dropping it closes the connection.
pub(crate) struct Socket {
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_output: Notify,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    last_id: u64,
    in_flight: HashMap<u64, oneshot::Sender<(StatusCode, Bytes)>>,
    /// The unsent messages without their closing brackets, and the number of items in each.
    output: Vec<(String, usize)>,
}

#[derive(Deserialize)]
struct Answer<'a> {
    id: u64,
    status: u16,
    #[serde(borrow)]
    body: &'a RawValue,
}

/// Makes the handshake, and returns the stream with the bytes that followed the response.
///
/// tungstenite's own handshake is a feature that the server does not use, so a build of both would compile it twice.
async fn upgrade(
    gateway: &str,
    stream: TcpStream,
) -> Result<(TcpStream, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::get("/api/v1/socket")
        .header(header::HOST, gateway)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, "AAAAAAAAAAAAAAAAAAAAAA==")
        .body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades()));
    let response = sender.send_request(request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(format!("status {}", response.status()).into());
    }
    let upgraded = hyper::upgrade::on(response).await?;
    let parts = upgraded.downcast::<TokioIo<TcpStream>>().expect("the connection was made from this type");
    Ok((parts.io.into_inner(), parts.read_buf))
}

impl Socket {
    /// Connects to the gateway at `host:port`.
    pub(crate) async fn open(gateway: &str) -> Result<Socket, Failure> {
        let failed = |error: std::io::Error| Failure(error.kind().to_string());
        let stream = TcpStream::connect(gateway).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        // tungstenite clears its whole buffer before each read.
        let config = WebSocketConfig::default().read_buffer_size(16 << 10);
        let (stream, early) = upgrade(gateway, stream).await.map_err(|error| Failure(format!("no socket: {error}")))?;
        let stream = WebSocketStream::from_partially_read(stream, early.into(), Role::Client, Some(config)).await;
        let shared = Arc::<Shared>::default();
        Ok(Socket { _task: AbortOnDropHandle::new(tokio::spawn(run(stream, Arc::clone(&shared)))), shared })
    }

    fn is_open(&self) -> bool {
        !self.shared.state().is_closed
    }

    /// Makes a call, and returns the status and the body of its answer. The path needs no escapes in JSON, and the body
    /// is JSON or empty.
    pub(crate) async fn call(&self, method: &Method, path: &str, body: &str) -> Result<(StatusCode, Bytes), Failure> {
        let lost = || Failure::new("connection lost");
        let (sender, answer) = oneshot::channel();
        let _call = {
            let mut state = self.shared.state();
            if state.is_closed {
                return Err(lost());
            }
            state.last_id += 1;
            let (id, body) = (state.last_id, if body.is_empty() { "null" } else { body });
            state.in_flight.insert(id, sender);
            self.shared
                .queue(state, format_args!(r#"{{"id":{id},"method":"{method}","path":"{path}","body":{body}}}"#));
            InFlight(&self.shared, id)
        };
        answer.await.map_err(|_| lost())
    }
}

/// Abandons a call that has no answer when this is dropped.
struct InFlight<'a>(&'a Shared, u64);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let (mut state, id) = (self.0.state(), self.1);
        if state.in_flight.remove(&id).is_some() {
            self.0.queue(state, format_args!(r#"{{"id":{id},"abandon":true}}"#));
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn queue(&self, mut state: MutexGuard<'_, State>, item: std::fmt::Arguments<'_>) {
        match state.output.last_mut() {
            Some((message, items)) if *items < MESSAGE_CALLS => {
                write!(message, ",{item}").expect("a write to memory succeeds");
                *items += 1;
            }
            _ => {
                state.output.push((format!("[{item}"), 1));
                self.has_output.notify_one();
            }
        }
    }

    /// Hands the answers of a message to their calls. `None`: the message is not valid, or reports a mistake of ours.
    fn deliver(&self, message: &Bytes) -> Option<()> {
        let answers: Vec<Answer<'_>> = serde_json::from_slice(message).ok()?;
        let mut state = self.state();
        for Answer { id, status, body } in answers {
            let answer = (StatusCode::from_u16(status).ok()?, message.slice_ref(body.get().as_bytes()));
            if let Some(call) = state.in_flight.remove(&id) {
                // The caller may have given up just now.
                let _ = call.send(answer);
            }
        }
        Some(())
    }
}

/// Reads and writes until the socket fails, then fails its calls.
async fn run(stream: WebSocketStream<TcpStream>, shared: Arc<Shared>) {
    let (mut sink, mut messages) = stream.split();
    let write = async {
        loop {
            shared.has_output.notified().await;
            let output = std::mem::take(&mut shared.state().output);
            for (message, _) in output {
                sink.send(Message::text(message + "]")).await.ok()?;
            }
        }
    };
    let read = async {
        loop {
            if let Message::Text(text) = messages.next().await?.ok()? {
                shared.deliver(&text.into())?;
            }
        }
    };
    let _: Option<()> = tokio::select! {
        ended = write => ended,
        ended = read => ended,
    };
    *shared.state() = State { is_closed: true, ..State::default() };
}
