//! Scheduled jobs that run on one of many hosts.

pub(crate) mod list;
mod result;
pub(crate) mod run;
pub(crate) mod steps;

use std::time::Duration;

use tracing::{field::Empty, info_span};
use wardlock_link::log_queue;
use wardlock_protocol::{Blocked, Name, RunOutcome, limits};

pub use self::result::JobResult;
use self::{
    run::{Start, start_job},
    steps::JobSteps,
};
use crate::{Client, Error, Guard, LockError, error::text::blocked_text, guard::TIMEOUT, lock::to_millis, work};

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

    /// Runs a [job](Client::job) without a time limit. The cluster records a failure if `work` returns an `Err`.
    pub async fn once<T: JobResult>(
        &self,
        name: &str,
        at_least: Duration,
        work: impl AsyncFnOnce(&Guard) -> T,
    ) -> Result<Option<T>, LockError> {
        let judged = async |guard: &Guard| {
            let value = work(guard).await;
            if value.is_failure() { Err(value) } else { Ok(value) }
        };
        Ok(self.job(name, at_least).run(judged).await?.map(|(Ok(value) | Err(value))| value))
    }

    /// Deletes the record of a job, so that it is due at once. That needs the right to break `NAME:once`.
    pub async fn reset_job(&self, name: &str) -> Result<(), LockError> {
        Ok(self.raw().write(steps_of(name)?.reset(), TIMEOUT).await.map(drop)?)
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
    /// If another host has taken the job and has not begun it yet, this waits until that host begins or gives up. If this
    /// future is dropped or the client is closed before `work` has begun, the job goes to such a waiting host.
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
        let mut lock = self.client.lock(self.name);
        lock.lease = self.at_most;
        let start = start_job(lock, self.at_least).await;
        if let Err(LockError::Held(by)) = &start {
            self.warn_if_overdue(by);
        }
        let (mut run, guard) = match start {
            Ok(Start::Started(started)) => *started,
            Ok(Start::Skipped(..)) | Err(LockError::Held(_)) => {
                span.record("outcome", "skipped");
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let work = async {
            run.begin();
            work(&guard).await
        };
        let result = work::while_held(&guard, work).await;
        // A guard gives up 1 % of its lease.
        let is_over = self.at_most.is_some_and(|limit| run.age() >= limit.mul_f64(0.98));
        let outcome = match &result {
            Ok(Ok(_)) => RunOutcome::Succeeded,
            Ok(Err(_)) => RunOutcome::Failed,
            Err(_) if is_over => RunOutcome::TimedOut,
            Err(_) => RunOutcome::Lost,
        };
        span.record("outcome", outcome.name());
        // The report comes first, or a rival could find the lock free and take the run for lost. Without a report, the
        // run counts as lost when its session ends.
        let _ = run.finish(outcome, String::new()).await;
        let result = result?;
        work::unless_lost(guard.release().await).map(|()| Some(result))
    }

    /// A run that outlasts its period may hang, and then makes every host skip the job.
    fn warn_if_overdue(&self, by: &Blocked) {
        let now = (self.client.router().wall_clock)();
        let held_ms = by.holders.first().map_or(0, |holder| now.0.saturating_sub(holder.acquired.0));
        if held_ms > to_millis(self.at_least).0 {
            let (job, why, seconds) = (self.name.to_owned(), blocked_text(by), held_ms / 1_000);
            log_queue::emit(move || {
                tracing::warn!(job, "skipped, and the last run may hang: its lock {why} for {seconds} s")
            });
        }
    }
}

fn steps_of(job: &str) -> Result<JobSteps, LockError> {
    Ok(JobSteps::new(&Name::new(job)?).map_err(Error::Malformed)?)
}
