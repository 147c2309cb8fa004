//! The attempt of a host to run a job, from its claim until its function begins.
//!
//! An attempt stands beside the record of the last run, and replaces it only once it is confirmed. So giving a job back
//! has nothing to undo. Only commands of cluster version 7 create this state.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use super::{Caller, EntryTime, Jobs, Rules, Stored};
use crate::heap;

/// How long rivals wait for a host's next step. A claim gets the TTL of its session on top, after which the lock of a
/// dead host is free.
const STEP_TIMEOUT: Millis = Millis(10_000);
/// Maximum time for which a claim keeps rivals waiting.
const MAX_CLAIM: Millis = Millis(300_000);
/// How long hosts wait for a holder of the lock that has no claim. A host that sends no claim needs one round trip
/// to start or skip its run, and any other holder may keep the lock for hours.
const STRANGER_TIMEOUT: Millis = Millis(2_000);
/// How long they wait for a holder whose claim has ended, and whose grant is about to end in another shard.
const RELEASE_TIMEOUT: Millis = Millis(30_000);

/// The state of a job beyond its last run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claims {
    attempt: Option<Box<Attempt>>,
    /// A session whose claim has ended while it may hold the job's lock.
    former: Option<SessionId>,
    /// The run before the last, if it has not reported its end.
    pub(super) overtaken: Option<LockId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Attempt {
    host: String,
    session: SessionId,
    at_least: Millis,
    /// The time of the claim, or of the start once there is one.
    at: EntryTime,
    step: Step,
    /// Since when hosts have found the job's lock held.
    blocked_since: Option<Stamp>,
    /// The last grant whose holder has given the job back.
    given_back: Option<LockId>,
    /// The job has never run, so its record is a placeholder.
    is_first: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Step {
    /// The host acquires the lock. Rivals wait until this time.
    Claimed(Stamp),
    /// The lock was held, and the host will ask again. Any host can claim the job meanwhile.
    Blocked,
    /// The host may begin its function at any moment.
    Started(LockId),
    /// The attempt has ended at this time, for this reason.
    GivenBack(WallMs, String),
}

impl Claims {
    /// The session of an attempt that has not ended.
    pub(super) fn session(&self) -> Option<SessionId> {
        self.attempt.as_ref().filter(|it| !matches!(it.step, Step::GivenBack(..))).map(|it| it.session)
    }

    /// The grant of a run that has started, and is not confirmed.
    pub(super) fn unconfirmed(&self) -> Option<LockId> {
        if let Step::Started(lock_id) = self.attempt.as_ref()?.step { Some(lock_id) } else { None }
    }

    /// The session that is acquiring the lock.
    fn claimant(&self) -> Option<SessionId> {
        self.attempt.as_ref().filter(|it| matches!(it.step, Step::Claimed(_))).map(|it| it.session)
    }

    /// Notes that a skipped caller knows its grant, and will release it.
    pub(super) fn leave(&mut self, lock_id: Option<LockId>) {
        let Some(LockId { session, .. }) = lock_id else { return };
        self.former.take_if(|former| *former == session);
        self.attempt.take_if(|it| it.session == session && !it.is_first && matches!(it.step, Step::Claimed(_)));
    }

    /// The state that remains once a run has started with this grant.
    pub(super) fn after_start(&self, lock_id: Option<LockId>) -> Claims {
        let former = self.claimant().or(self.former).filter(|former| lock_id.is_none_or(|it| it.session != *former));
        Claims { former, ..Claims::default() }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.attempt.as_ref().map_or(0, |it| {
            [size_of_val(&**it), it.host.len(), it.detail().len()].into_iter().map(heap::allocation).sum()
        })
    }
}

impl Attempt {
    fn detail(&self) -> &str {
        if let Step::GivenBack(_, detail) = &self.step { detail } else { "" }
    }

    fn keeps_waiting(&self, session: SessionId, now: Stamp) -> bool {
        match self.step {
            Step::Claimed(until) => self.session != session && now < until,
            Step::Started(_) => now.since(self.at.stamp) < STEP_TIMEOUT,
            Step::Blocked | Step::GivenBack(..) => false,
        }
    }
}

impl Stored {
    pub(super) fn has_run(&self) -> bool {
        self.claims.attempt.as_ref().is_none_or(|attempt| !attempt.is_first)
    }

    /// The record with the attempt in place of the last run.
    pub(super) fn shown(&self) -> Cow<'_, JobRecord> {
        let Some(attempt) = &self.claims.attempt else { return Cow::Borrowed(&self.job) };
        let (outcome, ended) = match attempt.step {
            // The run probably holds the lock, and the claim will end at once.
            Step::Claimed(_) | Step::Blocked if self.running_in().is_some() => return Cow::Borrowed(&self.job),
            Step::Claimed(_) | Step::Blocked => (RunOutcome::Starting, None),
            Step::Started(_) => (RunOutcome::Running, None),
            Step::GivenBack(at, _) => (RunOutcome::NotStarted, Some(at)),
        };
        Cow::Owned(JobRecord {
            name: self.job.name.clone(),
            host: attempt.host.clone(),
            started: attempt.at.wall,
            at_least: attempt.at_least,
            outcome,
            ended,
            detail: attempt.detail().to_owned(),
            failures: self.job.failures.saturating_add(ended.is_some().into()),
            skipped: None,
            ..self.job
        })
    }

    /// The last run that may have begun.
    pub(super) fn saved(&self) -> Option<Cow<'_, JobRecord>> {
        if self.claims.unconfirmed().is_some() {
            return Some(self.shown());
        }
        self.has_run().then_some(Cow::Borrowed(&self.job))
    }

    pub(super) fn has_sound_claims(&self, now: Stamp) -> bool {
        self.claims.attempt.as_ref().is_none_or(|attempt| {
            let is_due = self.left(attempt.at_least, attempt.at) == Millis(0);
            self.claims.unconfirmed().is_none_or(|run| is_due && run.session == attempt.session)
                && (self.has_run() || self.run.is_none())
                && attempt.at.stamp <= now
                && fields::lease(Some(attempt.at_least))
                && fields::label(&attempt.host)
                && fields::label(attempt.detail())
        })
    }

    /// Ends the attempt, whose host never began the job.
    fn give_back(&mut self, lock_id: Option<LockId>, detail: String, wall: WallMs) {
        // A job that is still running has missed nothing, unless the host has shown that the run has lost its lock.
        if lock_id.is_none() && self.running_in().is_some() {
            self.claims.attempt = None;
        }
        if let Some(attempt) = &mut self.claims.attempt {
            attempt.step = Step::GivenBack(wall, detail);
            attempt.given_back = lock_id.or(attempt.given_back);
        }
    }

    /// Handles a claim whose host has found the lock held. Returns whether the host should ask again.
    fn block(&mut self, holder: Option<LockId>, detail: String, has_version_8: bool, now: EntryTime) -> bool {
        let overruns = self.running_in().is_some() && holder == self.run;
        let is_leaving = holder.is_some_and(|holder| Some(holder.session) == self.claims.former);
        let patience = if is_leaving { RELEASE_TIMEOUT } else { STRANGER_TIMEOUT };
        let Some(attempt) = &mut self.claims.attempt else { return true };
        if overruns && has_version_8 {
            self.job.skipped = Some(Skip { host: attempt.host.clone(), at: now.wall, until: now.wall });
        }
        let asks_again = !overruns && now.stamp.since(*attempt.blocked_since.get_or_insert(now.stamp)) < patience;
        if asks_again {
            attempt.step = Step::Blocked;
        } else {
            self.give_back(None, detail, now.wall);
        }
        asks_again
    }
}

impl Jobs {
    /// Whether another host is about to run the job.
    pub(crate) fn is_starting(&self, name: &Name, session: SessionId, now: Stamp) -> bool {
        self.attempt(name).is_some_and(|attempt| attempt.keeps_waiting(session, now))
    }

    /// Whether this session may hold the job's lock from a claim that has ended.
    pub(crate) fn may_hold_lock(&self, name: &Name, session: SessionId) -> bool {
        self.records.get(name).is_some_and(|stored| stored.claims.former == Some(session))
    }

    pub(super) fn is_given_back(&self, name: &Name, lock_id: LockId) -> bool {
        self.attempt(name).is_some_and(|attempt| attempt.given_back == Some(lock_id))
    }

    /// Claims a job that is due, and that nobody [is starting](Jobs::is_starting).
    pub(crate) fn claim(&mut self, name: Name, caller: Caller, session: SessionId, ttl: Millis, now: EntryTime) {
        let known = self.take(&name);
        let last = known.as_ref().and_then(|stored| stored.claims.attempt.as_deref());
        let is_same_wait = |last: &&Attempt| {
            !matches!(last.step, Step::GivenBack(..)) && now.stamp.since(last.at.stamp) < STEP_TIMEOUT
        };
        let attempt = Attempt {
            host: caller.host.clone(),
            session,
            at_least: caller.at_least,
            at: now.stored(),
            step: Step::Claimed(now.stamp.after(ttl).after(STEP_TIMEOUT).min(now.stamp.after(MAX_CLAIM))),
            blocked_since: last.filter(is_same_wait).and_then(|last| last.blocked_since),
            given_back: last.and_then(|last| last.given_back),
            is_first: !known.as_ref().is_some_and(Stored::has_run),
        };
        let mut stored = known.unwrap_or_else(|| Stored::new(name, caller, now));
        let claims = &mut stored.claims;
        claims.former = claims.claimant().filter(|claimant| *claimant != session).or(claims.former);
        claims.attempt = Some(Box::new(attempt));
        self.insert(stored);
    }

    /// Starts a run that is due, and keeps it open for a confirmation. Returns false if the caller has no claim.
    pub(crate) fn start_claimed(&mut self, name: &Name, lock_id: LockId, at_least: Millis, now: EntryTime) -> bool {
        let started = self.change(name, |stored| {
            let has_claim = stored.claims.claimant() == Some(lock_id.session);
            if let Some(attempt) = stored.claims.attempt.as_mut().filter(|_| has_claim) {
                (attempt.step, attempt.at_least, attempt.at) = (Step::Started(lock_id), at_least, now.stored());
            }
            has_claim
        });
        started == Some(true)
    }

    /// Makes this grant's run the job's last run, if it is not yet.
    pub(crate) fn confirm_run(&mut self, name: &Name, lock_id: LockId) {
        if self.attempt(name).is_some_and(|attempt| attempt.step == Step::Started(lock_id)) {
            self.confirm(name);
        }
    }

    /// The same for any run that has started, because its function may have begun.
    pub(super) fn confirm(&mut self, name: &Name) {
        if let Some(&Attempt { step: Step::Started(lock_id), ref host, at_least, at, .. }) = self.attempt(name) {
            let caller = Caller { host: host.clone(), at_least, lock_id: Some(lock_id) };
            self.start(name.clone(), caller, Rules::Present, at);
        }
    }

    /// Ends the attempt of the sender. Returns whether the sender should claim the job again.
    pub(crate) fn give_back(&mut self, name: &Name, ask: GiveBackJob, has_version_8: bool, now: EntryTime) -> bool {
        let GiveBackJob { session, lock, detail, .. } = ask;
        let asks_again = self.change(name, |stored| {
            let has_claim = stored.claims.session() == Some(session) && stored.claims.unconfirmed().is_none();
            let grant = match lock {
                JobLock::Held(holder) => {
                    stored.claims.former.take_if(|former| *former == session);
                    return !has_claim || stored.block(holder, detail, has_version_8, now);
                }
                JobLock::Unknown => None,
                JobLock::Granted(lock_id) => Some(lock_id),
            };
            if grant.is_some() && grant == stored.run {
                // The run has replaced the last one, so it cannot be undone.
                if stored.running_in().is_some() {
                    stored.end(RunOutcome::Lost, detail, Some(now.wall));
                }
            } else if has_claim || (grant.is_some() && grant == stored.claims.unconfirmed()) {
                let is_retry = grant.is_some() && grant == stored.claims.attempt.as_ref().and_then(|it| it.given_back);
                if !is_retry {
                    stored.claims.former = Some(session);
                    stored.give_back(grant, detail, now.wall);
                }
            }
            false
        });
        asks_again.unwrap_or(matches!(lock, JobLock::Held(_)))
    }

    /// Ends the attempt of a session that has ended.
    pub(super) fn lose_claim(&mut self, name: &Name, session: SessionId, detail: &str, wall: WallMs) {
        if self.attempt(name).is_some_and(|attempt| attempt.session == session) {
            self.confirm(name);
        }
        self.change(name, |stored| {
            if stored.claims.session() == Some(session) {
                stored.claims.former = stored.claims.claimant().or(stored.claims.former);
                stored.give_back(None, detail.to_owned(), wall);
            }
        });
    }

    fn attempt(&self, name: &Name) -> Option<&Attempt> {
        self.records.get(name)?.claims.attempt.as_deref()
    }

    /// The claims for a snapshot, in the order of their jobs' names.
    pub(crate) fn claims(&self) -> Vec<(&Name, &Claims)> {
        let all = self.records.iter().map(|(name, stored)| (name, &stored.claims));
        all.filter(|(_, claims)| **claims != Claims::default()).collect()
    }

    /// Adds the claims of a snapshot to its decoded records. Returns false if [`Jobs::claims`] cannot have written them.
    pub(crate) fn restore_claims(&mut self, all: Vec<(Name, Claims)>) -> bool {
        let is_canonical = all.is_sorted_by(|a, b| a.0 < b.0);
        is_canonical
            && all.into_iter().all(|(name, claims)| {
                let stored = self.records.get_mut(&name).filter(|_| claims != Claims::default());
                stored.map(|stored| stored.claims = claims).is_some()
            })
    }
}
