//! `GET /api/v1/socket`: the calls of the API over a WebSocket. SOCKET.md has the protocol.
//!
//! The task of the connection runs all its calls. In each turn it reads the messages that have arrived, polls the calls
//! that can go on, and writes the answers that are ready as one message. So the busier a socket is, the more calls share
//! a system call, and a call has no task or timer here.
//!
//! # Guarantees
//! 1. A call has the effect and the answer that it has over HTTP with the credential of the upgrade.
//! 2. Each call gets one last answer, unless it is abandoned or the socket closes. A change that has arrived before the
//!    socket's end still runs, because it may be a release. Requests for locks are dropped, as HTTP drops them when its
//!    connection closes.
//! 3. Memory is reserved before it is used: see `budget`.
//! 4. Calls go on while the client does not read, so they never keep a permit that other clients need.
//! 5. A socket is never closed for its age. Its client is asked to move, and asks for the close once it has another socket.
//!    The gateway then waits until the client can send all open calls again, and ends each watch with a fresh token.

mod budget;
mod calls;
mod frames;
pub(super) mod handshake;
mod message;
mod running;
pub(super) mod tunnel;

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, join},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Interval, MissedTickBehavior, Sleep},
};
use tungstenite::protocol::frame::coding::{CloseCode, Data};

pub(crate) use self::budget::Budget;
use self::{calls::Calls, frames::Frames, handshake::Features};
use super::wake_filter::WakeFilter;
use crate::api::{Backend, Caller};

/// The interval at which a socket checks its client and its credential.
const TICK: Duration = Duration::from_secs(10);
/// The ticks in a row without a byte from the client after which it gets a ping, and after which the socket is closed.
const PING_TICKS: u32 = 2;
const SILENT_TICKS: u32 = 6;
/// The time that calls in flight get when the gateway closes a socket for no fault of theirs.
const GRACE: Duration = Duration::from_secs(1);
/// The time that changes get after their socket has closed.
const LAST_CHANGES: Duration = Duration::from_secs(10);
/// The number of messages and calls after which a socket lets other tasks run.
const TURN: usize = 1_024;

/// The reason why a socket closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The client has sent a close frame.
    Closed,
    /// The connection has ended or failed.
    Broken,
    Unread,
    Shutdown,
    /// The client has moved to another socket.
    Drained,
    Credential,
    Silent,
    Slow,
    TooLarge,
    Protocol,
    NotUtf8,
    /// A message of a tunnel is not a packet.
    NoPacket,
    /// The gateway has no room for a tunnel.
    Full,
}

impl End {
    /// The values of [`End::label`].
    const LABELS: [&str; 7] = ["client", "shutdown", "age", "full", "credential", "timeout", "protocol"];

    /// The `reason` in the metrics.
    fn label(self) -> &'static str {
        match self {
            End::Closed | End::Broken => "client",
            End::Shutdown => "shutdown",
            End::Drained => "age",
            End::Credential => "credential",
            End::Unread | End::Silent | End::Slow => "timeout",
            End::TooLarge | End::Protocol | End::NotUtf8 | End::NoPacket => "protocol",
            End::Full => "full",
        }
    }

    /// The code and the reason of the close frame, if the gateway is the first to send one.
    fn frame(self) -> Option<(CloseCode, &'static str)> {
        Some(match self {
            End::Closed | End::Broken | End::Unread => return None,
            End::Shutdown => (CloseCode::Away, "the gateway is shutting down: connect to another"),
            End::Drained => (CloseCode::Away, "the socket is drained: send the open calls on the new one"),
            End::Credential => (CloseCode::Policy, "the credential is not valid any more: connect with a new one"),
            End::Silent => (CloseCode::Policy, "the client has sent nothing for 60 s, not even a pong"),
            End::Slow => (CloseCode::Policy, "a message took more than 10 s to arrive"),
            End::TooLarge => (CloseCode::Size, "a message may have at most 5 MiB"),
            End::Protocol => (CloseCode::Protocol, "a frame violates RFC 6455"),
            End::NotUtf8 => (CloseCode::Invalid, "a text message is not UTF-8"),
            End::NoPacket => (CloseCode::Invalid, "a message must be a node's number and one datagram"),
            End::Full => (CloseCode::Again, "the gateway has reached its limit of connections"),
        })
    }
}

/// Starts the metrics of sockets at zero.
pub(super) fn start_metrics() {
    metrics::gauge!("wardlock_sockets").increment(0);
    for reason in End::LABELS {
        metrics::counter!("wardlock_socket_closes_total", "reason" => reason).increment(0);
    }
}

/// Counts a socket in the metrics, also if its task is aborted.
struct Counted(End);

impl Counted {
    fn new() -> Counted {
        metrics::gauge!("wardlock_sockets").increment(1);
        // The server drops a socket without notice when the client's certificate ends.
        Counted(End::Credential)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        metrics::gauge!("wardlock_sockets").decrement(1);
        metrics::counter!("wardlock_socket_closes_total", "reason" => self.0.label()).increment(1);
    }
}

/// Serves a socket until it closes. `early` has the bytes that were read together with the handshake.
pub(crate) async fn serve<B, S>(stream: S, early: Bytes, caller: Caller<B>, features: Features, budget: &Arc<Budget>)
where
    B: Backend,
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut counted = Counted::new();
    let caller = &Arc::new(caller);
    let stopping = pin!(caller.gateway().stopping().cancelled());
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + TICK, TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut socket = Socket {
        frames: Frames::new(stream, &early, budget),
        calls: Calls::new(Arc::clone(caller), features.reconnects, budget),
        next_move: if features.moves { next_move(caller) } else { None },
        asks_to_move: false,
        caller,
        timers: WakeFilter::default(),
        stopping,
        ticks,
        silent_ticks: 0,
        credential_check: None,
        closing: None,
        can_answer: true,
    };
    drop(early);
    let Err(end) = poll_fn(|cx| socket.poll(cx)).await;
    tracing::debug!(?end, "closing a socket");
    counted.0 = end;
    let Socket { frames, calls, .. } = socket;
    let limit = if end == End::Shutdown { Duration::ZERO } else { LAST_CHANGES };
    let _ = join(tokio::time::timeout(limit, calls.finish_changes()), frames.close(end)).await;
}

fn next_move<B: Backend>(caller: &Caller<B>) -> Option<Pin<Box<Sleep>>> {
    caller.gateway().turnover().draw_next_move().map(|at| Box::pin(tokio::time::sleep_until(at)))
}

struct Socket<'a, B, S> {
    frames: Frames<S>,
    calls: Calls<B>,
    caller: &'a Caller<B>,
    /// Covers the shutdown, the ticks, the next move and the check of the credential.
    timers: WakeFilter,
    stopping: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
    ticks: Interval,
    silent_ticks: u32,
    /// Completes when the client should be asked to move.
    next_move: Option<Pin<Box<Sleep>>>,
    /// Whether that request is yet to be written.
    asks_to_move: bool,
    /// Finds out whether the credential has ended, so that a socket without calls is closed, too.
    credential_check: Option<BoxFuture<'a, bool>>,
    /// The reason to close, and the end of the grace period.
    closing: Option<(End, Pin<Box<Sleep>>)>,
    /// False after a close frame or a failed write. After a mere end of its input, the client may still read.
    can_answer: bool,
}

impl<B: Backend, S: AsyncRead + AsyncWrite + Unpin> Socket<'_, B, S> {
    /// Takes one turn.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<!, End>> {
        let waker = self.timers.pass(cx);
        let mut timers = waker.as_ref().map(Context::from_waker);
        if self.closing.is_none() && timers.as_mut().is_some_and(|cx| self.stopping.as_mut().poll(cx).is_ready()) {
            self.close_soon(End::Shutdown);
        }
        let read = self.read(cx);
        self.calls.poll(cx);
        let is_paused = match read {
            Err(end @ (End::Closed | End::Broken)) => {
                self.can_answer &= end != End::Closed;
                self.calls.abandon_waits();
                self.close_soon(end);
                false
            }
            read => read?,
        };
        if !self.can_answer && self.closing.is_none() && !(is_paused && self.frames.has_room()) {
            return Poll::Ready(Err(End::Broken));
        }
        if let Some(cx) = &mut timers {
            self.check_client(cx)?;
            self.check_age(cx);
        }
        if self.calls.is_unauthenticated() {
            self.close_soon(End::Credential);
        }
        if self.calls.wants_drain() && self.closing.is_none() && self.calls.can_move() {
            self.close_soon(End::Drained);
        }
        let is_written = self.write(cx)?.is_ready();
        match &mut self.closing {
            Some((end, _)) if is_written && self.calls.is_idle() => Poll::Ready(Err(*end)),
            // The socket reads no more, so the grace period would only hold up the client's next calls.
            Some((end @ (End::Shutdown | End::Drained), _)) if is_written && self.calls.has_only_movable_waits() => {
                Poll::Ready(Err(*end))
            }
            Some((end, grace)) => grace.as_mut().poll(cx).map(|()| Err(*end)),
            None => {
                if is_paused && self.may_read() {
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            }
        }
    }

    fn may_read(&self) -> bool {
        self.closing.is_none() && self.calls.has_room() && self.frames.has_room()
    }

    /// Starts the calls that have arrived. Returns whether it has stopped before the stream was empty.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let mut work = 0;
        while work < TURN && self.may_read() {
            match self.frames.poll_read(cx)? {
                Poll::Ready(message) => work += 1 + message.map_or(0, |message| self.calls.start(&message)),
                Poll::Pending => return Ok(false),
            }
        }
        // The client is not silent while the gateway does not listen.
        self.silent_ticks = 0;
        Ok(true)
    }

    /// Writes until no answer is left. Answers that become ready during a write go into the next message.
    fn write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        loop {
            if !self.can_answer {
                self.calls.drop_answers();
                return Poll::Ready(Ok(()));
            }
            match ready!(self.frames.poll_flush(cx)) {
                // The client's last calls may still be unread.
                Err(End::Broken) => {
                    self.can_answer = false;
                    cx.waker().wake_by_ref();
                    continue;
                }
                flushed => flushed?,
            }
            if std::mem::take(&mut self.asks_to_move) {
                self.frames.send_with(|buffer| {
                    buffer.extend_from_slice(message::MOVE);
                    Data::Text
                });
                continue;
            }
            match self.calls.next_message() {
                Some(write) => self.frames.send_with(write),
                None => return Poll::Ready(Ok(())),
            }
        }
    }

    fn check_client(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        while self.ticks.poll_tick(cx).is_ready() {
            self.silent_ticks = if self.frames.take_heard() { 0 } else { self.silent_ticks + 1 };
            match self.silent_ticks {
                SILENT_TICKS.. => return Err(End::Silent),
                PING_TICKS => self.frames.ping(),
                _ => {}
            }
            self.credential_check.get_or_insert_with(|| self.caller.has_ended().boxed());
        }
        if let Some(Poll::Ready(has_ended)) = self.credential_check.as_mut().map(|check| check.poll_unpin(cx)) {
            self.credential_check = None;
            if has_ended {
                self.close_soon(End::Credential);
            }
        }
        Ok(())
    }

    fn check_age(&mut self, cx: &mut Context<'_>) {
        while self.next_move.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
            (self.asks_to_move, self.next_move) = (self.closing.is_none(), next_move(self.caller));
        }
    }

    /// Stops reading, and closes when the calls in flight are answered or the grace period is over.
    fn close_soon(&mut self, end: End) {
        self.caller.end_watches();
        self.closing.get_or_insert_with(|| (end, Box::pin(tokio::time::sleep(GRACE))));
    }
}
