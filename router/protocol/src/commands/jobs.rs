//! Scheduled jobs: the record of each one's last run, and the commands that start and finish a run.
//!
//! The lock `NAME` keeps runs from overlapping, and the job's record decides whether a run is due. The record has the key
//! of the lock `NAME:once`, which selects its shard and its access rules.
//!
//! | A host sends | Its rivals then | If the host dies next |
//! |---|---|---|
//! | [`ClaimJob`], and acquires the lock | wait | a rival runs the job |
//! | [`StartRun`] | wait, because the host may still [give the job back](GiveBackJob) | the run is lost |
//! | [`ConfirmRun`](crate::Command::ConfirmRun), as its function begins | skip the job | the run is lost |
//! | [`FinishRun`], and releases the lock | skip the job | |
//!
//! Only the lock and [`StartRun`] keep a job from running twice. A claim makes sure that every holder of the lock has a
//! record, and that no rival takes a held lock for a run.

use serde::{Deserialize, Serialize};

use crate::{Command, fields, ids::*, limits};

const SUFFIX: &str = ":once";

/// Maximum length of a job's name, in bytes.
pub const JOB_NAME_BYTES: usize = limits::NAME_BYTES - SUFFIX.len();
/// Maximum number of jobs in one answer, so that it fits its frame.
pub const JOB_PAGE: usize = 500;
/// From this number of records on, a new job replaces retired ones.
pub const JOBS_KEPT: usize = 4_096;
/// A job that has been due for this long is retired. The time is longer than a month, because a job's minimum can be
/// much shorter than its period.
pub const JOB_RETIRES_AFTER: Millis = Millis(35 * 86_400_000);
/// From this number of jobs that have run only once, a new job replaces overdue ones among them. That bounds the memory
/// of a program that gives every run a name of its own.
pub const SINGLE_RUNS_KEPT: usize = 32_768;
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

impl Command {
    /// Whether the command compares or records the time of a job's run, for which one node's clock is not enough.
    pub fn needs_agreed_time(&self) -> bool {
        match self {
            Command::ClaimJob(_)
            | Command::StartRun(_)
            | Command::RecordStart(_)
            | Command::FinishRun(_)
            | Command::RecordFinish(_) => true,
            Command::Acquire(ask) => ask.lock_delay > Millis(0) && job_name(&ask.key).is_some(),
            _ => false,
        }
    }
}

/// Takes a job that is due and writes its record, before the caller acquires the job's lock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClaimJob {
    /// The [key of the record](job_key).
    pub key: Key,
    /// The session that will hold the lock. It identifies the claim, which ends with it.
    pub session: SessionId,
    /// The minimum time since the start of the last run.
    pub at_least: Millis,
}

impl ClaimJob {
    /// Whether every field is within its bounds.
    pub fn is_within_bounds(&self) -> bool {
        job_name(&self.key).is_some() && fields::lease(Some(self.at_least))
    }
}

/// Ends a claim, or a run that is not confirmed, because the caller has not begun the job. The job stays due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GiveBackJob {
    /// The [key of the record](job_key).
    pub key: Key,
    /// The session of the claim.
    pub session: SessionId,
    /// How far the caller has come.
    pub lock: JobLock,
    /// The reason, for people.
    pub detail: String,
}

impl GiveBackJob {
    /// Whether every field is within its bounds.
    pub fn is_within_bounds(&self) -> bool {
        let is_own = !matches!(self.lock, JobLock::Granted(lock_id) if lock_id.session != self.session);
        job_name(&self.key).is_some() && is_own && fields::label(&self.detail)
    }
}

/// The state of a job's lock, as a caller that gives the job back has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobLock {
    /// The caller's acquire has failed, or is cancelled.
    Unknown,
    /// Another grant, or a lock delay, is in the way.
    Held(Option<LockId>),
    /// The caller has this grant, and may have sent [`StartRun`] with it.
    Granted(LockId),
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
    /// A host has claimed the job, and has not started the run yet. No record stores this outcome or the next, and only
    /// [`Query::Jobs`](crate::Query::Jobs) shows them.
    Starting,
    /// A host has claimed the job, but its function never began. The job is still due.
    NotStarted,
}

impl RunOutcome {
    /// The outcomes of a run that has begun.
    pub const ENDS: [RunOutcome; 4] = [Self::Succeeded, Self::Failed, Self::TimedOut, Self::Lost];
    /// The outcomes that a client can report.
    pub const REPORTS: [RunOutcome; 5] = [Self::Succeeded, Self::Failed, Self::TimedOut, Self::Lost, Self::NotStarted];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            RunOutcome::Running => "running",
            RunOutcome::Succeeded => "succeeded",
            RunOutcome::Failed => "failed",
            RunOutcome::TimedOut => "timed-out",
            RunOutcome::Lost => "lost",
            RunOutcome::Unknown => "unknown",
            RunOutcome::Starting => "starting",
            RunOutcome::NotStarted => "not-started",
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
    /// The number of runs since then that have failed, timed out or were lost. One that is not started counts, too.
    pub failures: u32,
    /// The last caller that was skipped since the last run began.
    pub skipped: Option<Skip>,
}

impl JobRecord {
    /// The time at which a run is due by the last minimum.
    pub fn due(&self) -> WallMs {
        let is_attempt = matches!(self.outcome, RunOutcome::Starting | RunOutcome::NotStarted);
        if is_attempt { self.started } else { self.started.after(self.at_least) }
    }

    /// Whether a run has gone wrong since the last success.
    pub fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Whether the job has been due for as long as its minimum, and so has missed a period.
    pub fn is_overdue(&self, now: WallMs) -> bool {
        now > self.due().after(self.at_least)
    }

    /// Whether the last run still goes on, and has kept a host from starting the next one when that was due.
    pub fn overruns(&self) -> bool {
        self.outcome == RunOutcome::Running && self.skipped.as_ref().is_some_and(|skip| skip.until <= skip.at)
    }

    /// Whether the job is failing or overdue.
    pub fn is_unhealthy(&self, now: WallMs) -> bool {
        self.is_failing() || self.is_overdue(now)
    }

    /// Whether a shard or a backup may store the record.
    pub fn is_within_bounds(&self) -> bool {
        let skipped = self.skipped.as_ref().map_or("", |skip| &skip.host);
        (1..=JOB_NAME_BYTES).contains(&self.name.as_str().len())
            && [&self.host, &self.detail, skipped].into_iter().all(fields::label)
            && self.at_least <= limits::LEASE_MAX
            && !matches!(self.outcome, RunOutcome::Starting | RunOutcome::NotStarted)
    }
}

/// A caller that came too early, or while the last run still held the lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// Its client id.
    pub host: String,
    /// The time of its call.
    pub at: WallMs,
    /// The time at which a run is due by its minimum.
    pub until: WallMs,
}
