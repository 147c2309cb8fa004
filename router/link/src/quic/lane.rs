//! One direction of one lane: a queue of encoded frames, and the task that writes them to the stream.
//!
//! Messages are encoded directly into the queue, under its lock. The writer takes the whole queue in one write. If the
//! last write had several frames, it first yields once, so that other tasks can add to the batch. A connection with one
//! call at a time saves that turn.
//!
//! # Promises
//! 1. The bytes that are queued and not yet taken by QUIC are limited. Calls beyond the limit are refused, and large
//!    replies are replaced by a refusal, because a peer can ask for many at once. Other replies have a larger limit; if
//!    they exceed it, the connection is closed, because the peer sends calls and does not read.
//! 2. Frames are sent in the order in which they were queued.
//! 3. While the peer is [`MAX_WAIT`] behind with reading, calls to shards are refused as overloaded, except urgent ones.
//!    Their timeouts count from their arrival, so the peer would not know that their callers have given up.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use wardlock_placement::ClusterVersion;
use wardlock_wire::{Body, CommitTiming, Lane, Message, Refusal, Response, frame, is_urgent, operation};

use super::{
    super::ReplySink,
    code::{self, CloseCode},
    peer_timeout::PeerTimeout,
};
use crate::{log_throttle::LogThrottle, wakeups::signal::Signal};

/// A buffer larger than this is freed once it is written.
const KEEP_BYTES: usize = 256 << 10;

/// The size above which a reply counts as large.
const LARGE_BYTES: usize = 64 << 10;

/// The number of unsent bytes from which a lane counts as congested.
const CONGESTED_BYTES: usize = 2 << 20;

const MAX_WAIT: Duration = Duration::from_millis(100);

/// How long a report waits for other frames. An overloaded client has a report for each call that it refuses.
const REPORT_DELAY: Duration = Duration::from_millis(10);

/// The limit for the queued calls of a lane. A single frame always fits into an empty queue.
const fn call_limit(lane: Lane) -> usize {
    match lane {
        Lane::Urgent => 4 << 20,
        Lane::Append => 64 << 20,
        Lane::Client => 16 << 20,
        Lane::Bulk => 64 << 20,
    }
}

/// The limit for queued calls and replies together, for a reply of this length.
const fn reply_limit(lane: Lane, length: usize) -> usize {
    if length > LARGE_BYTES { call_limit(lane) } else { 2 * call_limit(lane) }
}

/// Returns the priority of a lane. Earlier lanes are sent first if the network is the bottleneck.
pub(super) const fn priority(lane: Lane) -> i32 {
    -(lane as i32)
}

/// The outgoing queue of a lane.
pub(super) struct Outgoing {
    lane: Lane,
    /// The longest call that the peer accepts.
    call_bytes: usize,
    /// The highest cluster version that both sides read.
    cluster_version: ClusterVersion,
    connection: quinn::Connection,
    queue: Mutex<Queue>,
    wake: Signal,
    /// Wakes the writer after [`REPORT_DELAY`].
    wake_later: Signal,
}

struct Queue {
    bytes: BytesMut,
    frames: usize,
    /// Bytes that the writer has taken and QUIC has not.
    writing: usize,
    /// When it took them.
    taken: Instant,
    state: LaneState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LaneState {
    Open,
    /// The queued frames are sent, then the stream ends.
    Finishing,
    Closed,
}

/// The reason why a message was not queued.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unqueued {
    #[error("the queue to this node is full")]
    Full,
    #[error("the connection is closing")]
    Closed,
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
}

impl Outgoing {
    /// Creates an empty queue. Unless the lane is `announced` already, the stream starts with its number.
    pub(super) fn new(
        lane: Lane,
        call_bytes: usize,
        cluster_version: ClusterVersion,
        connection: quinn::Connection,
        announced: bool,
    ) -> Outgoing {
        let mut bytes = BytesMut::new();
        if !announced {
            bytes.extend_from_slice(&[lane as u8]);
        }
        let queue = Mutex::new(Queue { bytes, frames: 0, writing: 0, taken: Instant::now(), state: LaneState::Open });
        let wake = Signal::default();
        wake.raise();
        Outgoing { lane, call_bytes, cluster_version, connection, queue, wake, wake_later: Signal::default() }
    }

    /// Queues a call.
    pub(super) fn call(&self, id: u64, body: &Body, is_measured: bool) -> Result<(), Unqueued> {
        let write = if is_measured { frame::write_measured_call } else { frame::write_call };
        self.push(|buffer| write(id, body, self.call_bytes, buffer), |_| call_limit(self.lane), &self.wake)
    }

    /// Queues a message for the peer's metrics or log. Returns whether the lane had room.
    pub(super) fn notify(&self, message: &Message) -> bool {
        let wake = if matches!(message, Message::Retried(_)) { &self.wake_later } else { &self.wake };
        let write = |buffer: &mut BytesMut| frame::write(message, self.call_bytes, buffer);
        self.push(write, |_| call_limit(self.lane), wake).is_ok()
    }

    /// See promise 3.
    pub(super) fn sheds(&self, body: &Body) -> bool {
        let is_behind = |queue: &Queue| queue.writing > 0 && queue.taken.elapsed() > MAX_WAIT;
        operation(body).is_some_and(|op| !is_urgent(op)) && is_behind(&self.queue.lock())
    }

    /// Refuses new messages, and sends those in the queue.
    pub(super) fn finish(&self) {
        let mut queue = self.queue.lock();
        if queue.state == LaneState::Open {
            queue.state = LaneState::Finishing;
        }
        drop(queue);
        self.wake.raise();
    }

    /// Drops the queue, because the connection has ended.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.state = LaneState::Closed;
        queue.bytes = BytesMut::new();
        drop(queue);
        self.wake.raise();
    }

    fn push(
        &self,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), frame::FrameError>,
        limit: impl Fn(usize) -> usize,
        wake: &Signal,
    ) -> Result<(), Unqueued> {
        let mut queue = self.queue.lock();
        if queue.state != LaneState::Open {
            return Err(Unqueued::Closed);
        }
        let before = queue.bytes.len();
        let held = before + queue.writing;
        if held >= limit(0) {
            return Err(Unqueued::Full);
        }
        encode(&mut queue.bytes)?;
        let length = queue.bytes.len() - before;
        if held > 0 && held + length > limit(length) {
            queue.bytes.truncate(before);
            return Err(Unqueued::Full);
        }
        queue.frames += 1;
        drop(queue);
        wake.raise();
        Ok(())
    }

    /// Takes the whole queue, with the number of its frames. If it is empty, returns the state of the lane.
    fn take(&self) -> Result<(Bytes, usize), LaneState> {
        let mut queue = self.queue.lock();
        queue.writing = queue.bytes.len();
        if queue.bytes.is_empty() {
            return Err(queue.state);
        }
        queue.taken = Instant::now();
        let batch = if queue.bytes.len() > KEEP_BYTES { std::mem::take(&mut queue.bytes) } else { queue.bytes.split() };
        Ok((batch.freeze(), std::mem::take(&mut queue.frames)))
    }
}

impl ReplySink for Outgoing {
    fn is_congested(&self) -> bool {
        let queue = self.queue.lock();
        queue.bytes.len() + queue.writing >= CONGESTED_BYTES
    }

    fn explain(&self, id: u64, timing: CommitTiming) {
        self.notify(&Message::Timing { id, timing });
    }

    fn announce_queued(&self, id: u64) {
        if self.cluster_version == ClusterVersion::LATEST {
            self.notify(&Message::Queued { id });
        }
    }

    fn reply(&self, id: u64, result: Result<Response, Refusal>) {
        let limit = self.lane.frame_bytes();
        let reply = |result| {
            self.push(
                |buffer| frame::write(&Message::Reply { id, result }, limit, buffer),
                |length| reply_limit(self.lane, length),
                &self.wake,
            )
        };
        // A read can be repeated, so its reply becomes `Overloaded`. A write may have been applied, so its outcome is
        // unknown.
        let instead = match result {
            Ok(Response::Outcome(_)) => Some(Refusal::OutcomeUnknown),
            Ok(_) => Some(Refusal::Overloaded),
            Err(_) => None,
        };
        let mut queued = reply(result);
        if let Err(Unqueued::Frame(error)) = &queued {
            static TOO_LONG: LogThrottle = LogThrottle::new();
            if let Some(suppressed) = TOO_LONG.allow("") {
                tracing::error!(%error, suppressed, "a reply does not fit its lane");
            }
            queued = reply(Err(Refusal::OutcomeUnknown));
        }
        if let (Err(Unqueued::Full), Some(instead)) = (&queued, instead) {
            queued = reply(Err(instead));
        }
        if let Err(Unqueued::Full) = queued {
            code::close(&self.connection, CloseCode::Overflow, "replies are not being read");
        }
    }
}

/// Writes the queue until the connection ends, or until the lane is finished and the peer has everything.
pub(super) async fn write(outgoing: Arc<Outgoing>, stream: quinn::SendStream, timeout: Option<Arc<PeerTimeout>>) {
    let delayed_wakeups = async {
        loop {
            outgoing.wake_later.wait().await;
            tokio::time::sleep(REPORT_DELAY).await;
            outgoing.wake.raise();
        }
    };
    tokio::select! {
        biased;
        () = write_batches(&outgoing, stream, timeout) => {}
        () = delayed_wakeups => {}
    }
}

async fn write_batches(outgoing: &Outgoing, mut stream: quinn::SendStream, timeout: Option<Arc<PeerTimeout>>) {
    let mut gathers = false;
    loop {
        outgoing.wake.wait().await;
        if gathers {
            tokio::task::yield_now().await;
        }
        loop {
            match outgoing.take() {
                Ok((batch, frames)) => {
                    gathers = frames > 1;
                    timeout.iter().for_each(|timeout| timeout.sending());
                    if stream.write_chunk(batch).await.is_err() {
                        return;
                    }
                }
                Err(LaneState::Open) => break,
                Err(LaneState::Finishing) => {
                    if stream.finish().is_ok() {
                        let _ = stream.stopped().await;
                    }
                    return;
                }
                Err(LaneState::Closed) => return,
            }
        }
    }
}
