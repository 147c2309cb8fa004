//! The commands and queries of scheduled jobs.

use std::{borrow::Cow, ops::Bound};

use wardlock_protocol::*;

use crate::{
    collections::table::SessionHandle,
    effects::ApplyContext,
    jobs::{Caller, EntryTime, Rules},
    machine::{Machine, RestoreError},
    viewer::Viewer,
};

/// The allowance for the leader's own clock, in an entry without an agreed time, as before cluster version 8.
const CLOCK_SKEW: Millis = Millis(60_000);

impl Machine {
    pub(super) fn claim_job(&mut self, ask: ClaimJob, cx: &ApplyContext<'_>) -> Outcome {
        let Some(name) = job_name(&ask.key).filter(|_| ask.is_within_bounds()) else {
            return Outcome::Limit(Limit::Field);
        };
        let Some(attachment) = self.manager.attached_session(ask.session) else { return Outcome::NotAttached };
        let now = self.entry_time(cx);
        let caller = self.caller(attachment, ask.at_least, None);
        let refusal = if self.jobs.is_starting(&name, ask.session, now.stamp) {
            Some(Outcome::JobStarting)
        } else {
            self.refuse_run(&name, &ask.key, &caller, Rules::Present, now)
        };
        match refusal {
            // The retry of a call whose answer was lost must go on to its grant, or nobody would release that.
            Some(_) if self.jobs.may_hold_lock(&name, ask.session) => {}
            Some(refusal) => return refusal,
            None => self.jobs.claim(name, caller, ask.session, self.manager.attached[attachment].holder.ttl(), now),
        }
        Outcome::Done
    }

    pub(super) fn give_back_job(&mut self, ask: GiveBackJob, cx: &ApplyContext<'_>) -> Outcome {
        let Some(name) = job_name(&ask.key).filter(|_| ask.is_within_bounds()) else {
            return Outcome::Limit(Limit::Field);
        };
        let now = self.entry_time(cx);
        let asks_again = self.jobs.give_back(&name, ask, self.manager.counters.has_version_8(), now);
        if asks_again { Outcome::JobStarting } else { Outcome::Done }
    }

    pub(super) fn start_run(&mut self, ask: StartRun, rules: Rules, cx: &ApplyContext<'_>) -> Outcome {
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
        if let Some(refusal) = self.refuse_run(&name, &key, &caller, rules, now) {
            return refusal;
        }
        if !self.jobs.start_claimed(&name, lock_id, at_least, now) {
            self.jobs.start(name, caller, rules, now);
        }
        Outcome::Done
    }

    /// The outcome for a caller that cannot run the job. Without one, the job is due and there is room for its record.
    fn refuse_run(&mut self, name: &Name, key: &Key, caller: &Caller, rules: Rules, now: EntryTime) -> Option<Outcome> {
        if self.jobs.contains(name) {
            let until = self.jobs.skip(name, caller, now)?;
            return Some(Outcome::Skipped { until, job: self.jobs.last_run(name).cloned().map(Box::new) });
        }
        if let Some(until) = self.delayed_until(key, now) {
            return Some(Outcome::Skipped { until, job: None });
        }
        (!self.jobs.make_room(rules, now)).then_some(Outcome::TooManyJobs)
    }

    pub(super) fn confirm_run(&mut self, key: &Key, lock_id: LockId) -> Outcome {
        let Some(name) = job_name(key) else { return Outcome::Limit(Limit::Field) };
        self.jobs.confirm_run(&name, lock_id);
        Outcome::Done
    }

    pub(super) fn finish_run(&mut self, report: FinishRun, rules: Rules, cx: &ApplyContext<'_>) -> Outcome {
        let Some(name) = job_name(&report.key).filter(|_| report.is_within_bounds()) else {
            return Outcome::Limit(Limit::Field);
        };
        self.jobs.finish(&name, report, rules, self.entry_time(cx).wall);
        Outcome::Done
    }

    pub(super) fn caller(&self, attachment: SessionHandle, at_least: Millis, lock_id: Option<LockId>) -> Caller {
        Caller { host: self.manager.attached[attachment].holder.id().to_owned(), at_least, lock_id }
    }

    pub(super) fn entry_time(&self, cx: &ApplyContext<'_>) -> EntryTime {
        let (wall, uncertainty) = match cx.agreed_time {
            Some((earliest, latest)) => (latest, Millis(latest.0.saturating_sub(earliest.0))),
            None => (cx.wall, CLOCK_SKEW),
        };
        EntryTime { term: cx.term, stamp: self.now(), wall, uncertainty }
    }

    /// A page of the jobs, or of those that are unhealthy at a time.
    pub(super) fn job_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        unhealthy_at: Option<WallMs>,
        viewer: &dyn Viewer,
        limit: usize,
    ) -> Vec<JobRecord> {
        let jobs = self.jobs.shown(first_name(prefix, after)).take_while(|job| job.name.as_str().starts_with(prefix));
        let wanted = jobs.filter(|job| unhealthy_at.is_none_or(|now| job.is_unhealthy(now)));
        let seen = wanted.filter(|job| job_key(&job.name).is_some_and(|key| viewer.sees_key(&key)));
        seen.take(limit.min(JOB_PAGE)).map(Cow::into_owned).collect()
    }

    pub(super) fn jobs_to_save(&self, after: Option<&str>) -> Vec<JobRecord> {
        self.jobs.saved(first_name("", after)).take(JOB_PAGE).map(Cow::into_owned).collect()
    }

    /// The jobs of a shard, in the order of their names.
    pub fn job_records(&self) -> impl Iterator<Item = Cow<'_, JobRecord>> {
        self.jobs.shown(Bound::Unbounded)
    }

    /// Adds the jobs of a backup to a shard that is built from it.
    pub fn add_saved_jobs(&mut self, jobs: Vec<JobRecord>) -> Result<(), RestoreError> {
        if !jobs.iter().all(JobRecord::is_within_bounds) {
            return Err(RestoreError::Broken("a job is outside the limits"));
        }
        jobs.into_iter().for_each(|job| self.jobs.add_saved(job));
        Ok(())
    }
}

fn first_name(prefix: &str, after: Option<&str>) -> Bound<Name> {
    match after.filter(|after| *after >= prefix) {
        Some(after) => Bound::Excluded(Name::bound(after)),
        None => Bound::Included(Name::bound(prefix)),
    }
}
