//! The command that requests a lock.

use wardlock_protocol::*;

use crate::{
    collections::table::{LockHandle, SessionHandle},
    effects::ApplyContext,
    locks::{
        grant::LockRequest,
        lock::Lock,
        queue::{QueueOrder, SetRole, UPGRADE_PRIORITY},
    },
    machine::{LazyOutcome, Machine},
    sessions::dedup::{CachedOutcome, RequestStatus},
};

impl Machine {
    /// Grants the lock, queues the request or refuses it. A retry that waits keeps its place, and an answered one gets
    /// its outcome again. If the session holds the lock through another request, it gets that grant.
    ///
    /// Refusals that changed nothing (a bound, a missing attachment, an old request) are not stored, so a retry tries
    /// again.
    pub(crate) fn acquire(&mut self, mut acquire: Acquire, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        if !acquire.is_within_bounds() {
            return Outcome::Limit(Limit::Field).into();
        }
        if acquire.priority == UPGRADE_PRIORITY && acquire.key.kind == Kind::Lock {
            acquire.priority -= 1;
        }
        let (session, request) = (acquire.session, acquire.request);
        let Some(attachment_at) = self.manager.attached_session(session) else { return Outcome::NotAttached.into() };
        if acquire.spaced && !self.skip_tokens() {
            return Outcome::Limit(Limit::Tokens).into();
        }
        let look_up = self.manager.look_up(attachment_at, request);
        let attachment = &self.manager.attached[attachment_at];
        if let RequestStatus::Answered(stored) = look_up {
            return self.stored_outcome(stored, &acquire.key);
        }
        let at = self.locks.find(&acquire.key);
        let held = at.and_then(|at| Some((at, attachment.held.get(at)?)));
        let waits = at.and_then(|at| Some((at, attachment.waits.get(at)?)));

        // This comes before the check of its age: later outcomes can raise the floor above a request that still waits.
        if let Some(position) = waits.and_then(|(at, place)| self.position(at, place, request)) {
            return Outcome::Queued { position }.into();
        }
        if let Some((at, token)) = held {
            return self.already_held(at, token, attachment_at, look_up, &acquire);
        }
        if look_up == RequestStatus::TooOld {
            return Outcome::TooOld.into();
        }
        match waits {
            Some(_) if self.has_newer_request(attachment_at, &acquire.key, request) => {
                self.manager.record(attachment_at, request, CachedOutcome::Cancelled);
                Outcome::Cancelled.into()
            }
            Some((at, place)) => self.replace_waiter(at, place, acquire, attachment_at, cx),
            None => match self.job_started_by(&acquire) {
                Some(job) => self.acquire_for_run(job, at, acquire, attachment_at, cx),
                None => self.acquire_new(at, acquire, attachment_at, cx),
            },
        }
    }

    /// Whether the session already waits for this lock with a newer request. This one is then a late duplicate and must
    /// not displace it. Upgrades do not count.
    pub(super) fn has_newer_request(&self, attachment: SessionHandle, key: &Key, request: RequestId) -> bool {
        let attachment = &self.manager.attached[attachment];
        let at = self.locks.find(key).filter(|at| attachment.held.get(*at).is_none());
        let place = at.and_then(|at| Some((at, attachment.waits.get(at)?)));
        let waiter = place.and_then(|(at, place)| self.locks.entry(at).1.queue.find(place));
        waiter.is_some_and(|(_, waiter)| request.is_before(&waiter.ask.request))
    }

    /// The position of a request, if it is the one that waits at this place.
    fn position(&self, at: LockHandle, place: QueueOrder, request: RequestId) -> Option<u32> {
        let (position, waiter) =
            self.locks.entry(at).1.queue.find(place).expect("invariant 6: an indexed waiter waits");
        waiter.ask.request.is_same(&request).then_some(position)
    }

    /// Answers a session that already holds the lock. Locks are not re-entrant.
    fn already_held(
        &mut self,
        at: LockHandle,
        token: Token,
        attachment: SessionHandle,
        look_up: RequestStatus,
        acquire: &Acquire,
    ) -> LazyOutcome {
        let held = self.locks.entry(at).1.holder(token).expect("invariant 6: an indexed grant is held");
        // Its outcome may be forgotten after many others, but the grant is still there.
        if held.ask.request.is_same(&acquire.request) {
            return LazyOutcome::Grant(CachedOutcome::Granted(token), at, token);
        }
        if look_up == RequestStatus::TooOld {
            return Outcome::TooOld.into();
        }
        let stored = CachedOutcome::AlreadyHeld(token);
        self.mark_known(at, token, attachment);
        self.manager.record(attachment, acquire.request, stored);
        LazyOutcome::Grant(stored, at, token)
    }

    /// Marks a grant as known to its session, because another request was answered with it. Cancelling the first
    /// request then does not end the grant. Grants of a set stay unmarked: they end if the set is cancelled.
    pub(super) fn mark_known(&mut self, at: LockHandle, token: Token, attachment: SessionHandle) {
        let held = self.locks.entry_mut(at).1.holders.find_mut(token).expect("invariant 6: an indexed grant is held");
        let first = self.manager.attached[attachment].answers.peek(held.ask.request);
        held.unfetched &= matches!(first, Some(CachedOutcome::Claimed { .. }));
    }

    /// A second request for the same lock takes over the first one's place in the queue if mode and priority are the
    /// same and it may wait. Otherwise it starts over. The first request gets `Cancelled`.
    fn replace_waiter(
        &mut self,
        at: LockHandle,
        place: QueueOrder,
        acquire: Acquire,
        attachment: SessionHandle,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let key = acquire.key.clone();
        let session = acquire.session;
        let now = self.now();
        let lock = self.locks.entry_mut(at).1;
        let (position, waiter) = lock.queue.find_mut(place).expect("invariant 6: an indexed waiter waits");
        let (old, since) = (waiter.ask.request, waiter.since);
        let takes_over = waiter.stands == SetRole::Alone
            && acquire.wait > Millis(0)
            && waiter.ask.mode == acquire.mode
            && place.priority == acquire.priority;
        if takes_over {
            let until = now.after(acquire.wait);
            self.manager.deadlines.remove_wait(waiter.until, place, &key);
            self.manager.deadlines.add_wait(until, place, &key);
            waiter.until = until;
            cx.contended(&key, Some(now.since(waiter.since)));
            // The client counts its lease from the time of *this* request, plus the wait.
            waiter.since = now;
            let before = std::mem::replace(&mut waiter.ask, LockRequest::new(acquire, attachment));
            self.manager.heap_bytes += waiter.ask.heap_bytes(&key);
            self.manager.heap_bytes -= before.heap_bytes(&key);
            if before.value() != waiter.ask.value() {
                self.manager.enrolled(&key, &waiter.ask, place.priority, cx);
            }
            self.cancelled(attachment, session, old, &key, since, cx);
            return Outcome::Queued { position }.into();
        }
        self.with_lock(at, |manager, entry| {
            manager.remove_waiter(entry, place, cx);
            manager.grant_next(entry, cx);
        });
        self.cancelled(attachment, session, old, &key, since, cx);
        // The lock may be idle without its last waiter, and its handle may be gone.
        let at = self.locks.find(&key);
        self.acquire_new(at, acquire, attachment, cx)
    }

    pub(super) fn cancelled(
        &mut self,
        attachment: SessionHandle,
        session: SessionId,
        request: RequestId,
        key: &Key,
        since: Stamp,
        cx: &mut ApplyContext<'_>,
    ) {
        self.manager.record(attachment, request, CachedOutcome::Cancelled);
        cx.answer_waiter(session, request, key, since, || Outcome::Cancelled);
    }

    /// Handles a request of a session that neither holds the lock nor waits for it.
    pub(super) fn acquire_new(
        &mut self,
        at: Option<LockHandle>,
        acquire: Acquire,
        attachment: SessionHandle,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        if let Some(mode) = self.conflicting_mode(acquire.session, &acquire.key, acquire.mode) {
            self.manager.record(attachment, acquire.request, CachedOutcome::Mismatch(mode));
            return Outcome::Mismatch { mode }.into();
        }
        let at = at.unwrap_or_else(|| self.locks.enter(acquire.key.clone(), Lock::default()));
        self.with_lock(at, |manager, entry| {
            // This ends a lock-delay that is over. Earlier waiters come first.
            manager.grant_next(entry, cx);
            let (session, request) = (acquire.session, acquire.request);
            if let Some(mode) = entry.lock.mismatch(acquire.mode, manager.counters.has_version_8()) {
                manager.record(attachment, request, CachedOutcome::Mismatch(mode));
                return Outcome::Mismatch { mode }.into();
            }
            let admitted = match acquire.mode {
                Mode::Tree(mode) => manager.admits_in_tree(entry, session, mode, acquire.priority),
                mode => entry.lock.admits(mode, acquire.priority),
            };
            let wants_room = admitted || acquire.wait > Millis(0);
            if wants_room && manager.attached[attachment].is_at_limit() {
                return Outcome::Limit(Limit::GrantsPerSession).into();
            }
            if admitted && manager.can_grant() {
                let token = manager.grant(entry, LockRequest::new(acquire, attachment), None, cx);
                return LazyOutcome::Grant(CachedOutcome::Granted(token), at, token);
            }
            if admitted {
                return Outcome::Limit(Limit::Tokens).into();
            }
            if acquire.wait > Millis(0) {
                if entry.lock.queue.len() >= limits::WAITERS {
                    return Outcome::Limit(Limit::Waiters).into();
                }
                cx.contended(entry.key, None);
                let (priority, wait) = (acquire.priority, acquire.wait);
                let position = manager.enqueue(entry, LockRequest::new(acquire, attachment), priority, wait, cx);
                return Outcome::Queued { position }.into();
            }
            if matches!(acquire.mode, Mode::Shared | Mode::Tree(_))
                && entry.lock.is_full()
                && entry.lock.queue.is_empty()
            {
                return Outcome::Limit(Limit::Holders).into();
            }
            cx.contended(entry.key, None);
            manager.record(attachment, request, CachedOutcome::Held);
            LazyOutcome::Blocked { waited: false, at: Some(at) }
        })
    }
}
