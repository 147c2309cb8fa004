//! A node's budget for large answers, which all its shards share.
//!
//! A short request can ask for megabytes. Copying and encrypting hundreds of such answers occupies the thread that sends
//! the heartbeats, and fills the connections that carry them, so leaders lose their shards. Large answers therefore leave
//! through one queue, with [pauses](Load::part_of_rest) that grow when the thread is busy. Small answers overtake them.
//!
//! The queue is short, because a client takes a late answer for a lost one. A read that does not fit is refused as
//! overloaded before its answer is copied, and its client retries.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use wardlock_link::{Replier, ReplyPacer};
use wardlock_protocol::Query;
use wardlock_wire::{Op, Refusal, Response};

use crate::pacer::load::Load;

/// An answer of up to this size is sent at once.
const SMALL_BYTES: usize = 16 << 10;
/// The queue takes no further answer to a read beyond these bytes: for one connection, and for all.
const CONNECTION_BYTES: usize = 8 << 20;
const NODE_BYTES: usize = 24 << 20;
/// The same for transactions, which have been applied and cannot simply run again.
const TXN_BYTES: usize = 256 << 20;
/// The bytes between two pauses, and the full pause for them, which limits a node to 250 MiB a second.
const TURN_BYTES: usize = 512 << 10;
const PAUSE: Duration = Duration::from_millis(2);
/// A pause that ends later than this shows that the thread is busy, and is extended by the delay up to a limit.
const TIMER_SLACK: Duration = Duration::from_millis(2);
const EXTENSION_MAX: Duration = Duration::from_millis(50);

/// The large answers that wait to be sent.
#[derive(Default)]
pub(crate) struct LargeAnswers {
    queue: Mutex<Queue>,
    arrived: Notify,
}

#[derive(Default)]
struct Queue {
    answers: VecDeque<(Replier, Response, usize)>,
    bytes: usize,
    by_connection: BTreeMap<u64, usize>,
}

/// Whether the answer to an operation counts against the budget.
pub(super) fn may_be_large(op: &Op) -> bool {
    match op {
        // The search for deadlocks must go on under any load.
        Op::Read(Query::Waits { .. }) => false,
        Op::Read(_) | Op::Marked(_) | Op::Stale { .. } | Op::Watch { .. } | Op::LeaderQuery(_) => true,
        Op::Write(command) => command.txn().is_some(),
        // A backup asks for one page at a time.
        Op::KeepAlive { .. } | Op::ReadIndex | Op::Backup(_) => false,
    }
}

impl LargeAnswers {
    /// Sends the answers. Never returns.
    pub(crate) async fn run(self: Arc<Self>, load: Arc<Load>) {
        let mut sent = 0;
        loop {
            let next = self.queue.lock().pop();
            let Some((reply, response, bytes)) = next else {
                self.arrived.notified().await;
                continue;
            };
            if is_read(&response) && reply.is_congested() {
                reply.send(Err(Refusal::Overloaded));
                continue;
            }
            load.discount_large();
            let began = Instant::now();
            reply.send(Ok(response));
            sent += bytes;
            if sent >= TURN_BYTES {
                let pause = load.part_of_rest(PAUSE * (sent / TURN_BYTES) as u32, self.queue.lock().bytes);
                sent %= TURN_BYTES;
                match pause {
                    Some(pause) => sleep(pause).await,
                    None => tokio::task::yield_now().await,
                }
                if let Some(delay) = began.elapsed().checked_sub(pause.unwrap_or_default() + TIMER_SLACK) {
                    sleep(delay.min(EXTENSION_MAX)).await;
                }
            }
        }
    }
}

impl ReplyPacer for LargeAnswers {
    fn send(&self, reply: Replier, response: Response) {
        let bytes = postcard::experimental::serialized_size(&response).unwrap_or_default();
        if bytes <= SMALL_BYTES {
            return reply.send(Ok(response));
        }
        let mut queue = self.queue.lock();
        let refusal = match is_read(&response) {
            true => queue.is_full(reply.connection()).then_some(Refusal::Overloaded),
            false => (queue.bytes >= TXN_BYTES).then_some(Refusal::OutcomeUnknown),
        };
        if let Some(refusal) = refusal {
            drop(queue);
            return reply.send(Err(refusal));
        }
        queue.bytes += bytes;
        *queue.by_connection.entry(reply.connection()).or_default() += bytes;
        queue.answers.push_back((reply, response, bytes));
        self.arrived.notify_one();
    }

    fn is_full(&self, connection: u64) -> bool {
        self.queue.lock().is_full(connection)
    }
}

impl Queue {
    fn is_full(&self, connection: u64) -> bool {
        self.bytes >= NODE_BYTES || self.by_connection.get(&connection).is_some_and(|own| *own >= CONNECTION_BYTES)
    }

    fn pop(&mut self) -> Option<(Replier, Response, usize)> {
        let (reply, response, bytes) = self.answers.pop_front()?;
        self.bytes -= bytes;
        if let Some(own) = self.by_connection.remove(&reply.connection()).filter(|own| *own > bytes) {
            self.by_connection.insert(reply.connection(), own - bytes);
        }
        Some((reply, response, bytes))
    }
}

fn is_read(response: &Response) -> bool {
    !matches!(response, Response::Outcome(_))
}
