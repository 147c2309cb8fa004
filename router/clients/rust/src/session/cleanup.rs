//! Cleans up after dropped guards, sessions and requests in the background: releases, closes and cancels.
//!
//! A job is retried until the cluster has answered it, however long an outage lasts: a lock that stayed with a living
//! session would have no holder who knows of it. Each shard has its own queue, so one without a leader delays no other.
//! After the client's last handle is dropped, its sessions end anyway, and each job gets one more attempt.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use wardlock_link::{log_queue, random};
use wardlock_placement::GroupId;
use wardlock_protocol::{Acquire, Command, Convert, Key, LockId, Millis, Outcome, RequestId, Reserve, SessionId};
use wardlock_wire::min_cluster_version;

use super::request_ids::{OpenRequest, RequestIds};
use crate::{
    Error,
    pool::Claim,
    routing::{ShardRouter, route_table::Target},
};

/// The maximum number of jobs that belong to no session of this client.
const QUEUE: usize = 1 << 18;
/// The maximum number of jobs that run at once for one shard.
const RUNNING: usize = 64;
/// The timeout of one command of a job.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum backoff after a failed attempt.
const BACKOFF: Duration = Duration::from_secs(1);

/// The queue of cleanup jobs.
pub(crate) struct CleanupQueue {
    jobs: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
    /// A job runs as the caller that has queued it, because only that one may release its locks.
    router: Arc<ShardRouter>,
    /// Whether the queue was full at the last job, so that the log gets one warning and not one for each job.
    full: AtomicBool,
}

struct Queued {
    router: Arc<ShardRouter>,
    job: CleanupJob,
    /// Gets the final result, if a caller waits for it.
    done: Option<oneshot::Sender<Result<Outcome, Error>>>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The jobs of one shard.
#[derive(Default)]
struct ShardJobs {
    running: usize,
    waiting: VecDeque<Queued>,
}

/// A job for the cleanup task.
pub(crate) enum CleanupJob {
    /// Cancels an acquire. Its request id stays open until this is done.
    CancelAcquire { acquire: Box<Acquire>, open: Option<OpenRequest> },
    /// Releases a grant. The request gets its id when it is sent, because a shard may have seen too many later ids by
    /// then.
    Release { requests: Arc<RequestIds>, key: Key, lock_id: LockId, claim: Option<Arc<Claim>> },
    /// Cancels one part of a set; `known` if its request was answered.
    CancelPart { reserve: Box<Reserve>, known: bool, open: Option<OpenRequest> },
    /// Withdraws a set that this caller has given up, but that a retry with the same key may still claim.
    WithdrawSet { parts: Vec<Reserve>, has_final_ids: bool },
    /// Releases a lock after a conversion with an unknown outcome.
    ReleaseConverted { convert: Box<Convert>, open: OpenRequest },
    /// Sends a command as it is.
    Write { command: Box<Command> },
    /// Closes a session.
    Close { session: SessionId },
}

impl CleanupQueue {
    /// Starts the task.
    pub(crate) fn start(router: Arc<ShardRouter>) -> CleanupQueue {
        let (jobs, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(queue));
        CleanupQueue { jobs, room: Arc::new(Semaphore::new(QUEUE)), router, full: AtomicBool::new(false) }
    }

    /// Returns the same queue for another caller.
    pub(crate) fn through(&self, router: Arc<ShardRouter>) -> CleanupQueue {
        CleanupQueue { jobs: self.jobs.clone(), room: Arc::clone(&self.room), router, full: AtomicBool::new(false) }
    }

    /// Adds a job, unless the queue is full. Never blocks.
    pub(crate) fn push(&self, job: CleanupJob) {
        self.push_limited(job, None);
    }

    /// Like [`CleanupQueue::push`], and returns the job's result.
    pub(crate) fn run(&self, job: CleanupJob) -> impl Future<Output = Result<Outcome, Error>> + use<> {
        let (done, result) = oneshot::channel();
        self.push_limited(job, Some(done));
        result.map(|result| result.unwrap_or(Err(Error::OutcomeUnknown)))
    }

    /// Adds a job of one of this client's sessions. These need no limit: each takes the place of a guard or a request
    /// that the program had.
    pub(crate) fn push_for_session(&self, job: CleanupJob) {
        self.send(job, None, None);
    }

    fn push_limited(&self, job: CleanupJob, done: Option<oneshot::Sender<Result<Outcome, Error>>>) {
        let permit = Arc::clone(&self.room).try_acquire_owned().ok();
        let was_full = self.full.swap(permit.is_none(), Ordering::Relaxed);
        if permit.is_some() {
            self.send(job, done, permit);
        } else if !was_full {
            log_queue::emit(move || {
                tracing::warn!("too many cleanup jobs: dropped locks stay held until their leases or sessions end")
            });
        }
    }

    fn send(
        &self,
        job: CleanupJob,
        done: Option<oneshot::Sender<Result<Outcome, Error>>>,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        // This fails only if the runtime has ended.
        let _ = self.jobs.send(Queued { router: Arc::clone(&self.router), job, done, _permit: permit });
    }
}

async fn run(mut queue: mpsc::UnboundedReceiver<Queued>) {
    let mut shards = BTreeMap::<Option<GroupId>, ShardJobs>::new();
    let (mut running, mut backing_off) = (FuturesUnordered::new(), FuturesUnordered::new());
    let mut open = true;
    while open || !running.is_empty() || !backing_off.is_empty() {
        let (shard, ready) = tokio::select! {
            biased;
            Some((shard, failed)) = running.next() => {
                shards.entry(shard).or_default().running -= 1;
                if open && let Some(failed) = failed {
                    backing_off.push(back_off(failed));
                }
                (shard, None)
            }
            Some(queued) = backing_off.next() => (Queued::shard(&queued), Some(queued)),
            queued = queue.recv(), if open => {
                open = queued.is_some();
                (queued.as_ref().and_then(Queued::shard), queued)
            }
        };
        let jobs = shards.entry(shard).or_default();
        jobs.waiting.extend(ready);
        if jobs.running < RUNNING
            && let Some(queued) = jobs.waiting.pop_front()
        {
            jobs.running += 1;
            running.push(async move { (shard, queued.attempt().await) });
        }
    }
}

async fn back_off(queued: Queued) -> Queued {
    tokio::time::sleep(random::within(BACKOFF / 4..=BACKOFF)).await;
    queued
}

impl Queued {
    fn shard(&self) -> Option<GroupId> {
        let target = match &self.job {
            CleanupJob::CancelAcquire { acquire, .. } => Target::Key(&acquire.key),
            CleanupJob::Release { key, .. } => Target::Key(key),
            CleanupJob::CancelPart { reserve, .. } => Target::Key(&reserve.members.first()?.key),
            CleanupJob::ReleaseConverted { convert, .. } => Target::Key(&convert.key),
            CleanupJob::Write { command } => Target::Key(command.key()?),
            CleanupJob::Close { session } => Target::Home(*session),
            CleanupJob::WithdrawSet { .. } => return None,
        };
        self.router.routes().resolve(target).map(|(shard, _)| shard.id)
    }

    /// Runs the job once. Returns it if it must be retried.
    async fn attempt(self) -> Option<Queued> {
        let result = run_job(&self.router, &self.job).await;
        match &result {
            Err(Error::Unavailable { .. } | Error::Unreachable { .. } | Error::OutcomeUnknown | Error::Overloaded) => {
                return Some(self);
            }
            Err(Error::CredentialExpired) if self.router.credentials.is_renewable() => return Some(self),
            Err(error) => tracing::debug!(%error, "a cleanup job was refused: its lock ends with its lease or session"),
            // Thousands of the session's calls have overtaken the release. The next attempt has a new id.
            Ok(Outcome::TooOld) if matches!(self.job, CleanupJob::Release { .. }) => return Some(self),
            Ok(_) => {}
        }
        if let Some(done) = self.done {
            let _ = done.send(result);
        }
        None
    }
}

async fn run_job(router: &ShardRouter, job: &CleanupJob) -> Result<Outcome, Error> {
    match job {
        // `_open` keeps the request id open until the job is done.
        CleanupJob::CancelAcquire { acquire, open: _open } => cancel_acquire(router, Acquire::clone(acquire)).await,
        CleanupJob::ReleaseConverted { convert, open: _open } => {
            release_converted(router, Convert::clone(convert)).await
        }
        CleanupJob::Release { requests, key, lock_id, claim } => {
            let open = requests.begin().with_claim(claim.clone());
            write(router, Command::Release { request: open.id(), key: key.clone(), lock_id: *lock_id }).await
        }
        CleanupJob::CancelPart { reserve, known, open: _open } => {
            cancel_part(router, Reserve::clone(reserve), *known).await.map(|()| Outcome::Done)
        }
        CleanupJob::WithdrawSet { parts, has_final_ids } => {
            withdraw_set(router, parts, *has_final_ids).await.map(|()| Outcome::Done)
        }
        CleanupJob::Write { command } => write(router, Command::clone(command)).await,
        CleanupJob::Close { session } => write(router, Command::CloseSession { session: *session }).await,
    }
}

/// The command that takes back an acquire in one write, if the cluster version has it. It fails with
/// [`Outcome::NotAttached`] if the acquire is its session's first request to the shard, and has not arrived yet.
pub(crate) fn retraction(router: &ShardRouter, acquire: &Acquire) -> Option<Command> {
    let retract = Command::Retract { session: acquire.session, request: acquire.request, key: acquire.key.clone() };
    (min_cluster_version(&retract) <= router.routes().map().roster.cluster_version).then_some(retract)
}

/// Retracts an acquire. If the shard cannot do that, cancels it, then repeats the *same* request without waiting. This
/// returns a grant whose answer was lost, which is then released, and keeps a request that is still on its way from being
/// granted later. If that request arrived in between, it queues and is cancelled again.
async fn cancel_acquire(router: &ShardRouter, mut acquire: Acquire) -> Result<Outcome, Error> {
    if let Some(retract) = retraction(router, &acquire)
        && let outcome = write(router, retract).await?
        && outcome != Outcome::NotAttached
    {
        return Ok(outcome);
    }
    let (session, request, key) = (acquire.session, acquire.request, acquire.key.clone());
    let cancel = Command::Cancel { session, request, key: key.clone() };
    write(router, cancel.clone()).await?;
    acquire.wait = Millis(0);
    let outcome = repeat(router, Command::Acquire(acquire), (session, request, &key)).await?;
    match &outcome {
        Outcome::Granted(grant) => {
            // A release is identified by its lock id, so any request id will do.
            let request = RequestId::Keyed { key: random::any() };
            write(router, Command::Release { request, key, lock_id: grant.lock_id }).await?;
        }
        Outcome::Queued { .. } => drop(write(router, cancel).await?),
        _ => {}
    }
    Ok(outcome)
}

/// Cancels one part of a set in the same way. Cancelling also releases its grants.
async fn cancel_part(router: &ShardRouter, mut reserve: Reserve, known: bool) -> Result<(), Error> {
    let (session, request, key) = (reserve.session, reserve.request, reserve.members[0].key.clone());
    let cancel = Command::Cancel { session, request, key: key.clone() };
    write(router, cancel.clone()).await?;
    if !known {
        reserve.wait = Millis(0);
        if let Outcome::Reserved | Outcome::Claimed(_) | Outcome::Queued { .. } =
            repeat(router, Command::Reserve(reserve), (session, request, &key)).await?
        {
            write(router, cancel).await?;
        }
    }
    Ok(())
}

/// Withdraws a set that a retry may still claim, unless every part is claimed: then the set stays for the retry. If one
/// part can no longer be claimed, no call with this key can ever report the set as held, so all parts are released.
/// That is certain only for parts with their final request ids, because later requests may have followed the others.
async fn withdraw_set(router: &ShardRouter, parts: &[Reserve], has_final_ids: bool) -> Result<(), Error> {
    let names = |part: &Reserve| (part.session, part.request, part.members[0].key.clone());
    let withdrawn = join_all(parts.iter().map(|part| {
        let (session, request, key) = names(part);
        write(router, Command::Withdraw { session, request, key })
    }));
    let withdrawn = withdrawn.await;
    // A part whose number is too old may have gone on under another id. The first part never does.
    let may_go_on = withdrawn.first() != Some(&Ok(Outcome::Cancelled))
        && parts.iter().zip(&withdrawn).any(|(part, withdrawn)| {
            matches!((part.request, withdrawn), (RequestId::Native { .. }, Ok(Outcome::TooOld) | Err(_)))
        });
    if withdrawn.contains(&Ok(Outcome::Cancelled)) && has_final_ids && !may_go_on {
        let cancelled = join_all(parts.iter().map(|part| {
            let (session, request, key) = names(part);
            write(router, Command::Cancel { session, request, key })
        }));
        cancelled.await.into_iter().collect::<Result<Vec<_>, Error>>()?;
    }
    withdrawn.into_iter().try_for_each(|withdrawn| withdrawn.map(drop))
}

/// Releases a lock after a conversion with an unknown outcome. The *same* conversion, repeated without waiting, returns
/// the grant that holds the lock now.
async fn release_converted(router: &ShardRouter, mut convert: Convert) -> Result<Outcome, Error> {
    let (request, key) = (convert.request, convert.key.clone());
    write(router, Command::Cancel { session: convert.lock_id.session, request, key: key.clone() }).await?;
    convert.wait = Millis(0);
    let before = convert.lock_id;
    let lock_id = match repeat(router, Command::Convert(convert), (before.session, request, &key)).await? {
        Outcome::Granted(grant) => grant.lock_id,
        _ => before,
    };
    write(router, Command::Release { request: RequestId::Keyed { key: random::any() }, key, lock_id }).await
}

/// Repeats a cancelled request. An expired token, a quota or a full disk refuses it only if the shard has not seen it. It
/// has no grant then, and is withdrawn so that it cannot get one later. A shard to which the session is not attached
/// cannot store that, so the refusal stands: a late copy of the request may arrive when there is room again.
async fn repeat(
    router: &ShardRouter,
    command: Command,
    (session, request, key): (SessionId, RequestId, &Key),
) -> Result<Outcome, Error> {
    match write(router, command).await {
        Err(refusal @ (Error::CredentialExpired | Error::OverQuota(_) | Error::DiskFull)) => {
            match write(router, Command::Withdraw { session, request, key: key.clone() }).await? {
                // An expired token also stops the late copy.
                Outcome::NotAttached if refusal != Error::CredentialExpired => Err(refusal),
                outcome => Ok(outcome),
            }
        }
        result => result,
    }
}

async fn write(router: &ShardRouter, command: Command) -> Result<Outcome, Error> {
    router.finish(command, TIMEOUT).await
}
