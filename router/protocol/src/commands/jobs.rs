//! Scheduled jobs: the record of each one's last run, and the commands that start and finish a run.
//!
//! A host acquires the lock `NAME`, which keeps runs from overlapping, and then asks the job's record whether a run is
//! due. The record has the key of the lock `NAME:once`, which selects its shard and its access rules. Clients up to
//! 0.4.0 acquire that lock in place of [`StartRun`], so one shard decides for both.

use serde::{Deserialize, Serialize};

use super::Acquire;
use crate::{fields, ids::*, limits};

const SUFFIX: &str = ":once";

/// Maximum length of a job's name, in bytes.
pub const JOB_NAME_BYTES: usize = limits::NAME_BYTES - SUFFIX.len();
/// Maximum number of jobs in one answer, so that it fits its frame.
pub const JOB_PAGE: usize = 500;
/// From this number of records on, a shard forgets the job that has been due the longest for each new one.
pub const JOBS_KEPT: usize = 4_096;
/// Maximum number of records in one shard. A job that is not due yet is never forgotten.
pub const JOBS: usize = 100_000;

/// The key of a job's record. `None` if the name is too long.
pub fn job_key(job: &Name) -> Option<Key> {
    Name::new(&format!("{job}{SUFFIX}")).ok().map(Key::lock)
}

/// The job whose record has this key.
pub fn job_name(key: &Key) -> Option<Name> {
    let name = key.name.as_str().strip_suffix(SUFFIX).filter(|_| key.kind == Kind::Lock)?;
    Name::new(name).ok()
}

impl Acquire {
    /// The job that a client up to 0.4.0 starts with this request. Such a client asks for a lease that expires at once,
    /// and for its minimum as the lock-delay.
    pub fn started_job(&self) -> Option<Name> {
        let is_start = self.lock_delay > Millis(0) && self.lease == Some(limits::LEASE_MIN) && self.wait == Millis(0);
        is_start.then(|| job_name(&self.key))?
    }
}

/// Starts a run of a job, if one is due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StartRun {
    /// The [key of the record](job_key).
    pub key: Key,
    /// The caller's grant of the job's lock. It identifies the run, so a retry gets the same outcome.
    pub lock_id: LockId,
    /// The minimum time since the start of the last run.
    pub at_least: Millis,
}

impl StartRun {
    pub(crate) fn is_within_bounds(&self) -> bool {
        job_name(&self.key).is_some() && fields::lease(Some(self.at_least))
    }
}

/// Reports the end of a run. It changes nothing unless that run is the job's last, and still running.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FinishRun {
    /// The [key of the record](job_key).
    pub key: Key,
    /// The grant with which the run was started.
    pub lock_id: LockId,
    /// One of [`RunOutcome::ENDS`].
    pub outcome: RunOutcome,
    /// A note for people, such as an exit status.
    pub detail: String,
}

impl FinishRun {
    /// Whether every field is within its bounds.
    pub fn is_within_bounds(&self) -> bool {
        job_name(&self.key).is_some() && RunOutcome::ENDS.contains(&self.outcome) && fields::label(&self.detail)
    }
}

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunOutcome {
    /// It has not ended, and its session is alive.
    Running,
    /// The job has reported success.
    Succeeded,
    /// The job has reported an error.
    Failed,
    /// It was stopped at its time limit.
    TimedOut,
    /// Its lock or its session ended first.
    Lost,
    /// Its client does not report outcomes.
    Unknown,
}

impl RunOutcome {
    /// The outcomes that a client can report.
    pub const ENDS: [RunOutcome; 4] = [Self::Succeeded, Self::Failed, Self::TimedOut, Self::Lost];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            RunOutcome::Running => "running",
            RunOutcome::Succeeded => "succeeded",
            RunOutcome::Failed => "failed",
            RunOutcome::TimedOut => "timed-out",
            RunOutcome::Lost => "lost",
            RunOutcome::Unknown => "unknown",
        }
    }
}

/// The record of a job. Snapshots and backups store it by position, so its fields never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    /// The job, which is also the name of its lock.
    pub name: Name,
    /// The client id of the last run.
    pub host: String,
    /// The start of the last run.
    pub started: WallMs,
    /// The minimum that the last run has asked for.
    pub at_least: Millis,
    /// The state of the last run.
    pub outcome: RunOutcome,
    /// The end of the last run, if it is known.
    pub ended: Option<WallMs>,
    /// A note about that end, or nothing.
    pub detail: String,
    /// The start of the first run.
    pub created: WallMs,
    /// The end of the last run that succeeded.
    pub succeeded: Option<WallMs>,
    /// The number of runs since then that have failed, timed out or were lost.
    pub failures: u32,
    /// The last caller that was skipped since the last run began.
    pub skipped: Option<Skip>,
}

impl JobRecord {
    /// Whether every field is within its bounds.
    pub fn is_within_bounds(&self) -> bool {
        let skipped = self.skipped.as_ref().map_or("", |skip| &skip.host);
        (1..=JOB_NAME_BYTES).contains(&self.name.as_str().len())
            && [&self.host, &self.detail, skipped].into_iter().all(fields::label)
            && self.at_least <= limits::LEASE_MAX
    }
}

/// A caller that came too early.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// Its client id.
    pub host: String,
    /// The time of its call.
    pub at: WallMs,
    /// The time at which a run is due by its minimum.
    pub until: WallMs,
}
