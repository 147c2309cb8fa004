//! The commands and queries of scheduled jobs.

use std::ops::Bound;

use wardlock_protocol::internal::*;

use crate::{
    collections::table::{LockHandle, SessionHandle},
    effects::ApplyContext,
    jobs::{Caller, EntryTime},
    machine::{LazyOutcome, Machine, RestoreError},
    sessions::dedup::CachedOutcome,
    viewer::Viewer,
};

impl Machine {
    pub(super) fn start_run(&mut self, ask: StartRun, cx: &ApplyContext<'_>) -> Outcome {
        let StartRun { key, lock_id, at_least } = ask;
        let Some(name) = job_name(&key).filter(|_| fields::lease(Some(at_least))) else {
            return Outcome::Limit(Limit::Field);
        };
        if lock_id.tag != KeyTag::of(&Key::lock(name.clone())) {
            return Outcome::Foreign;
        }
        let Some(attachment) = self.manager.attached_session(lock_id.session) else { return Outcome::NotAttached };
        if self.jobs.has_started(&name, lock_id) {
            return Outcome::Done;
        }
        let now = self.entry_time(cx);
        let caller = self.caller(attachment, at_least, Some(lock_id));
        if let Some(until) = self.jobs.skip(&name, &caller, now) {
            return Outcome::Skipped { until, job: self.jobs.get(&name).cloned().map(Box::new) };
        }
        if self.jobs.get(&name).is_none() {
            if let Some(until) = self.delayed_until(&key, now) {
                return Outcome::Skipped { until, job: None };
            }
            if !self.jobs.make_room(now.stamp) {
                return Outcome::TooManyJobs;
            }
        }
        self.jobs.start(name, caller, now);
        Outcome::Done
    }

    pub(super) fn finish_run(&mut self, report: FinishRun, cx: &ApplyContext<'_>) -> Outcome {
        let Some(name) = job_name(&report.key).filter(|_| report.is_within_bounds()) else {
            return Outcome::Limit(Limit::Field);
        };
        self.jobs.finish(&name, report, cx.wall);
        Outcome::Done
    }

    /// The end of the lock-delay by which a client up to 0.4.0 has recorded a run, or is about to.
    fn delayed_until(&self, key: &Key, now: EntryTime) -> Option<WallMs> {
        let lock = self.locks.get(key)?;
        let running = lock.closed.as_ref().filter(|closed| closed.until > now.stamp).map(|closed| closed.until_wall);
        running.or_else(|| lock.holders().next().map(|held| now.wall.after(held.ask.lock_delay.millis())))
    }

    /// The job that a client up to 0.4.0 starts with this request, if the job has a record.
    pub(super) fn job_started_by(&self, acquire: &Acquire) -> Option<Name> {
        acquire.started_job().filter(|name| self.jobs.get(name).is_some())
    }

    pub(super) fn mark_abandoned(&mut self, session: SessionId) -> Outcome {
        if self.session_ttl(session).is_some() {
            self.jobs.abandoned.insert(session);
        }
        Outcome::Done
    }

    /// Lets the job's record decide about such a request, and take the place of its lock-delay.
    pub(super) fn acquire_for_run(
        &mut self,
        name: Name,
        at: Option<LockHandle>,
        mut acquire: Acquire,
        attachment: SessionHandle,
        cx: &mut ApplyContext<'_>,
    ) -> LazyOutcome {
        let now = self.entry_time(cx);
        let caller = self.caller(attachment, std::mem::take(&mut acquire.lock_delay), None);
        if let Some(until) = self.jobs.skip(&name, &caller, now) {
            self.manager.record(attachment, acquire.request, CachedOutcome::Held);
            let blocked = Blocked { holders: Vec::new(), holder_count: 0, waiters: 0, lock_delay_until: Some(until) };
            return Outcome::Held(blocked).into();
        }
        let outcome = self.acquire_new(at, acquire, attachment, cx);
        if matches!(outcome, LazyOutcome::Grant(..)) {
            self.jobs.start(name, caller, now);
        }
        outcome
    }

    fn caller(&self, attachment: SessionHandle, at_least: Millis, lock_id: Option<LockId>) -> Caller {
        Caller { host: self.manager.attached[attachment].holder.id().to_owned(), at_least, lock_id }
    }

    fn entry_time(&self, cx: &ApplyContext<'_>) -> EntryTime {
        EntryTime { term: cx.term, stamp: self.now(), wall: cx.wall }
    }

    pub(super) fn job_page(&self, prefix: &str, after: Option<&str>, viewer: &dyn Viewer, limit: usize) -> Answer {
        let from = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded(Name::bound(after)),
            None => Bound::Included(Name::bound(prefix)),
        };
        let jobs = self.jobs.range(from).take_while(|job| job.name.as_str().starts_with(prefix));
        let seen = jobs.filter(|job| job_key(&job.name).is_some_and(|key| viewer.sees_key(&key)));
        Answer::Jobs(seen.take(limit.min(JOB_PAGE)).cloned().collect())
    }
}

/// The jobs of a shard, in the order of their names.
pub fn job_records(machine: &Machine) -> impl Iterator<Item = &JobRecord> {
    machine.jobs.range(Bound::Unbounded)
}

/// Adds the jobs of a backup to a shard that is built from it.
pub fn add_saved_jobs(machine: &mut Machine, jobs: Vec<JobRecord>) -> Result<(), RestoreError> {
    if !jobs.iter().all(JobRecord::is_within_bounds) {
        return Err(RestoreError::Broken("a job is outside the limits"));
    }
    jobs.into_iter().for_each(|job| machine.jobs.add_saved(job));
    Ok(())
}
