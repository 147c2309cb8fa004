//! The commands of sets of locks: reserving a part, claiming it, giving it back. See `sets`.

use wardlock_protocol::*;

use crate::{
    collections::table::{LockHandle, SessionHandle},
    effects::ApplyContext,
    locks::{
        lock::Lock,
        queue::{QueueOrder, SetRole, UPGRADE_PRIORITY},
        sets::{FollowUp, PartId, SetPart, part_id},
    },
    machine::{LazyFailure, LazyOutcome, Machine},
    sessions::dedup::{CachedOutcome, RequestStatus},
};

impl Machine {
    /// Does the work that a command has left at other locks. Each step may leave more.
    pub(crate) fn run_follow_ups(&mut self, cx: &mut ApplyContext<'_>) {
        while let Some(follow_up) = self.manager.follow_ups.pop_front() {
            match follow_up {
                FollowUp::Proceed(id) => self.continue_part(&id, cx),
                FollowUp::Dissolve(part) => self.dissolve(&part, cx),
            }
        }
        self.grant_ready_waiters(cx);
    }

    /// Reserves a part of a set. A retry gets the part's state and extends its reservation.
    pub(crate) fn reserve(&mut self, mut ask: Reserve, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        if !fields::reserve(&ask) {
            return Outcome::Limit(Limit::Field).into();
        }
        // Only upgrades and reservations have a higher priority.
        ask.priority = ask.priority.min(UPGRADE_PRIORITY - 1);
        let Some(attachment) = self.manager.attached_session(ask.session) else { return Outcome::NotAttached.into() };
        let look_up = self.manager.look_up(attachment, ask.request);
        let id = part_id(ask.session, ask.request);
        // This comes before the check of its age, as with other waiting requests.
        if let Some(part) = self.manager.sets.get(&id) {
            if part.next().is_some() {
                return self.queued(part).into();
            }
            self.hold(&id);
            return Outcome::Reserved.into();
        }
        match look_up {
            RequestStatus::Answered(stored) => self.stored_part_outcome(stored, &ask),
            RequestStatus::TooOld => match self.claimed(attachment, ask.request, &ask.members[0].key) {
                Some((first, count)) if count as usize == ask.members.len() => LazyOutcome::Claimed(first, count),
                Some(_) => Outcome::Expired.into(),
                None => Outcome::TooOld.into(),
            },
            RequestStatus::New if self.manager.sets.is_full(&ask) => Outcome::Limit(Limit::Waiters).into(),
            RequestStatus::New => {
                if let Some((first, count)) = self.claimed(attachment, ask.request, &ask.members[0].key) {
                    if count as usize != ask.members.len() {
                        return Outcome::Expired.into();
                    }
                    self.manager.record(attachment, ask.request, CachedOutcome::Claimed { first, count });
                    return LazyOutcome::Claimed(first, count);
                }
                self.manager.sets.insert(id, SetPart { ask, since: self.now(), reserved: 0 });
                self.proceed(&id, cx)
            }
        }
    }

    /// Turns reservations into grants. A retry gets the same grants.
    pub(crate) fn claim_part(
        &mut self,
        session: SessionId,
        request: RequestId,
        key: &Key,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let Some(attachment) = self.manager.attached_session(session) else { return Outcome::NotAttached.into() };
        let look_up = self.manager.look_up(attachment, request);
        let id = part_id(session, request);
        if let Some(part) = self.manager.sets.get(&id) {
            return if part.next().is_some() { self.queued(part).into() } else { self.take(&id, attachment, cx) };
        }
        match look_up {
            RequestStatus::Answered(CachedOutcome::Claimed { first, count }) => self.stored_claim(first, count),
            RequestStatus::Answered(CachedOutcome::Cancelled) => Outcome::Cancelled.into(),
            RequestStatus::TooOld => Outcome::TooOld.into(),
            RequestStatus::New if self.claimed(attachment, request, key).is_some() => Outcome::TooOld.into(),
            // The part was never reserved, or its reservation has ended.
            RequestStatus::Answered(_) | RequestStatus::New => Outcome::Lapsed.into(),
        }
    }

    /// The grants of a claimed part whose outcome is forgotten: the first token, and the number of consecutive ones.
    pub(super) fn claimed(&self, attachment: SessionHandle, request: RequestId, key: &Key) -> Option<(Token, u32)> {
        let first = self.manager.attached[attachment].held.get(self.locks.find(key)?)?;
        let own = |token: &Token| {
            let held = self.manager.grants.get(token).and_then(|at| self.locks.entry(*at).1.holder(*token));
            held.is_some_and(|held| held.ask.attachment == attachment && held.ask.request.is_same(&request))
        };
        let count = tokens(first, limits::SET as u32).take_while(own).count() as u32;
        (count > 0).then_some((first, count))
    }

    /// Gives back a part that is not claimed. If no request for the part has arrived, the outcome is stored, so that a
    /// late one reserves nothing.
    pub(crate) fn withdraw_part(
        &mut self,
        session: SessionId,
        request: RequestId,
        key: &Key,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let Some(attachment) = self.manager.attached_session(session) else { return Outcome::NotAttached.into() };
        if self.take_back(attachment, session, request, cx) {
            return Outcome::Cancelled.into();
        }
        match self.manager.look_up(attachment, request) {
            RequestStatus::Answered(CachedOutcome::Claimed { first, count }) => self.stored_claim(first, count),
            RequestStatus::Answered(_) => Outcome::Cancelled.into(),
            RequestStatus::TooOld => Outcome::TooOld.into(),
            RequestStatus::New if self.claimed(attachment, request, key).is_some() => Outcome::TooOld.into(),
            RequestStatus::New => {
                self.manager.record(attachment, request, CachedOutcome::Cancelled);
                Outcome::Cancelled.into()
            }
        }
    }

    /// Ends an unclaimed part. Returns false if there is none.
    fn take_back(
        &mut self,
        attachment: SessionHandle,
        session: SessionId,
        request: RequestId,
        cx: &mut ApplyContext<'_>,
    ) -> bool {
        let Some(part) = self.manager.sets.remove(&part_id(session, request)) else { return false };
        self.dissolve(&part, cx);
        cx.answer_waiter(session, request, &part.ask.members[0].key, part.since, || Outcome::Cancelled);
        self.manager.record(attachment, request, CachedOutcome::Cancelled);
        true
    }

    /// Gives back a part, reserved or claimed. Returns false if the request does not belong to a set. `key` is the
    /// part's first lock, by which the grants are found if the outcome is forgotten.
    pub(crate) fn cancel_part(
        &mut self,
        session: SessionId,
        request: RequestId,
        key: &Key,
        cx: &mut ApplyContext<'_>,
    ) -> bool {
        let Some(attachment) = self.manager.attached.find(&session) else { return false };
        if self.take_back(attachment, session, request, cx) {
            return true;
        }
        let claimed = match self.manager.attached[attachment].answers.peek(request) {
            Some(CachedOutcome::Claimed { first, count }) => Some((first, count)),
            Some(_) => None,
            None => self.claimed(attachment, request, key),
        };
        let Some((first, count)) = claimed else { return false };
        let mut unfetched = false;
        for token in tokens(first, count) {
            let Some(at) = self.manager.grants.get(&token).copied() else { continue };
            unfetched |= self.with_lock(at, |manager, entry| {
                if !entry.lock.holder(token).is_some_and(|held| held.unfetched) {
                    return false;
                }
                manager.end(entry, token, EndReason::Unfetched, cx);
                manager.grant_next(entry, cx);
                true
            });
        }
        if unfetched {
            self.manager.record(attachment, request, CachedOutcome::Cancelled);
        }
        true
    }

    /// The position of the member that waits.
    fn queued(&self, part: &SetPart) -> Outcome {
        let waits = part.next().and_then(|member| {
            let at = self.locks.find(&member.key)?;
            let place = self.manager.attached.get(&part.ask.session)?.waits.get(at)?;
            self.locks.entry(at).1.queue.find(place)
        });
        let (position, _) = waits.expect("invariant 16: the next member of a part waits");
        Outcome::Queued { position }
    }

    /// Reserves the members of a part in their order, until one has to wait.
    fn proceed(&mut self, id: &PartId, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        let attachment = self.manager.attached.find(&id.0).expect("invariant 5: the session of a waiter is attached");
        loop {
            let part = self.manager.sets.get(id).expect("invariant 16: a part that reserves locks is stored");
            let Some(member) = part.next().cloned() else { break };
            if self.has_newer_request(attachment, &member.key, part.ask.request) {
                self.give_up(id, attachment, CachedOutcome::Cancelled, cx);
                return Outcome::Cancelled.into();
            }
            match self.ask_for(id, attachment, &member, cx) {
                Ok(None) => {
                    let part =
                        self.manager.sets.get_mut(id).expect("invariant 16: a part that reserves locks is stored");
                    part.reserved += 1;
                }
                Ok(Some(position)) => return Outcome::Queued { position }.into(),
                Err(way) => return self.fail(id, attachment, member.key, way, cx),
            }
        }
        let part = self.manager.sets.get(id).expect("invariant 16: a part that reserves locks is stored");
        if part.ask.hold == Millis(0) {
            return self.take(id, attachment, cx);
        }
        self.hold(id);
        Outcome::Reserved.into()
    }

    /// Continues a part after a wait, and answers its waiter with the result.
    fn continue_part(&mut self, id: &PartId, cx: &mut ApplyContext<'_>) {
        // An earlier follow-up of the same command may have ended it.
        let Some(part) = self.manager.sets.get(id) else { return };
        let (request, key, since) = (part.ask.request, part.ask.members[0].key.clone(), part.since);
        let lazy = self.proceed(id, cx);
        if !matches!(lazy, LazyOutcome::Plain(Outcome::Queued { .. })) {
            cx.answer_waiter(id.0, request, &key, since, || self.resolve(lazy));
        }
    }

    /// Reserves one lock, or queues for it. Returns the position in the queue.
    fn ask_for(
        &mut self,
        id: &PartId,
        attachment: SessionHandle,
        member: &Member,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Option<u32>, LazyFailure> {
        let at = self.locks.find(&member.key);
        let own = &self.manager.attached[attachment];
        if let Some((at, token)) = at.and_then(|at| Some((at, own.held.get(at)?))) {
            self.mark_known(at, token, attachment);
            return Err(LazyFailure::AlreadyHeld(at, token));
        }
        // An older request of the session waits for this lock. It is cancelled, as by any newer request.
        if let Some((at, place)) = at.and_then(|at| Some((at, own.waits.get(at)?))) {
            let older = self.with_lock(at, |manager, entry| {
                let waiter = manager.remove_waiter(entry, place, cx);
                manager.grant_next(entry, cx);
                waiter
            });
            self.cancelled(attachment, id.0, older.ask.request, &member.key, older.since, cx);
        }
        if let Some(mode) = self.conflicting_mode(id.0, &member.key, member.mode) {
            return Err(LazyFailure::Mismatch(mode));
        }
        let at = self.locks.find(&member.key);
        let at = at.unwrap_or_else(|| self.locks.enter(member.key.clone(), Lock::default()));
        self.with_lock(at, |manager, entry| {
            manager.grant_next(entry, cx);
            if let Some(mode) = entry.lock.mismatch(member.mode, manager.counters.has_version_8()) {
                return Err(LazyFailure::Mismatch(mode));
            }
            let ask = &manager.sets.get(id).expect("invariant 16: a part that reserves locks is stored").ask;
            let admitted = entry.lock.admits(member.mode, ask.priority);
            if !admitted {
                cx.contended(entry.key, None);
            }
            if !admitted && ask.wait == Millis(0) {
                return Err(LazyFailure::Held);
            }
            if manager.attached[attachment].is_at_limit() {
                return Err(LazyFailure::Limit(Limit::GrantsPerSession));
            }
            if entry.lock.queue.len() >= limits::WAITERS {
                return Err(LazyFailure::Limit(Limit::Waiters));
            }
            if admitted && !manager.can_grant() {
                return Err(LazyFailure::Limit(Limit::Tokens));
            }
            let stands = if admitted { SetRole::Reserved } else { SetRole::Member };
            let position = manager.line_up(entry, id, attachment, member.mode, stands, cx);
            Ok((!admitted).then_some(position))
        })
    }

    /// Restarts the time in which the part must be claimed.
    fn hold(&mut self, id: &PartId) {
        let part = self.manager.sets.get(id).expect("invariant 16: a reserved part is stored");
        let hold = part.ask.hold;
        let until = self.now().after(hold);
        let keys: Vec<Key> = part.ask.members.iter().map(|member| member.key.clone()).collect();
        for key in keys {
            let at = self.locks.find(&key).expect("invariant 16: a reserved lock is in use");
            let place = self.manager.attached.get(&id.0).and_then(|attachment| attachment.waits.get(at));
            let place = place.expect("invariant 16: a reservation has a place");
            self.with_lock(at, |manager, entry| manager.wait_until(entry, place, until));
        }
    }

    /// Turns a completely reserved part into grants. No lock becomes free by that, so no waiter moves up.
    fn take(&mut self, id: &PartId, attachment: SessionHandle, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        let part = self.manager.sets.get(id).expect("invariant 16: a reserved part is stored");
        let count = part.ask.members.len() as u32;
        let last = self.manager.counters.token.0 + u64::from(count);
        if last >= limits::TOKEN_END {
            let key = part.ask.members[0].key.clone();
            return self.fail(id, attachment, key, LazyFailure::Limit(Limit::Tokens), cx);
        }
        let part = self.manager.sets.remove(id).expect("it was just found");
        let (first, waited) = (Token(self.manager.counters.token.0 + 1), self.now().since(part.since));
        for member in &part.ask.members {
            let at = self.locks.find(&member.key).expect("invariant 16: a reserved lock is in use");
            let place =
                self.manager.attached[attachment].waits.get(at).expect("invariant 16: a reservation has a place");
            self.with_lock(at, |manager, entry| {
                let waiter = manager.remove_waiter(entry, place, cx);
                // Another holder may have lost the lock since the reservation. Its lock-delay does not concern the
                // reservation, which counts as a grant since it was made.
                let closed = entry.lock.closed.take();
                manager.grant(entry, waiter.ask, Some(waited), cx);
                entry.lock.closed = closed;
            });
        }
        self.manager.record(attachment, part.ask.request, CachedOutcome::Claimed { first, count });
        LazyOutcome::Claimed(first, count)
    }

    /// Ends a part because of one of its locks. If the reason is a bound, the outcome is not stored, so a retry tries
    /// again.
    fn fail(
        &mut self,
        id: &PartId,
        attachment: SessionHandle,
        key: Key,
        way: LazyFailure,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        match way {
            LazyFailure::Held => self.give_up(id, attachment, CachedOutcome::Held, cx),
            LazyFailure::WaitTimeout => self.give_up(id, attachment, CachedOutcome::WaitTimeout, cx),
            LazyFailure::AlreadyHeld(_, token) => self.give_up(id, attachment, CachedOutcome::AlreadyHeld(token), cx),
            LazyFailure::Mismatch(mode) => self.give_up(id, attachment, CachedOutcome::Mismatch(mode), cx),
            LazyFailure::Limit(_) => {
                if let Some(part) = self.manager.sets.remove(id) {
                    self.dissolve(&part, cx);
                }
            }
        }
        LazyOutcome::Hindered(key, way)
    }

    /// Ends a part and stores its outcome.
    fn give_up(&mut self, id: &PartId, attachment: SessionHandle, stored: CachedOutcome, cx: &mut ApplyContext<'_>) {
        if let Some(part) = self.manager.sets.remove(id) {
            self.dissolve(&part, cx);
            self.manager.record(attachment, part.ask.request, stored);
        }
    }

    /// Ends the part of this waiter, because its wait or its reservation is over. Returns false if the waiter does not
    /// belong to a set.
    pub(crate) fn time_out_part(&mut self, at: LockHandle, place: QueueOrder, cx: &mut ApplyContext<'_>) -> bool {
        let (_, waiter) = self.locks.entry(at).1.queue.find(place).expect("invariant 6: an indexed waiter waits");
        let Some(part) = self.manager.sets.of(waiter) else { return false };
        let (session, request) = (part.ask.session, part.ask.request);
        let (attachment, first, since) = (waiter.ask.attachment, part.ask.members[0].key.clone(), part.since);
        let id = part_id(session, request);
        let Some(failed) = part.next().map(|member| member.key.clone()) else {
            // The client has already received `Reserved`, so there is no waiter to answer.
            self.give_up(&id, attachment, CachedOutcome::Lapsed, cx);
            return true;
        };
        let lazy = self.fail(&id, attachment, failed, LazyFailure::WaitTimeout, cx);
        cx.answer_waiter(session, request, &first, since, || self.resolve(lazy));
        true
    }

    /// Removes the waiters and reservations of an ended part.
    fn dissolve(&mut self, part: &SetPart, cx: &mut ApplyContext<'_>) {
        let id = part_id(part.ask.session, part.ask.request);
        for member in part.placed() {
            let Some(at) = self.locks.find(&member.key) else { continue };
            let place = self.manager.attached.get(&id.0).and_then(|attachment| attachment.waits.get(at));
            let Some(place) = place else { continue };
            self.with_lock(at, |manager, entry| {
                let own = entry.lock.queue.find(place).is_some_and(|(_, waiter)| {
                    waiter.stands != SetRole::Alone && part_id(id.0, waiter.ask.request) == id
                });
                if own {
                    manager.remove_waiter(entry, place, cx);
                    manager.grant_next(entry, cx);
                }
            });
        }
    }

    /// The stored outcome of a part, with its grants as they are now.
    fn stored_part_outcome(&self, stored: CachedOutcome, ask: &Reserve) -> LazyOutcome {
        let can_resize = self.manager.counters.has_version_8();
        let in_the_way = || {
            let hinders = |member: &&Member| {
                let lock = self.locks.get(&member.key);
                lock.is_some_and(|lock| {
                    lock.mismatch(member.mode, can_resize).is_some() || !lock.admits(member.mode, ask.priority)
                })
            };
            ask.members.iter().find(hinders).unwrap_or(&ask.members[0]).key.clone()
        };
        match stored {
            CachedOutcome::Claimed { first, count } => self.stored_claim(first, count),
            CachedOutcome::Held => LazyOutcome::Hindered(in_the_way(), LazyFailure::Held),
            CachedOutcome::WaitTimeout => LazyOutcome::Hindered(in_the_way(), LazyFailure::WaitTimeout),
            CachedOutcome::Mismatch(mode) => LazyOutcome::Hindered(in_the_way(), LazyFailure::Mismatch(mode)),
            CachedOutcome::AlreadyHeld(token) => match self.manager.grants.get(&token) {
                Some(at) => {
                    LazyOutcome::Hindered(self.locks.entry(*at).0.clone(), LazyFailure::AlreadyHeld(*at, token))
                }
                None => Outcome::Expired.into(),
            },
            other => self.stored_outcome(other, &ask.members[0].key),
        }
    }

    /// Answers a repeated claim. If one of the grants has ended, the outcome is `Expired`, not the rest of the set.
    fn stored_claim(&self, first: Token, count: u32) -> LazyOutcome {
        let whole = tokens(first, count).all(|token| self.manager.grants.find(&token).is_some());
        if whole { LazyOutcome::Claimed(first, count) } else { Outcome::Expired.into() }
    }
}

/// The consecutive tokens of a claimed part.
pub(super) fn tokens(first: Token, count: u32) -> impl Iterator<Item = Token> {
    (0..u64::from(count)).map(move |n| Token(first.0 + n))
}
