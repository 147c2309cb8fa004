//! Scheduled jobs that run on one of many hosts.

use std::{convert::Infallible, time::Duration};

use tokio::time::Instant;
use tracing::{field::Empty, info_span};
use wardlock_protocol::{
    ClientInfo, Key, LockId, Metadata, Name, RequestId, SessionId,
    internal::{Acquire, Command, FinishRun, JOB_NAME_BYTES, JobRecord, Outcome, RunOutcome, StartRun, job_key},
    limits,
};

use crate::{
    Client, Error, Guard, LockError, Session, WallMs, guard::TIMEOUT, lock::to_millis, routing::retry::GIVE_UP, work,
};

/// A scheduled job. Its methods set the options, and [`run`](Job::run) runs it if it is due.
#[derive(Clone, Debug)]
#[must_use = "a job is run by `run`"]
pub struct Job<'a> {
    client: &'a Client,
    name: &'a str,
    at_least: Duration,
    at_most: Option<Duration>,
}

impl Client {
    /// Prepares a scheduled job, which runs on one of the hosts that call [`Job::run`].
    ///
    /// The job is skipped while another run holds the lock `name`, and until `at_least` has passed since the last run
    /// began, even if that run has failed or its process has exited. Choose `at_least` longer than the hosts' clocks
    /// differ, and shorter than the job's period. Access rules must also allow the lock `NAME:once`.
    pub fn job<'a>(&'a self, name: &'a str, at_least: Duration) -> Job<'a> {
        Job { client: self, name, at_least, at_most: None }
    }

    /// Runs a [job](Client::job) that cannot fail: the cluster records a success whenever `work` returns.
    pub async fn once<T>(
        &self,
        name: &str,
        at_least: Duration,
        work: impl AsyncFnOnce(&Guard) -> T,
    ) -> Result<Option<T>, LockError> {
        let ran = self.job(name, at_least).run(async |guard| Ok::<T, Infallible>(work(guard).await)).await?;
        Ok(ran.map(|Ok(result)| result))
    }

    /// Deletes the record of a job, so that it is due at once. That needs the right to break `NAME:once`.
    pub async fn reset_job(&self, name: &str) -> Result<(), LockError> {
        let command = Command::Break { key: record_key(name)?, reason: "the job is reset".to_owned() };
        Ok(self.shards().write(command, TIMEOUT).await.map(drop)?)
    }
}

impl Job<'_> {
    /// Limits the run time. After it the work is dropped, and the cluster frees the lock even if this process hangs.
    pub fn at_most(mut self, limit: Duration) -> Self {
        self.at_most = Some(limit);
        self
    }

    /// Runs `work` as [`Lock::run`](crate::Lock::run) does, and has the cluster record whether it has failed. Returns
    /// `None` if the job is skipped.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: wardlock_client::Client) -> Result<(), wardlock_client::LockError> {
    /// let job = client.job("report", Duration::from_secs(1800)).at_most(Duration::from_secs(600));
    /// let ran = job.run(async |_| std::fs::write("report.txt", "done")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run<T, E>(
        self,
        work: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Option<Result<T, E>>, LockError> {
        if !(limits::LEASE_MIN..=limits::LEASE_MAX).contains(&to_millis(self.at_least)) {
            return Err(Error::Malformed("at_least must be between 100 ms and 30 days".into()).into());
        }
        let span = info_span!("wardlock.job", job = self.name, outcome = Empty);
        let began = Instant::now();
        let Some((guard, run)) = self.start().await? else {
            span.record("outcome", "skipped");
            return Ok(None);
        };
        let result = work::run(guard, work).await;
        let outcome = match &result {
            Ok(Ok(_)) => RunOutcome::Succeeded,
            Ok(Err(_)) => RunOutcome::Failed,
            // A guard gives up 1 % of its lease.
            Err(_) if self.at_most.is_some_and(|limit| began.elapsed() >= limit.mul_f64(0.98)) => RunOutcome::TimedOut,
            Err(_) => RunOutcome::Lost,
        };
        span.record("outcome", outcome.name());
        // Without a report, the run counts as lost when its session ends.
        let _ = run.finish(outcome, String::new()).await;
        result.map(Some)
    }

    async fn start(&self) -> Result<Option<(Guard, Run)>, LockError> {
        let mut lock = self.client.lock(self.name);
        lock.lease = self.at_most;
        let guard = match lock.try_acquire().await {
            Err(LockError::Held(_)) => return Ok(None),
            acquired => acquired?,
        };
        match start_run(&guard, self.at_least).await {
            Ok(Start::Started(run)) => Ok(Some((guard, run))),
            refused => {
                // The process may exit before a release in the background.
                let _ = guard.release().await;
                refused.map(|_| None)
            }
        }
    }
}

/// The cluster's decision about a run.
#[derive(Debug)]
pub enum Start {
    /// The caller runs the job.
    Started(Run),
    /// No run is due before this time. The job has no record if a client of an earlier release has run it.
    Skipped(Option<WallMs>, Option<Box<JobRecord>>),
}

/// A run that has started.
#[derive(Debug)]
pub struct Run {
    session: Session,
    key: Key,
    lock_id: LockId,
}

impl Run {
    /// Reports the end of the run.
    pub async fn finish(self, outcome: RunOutcome, detail: String) -> Result<(), Error> {
        let Run { session, key, lock_id } = self;
        let report = Command::FinishRun(FinishRun { key, lock_id, outcome, detail });
        let answer = session.client().shards().finish(report, GIVE_UP).await;
        if lacks_jobs(&answer) { Ok(()) } else { answer.map(drop) }
    }
}

/// Asks the cluster whether the holder of a job's lock runs the job.
pub async fn start_run(guard: &Guard, at_least: Duration) -> Result<Start, LockError> {
    let session = guard.session();
    let ask = start_request(guard, at_least)?;
    let run = Run { session: session.clone(), key: ask.key.clone(), lock_id: ask.lock_id };
    let answer = session.client().shards().write(Command::StartRun(ask), TIMEOUT).await;
    if lacks_jobs(&answer) {
        return match record_run(guard, at_least).await {
            Err(LockError::Held(by)) => Ok(Start::Skipped(by.lock_delay_until, None)),
            recorded => recorded.map(|()| Start::Started(run)),
        };
    }
    match answer? {
        Outcome::Done => Ok(Start::Started(run)),
        Outcome::Skipped { until, job } => Ok(Start::Skipped(Some(until), job)),
        Outcome::TooManyJobs => Err(Error::OverQuota("the shard has its maximum number of jobs".to_owned()).into()),
        other => Err(session.refused(other)),
    }
}

/// Records a run as [`start_by_lock_delay`] does, or fails with [`LockError::Held`] if one has begun within `at_least`.
pub async fn record_run(guard: &Guard, at_least: Duration) -> Result<(), LockError> {
    let session = guard.session();
    let client_id = session.client_id().to_owned();
    let holder = ClientInfo { client_id, ttl: to_millis(session.ttl()), metadata: Metadata::new() };
    let write = |command| session.client().shards().write(command, TIMEOUT);
    match start_by_lock_delay(start_request(guard, at_least)?, holder, write).await.map_err(Error::into_released)? {
        Outcome::Done => Ok(()),
        // This says nothing about the session of the guard.
        Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => Err(LockError::SessionLost),
        other => Err(session.refused(other)),
    }
}

/// Whether a command for jobs has met a cluster whose version is too low for it.
pub fn lacks_jobs(answer: &Result<Outcome, Error>) -> bool {
    matches!(answer, Ok(Outcome::Unsupported) | Err(Error::NotAllowed(_)))
}

/// Starts a run in a cluster that [lacks jobs](lacks_jobs). The outcome is [`Outcome::Done`], or the refusal of a lock.
///
/// The record is a lock that expires at once and leaves a lock delay. Its session is left to expire, because closing it
/// could count as a release. All ids come from the caller's grant, so a retry gets the same outcome.
pub async fn start_by_lock_delay<F: Future<Output = Result<Outcome, Error>>>(
    ask: StartRun,
    holder: ClientInfo,
    write: impl Fn(Command) -> F,
) -> Result<Outcome, Error> {
    let LockId { session, token, tag } = ask.lock_id;
    let grant = u128::from(tag.0) << 64 | u128::from(token.0);
    let session = SessionId(session.0 ^ grant);
    let opened = write(Command::OpenSession { session, holder }).await?;
    if !matches!(opened, Outcome::Opened { .. }) {
        return Ok(opened);
    }
    let acquire = Acquire {
        lease: Some(limits::LEASE_MIN),
        lock_delay: ask.at_least,
        ..Acquire::new(session, RequestId::Native { seq: 1, low: 1 }, ask.key)
    };
    Ok(match write(Command::Acquire(acquire)).await? {
        // The retry of a granted request finds it expired.
        Outcome::Granted(_) | Outcome::Expired => Outcome::Done,
        refusal => refusal,
    })
}

fn start_request(guard: &Guard, at_least: Duration) -> Result<StartRun, LockError> {
    Ok(StartRun { key: record_key(guard.name())?, lock_id: guard.lock_id(), at_least: to_millis(at_least) })
}

fn record_key(job: &str) -> Result<Key, LockError> {
    let too_long = || Error::Malformed(format!("the name of a job may have at most {JOB_NAME_BYTES} bytes")).into();
    job_key(&Name::new(job)?).ok_or_else(too_long)
}
