//! The queues in which a client's acquires of one name take turns at the cluster.
//!
//! Tries have a queue of their own, so that they never stand behind a long wait. A request never waits for one with a
//! lower priority, so the cluster can serve it first.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use wardlock_protocol::{Blocked, Key, Mode};

/// The number of unanswered acquires at the cluster that make another wait here, unless it has a higher priority.
pub(crate) const IN_FLIGHT: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueueId {
    Waits(Key),
    Tries(Key),
}

/// The queues that are in use.
#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<BTreeMap<QueueId, Queue>>);

#[derive(Debug, Default)]
struct Queue {
    /// The priorities of the requests that have their turn.
    in_flight: Vec<i32>,
    /// The number of those whose callers have given up, and whose cancels have no answer yet.
    abandoned: usize,
    /// The other requests, by priority and arrival.
    waiting: BTreeMap<(Reverse<i32>, u64), oneshot::Sender<()>>,
    arrivals: u64,
    refusal: Option<Box<Refusal>>,
}

/// The last refusal of a try.
#[derive(Debug)]
struct Refusal {
    /// The number of arrivals before its request was sent.
    arrivals: u64,
    /// The mode and the priority of that request. They decide whether a lock is free for it.
    terms: (Mode, i32),
    by: Blocked,
}

/// A place in a queue, and then the right to have a request in flight.
#[derive(Debug)]
pub(super) struct Turn {
    queues: Arc<Queues>,
    id: QueueId,
    priority: i32,
    arrival: u64,
    /// The number of arrivals when the turn began.
    arrivals: u64,
    is_abandoned: bool,
}

impl Queues {
    /// Waits for a turn at each name. The names are sorted, so sets never wait for each other in a cycle.
    pub(super) async fn turns(self: &Arc<Queues>, keys: &[Key], id: fn(Key) -> QueueId, priority: i32) -> Vec<Turn> {
        let mut turns = Vec::with_capacity(keys.len());
        for key in keys {
            let (mut turn, begins) = self.join(id(key.clone()), priority);
            if let Some(begins) = begins {
                // The queue keeps the sender until the turn begins.
                let _ = begins.await;
                turn.arrivals = self.0.lock()[&turn.id].arrivals;
            }
            turns.push(turn);
        }
        turns
    }

    fn join(self: &Arc<Queues>, id: QueueId, priority: i32) -> (Turn, Option<oneshot::Receiver<()>>) {
        let mut queues = self.0.lock();
        let queue = queues.entry(id.clone()).or_default();
        queue.arrivals += 1;
        let arrival = queue.arrivals;
        let begins = if queue.has_room_for(priority) {
            queue.in_flight.push(priority);
            None
        } else {
            let (sender, begins) = oneshot::channel();
            queue.waiting.insert((Reverse(priority), arrival), sender);
            Some(begins)
        };
        (Turn { queues: Arc::clone(self), id, priority, arrival, arrivals: arrival, is_abandoned: false }, begins)
    }

    /// Whether a queue of these names stands still because the cluster does not answer, and not because its lock is busy.
    pub(super) fn is_stalled(&self, keys: &[Key]) -> bool {
        let queues = self.0.lock();
        let mut ids = keys.iter().flat_map(|key| [QueueId::Waits(key.clone()), QueueId::Tries(key.clone())]);
        ids.any(|id| queues.get(&id).is_some_and(|queue| queue.abandoned >= IN_FLIGHT / 2))
    }
}

impl Queue {
    fn has_room_for(&self, priority: i32) -> bool {
        self.in_flight.iter().filter(|other| **other >= priority).count() < IN_FLIGHT
    }

    fn leave(&mut self, turn: &Turn) {
        if self.waiting.remove(&(Reverse(turn.priority), turn.arrival)).is_some() {
            return;
        }
        let index = self.in_flight.iter().position(|priority| *priority == turn.priority);
        self.in_flight.swap_remove(index.expect("a request that does not wait has its turn"));
        self.abandoned -= usize::from(turn.is_abandoned);
        while self.waiting.first_key_value().is_some_and(|((Reverse(priority), _), _)| self.has_room_for(*priority))
            && let Some(((Reverse(priority), _), begin)) = self.waiting.pop_first()
        {
            self.in_flight.push(priority);
            let _ = begin.send(());
        }
    }
}

impl Turn {
    /// Notes that the caller has given up. The turn lasts until the cancel is answered.
    pub(super) fn abandon(&mut self) {
        if let Some(queue) = self.queues.0.lock().get_mut(&self.id) {
            queue.abandoned += 1;
            self.is_abandoned = true;
        }
    }

    /// Lets the refusal of this request answer the equal tries that were already queued when it was sent.
    pub(super) fn share_refusal(&self, mode: Mode, by: &Blocked) {
        if let QueueId::Tries(_) = self.id
            && self.arrival < self.arrivals
            && let Some(queue) = self.queues.0.lock().get_mut(&self.id)
        {
            let refusal = Refusal { arrivals: self.arrivals, terms: (mode, self.priority), by: by.clone() };
            queue.refusal = Some(Box::new(refusal));
        }
    }

    /// Returns a refusal that the cluster has given while this try was queued.
    pub(super) fn shared_refusal(&self, mode: Mode) -> Option<Blocked> {
        let queues = self.queues.0.lock();
        let refusal = queues[&self.id].refusal.as_deref()?;
        (self.arrival <= refusal.arrivals && refusal.terms == (mode, self.priority)).then(|| refusal.by.clone())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Entry::Occupied(mut queue) = self.queues.0.lock().entry(self.id.clone()) {
            queue.get_mut().leave(self);
            // A request waits only while others are in flight.
            if queue.get().in_flight.is_empty() {
                queue.remove();
            }
        }
    }
}
