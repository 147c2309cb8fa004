//! The commands on existing grants: release, renewal, proclamation, break, cancellation.

use wardlock_protocol::*;

use crate::{
    budget::AnswerBudget,
    collections::table::{LockHandle, SessionHandle},
    effects::ApplyContext,
    locks::{
        grant::{HeldGrant, Short},
        queue::QueueOrder,
    },
    machine::{LazyOutcome, Machine},
    sessions::dedup::{CachedOutcome, RequestStatus},
};

mod convert;
mod retract;

pub(super) use self::convert::in_family;

/// The relation of a lock id to a key.
enum GrantStatus {
    /// The session holds this lock with this grant.
    Holds(LockHandle),
    /// The session has released the grant not long ago.
    Released,
    /// The grant has ended.
    Gone,
    /// The grant belongs to another session or lock, or never existed.
    Foreign,
}

impl Machine {
    fn claim(&self, key: &Key, lock_id: LockId, attachment: Option<SessionHandle>) -> GrantStatus {
        if let Some(at) = self.manager.grants.get(&lock_id.token) {
            let (of, lock) = self.locks.entry(*at);
            let is_own = |held: &HeldGrant| held.lock_id() == lock_id;
            let own = lock.holder(lock_id.token).is_some_and(is_own);
            return if of == key && own { GrantStatus::Holds(*at) } else { GrantStatus::Foreign };
        }
        let granted = lock_id.token <= self.manager.counters.token && lock_id.token != Token(0);
        if !granted || lock_id.tag != KeyTag::of(key) {
            return GrantStatus::Foreign;
        }
        match attachment {
            Some(at) if self.manager.attached[at].has_released(lock_id.token) => GrantStatus::Released,
            _ => GrantStatus::Gone,
        }
    }

    /// The session's handle, and the state of its request.
    fn look_up(&mut self, session: SessionId, request: RequestId) -> (Option<SessionHandle>, RequestStatus) {
        let attachment = self.manager.attached.find(&session);
        (attachment, attachment.map_or(RequestStatus::New, |at| self.manager.look_up(at, request)))
    }

    /// Stores the outcome, if the session is attached, and returns it.
    fn store_outcome(
        &mut self,
        attachment: Option<SessionHandle>,
        request: RequestId,
        stored: CachedOutcome,
        key: &Key,
    ) -> LazyOutcome {
        if let Some(at) = attachment {
            self.manager.record(at, request, stored);
        }
        self.stored_outcome(stored, key)
    }

    /// Releases a grant. The next waiter gets the lock in the same apply.
    pub(crate) fn release(
        &mut self,
        request: RequestId,
        key: Key,
        lock_id: LockId,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let (attachment, look_up) = self.look_up(lock_id.session, request);
        if let RequestStatus::Answered(stored) = look_up {
            return self.stored_outcome(stored, &key);
        }
        let stored = match self.claim(&key, lock_id, attachment) {
            // The lock id itself proves the release, however old the request is.
            GrantStatus::Released => CachedOutcome::Released,
            _ if look_up == RequestStatus::TooOld => return Outcome::TooOld.into(),
            GrantStatus::Holds(at) => {
                self.with_lock(at, |manager, entry| {
                    manager.end(entry, lock_id.token, EndReason::Released, cx);
                    manager.grant_next(entry, cx);
                });
                CachedOutcome::Released
            }
            GrantStatus::Gone => CachedOutcome::Expired,
            GrantStatus::Foreign => CachedOutcome::Foreign,
        };
        self.store_outcome(attachment, request, stored, &key)
    }

    /// Releases a grant, and succeeds only for the request that ends it.
    pub(crate) fn release_held(
        &mut self,
        request: RequestId,
        key: Key,
        lock_id: LockId,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let (attachment, look_up) = self.look_up(lock_id.session, request);
        match (look_up, self.claim(&key, lock_id, attachment)) {
            (RequestStatus::New, GrantStatus::Released) => {
                self.store_outcome(attachment, request, CachedOutcome::Expired, &key)
            }
            (RequestStatus::TooOld, _) => Outcome::TooOld.into(),
            _ => self.release(request, key, lock_id, cx),
        }
    }

    /// Sets the grant's lease to `lease` from now, which may be shorter than the rest of the old one. `None` keeps the
    /// present length; a grant without a lease stays without one.
    pub(crate) fn renew(
        &mut self,
        request: RequestId,
        key: Key,
        lock_id: LockId,
        lease: Option<Millis>,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        if !fields::lease(lease) {
            return Outcome::Limit(Limit::Field).into();
        }
        let (attachment, look_up) = self.look_up(lock_id.session, request);
        match look_up {
            RequestStatus::Answered(stored) => return self.stored_outcome(stored, &key),
            RequestStatus::TooOld => return Outcome::TooOld.into(),
            RequestStatus::New => {}
        }
        let token = lock_id.token;
        let stored = match self.claim(&key, lock_id, attachment) {
            GrantStatus::Holds(at) => {
                let held = self.locks.entry_mut(at).1.holders.find_mut(token);
                let held = held.expect("invariant 6: an indexed grant is held");
                let before = held.deadline();
                held.ask.lease = lease.map(Short::new).or(held.ask.lease);
                held.from = self.manager.counters.now;
                held.from_wall = cx.wall;
                // Only a client that has fetched the grant knows its lock id.
                held.unfetched = false;
                let after = held.deadline();
                // A pinned grant does not end. Its lease counts again afterwards.
                if before != after && self.txns.pinned(token).is_none() {
                    before.inspect(|deadline| self.manager.deadlines.remove_lease(*deadline, token));
                    after.inspect(|deadline| self.manager.deadlines.add_lease(*deadline, token));
                }
                CachedOutcome::Renewed(token)
            }
            GrantStatus::Released | GrantStatus::Gone => CachedOutcome::Expired,
            GrantStatus::Foreign => CachedOutcome::Foreign,
        };
        self.store_outcome(attachment, request, stored, &key)
    }

    /// Replaces the value of an election while its leader leads. Retries work as with renewals: if an earlier
    /// proclamation is repeated after a later one, the later value stays.
    pub(crate) fn proclaim(
        &mut self,
        request: RequestId,
        key: Key,
        lock_id: LockId,
        value: String,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        if !fields::proclaim(&key, &value) {
            return Outcome::Limit(Limit::Field).into();
        }
        let (attachment, look_up) = self.look_up(lock_id.session, request);
        match look_up {
            RequestStatus::Answered(stored) => return self.stored_outcome(stored, &key),
            RequestStatus::TooOld => return Outcome::TooOld.into(),
            RequestStatus::New => {}
        }
        let stored = match self.claim(&key, lock_id, attachment) {
            GrantStatus::Holds(at) => {
                self.with_lock(at, |manager, entry| manager.proclaim(entry, lock_id.token, value, cx));
                CachedOutcome::Renewed(lock_id.token)
            }
            GrantStatus::Released | GrantStatus::Gone => CachedOutcome::Expired,
            GrantStatus::Foreign => CachedOutcome::Foreign,
        };
        self.store_outcome(attachment, request, stored, &key)
    }

    /// Ends all grants and reservations of a lock, its lock-delay and the record of its job, because the operator has
    /// decided that it is free. The outcome lists a page of the grants.
    pub(crate) fn break_open(&mut self, key: Key, reason: String, cx: &mut ApplyContext<'_>) -> Outcome {
        if !fields::label(&reason) {
            return Outcome::Limit(Limit::Field);
        }
        let had_record = job_name(&key).is_some_and(|job| self.jobs.forget(&job));
        let had_delay = self.locks.get(&key).is_some_and(|lock| lock.closed.is_some());
        let broken = self.locks.find(&key).map_or_else(Vec::new, |at| self.break_all(at, &reason, cx));
        if broken.is_empty() && (had_record || had_delay) { Outcome::Cleared } else { Outcome::Broken(broken) }
    }

    fn break_all(&mut self, at: LockHandle, reason: &str, cx: &mut ApplyContext<'_>) -> Vec<Grant> {
        self.with_lock(at, |manager, entry| {
            let grants = manager.show_all(entry.lock.holders().take(limits::PAGE), &mut AnswerBudget::default());
            while let Some(token) = entry.lock.last_token() {
                manager.break_grant(entry, token, reason, cx);
            }
            let reserved: Vec<QueueOrder> = entry.lock.reservations().map(|first| first.place).collect();
            for place in reserved {
                let waiter = manager.remove_waiter(entry, place, cx);
                let request = waiter.ask.request;
                manager.record(waiter.ask.attachment, request, CachedOutcome::Lapsed);
                cx.answer_waiter(waiter.ask.session, request, entry.key, waiter.since, || Outcome::Lapsed);
            }
            manager.end_lock_delay(entry);
            manager.grant_next(entry, cx);
            grants
        })
    }

    /// Ends one grant, if it still exists. The next waiter gets the lock in the same apply.
    pub(crate) fn break_one(
        &mut self,
        key: Key,
        lock_id: LockId,
        reason: String,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        if !fields::label(&reason) {
            return Outcome::Limit(Limit::Field).into();
        }
        match self.claim(&key, lock_id, None) {
            GrantStatus::Holds(at) => {
                let broken = self.with_lock(at, |manager, entry| {
                    let grants =
                        manager.show_all(entry.lock.holder(lock_id.token).into_iter(), &mut AnswerBudget::default());
                    manager.break_grant(entry, lock_id.token, &reason, cx);
                    manager.grant_next(entry, cx);
                    grants
                });
                Outcome::Broken(broken).into()
            }
            GrantStatus::Released | GrantStatus::Gone => self.nothing_to_break(&key),
            GrantStatus::Foreign => Outcome::Foreign.into(),
        }
    }

    /// Ends a lock delay, if it still runs. The next waiter gets the lock in the same apply.
    pub(crate) fn end_delay(&mut self, key: &Key, reason: &str, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        if !fields::label(reason) {
            return Outcome::Limit(Limit::Field).into();
        }
        let Some(at) = self.locks.find(key).filter(|at| self.locks.entry(*at).1.closed.is_some()) else {
            return self.nothing_to_break(key);
        };
        self.with_lock(at, |manager, entry| {
            manager.end_lock_delay(entry);
            manager.grant_next(entry, cx);
        });
        Outcome::Cleared.into()
    }

    /// The outcome of a break whose target has ended. It names the sessions that hold the lock now.
    fn nothing_to_break(&self, key: &Key) -> LazyOutcome {
        match self.locks.find(key).filter(|at| self.locks.entry(*at).1.holder_count() > 0) {
            Some(at) => LazyOutcome::Blocked { waited: false, at: Some(at) },
            None => Outcome::Broken(Vec::new()).into(),
        }
    }

    /// Cancels a request: removes it from the queue, or ends the grant that it got there. A retry of the request gets
    /// `Cancelled`.
    pub(crate) fn cancel(
        &mut self,
        session: SessionId,
        request: RequestId,
        key: Key,
        cx: &mut ApplyContext<'_>,
    ) -> Outcome {
        let Some(attachment_at) = self.manager.attached.find(&session) else { return Outcome::Done };
        if self.cancel_part(session, request, &key, cx) {
            return Outcome::Done;
        }
        let Some(at) = self.locks.find(&key) else { return Outcome::Done };
        let attachment = &self.manager.attached[attachment_at];
        let place = attachment.waits.get(at);
        let token = attachment.held.get(at);
        let cancelled = self.with_lock(at, |manager, entry| {
            let waits = place.and_then(|place| entry.lock.queue.find(place));
            let held = token.and_then(|token| entry.lock.holder(token));
            if let Some((_, waiter)) = waits.filter(|(_, waiter)| waiter.ask.request.is_same(&request)) {
                let place = waiter.place;
                let waiter = manager.remove_waiter(entry, place, cx);
                cx.answer_waiter(session, waiter.ask.request, entry.key, waiter.since, || Outcome::Cancelled);
            } else if let Some(held) = held.filter(|held| held.unfetched && held.ask.request.is_same(&request)) {
                let token = held.token;
                manager.end(entry, token, EndReason::Unfetched, cx);
            } else {
                return false;
            }
            manager.grant_next(entry, cx);
            true
        });
        if cancelled {
            self.manager.record(attachment_at, request, CachedOutcome::Cancelled);
        }
        Outcome::Done
    }
}
