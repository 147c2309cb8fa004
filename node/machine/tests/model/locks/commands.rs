//! The commands for one lock.

use wardlock_machine::*;
use wardlock_protocol::*;

use super::{Claim, Holding, are_of_one_kind, came_later, is_acquire, is_lease};
use crate::{
    answers::{Kept, Known},
    model::{Model, is_label},
};

impl Model {
    pub(crate) fn acquire(&mut self, ask: &Acquire) -> Outcome {
        // Only upgrades have the highest priority.
        let highest = if ask.key.kind == Kind::Lock { i32::MAX - 1 } else { i32::MAX };
        let ask = &Acquire { priority: ask.priority.min(highest), ..ask.clone() };
        let (session, request, key) = (ask.session, ask.request, &ask.key);
        if !is_acquire(ask) {
            return Outcome::Limit(Limit::Field);
        }
        if self.shard_session(session).is_none() {
            return Outcome::NotAttached;
        }
        let too_old = match self.known(session, request) {
            Known::Before(kept) => return self.tell(kept, key),
            Known::TooOld => true,
            Known::New => false,
        };
        let waits = self.waiting.iter().find(|waiter| waiter.ask.session == session && waiter.ask.key == *key).cloned();
        let holds = self.holders(key).find(|held| held.session() == session).cloned();

        // A retry finds its waiter or its grant, however old it is.
        if waits.as_ref().is_some_and(|waiter| waiter.ask.request.is_same(&request)) {
            return Outcome::Queued { position: self.position(session, key) };
        }
        if let Some(held) = holds.as_ref().filter(|held| held.request.is_same(&request)) {
            return Outcome::Granted(held.grant.clone());
        }
        if too_old {
            return Outcome::TooOld;
        }
        if let Some(held) = holds {
            self.mark_known(&held);
            return self.keep_and_tell(session, request, Kept::AlreadyHeld(held.token()), key);
        }
        if waits.as_ref().is_some_and(|waiter| came_later(&waiter.ask.request, &request)) {
            return self.keep_and_tell(session, request, Kept::Cancelled, key);
        }
        if let Some(waiter) = waits {
            let same = !waiter.of_set && waiter.ask.mode == ask.mode && waiter.ask.priority == ask.priority;
            self.keep(session, waiter.ask.request, Kept::Cancelled);
            if same && ask.wait > Millis(0) {
                // The waiter keeps its place with the terms of the new request. Its wait starts now, because its client
                // counts the lease from there.
                self.settle(&waiter.ask, waiter.since, Outcome::Cancelled);
                self.waited(&waiter);
                let until = self.now.after(ask.wait);
                for own in self.waiting.iter_mut().filter(|own| own.ask.session == session && own.ask.key == *key) {
                    (own.ask, own.until, own.since) = (ask.clone(), until, self.now);
                }
                if waiter.ask.value != ask.value {
                    self.enrolled(ask);
                }
                return Outcome::Queued { position: self.position(session, key) };
            }
            self.leave(&waiter, Outcome::Cancelled);
            self.serve(key);
        }
        let outcome = self.acquire_anew(ask);
        self.rest(key);
        outcome
    }

    /// Handles a request of a session that neither holds the lock nor waits for it.
    fn acquire_anew(&mut self, ask: &Acquire) -> Outcome {
        let (session, request, key) = (ask.session, ask.request, &ask.key);
        if let Some(mode) = self.other_family(ask) {
            return self.keep_and_tell(session, request, Kept::Mismatch(mode), key);
        }
        self.serve_on(key);
        if let Some(mode) = self.in_use(key).filter(|mode| !are_of_one_kind(*mode, ask.mode)) {
            return self.keep_and_tell(session, request, Kept::Mismatch(mode), key);
        }
        let admitted = self.tree_admits(ask).unwrap_or_else(|| self.admits(key, ask.mode, ask.priority));
        if admitted {
            if !self.has_tokens() {
                return Outcome::Limit(Limit::Tokens);
            }
            return Outcome::Granted(self.give(ask.clone(), None));
        }
        self.effects.contended.push(Contended { key: key.clone(), waited: None });
        if ask.wait == Millis(0) {
            return self.keep_and_tell(session, request, Kept::Held, key);
        }
        self.enqueue(ask)
    }

    pub(crate) fn release(&mut self, request: RequestId, key: &Key, lock_id: LockId, seen: &Outcome) -> Outcome {
        let session = lock_id.session;
        let too_old = match self.known(session, request) {
            Known::Before(kept) => return self.tell(kept, key),
            Known::TooOld => true,
            Known::New => false,
        };
        let kept = match self.claim(key, lock_id) {
            // The lock id itself proves the release, however old the request is.
            Claim::HasReleased => Kept::Released,
            Claim::MadeUp if too_old && *seen == Outcome::Released => self.made_up(lock_id, seen, true),
            _ if too_old => return Outcome::TooOld,
            Claim::Holds => {
                self.end(lock_id.token, EndReason::Released);
                self.serve(key);
                Kept::Released
            }
            Claim::Past => Kept::Expired,
            Claim::Foreign => Kept::Foreign,
            Claim::MadeUp => self.made_up(lock_id, seen, true),
        };
        self.keep_and_tell(session, request, kept, key)
    }

    /// Only the request that has ended the grant hears that it is released.
    pub(crate) fn release_held(&mut self, request: RequestId, key: &Key, lock_id: LockId, seen: &Outcome) -> Outcome {
        let kept = match (self.known(lock_id.session, request), self.claim(key, lock_id)) {
            (Known::TooOld, _) => return Outcome::TooOld,
            (Known::New, Claim::HasReleased) => Kept::Expired,
            (Known::New, Claim::MadeUp) => self.made_up(lock_id, seen, false),
            _ => return self.release(request, key, lock_id, seen),
        };
        self.keep_and_tell(lock_id.session, request, kept, key)
    }

    pub(crate) fn renew(
        &mut self,
        request: RequestId,
        key: &Key,
        lock_id: LockId,
        lease: Option<Millis>,
        seen: &Outcome,
    ) -> Outcome {
        let session = lock_id.session;
        if !is_lease(lease) {
            return Outcome::Limit(Limit::Field);
        }
        match self.known(session, request) {
            Known::Before(kept) => return self.tell(kept, key),
            Known::TooOld => return Outcome::TooOld,
            Known::New => {}
        }
        let kept = match self.claim(key, lock_id) {
            Claim::Holds => {
                let (now, wall) = (self.now, self.wall);
                for held in self.held.iter_mut().filter(|held| held.grant.lock_id == lock_id) {
                    held.grant.lease = lease.or(held.grant.lease);
                    held.grant.expires = held.grant.lease.map(|lease| wall.after(lease));
                    held.from = now;
                    held.unfetched = false;
                }
                Kept::Renewed(lock_id.token)
            }
            Claim::HasReleased | Claim::Past => Kept::Expired,
            Claim::Foreign => Kept::Foreign,
            Claim::MadeUp => self.made_up(lock_id, seen, false),
        };
        self.keep_and_tell(session, request, kept, key)
    }

    /// Changes the value while the grant is held.
    pub(crate) fn proclaim(
        &mut self,
        request: RequestId,
        key: &Key,
        lock_id: LockId,
        value: &str,
        seen: &Outcome,
    ) -> Outcome {
        let session = lock_id.session;
        if key.kind != Kind::Election || !is_label(value) {
            return Outcome::Limit(Limit::Field);
        }
        match self.known(session, request) {
            Known::Before(kept) => return self.tell(kept, key),
            Known::TooOld => return Outcome::TooOld,
            Known::New => {}
        }
        let kept = match self.claim(key, lock_id) {
            Claim::Holds => {
                let held = self.held.iter_mut().find(|held| held.grant.lock_id == lock_id).expect("it is held");
                held.unfetched = false;
                held.grant.value = Some(value.to_owned());
                let (holder, acquired) = (held.grant.holder.clone(), held.grant.acquired);
                self.change(key, EventKind::Proclaimed { lock_id, holder, value: value.to_owned(), acquired });
                Kept::Renewed(lock_id.token)
            }
            Claim::HasReleased | Claim::Past => Kept::Expired,
            Claim::Foreign => Kept::Foreign,
            Claim::MadeUp => self.made_up(lock_id, seen, false),
        };
        self.keep_and_tell(session, request, kept, key)
    }

    /// Ends all grants, reservations and the delay of a lock.
    pub(crate) fn break_open(&mut self, key: &Key, reason: &str) -> Outcome {
        if !is_label(reason) {
            return Outcome::Limit(Limit::Field);
        }
        let broken: Vec<Grant> = self.holders(key).map(|held| held.grant.clone()).collect();
        for grant in broken.iter().rev() {
            self.broken_because = Some(reason.to_owned());
            self.end(grant.lock_id.token, EndReason::Broken);
        }
        while let Some(first) = self.queue(key).first().copied().filter(|first| first.reserved).cloned() {
            self.keep(first.ask.session, first.ask.request, Kept::Lapsed);
            self.leave(&first, Outcome::Lapsed);
        }
        let had_delay = self.delays.iter().any(|delay| delay.key == *key);
        self.delays.retain(|delay| delay.key != *key);
        self.serve(key);
        if broken.is_empty() && had_delay { Outcome::Cleared } else { Outcome::Broken(broken) }
    }

    /// Ends one grant. Another holder stays.
    pub(crate) fn break_one(&mut self, key: &Key, lock_id: LockId, reason: &str, seen: &Outcome) -> Outcome {
        if !is_label(reason) {
            return Outcome::Limit(Limit::Field);
        }
        match self.claim(key, lock_id) {
            Claim::Holds => {
                let broken = self.holders(key).filter(|held| held.grant.lock_id == lock_id);
                let broken = broken.map(|held| held.grant.clone()).collect();
                self.broken_because = Some(reason.to_owned());
                self.end(lock_id.token, EndReason::Broken);
                self.serve(key);
                Outcome::Broken(broken)
            }
            Claim::Foreign => Outcome::Foreign,
            Claim::MadeUp if *seen == Outcome::Foreign => Outcome::Foreign,
            _ if self.holders(key).next().is_some() => Outcome::Held(self.blocked(key)),
            _ => Outcome::Broken(Vec::new()),
        }
    }

    /// Ends whatever the request has, and keeps a new one from running.
    pub(crate) fn retract(&mut self, session: SessionId, request: RequestId, key: &Key) -> Outcome {
        if self.shard_session(session).is_none() {
            return Outcome::NotAttached;
        }
        self.cancel(session, request, key);
        let own = self.holders(key).find(|held| held.session() == session && held.request.is_same(&request));
        if let Some(token) = own.map(Holding::token) {
            self.end(token, EndReason::Released);
            self.serve(key);
        }
        if matches!(self.known(session, request), Known::New) {
            self.keep(session, request, Kept::Cancelled);
        }
        Outcome::Cancelled
    }

    /// Removes the request from the queue, or ends its unfetched grant.
    pub(crate) fn cancel(&mut self, session: SessionId, request: RequestId, key: &Key) -> Outcome {
        if self.cancel_part(session, request, key) {
            return Outcome::Done;
        }
        let asks = |ask: &Acquire| ask.session == session && ask.key == *key && ask.request.is_same(&request);
        let waits = self.waiting.iter().find(|waiter| asks(&waiter.ask)).cloned();
        let own = |held: &&Holding| held.session() == session && held.request.is_same(&request) && held.unfetched;
        let unfetched = self.holders(key).find(own).map(Holding::token);
        if let Some(waiter) = waits {
            self.leave(&waiter, Outcome::Cancelled);
        } else if let Some(token) = unfetched {
            self.end(token, EndReason::Unfetched);
        } else {
            return Outcome::Done;
        }
        self.keep(session, request, Kept::Cancelled);
        self.serve(key);
        Outcome::Done
    }
}
