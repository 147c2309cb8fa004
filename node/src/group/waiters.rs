//! The way back to each client that waits for a queued request.
//!
//! The queue itself is replicated. This is the leader's memory of the connections. A waiter is an *orphan* if its
//! connection has ended, or if its client has not come to a new leader yet. An orphan keeps its place for a grace, so
//! that a repeat with the same request id finds it. Then its request is cancelled. That also gives back a grant that
//! the orphan got meanwhile, which the machine allows only while no client has been told of the grant. Reservations
//! that it got end soon by themselves.
//!
//! Not done: a new leader does not give back the grant that an orphan got just before the failover, because it cannot
//! know whether the client has it. Such a grant ends with its lease or its session.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    time::Duration,
};

use wardlock_link::{Replier, random};
use wardlock_machine::AnsweredWaiter;
use wardlock_protocol::{Command, Key, Outcome, RequestId, SessionId, limits};
use wardlock_wire::{Refusal, Response};

use super::leader::response_to;

/// How long an orphan keeps its place.
pub const GRACE: Duration = Duration::from_secs(5);

type Id = (SessionId, RequestId);

/// The same id for all repeats of a request: a native id has another low-water mark each time.
fn repeated(session: SessionId, request: RequestId) -> Id {
    match request {
        RequestId::Native { seq, .. } => (session, RequestId::Native { seq, low: 0 }),
        keyed => (session, keyed),
    }
}

/// The waiters of one leader.
#[derive(Default)]
pub(crate) struct Waiters {
    /// A hash map would stop the shard each time it doubles.
    waiting: BTreeMap<Id, Waiter>,
    by_connection: random::Map<u64, BTreeSet<Id>>,
    orphans: BinaryHeap<Reverse<(Duration, Id)>>,
}

struct Waiter {
    key: Key,
    /// `None` for an orphan.
    reply: Option<Replier>,
    /// An orphan whose client asks for its state has this and a reply.
    orphaned_until: Option<Duration>,
}

impl Waiters {
    /// Adds the client of a request that may queue, before the request is proposed. A repeat takes the place of the
    /// first.
    pub(crate) fn register(&mut self, session: SessionId, request: RequestId, key: Key, reply: Replier) {
        let waiter = Waiter { key, reply: Some(reply), orphaned_until: None };
        self.insert(repeated(session, request), waiter);
    }

    /// Answers a client that repeats an orphaned request without waiting. The request is not cancelled before the
    /// answer is sent. Returns the replier if the request is not an orphan.
    pub(crate) fn answer_orphan(&mut self, session: SessionId, request: RequestId, reply: Replier) -> Option<Replier> {
        let id = repeated(session, request);
        // Most requests do not wait, and most leaders have no orphans.
        let orphan = if self.orphans.is_empty() { None } else { self.waiting.get(&id) };
        let Some(orphan) = orphan.filter(|waiter| waiter.reply.is_none()) else { return Some(reply) };
        let (key, orphaned_until) = (orphan.key.clone(), orphan.orphaned_until);
        self.insert(id, Waiter { key, reply: Some(reply), orphaned_until });
        None
    }

    /// Adds a waiter that a new leader finds in the machine's state. It is an orphan unless its client repeats the
    /// request.
    pub(crate) fn inherit(&mut self, session: SessionId, request: RequestId, key: Key, now: Duration) {
        let id = repeated(session, request);
        self.waiting.entry(id).or_insert(Waiter { key, reply: None, orphaned_until: Some(now + GRACE) });
        self.orphans.push(Reverse((now + GRACE, id)));
    }

    /// The way back to the client of a request, unless it is an orphan.
    pub(crate) fn reply(&mut self, session: SessionId, request: RequestId) -> Option<&mut Replier> {
        self.waiting.get_mut(&repeated(session, request))?.reply.as_mut()
    }

    /// Sends the outcome of the proposal. A request that has queued gets a notice now, and its answer later.
    pub(crate) fn send_outcome(&mut self, session: SessionId, request: RequestId, outcome: Outcome) {
        let id = repeated(session, request);
        let queued = matches!(outcome, Outcome::Queued { .. });
        if let Some(reply) = if queued { self.take_asked(id) } else { self.remove(id) } {
            reply.send(response_to(outcome));
        } else if let Some(reply) = self.reply(session, request) {
            reply.announce_queued();
        }
    }

    /// Answers a request that was queued. An orphan with a grant stays until its grace ends.
    pub(crate) fn handle_answered(&mut self, answered: AnsweredWaiter) {
        let id = repeated(answered.session, answered.request);
        let orphan = self.waiting.get(&id).is_some_and(|waiter| waiter.reply.is_none());
        if orphan && matches!(answered.outcome, Outcome::Granted(_) | Outcome::Claimed(_)) {
            return;
        }
        if let Some(reply) = self.remove(id) {
            reply.send(Ok(Response::Outcome(answered.outcome)));
        }
    }

    /// Turns the waiters of a connection that has ended into orphans.
    pub(crate) fn closed(&mut self, connection: u64, now: Duration) {
        for id in self.by_connection.remove(&connection).unwrap_or_default() {
            if let Some(waiter) = self.waiting.get_mut(&id) {
                waiter.reply = None;
                waiter.orphaned_until = Some(now + GRACE);
                self.orphans.push(Reverse((now + GRACE, id)));
            }
        }
    }

    /// Turns all waiters into orphans, because the leader has lost its quorum. They keep their places in the queue for
    /// a grace, and a new leader inherits them.
    pub(crate) fn orphan_all(&mut self, now: Duration) {
        self.orphan_where(now, |_| true);
    }

    /// Turns the chosen waiters into orphans, so that their clients repeat the requests.
    pub(crate) fn orphan_where(&mut self, now: Duration, is_chosen: impl Fn(&Replier) -> bool) {
        let mut dropped = Vec::new();
        for (id, waiter) in &mut self.waiting {
            // The dropped replier reports an unknown outcome.
            if let Some(reply) = waiter.reply.take_if(|reply| is_chosen(reply)) {
                dropped.push((reply.connection(), *id));
                waiter.orphaned_until = Some(now + GRACE);
                self.orphans.push(Reverse((now + GRACE, *id)));
            }
        }
        dropped.into_iter().for_each(|(connection, id)| self.forget(connection, id));
    }

    /// Gives all orphans a whole grace again, because the quorum is back.
    pub(crate) fn restart_grace(&mut self, now: Duration) {
        for (id, waiter) in &mut self.waiting {
            if waiter.reply.is_none() {
                waiter.orphaned_until = Some(now + GRACE);
                self.orphans.push(Reverse((now + GRACE, *id)));
            }
        }
    }

    /// Whether there are no waiters.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Refuses a request that was not proposed.
    pub(crate) fn refuse(&mut self, session: SessionId, request: RequestId, refusal: &Refusal) {
        let id = repeated(session, request);
        if let Some(reply) = self.take_asked(id).or_else(|| self.remove(id)) {
            reply.send(Err(refusal.clone()));
        }
    }

    /// Refuses the waiters for which `refusal` has one, and returns the commands that cancel their requests.
    pub(crate) fn refuse_where(
        &mut self,
        refusal: impl Fn(SessionId, RequestId, &Key, &Replier) -> Option<Refusal>,
    ) -> Vec<Command> {
        let refused = self.waiting.iter().filter_map(|(id, waiter)| {
            Some((*id, waiter.key.clone(), refusal(id.0, id.1, &waiter.key, waiter.reply.as_ref()?)?))
        });
        let refused: Vec<_> = refused.collect();
        let cancel = |((session, request), key, refusal)| {
            self.remove((session, request))?.send(Err(refusal));
            Some(Command::Cancel { session, request, key })
        };
        refused.into_iter().filter_map(cancel).collect()
    }

    /// When [`Self::due`] must be called next.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.orphans.peek().map(|Reverse((at, _))| *at)
    }

    /// The commands that cancel the requests of orphans whose grace has ended, one page at a time.
    pub(crate) fn due_cancels(&mut self, now: Duration) -> Vec<Command> {
        let mut cancel = Vec::new();
        while let Some(Reverse((at, id))) = self.orphans.peek().copied() {
            if at > now || cancel.len() >= limits::PAGE {
                break;
            }
            self.orphans.pop();
            let Some(waiter) = self.waiting.get(&id) else { continue };
            if waiter.orphaned_until.is_none_or(|until| until > now) {
                continue;
            }
            if waiter.reply.is_some() {
                self.orphans.push(Reverse((now + GRACE, id)));
            } else if let Some(waiter) = self.waiting.remove(&id) {
                cancel.push(Command::Cancel { session: id.0, request: id.1, key: waiter.key });
            }
        }
        cancel
    }

    fn insert(&mut self, id: Id, waiter: Waiter) {
        let connection = waiter.reply.as_ref().map(Replier::connection);
        if let Some(Waiter { reply: Some(old), .. }) = self.waiting.insert(id, waiter) {
            self.forget(old.connection(), id);
        }
        if let Some(connection) = connection {
            self.by_connection.entry(connection).or_default().insert(id);
        }
    }

    /// Takes the reply of a client that only asked. The orphan stays.
    fn take_asked(&mut self, id: Id) -> Option<Replier> {
        let orphan = self.waiting.get_mut(&id).filter(|waiter| waiter.orphaned_until.is_some());
        let reply = orphan?.reply.take()?;
        self.forget(reply.connection(), id);
        Some(reply)
    }

    fn remove(&mut self, id: Id) -> Option<Replier> {
        let reply = self.waiting.remove(&id)?.reply?;
        self.forget(reply.connection(), id);
        Some(reply)
    }

    fn forget(&mut self, connection: u64, id: Id) {
        if let Some(ids) = self.by_connection.get_mut(&connection) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use wardlock_link::ReplySink;
    use wardlock_protocol::Name;

    use super::*;

    #[derive(Default)]
    struct Replies(Mutex<Vec<Result<Response, Refusal>>>);

    impl ReplySink for Replies {
        fn reply(&self, _: u64, result: Result<Response, Refusal>) {
            self.0.lock().push(result);
        }
    }

    #[test]
    fn a_grant_that_a_returning_client_learns_of_is_not_given_back() {
        let (session, request) = (SessionId(1), RequestId::Keyed { key: 7 });
        let come_back = |outcome: Outcome| {
            let (replies, mut waiters) = (Arc::new(Replies::default()), Waiters::default());
            let reply = || Replier::new(replies.clone(), 1, 1);
            assert!(waiters.answer_orphan(session, request, reply()).is_some(), "there is no orphan");
            waiters.inherit(session, request, Key::lock(Name::new("a").unwrap()), Duration::ZERO);
            replies.0.lock().clear();
            assert!(waiters.answer_orphan(session, request, reply()).is_none());
            assert_eq!(waiters.due_cancels(GRACE).len(), 0, "an answer is under way");
            waiters.send_outcome(session, request, outcome.clone());
            assert_eq!(*replies.0.lock(), [Ok(Response::Outcome(outcome))]);
            waiters.due_cancels(2 * GRACE).len()
        };
        assert_eq!(come_back(Outcome::Queued { position: 1 }), 1, "it is still an orphan");
        // The outcome counts as a grant: the request has ended.
        assert_eq!(come_back(Outcome::Done), 0);
    }
}
