//! Locks and elections in the model.

mod commands;
mod deadlines;
mod etcd;

use std::cmp::Reverse;

use wardlock_machine::*;
use wardlock_protocol::*;

use crate::{
    answers::Kept,
    model::{Model, is_label, is_metadata},
    sets::{FollowUp, Part},
};

/// A grant.
#[derive(Clone, Debug)]
pub(crate) struct Holding {
    pub(crate) key: Key,
    pub(crate) grant: Grant,
    pub(crate) request: RequestId,
    pub(crate) lock_delay: Millis,
    pub(crate) granted: Stamp,
    /// The start of its lease.
    pub(crate) from: Stamp,
    /// A waiter got it, and its client has not shown that it knows.
    pub(crate) unfetched: bool,
}

impl Holding {
    pub(crate) fn token(&self) -> Token {
        self.grant.lock_id.token
    }

    pub(crate) fn session(&self) -> SessionId {
        self.grant.lock_id.session
    }

    pub(crate) fn until(&self) -> Option<Stamp> {
        self.grant.lease.map(|lease| self.from.after(lease))
    }
}

/// A waiting request.
#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub(crate) ask: Acquire,
    /// Its number among all waiters.
    pub(crate) arrival: u64,
    pub(crate) since: Stamp,
    pub(crate) since_wall: WallMs,
    pub(crate) until: Stamp,
    /// It belongs to a set.
    pub(crate) of_set: bool,
    /// It has reserved the lock and waits for the rest of its set.
    pub(crate) reserved: bool,
}

impl Waiter {
    /// No waiter overtakes a reservation.
    pub(crate) fn rank(&self) -> Reverse<i32> {
        Reverse(if self.reserved { i32::MAX } else { self.ask.priority })
    }
}

/// A lock-delay.
#[derive(Clone, Debug)]
pub(crate) struct Delay {
    pub(crate) key: Key,
    pub(crate) until: Stamp,
    pub(crate) until_wall: WallMs,
    /// A lost grant of it covered the names below.
    pub(crate) covers_below: bool,
}

/// The relation of a lock id to its lock.
pub(crate) enum Claim {
    Holds,
    HasReleased,
    Past,
    Foreign,
    /// The lock id never existed, and the shard need not know that: see the model's freedoms.
    MadeUp,
}

impl Model {
    /// The grants of a lock, oldest first.
    pub(crate) fn holders<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a Holding> + Clone {
        self.held.iter().filter(move |held| held.key == *key)
    }

    /// The waiters of a lock, in order.
    pub(crate) fn queue(&self, key: &Key) -> Vec<&Waiter> {
        let mut queue: Vec<&Waiter> = self.waiting.iter().filter(|waiter| waiter.ask.key == *key).collect();
        queue.sort_by_key(|waiter| waiter.rank());
        queue
    }

    pub(crate) fn delay(&self, key: &Key) -> Option<&Delay> {
        self.delays.iter().find(|delay| delay.key == *key)
    }

    pub(crate) fn blocked(&self, key: &Key) -> Blocked {
        // In a hierarchy, holders above and below count, too.
        let related = self.related_holders(key);
        let all = self.holders(key).chain(related.iter().copied());
        Blocked {
            holders: all.take(limits::SHOWN).map(|held| held.grant.clone()).collect(),
            holder_count: (self.holders(key).count() + related.len()) as u32,
            waiters: self.queue(key).len() as u32,
            lock_delay_until: self.delay(key).map(|delay| delay.until_wall),
        }
    }

    pub(crate) fn metadata(&self, ask: &Acquire) -> Metadata {
        let shard_session = self.shard_session(ask.session).expect("holders and waiters are attached");
        let mut metadata = shard_session.holder.metadata.clone();
        metadata.extend(ask.metadata.clone());
        metadata
    }

    pub(crate) fn position(&self, session: SessionId, key: &Key) -> u32 {
        let index = self.queue(key).iter().position(|waiter| waiter.ask.session == session);
        index.expect("it waits") as u32 + 1
    }

    /// The number of holders and reservations.
    pub(crate) fn takers(&self, key: &Key) -> usize {
        self.holders(key).count() + self.queue(key).into_iter().filter(|waiter| waiter.reserved).count()
    }

    /// Whether the mode is compatible with all holders and reservations.
    pub(crate) fn is_compatible(&self, key: &Key, mode: Mode) -> bool {
        let reserved = self.waiting.iter().filter(|waiter| waiter.reserved && waiter.ask.key == *key);
        let mut modes = self.holders(key).map(|held| held.grant.mode).chain(reserved.map(|waiter| waiter.ask.mode));
        let count = modes.clone().count();
        match mode {
            Mode::Exclusive => count == 0,
            Mode::Shared => modes.all(|mode| mode == Mode::Shared),
            Mode::Semaphore { .. } => modes.chain([mode]).filter_map(Mode::permits).all(|size| count < size as usize),
            Mode::Tree(_) => panic!("hierarchies have a rule of their own"),
        }
    }

    /// The mode of the first holder, or of the first waiter.
    pub(crate) fn in_use(&self, key: &Key) -> Option<Mode> {
        let first = self.holders(key).map(|held| held.grant.mode).next();
        first.or_else(|| self.queue(key).first().map(|waiter| waiter.ask.mode))
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.last_token.0 + 1 < limits::TOKEN_END
    }

    fn change(&mut self, key: &Key, what: EventKind) {
        self.happened(key, what);
        self.changes.push((key.clone(), self.revision));
    }

    /// Records the event of a new candidate.
    fn enrolled(&mut self, ask: &Acquire) {
        if let (Kind::Election, Some(value)) = (ask.key.kind, ask.value.clone()) {
            let holder = self.shard_session(ask.session).expect("waiters are attached").holder.client_id.clone();
            self.happened(
                &ask.key,
                EventKind::Enrolled { session: ask.session, holder, value, priority: ask.priority },
            );
        }
    }

    pub(crate) fn settle(&mut self, ask: &Acquire, since: Stamp, outcome: Outcome) {
        let settled =
            AnsweredWaiter { session: ask.session, request: ask.request, key: ask.key.clone(), since, outcome };
        self.effects.settled.push(settled);
    }

    pub(crate) fn give(&mut self, ask: Acquire, waited: Option<Millis>) -> Grant {
        self.last_token.0 += 1;
        let holder = self.shard_session(ask.session).expect("a grant needs an attachment").holder.clone();
        let lock_id = LockId::new(ask.session, self.last_token, &ask.key);
        let (mode, value) = (ask.mode, ask.value.clone());
        self.change(&ask.key, EventKind::Granted { lock_id, mode, holder: holder.client_id.clone(), value });
        let grant = Grant {
            lock_id,
            holder: holder.client_id,
            mode: ask.mode,
            lease: ask.lease,
            session_ttl: holder.ttl,
            acquired: self.wall,
            expires: ask.lease.map(|lease| self.wall.after(lease)),
            waited: waited.unwrap_or(Millis(0)),
            value: ask.value.clone(),
            metadata: self.metadata(&ask),
            revision: self.revision,
        };
        self.given.push(grant.lock_id);
        self.keep(ask.session, ask.request, Kept::Granted(self.last_token));
        self.held.push(Holding {
            key: ask.key,
            grant: grant.clone(),
            request: ask.request,
            lock_delay: ask.lock_delay,
            granted: self.now,
            from: self.now,
            unfetched: waited.is_some(),
        });
        grant
    }

    /// Ends a grant. Only a lost one closes the lock, for the longest requested delay.
    pub(crate) fn end(&mut self, token: Token, reason: EndReason) {
        let index = self.held.iter().position(|held| held.token() == token).expect("it is held");
        let gone = self.held.remove(index);
        match reason {
            EndReason::Converted => {}
            EndReason::Released => self.shard_session_mut(gone.session()).expect("it is attached").has_released(token),
            _ => self.effects.lost.push(reason),
        }
        if gone.key.kind == Kind::Lock {
            self.effects.held.push(self.now.since(gone.granted));
        }
        let lost = reason == EndReason::LeaseExpired || reason == EndReason::SessionExpired;
        let until = self.now.after(gone.lock_delay);
        if lost && gone.lock_delay > Millis(0) && self.delay(&gone.key).is_none_or(|delay| delay.until < until) {
            let covers_below = self.delay(&gone.key).is_some_and(|delay| delay.covers_below && delay.until > self.now);
            self.delays.retain(|delay| delay.key != gone.key);
            let until_wall = self.wall.after(gone.lock_delay);
            self.delays.push(Delay { key: gone.key.clone(), until, until_wall, covers_below });
        }
        if lost && gone.lock_delay > Millis(0) && crate::trees::is_whole(gone.grant.mode) {
            self.delays.iter_mut().filter(|delay| delay.key == gone.key).for_each(|delay| delay.covers_below = true);
        }
        // An upgrade ends with its grant.
        let own = |waiter: &&Waiter| waiter.ask.session == gone.session() && waiter.ask.key == gone.key;
        if let Some(waiter) = self.waiting.iter().find(own).cloned() {
            self.keep(gone.session(), waiter.ask.request, Kept::Expired);
            self.leave(&waiter, Outcome::Expired);
        }
        self.change(&gone.key, EventKind::Ended { lock_id: gone.grant.lock_id, reason });
        self.record_end(gone, reason);
    }

    /// Marks a grant as known to its session, unless it belongs to a set.
    pub(crate) fn mark_known(&mut self, held: &Holding) {
        let of_set = matches!(self.kept(held.session(), held.request), Some(Kept::Claimed(..)));
        let own = self.held.iter_mut().filter(|other| other.token() == held.token());
        own.for_each(|held| held.unfetched &= of_set);
    }

    /// Records the end of a wait. A reservation does not wait.
    pub(crate) fn waited(&mut self, waiter: &Waiter) {
        if !waiter.reserved {
            let waited = Some(self.now.since(waiter.since));
            self.effects.contended.push(Contended { key: waiter.ask.key.clone(), waited });
        }
    }

    /// Removes a waiter and answers it.
    pub(crate) fn leave(&mut self, waiter: &Waiter, outcome: Outcome) {
        let (session, key) = (waiter.ask.session, &waiter.ask.key);
        self.waited(waiter);
        self.waiting.retain(|other| other.ask.session != session || other.ask.key != *key);
        self.settle(&waiter.ask, waiter.since, outcome);
        if waiter.of_set
            && let Some(part) = self.take_part(session, waiter.ask.request)
        {
            self.follow_ups.push(FollowUp::ReleasePart(part));
        }
    }

    /// Grants the lock to the first waiters, as far as possible.
    pub(crate) fn serve(&mut self, key: &Key) {
        self.serve_on(key);
        self.rest(key);
    }

    /// Forgets the last change of an idle lock.
    pub(crate) fn rest(&mut self, key: &Key) {
        if self.in_use(key).is_none() && self.delay(key).is_none() {
            self.changes.retain(|change| change.0 != *key);
        }
    }

    pub(crate) fn serve_on(&mut self, key: &Key) {
        let now = self.now;
        self.delays.retain(|delay| delay.key != *key || delay.until > now);
        while let Some(first) = self.queue(key).into_iter().find(|waiter| !waiter.reserved).cloned() {
            let open = self.delay(key).is_none() && self.has_tokens();
            // Hierarchies are served after the command.
            if !open || matches!(first.ask.mode, Mode::Tree(_)) {
                break;
            }
            let session = first.ask.session;
            let upgrade = self.holders(key).any(|held| held.session() == session);
            let fits = if upgrade { self.takers(key) == 1 } else { self.is_compatible(key, first.ask.mode) };
            if !fits {
                break;
            }
            self.waited(&first);
            let own = |part: &&mut Part| part.ask.session == session && part.ask.request.is_same(&first.ask.request);
            if first.of_set
                && let Some(part) = self.parts.iter_mut().find(own)
            {
                part.reserved += 1;
                self.follow_ups.push(FollowUp::ContinuePart(session, first.ask.request));
                let own = |waiter: &&mut Waiter| waiter.arrival == first.arrival;
                self.waiting.iter_mut().filter(own).for_each(|waiter| waiter.reserved = true);
                continue;
            }
            if first.of_set {
                // Its part of the set has just failed.
                self.waiting.retain(|other| other.ask.session != session || other.ask.key != *key);
                continue;
            }
            self.grant_waiter(&first);
        }
    }

    pub(crate) fn enqueue(&mut self, ask: &Acquire) -> Outcome {
        self.enrolled(ask);
        self.arrivals += 1;
        self.waiting.push(Waiter {
            ask: ask.clone(),
            arrival: self.arrivals,
            since: self.now,
            since_wall: self.wall,
            until: self.now.after(ask.wait),
            of_set: false,
            reserved: false,
        });
        Outcome::Queued { position: self.position(ask.session, &ask.key) }
    }

    pub(crate) fn claim(&self, key: &Key, lock_id: LockId) -> Claim {
        let own = LockId::new(lock_id.session, lock_id.token, key) == lock_id;
        let held = self.held.iter().find(|held| held.token() == lock_id.token);
        let has_released = self
            .shard_session(lock_id.session)
            .is_some_and(|shard_session| shard_session.released_tokens.contains(&lock_id.token));
        match held {
            Some(held) if held.key == *key && held.grant.lock_id == lock_id => Claim::Holds,
            Some(_) => Claim::Foreign,
            None if !own || lock_id.token == Token(0) || lock_id.token > self.last_token => Claim::Foreign,
            None if !self.given.contains(&lock_id) => Claim::MadeUp,
            None if has_released => Claim::HasReleased,
            None => Claim::Past,
        }
    }

    /// The machine's outcome for a lock id that never existed, if it is one of the allowed ones.
    pub(crate) fn made_up(&mut self, lock_id: LockId, seen: &Outcome, may_say_released: bool) -> Kept {
        self.freedoms += 1;
        let has_released = self
            .shard_session(lock_id.session)
            .is_some_and(|shard_session| shard_session.released_tokens.contains(&lock_id.token));
        match seen {
            Outcome::Released if may_say_released && has_released => Kept::Released,
            Outcome::Expired => Kept::Expired,
            _ => Kept::Foreign,
        }
    }
}

/// Whether the session surely made the first request after the other. The order of keyed requests is unknown.
pub(crate) fn came_later(one: &RequestId, other: &RequestId) -> bool {
    match (one, other) {
        (RequestId::Native { seq, .. }, RequestId::Native { seq: other, .. }) => seq > other,
        _ => false,
    }
}

/// Whether two modes may be used for one lock at all.
pub(crate) fn are_of_one_kind(a: Mode, b: Mode) -> bool {
    let kind = |mode| (matches!(mode, Mode::Semaphore { .. }), matches!(mode, Mode::Tree(_)));
    kind(a) == kind(b)
}

pub(crate) fn is_lease(lease: Option<Millis>) -> bool {
    lease.is_none_or(|lease| lease >= limits::LEASE_MIN && lease <= limits::LEASE_MAX)
}

fn is_acquire(ask: &Acquire) -> bool {
    let mode = match (ask.key.kind, ask.mode) {
        (Kind::Election, mode) => mode == Mode::Exclusive && ask.value.is_some(),
        (Kind::Lock, Mode::Semaphore { permits }) => permits >= 1 && permits as usize <= limits::HOLDERS,
        (Kind::Lock, Mode::Tree(_)) => ask.key.name.as_str().starts_with('{'),
        (Kind::Lock, _) => true,
        (Kind::Config | Kind::Service | Kind::Hook, _) => false,
    };
    let lengths = ask.wait <= limits::LEASE_MAX && ask.lock_delay <= limits::LEASE_MAX && is_lease(ask.lease);
    mode && lengths && is_metadata(&ask.metadata) && ask.value.as_deref().is_none_or(is_label)
}
