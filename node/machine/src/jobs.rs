//! The records of scheduled jobs, and the rule for when a run is due (invariants 19 and 20).

use std::{collections::BTreeSet, ops::Bound};

use serde::{Deserialize, Serialize};
use wardlock_protocol::internal::*;

use crate::{collections::shared_map::SharedMap, heap};

/// The difference between the wall clocks of two leaders that never lets a job run early.
const CLOCK_SKEW: Millis = Millis(60_000);
/// Maximum time for which a run keeps the shard logging its clock. Beside a longer minimum, [`CLOCK_SKEW`] is small.
const EXACT_FOR: Millis = Millis(3_600_000);

/// The time of a log entry.
#[derive(Clone, Copy)]
pub(crate) struct EntryTime {
    pub(crate) term: Term,
    pub(crate) stamp: Stamp,
    pub(crate) wall: WallMs,
}

/// A caller that wants to run a job.
pub(crate) struct Caller {
    pub(crate) host: String,
    pub(crate) at_least: Millis,
    /// Its grant of the job's lock. Clients up to 0.4.0 name none.
    pub(crate) lock_id: Option<LockId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Stored {
    job: JobRecord,
    /// The term and the stamp of the entry that started the last run.
    term: Term,
    started: Stamp,
    /// The grants of the last run and of the last skipped caller, by which their retries are recognized.
    run: Option<LockId>,
    skipped: Option<LockId>,
}

impl Stored {
    /// A lower bound for the time since the last run began.
    ///
    /// The shard's clock is exact within one term. A later leader continues from the last entry, and so misses all the
    /// time for which the shard was idle or down. Only then does wall time count.
    fn elapsed(&self, now: EntryTime) -> Millis {
        let by_shard = now.stamp.since(self.started);
        let by_wall = Millis(now.wall.0.saturating_sub(self.job.started.after(CLOCK_SKEW).0));
        if now.term == self.term { by_shard } else { by_shard.max(by_wall) }
    }

    fn due(&self) -> Stamp {
        self.started.after(self.job.at_least)
    }

    fn running_in(&self) -> Option<SessionId> {
        self.run.filter(|_| self.job.outcome == RunOutcome::Running).map(|run| run.session)
    }

    fn end(&mut self, outcome: RunOutcome, detail: String, at: Option<WallMs>) {
        let job = &mut self.job;
        job.outcome = outcome;
        job.detail = detail;
        job.ended = at;
        if outcome == RunOutcome::Succeeded {
            job.succeeded = at;
            job.failures = 0;
        } else {
            job.failures = job.failures.saturating_add(1);
        }
    }

    fn heap_bytes(&self) -> usize {
        let job = &self.job;
        let skipped = job.skipped.as_ref().map_or("", |skip| &skip.host);
        let texts = [job.name.as_str(), &job.host, &job.detail, skipped];
        heap::JOB + texts.into_iter().map(|text| heap::allocation(text.len())).sum::<usize>()
    }
}

/// The jobs of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Jobs {
    records: SharedMap<Name, Stored>,
    /// The leader logs the clock until then, so that a failover hardly delays a job with a short period.
    exact_until: Stamp,
    /// The open sessions of this home that clients up to 0.4.0 leave to expire. Their expiry is no sign of trouble.
    pub(crate) abandoned: BTreeSet<SessionId>,
    /// Index: each job by the time at which it is due.
    #[serde(skip)]
    due: BTreeSet<(Stamp, Name)>,
    /// Index: the running jobs by their sessions.
    #[serde(skip)]
    running: BTreeSet<(SessionId, Name)>,
    #[serde(skip)]
    pub(crate) heap_bytes: usize,
}

impl Jobs {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.abandoned.is_empty()
    }

    pub(crate) fn get(&self, name: &Name) -> Option<&JobRecord> {
        self.records.get(name).map(|stored| &stored.job)
    }

    /// The jobs from a name on, in order.
    pub(crate) fn range(&self, from: Bound<Name>) -> impl Iterator<Item = &JobRecord> {
        self.records.range((from, Bound::Unbounded)).map(|(_, stored)| &stored.job)
    }

    pub(crate) fn keeps_time(&self, now: Stamp) -> bool {
        now < self.exact_until
    }

    /// Whether this grant has started the job's last run.
    pub(crate) fn has_started(&self, name: &Name, lock_id: LockId) -> bool {
        self.records.get(name).is_some_and(|stored| stored.run == Some(lock_id))
    }

    /// Notes a caller that is too early, and returns the time at which a run is due for it. `None` if one is due now.
    pub(crate) fn skip(&mut self, name: &Name, caller: &Caller, now: EntryTime) -> Option<WallMs> {
        let stored = self.records.get(name)?;
        let left = Millis(caller.at_least.0.saturating_sub(stored.elapsed(now).0));
        // A late duplicate must not start a run whose caller has already given up.
        let is_retry = caller.lock_id.is_some() && caller.lock_id == stored.skipped;
        if left == Millis(0) && !is_retry {
            return None;
        }
        let until = now.wall.after(left);
        self.change(name, |stored| {
            stored.job.skipped = Some(Skip { host: caller.host.clone(), at: now.wall, until });
            stored.skipped = caller.lock_id.or(stored.skipped);
        });
        Some(until)
    }

    /// Makes room for another job. Returns false if there is none.
    pub(crate) fn make_room(&mut self, now: Stamp) -> bool {
        // Two for one, so that the records shrink back after a burst.
        for _ in 0..2 {
            let oldest = self.due.first().filter(|(due, _)| *due <= now && self.len() >= JOBS_KEPT);
            let Some((_, name)) = oldest.cloned() else { break };
            self.take(&name);
        }
        self.len() < JOBS
    }

    /// Starts a run that is due.
    pub(crate) fn start(&mut self, name: Name, caller: Caller, now: EntryTime) {
        let mut last = self.take(&name);
        if let Some(last) = &mut last {
            assert!(last.elapsed(now) >= caller.at_least, "invariant 19: job {name} was started early");
            // The caller holds the job's lock, so the last run has lost it.
            if last.job.outcome == RunOutcome::Running {
                last.end(RunOutcome::Lost, String::new(), None);
            }
        }
        let before = last.as_ref().map(|last| &last.job);
        let job = JobRecord {
            name,
            host: caller.host,
            started: now.wall,
            at_least: caller.at_least,
            outcome: if caller.lock_id.is_some() { RunOutcome::Running } else { RunOutcome::Unknown },
            ended: None,
            detail: String::new(),
            created: before.map_or(now.wall, |job| job.created),
            succeeded: before.and_then(|job| job.succeeded),
            failures: before.map_or(0, |job| job.failures),
            skipped: None,
        };
        self.exact_until = self.exact_until.max(now.stamp.after(caller.at_least.min(EXACT_FOR)));
        self.insert(Stored { job, term: now.term, started: now.stamp, run: caller.lock_id, skipped: None });
    }

    /// Ends a run, if it is the job's last and still running.
    pub(crate) fn finish(&mut self, name: &Name, report: FinishRun, wall: WallMs) {
        self.change(name, |stored| {
            if stored.run == Some(report.lock_id) && stored.job.outcome == RunOutcome::Running {
                stored.end(report.outcome, report.detail, Some(wall));
            }
        });
    }

    /// Ends a page of the runs of a session that has ended. Returns whether it has more.
    pub(crate) fn lose_runs(&mut self, session: SessionId, reason: EndReason, wall: WallMs) -> bool {
        let detail = if reason == EndReason::SessionExpired { "its session expired" } else { "its session was closed" };
        for _ in 0..limits::PAGE {
            let next = self.running.range((session, Name::bound(""))..).next();
            let Some((_, name)) = next.filter(|(of, _)| *of == session).cloned() else { return false };
            self.change(&name, |stored| stored.end(RunOutcome::Lost, detail.to_owned(), Some(wall)));
        }
        true
    }

    /// Deletes a record. Returns whether there was one.
    pub(crate) fn forget(&mut self, name: &Name) -> bool {
        let was_known = self.take(name).is_some();
        if self.records.is_empty() {
            // A snapshot without jobs has none of this state.
            self.exact_until = Stamp::default();
        }
        was_known
    }

    fn change(&mut self, name: &Name, change: impl FnOnce(&mut Stored)) {
        if let Some(mut stored) = self.take(name) {
            change(&mut stored);
            self.insert(stored);
        }
    }

    fn insert(&mut self, stored: Stored) {
        let name = &stored.job.name;
        self.due.insert((stored.due(), name.clone()));
        self.running.extend(stored.running_in().map(|session| (session, name.clone())));
        self.heap_bytes += stored.heap_bytes();
        self.records.insert(name.clone(), stored);
    }

    fn take(&mut self, name: &Name) -> Option<Stored> {
        let stored = self.records.remove(name)?;
        self.due.remove(&(stored.due(), name.clone()));
        if let Some(session) = stored.running_in() {
            self.running.remove(&(session, name.clone()));
        }
        self.heap_bytes -= stored.heap_bytes();
        Some(stored)
    }

    pub(crate) fn without_indexes(&self) -> Jobs {
        let (records, abandoned) = (self.records.clone(), self.abandoned.clone());
        Jobs { records, exact_until: self.exact_until, abandoned, ..Jobs::default() }
    }

    /// Builds the indexes of decoded records. Returns false if they are impossible.
    pub(crate) fn restore(&mut self, now: Stamp, is_attached: impl Fn(SessionId) -> bool) -> bool {
        for (name, stored) in self.records.take_all() {
            let is_in_session =
                stored.job.outcome != RunOutcome::Running || stored.running_in().is_some_and(&is_attached);
            if name != stored.job.name || !stored.job.is_within_bounds() || stored.started > now || !is_in_session {
                return false;
            }
            self.insert(stored);
        }
        let latest = if self.records.is_empty() { Stamp::default() } else { now.after(EXACT_FOR) };
        !self.is_empty() && self.len() <= JOBS && self.exact_until <= latest
    }

    /// Adds a job from a backup, unless the shard is full. Its term is no leader's, so wall time counts.
    pub(crate) fn add_saved(&mut self, job: JobRecord) {
        self.take(&job.name);
        let mut stored = Stored { job, term: Term(0), started: Stamp(0), run: None, skipped: None };
        if stored.job.outcome == RunOutcome::Running {
            stored.job.outcome = RunOutcome::Unknown;
            "it was running at the time of the backup".clone_into(&mut stored.job.detail);
        }
        if self.len() < JOBS {
            self.insert(stored);
        }
    }
}
