//! One run of a job in this process: it takes the [steps](super::steps), and reports its end even if it is dropped.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};
use wardlock_link::Backoff;
use wardlock_protocol::{Command, JobRecord, Key, LockId, Name, Outcome, RunOutcome, WallMs};

use super::{
    steps::{JobSteps, Taken},
    steps_of,
};
use crate::{
    Error, Guard, Lock, LockError, Session,
    guard::TIMEOUT,
    lock::{Owner, to_millis},
    pool::{Claim, PooledAcquire},
    routing::retry::GIVE_UP,
    telemetry::Wait,
};

/// Maximum number of jobs that a client takes at a time. That keeps thousands of calls at a tick from timing out, and
/// bounds the runs that are lost because the process is killed between their start and their function.
pub(crate) const CONCURRENT_STARTS: usize = 64;
/// The backoff while another host is about to run the job.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The cluster's decision about a run.
#[derive(Debug)]
pub enum Start {
    /// The caller runs the job under this guard.
    Started(Box<(Run, Guard)>),
    /// No run is due before this time. The job has no record if its last run has left only a lock delay.
    Skipped(WallMs, Option<Box<JobRecord>>),
}

/// The result of one attempt to start a run.
enum Attempt {
    Decided(Start),
    /// Another host is about to run the job, and may still give it back.
    Retry,
}

/// A host's attempt to run a job. Dropping it gives the job back or, once it has begun, reports the run as lost.
#[derive(Debug)]
pub struct Run {
    session: Session,
    steps: JobSteps,
    step: Step,
    created: Instant,
    /// Keeps a closed session from ending before the report.
    working: Option<watch::Receiver<()>>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Claimed,
    Granted(LockId),
    Begun(LockId),
    /// There is nothing left to report.
    Over,
}

/// Takes the job that has the name of this lock, if it is due. Waits while another host is about to run it, and fails
/// with [`LockError::Held`] if the lock stays held.
pub async fn start_job(lock: Lock<'_>, at_least: Duration) -> Result<Start, LockError> {
    let client = lock.owner.client();
    let closing = &client.router().closing;
    let mut backoff = BACKOFF;
    loop {
        let permit = client.inner.job_starts.acquire().await;
        // Boxed, so that the future of a waiting host stays small.
        let tried = Box::pin(try_start(&lock, at_least)).await;
        drop(permit);
        if let Attempt::Decided(start) = tried.map_err(|error| closing.explain(error))? {
            return Ok(start);
        }
        tokio::select! {
            biased;
            () = closing.closed() => return Err(Error::Closed.into()),
            () = sleep(backoff.next_jittered()) => {}
        }
    }
}

async fn try_start(lock: &Lock<'_>, at_least: Duration) -> Result<Attempt, LockError> {
    let steps = steps_of(lock.name)?;
    let client = match lock.owner {
        Owner::Session(session) => return Run::new(session, steps).take(lock, None, at_least).await,
        Owner::Pool(client) => client,
    };
    let keys = vec![Key::lock(Name::new(lock.name)?)];
    // Without a mode, because another task's refusal says nothing about the record.
    let mut pooled = PooledAcquire::begin(client, keys, None, 0, Duration::ZERO, GIVE_UP).await?;
    loop {
        let run = Run::new(&pooled.session().await?, steps.clone());
        match run.take(lock, Some(&pooled.claim), at_least).await {
            Err(error) if pooled.retries_after(&error) => {}
            result => return result.inspect(|_| pooled.granted()).map_err(|error| pooled.failed(error)),
        }
    }
}

/// Sends the command of a step. The nodes accept a report even after the caller's bearer token has expired.
async fn send(session: &Session, command: Command) -> Result<Outcome, Error> {
    let raw = session.client().raw();
    match command {
        Command::ClaimJob(_) => raw.write(command, GIVE_UP).await,
        Command::StartRun(_) => raw.write(command, TIMEOUT).await,
        report => raw.finish(report, GIVE_UP).await,
    }
}

impl Run {
    fn new(session: &Session, steps: JobSteps) -> Run {
        Run { session: session.clone(), steps, step: Step::Claimed, created: Instant::now(), working: None }
    }

    /// Claims the job and acquires its lock, and starts the run if both succeed.
    async fn take(
        mut self,
        lock: &Lock<'_>,
        names: Option<&Arc<Claim>>,
        at_least: Duration,
    ) -> Result<Attempt, LockError> {
        let (session, created) = (&self.session, &mut self.created);
        let acquire = move || async move {
            *created = Instant::now();
            let wait = Wait::begin(lock.name);
            let acquired = lock.clone().wait(Duration::ZERO).acquire_in(session, names).await;
            wait.end(acquired.is_ok());
            match acquired {
                Err(LockError::Held(by)) => Err(by),
                acquired => Ok(acquired),
            }
        };
        let write = |command| send(session, command);
        let attempt = match self.steps.take(session.id(), to_millis(at_least), write, acquire).await? {
            Taken::Claimed(acquired) => return self.start(acquired?, at_least).await.map(Attempt::Decided),
            Taken::Held(by) => Err(LockError::Held(by)),
            Taken::Refused(Outcome::JobStarting) => Ok(Attempt::Retry),
            Taken::Refused(refusal) => self.skipped(refusal).map(Attempt::Decided),
        };
        self.step = Step::Over;
        attempt
    }

    /// Starts the run under the guard of the job's lock, or releases the lock if the job is skipped.
    async fn start(mut self, guard: Guard, at_least: Duration) -> Result<Start, LockError> {
        (self.step, self.working) = (Step::Granted(guard.lock_id()), Some(self.session.begin_work()));
        if !guard.is_held() {
            return Err(guard.why_lost());
        }
        let skipped = match send(&self.session, self.steps.start(guard.lock_id(), to_millis(at_least))).await? {
            Outcome::Done => return Ok(Start::Started(Box::new((self, guard)))),
            refusal => self.skipped(refusal)?,
        };
        self.step = Step::Over;
        // The process may exit before a release in the background.
        let _ = guard.release().await;
        Ok(skipped)
    }

    fn skipped(&self, refusal: Outcome) -> Result<Start, LockError> {
        match refusal {
            Outcome::Skipped { until, job } => Ok(Start::Skipped(until, job)),
            Outcome::TooManyJobs => Err(Error::OverQuota("the shard has its maximum number of jobs".to_owned()).into()),
            other => Err(self.session.refused(other)),
        }
    }

    /// Marks the moment from which the job may have effects. Call it right before the job's function.
    pub fn begin(&mut self) {
        let Step::Granted(lock_id) = self.step else { return };
        self.step = Step::Begun(lock_id);
        self.send_in_background(self.steps.confirm(lock_id), None);
    }

    /// Returns the time since the job's lock was requested.
    pub(super) fn age(&self) -> Duration {
        self.created.elapsed()
    }

    /// Reports the end of the run. A job that has not [begun](Run::begin) is given back instead.
    pub async fn finish(mut self, outcome: RunOutcome, detail: String) -> Result<(), Error> {
        let Some(report) = self.take_report(outcome, detail) else { return Ok(()) };
        // A caller that is dropped meanwhile must not take the report with it.
        let working = self.working.take();
        self.send_in_background(report, working).await.unwrap_or(Err(Error::Closed)).map(drop)
    }

    fn take_report(&mut self, outcome: RunOutcome, detail: String) -> Option<Command> {
        match std::mem::replace(&mut self.step, Step::Over) {
            Step::Claimed => Some(self.steps.give_back(self.session.id())),
            Step::Granted(lock_id) => Some(self.steps.finish(lock_id, RunOutcome::NotStarted, None)),
            Step::Begun(lock_id) => Some(self.steps.finish(lock_id, outcome, Some(detail))),
            Step::Over => None,
        }
    }

    fn send_in_background(
        &self,
        command: Command,
        working: Option<watch::Receiver<()>>,
    ) -> JoinHandle<Result<Outcome, Error>> {
        let session = self.session.clone();
        self.session.client().inner.runtime.spawn(async move {
            let _working = working;
            send(&session, command).await
        })
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(report) = self.take_report(RunOutcome::Lost, "it was cancelled".to_owned()) {
            let working = self.working.take();
            self.send_in_background(report, working);
        }
    }
}
