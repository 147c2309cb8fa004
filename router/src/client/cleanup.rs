//! Cleans up after dropped guards, sessions and requests in the background: releases, closes and cancels.
//!
//! This is best effort, with a limit for waiting jobs and one for running ones. If the queue is full, a job is dropped,
//! and its lock ends with its lease or its session. The task goes on after the client's last handle is dropped, until
//! the queue is empty.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::sync::mpsc;
use wardlock_machine::{Acquire, Command, Convert, Key, LockId, Millis, Outcome, RequestId, Reserve, SessionId};

use super::{
    request_ids::{OpenRequest, RequestIds},
    shard_router::ShardRouter,
};
use crate::{Error, random};

/// The most jobs that wait.
const QUEUE: usize = 16_384;
/// The most jobs that run at once.
const RUNNING: usize = 256;
/// The timeout of one command of a job.
const TIMEOUT: Duration = Duration::from_secs(10);

type Queued = (Arc<ShardRouter>, CleanupJob);

/// The queue of cleanup jobs.
pub(crate) struct CleanupQueue {
    jobs: mpsc::Sender<Queued>,
    /// A job runs as the caller that has queued it, because only that one may release its locks.
    router: Arc<ShardRouter>,
    /// Whether the queue was full at the last job, so that the log gets one warning and not one for each job.
    full: AtomicBool,
}

/// A job for the cleanup task.
pub(crate) enum CleanupJob {
    /// Cancels an acquire. Its request id stays open until this is done.
    CancelAcquire { acquire: Box<Acquire>, open: Option<OpenRequest> },
    /// Releases a grant. The request gets its id when it is sent, because a shard may have seen too many later ids by
    /// then.
    Release { requests: Arc<RequestIds>, key: Key, lock_id: LockId },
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
        let (jobs, queue) = mpsc::channel(QUEUE);
        tokio::spawn(run(queue));
        CleanupQueue { jobs, router, full: AtomicBool::new(false) }
    }

    /// Returns the same queue for another caller.
    pub(crate) fn through(&self, router: Arc<ShardRouter>) -> CleanupQueue {
        CleanupQueue { jobs: self.jobs.clone(), router, full: AtomicBool::new(false) }
    }

    /// Adds a job. Never blocks.
    pub(crate) fn push(&self, job: CleanupJob) {
        let full = self.jobs.try_send((Arc::clone(&self.router), job)).is_err();
        if full && !self.full.swap(full, Ordering::Relaxed) {
            tracing::warn!("too many cleanup jobs: dropped locks stay held until their leases or sessions end");
        } else if !full {
            self.full.store(false, Ordering::Relaxed);
        }
    }
}

async fn run(mut queue: mpsc::Receiver<Queued>) {
    let mut running = FuturesUnordered::new();
    let mut open = true;
    while open || !running.is_empty() {
        tokio::select! {
            biased;
            job = queue.recv(), if open && running.len() < RUNNING => match job {
                Some((router, job)) => running.push(async move { run_job(&router, job).await }),
                None => open = false,
            },
            Some(()) = running.next() => {}
        }
    }
}

async fn run_job(router: &ShardRouter, job: CleanupJob) {
    let done = match job {
        // `_open` keeps the request id open until the job is done.
        CleanupJob::CancelAcquire { acquire, open: _open } => cancel_acquire(router, *acquire).await,
        CleanupJob::ReleaseConverted { convert, open: _open } => release_converted(router, *convert).await,
        CleanupJob::Release { requests, key, lock_id } => {
            let open = requests.begin();
            write(router, Command::Release { request: open.id(), key, lock_id }).await.map(drop)
        }
        CleanupJob::CancelPart { reserve, known, open: _open } => cancel_part(router, *reserve, known).await,
        CleanupJob::WithdrawSet { parts, has_final_ids } => withdraw_set(router, &parts, has_final_ids).await,
        CleanupJob::Write { command } => write(router, *command).await.map(drop),
        CleanupJob::Close { session } => write(router, Command::CloseSession { session }).await.map(drop),
    };
    if let Err(error) = done {
        tracing::debug!(%error, "a cleanup job failed: its lock stays held until its lease or session ends");
    }
}

/// Cancels an acquire, then repeats the *same* request without waiting. This returns a grant whose answer was lost,
/// which is then released, and keeps a request that is still on its way from being granted later. If that request
/// arrived in between, it queues and is cancelled again.
async fn cancel_acquire(router: &ShardRouter, mut acquire: Acquire) -> Result<(), Error> {
    let (session, request, key) = (acquire.session, acquire.request, acquire.key.clone());
    let cancel = Command::Cancel { session, request, key: key.clone() };
    write(router, cancel.clone()).await?;
    acquire.wait = Millis(0);
    match write(router, Command::Acquire(acquire)).await? {
        Outcome::Granted(grant) => {
            // A release is identified by its lock id, so any request id will do.
            let request = RequestId::Keyed { key: random::any() };
            write(router, Command::Release { request, key, lock_id: grant.lock_id }).await?;
        }
        Outcome::Queued { .. } => drop(write(router, cancel).await?),
        _ => {}
    }
    Ok(())
}

/// Cancels one part of a set in the same way. Cancelling also releases its grants.
async fn cancel_part(router: &ShardRouter, mut reserve: Reserve, known: bool) -> Result<(), Error> {
    let (session, request, key) = (reserve.session, reserve.request, reserve.members[0].key.clone());
    let cancel = Command::Cancel { session, request, key };
    write(router, cancel.clone()).await?;
    if !known {
        reserve.wait = Millis(0);
        if let Outcome::Reserved | Outcome::Claimed(_) | Outcome::Queued { .. } =
            write(router, Command::Reserve(reserve)).await?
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
    if withdrawn.await.contains(&Ok(Outcome::Cancelled)) && has_final_ids {
        let cancelled = join_all(parts.iter().map(|part| {
            let (session, request, key) = names(part);
            write(router, Command::Cancel { session, request, key })
        }));
        cancelled.await.into_iter().collect::<Result<Vec<_>, Error>>()?;
    }
    Ok(())
}

/// Releases a lock after a conversion with an unknown outcome. The *same* conversion, repeated without waiting, returns
/// the grant that holds the lock now.
async fn release_converted(router: &ShardRouter, mut convert: Convert) -> Result<(), Error> {
    let (request, key) = (convert.request, convert.key.clone());
    write(router, Command::Cancel { session: convert.lock_id.session, request, key: key.clone() }).await?;
    convert.wait = Millis(0);
    let before = convert.lock_id;
    let lock_id = match write(router, Command::Convert(convert)).await? {
        Outcome::Granted(grant) => grant.lock_id,
        _ => before,
    };
    write(router, Command::Release { request: RequestId::Keyed { key: random::any() }, key, lock_id }).await.map(drop)
}

async fn write(router: &ShardRouter, command: Command) -> Result<Outcome, Error> {
    router.write(command, TIMEOUT).await
}
