//! Running a function under a lock or a leadership.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use wardlock_link::random;
use wardlock_protocol::{
    ClientInfo, Key, Metadata, Millis, Name,
    internal::{Acquire, Command, Outcome},
};

use crate::{
    Client, Election, Error, Guard, Leadership, Lock, LockError, SessionState,
    guard::TIMEOUT,
    lock::{Owner, to_millis},
};

/// The wait of one campaign of [`Election::lead`]: the longest that the cluster takes.
const MAX_WAIT: Duration = Duration::from_secs(30 * 86_400);
const MIN_LEASE: Millis = Millis(100);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

impl Lock<'_> {
    /// Acquires the lock, runs `work`, and releases the lock.
    ///
    /// If the lock is lost or the client is closed, `work` is dropped at its current `await`, and this fails with
    /// [`LockError::SessionLost`] or [`LockError::Expired`]. Tasks and threads that `work` has spawned are not stopped.
    ///
    /// ```no_run
    /// # async fn example(client: wardlock_client::Client) -> Result<(), wardlock_client::LockError> {
    /// client.lock("report").run(async |guard| println!("fencing token {}", guard.fencing_token())).await
    /// # }
    /// ```
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Guard) -> T) -> Result<T, LockError> {
        run(self.acquire().await?, work).await
    }
}

impl Election<'_> {
    /// Runs a clone of `work` in each term of this candidate. At a loss it drops that, as [`Lock::run`] does, and campaigns again,
    /// through any outage. When `work` ends while it leads, it resigns and returns the result.
    ///
    /// It fails when the client is closed, when an explicit session is lost, or when no retry can cure a refusal.
    pub async fn lead<T>(self, work: impl AsyncFnOnce(&Leadership) -> T + Clone) -> Result<T, LockError> {
        let (mut has_led, mut backoff) = (false, MIN_BACKOFF);
        loop {
            // With `AsyncFnMut`, the compiler could not prove this future `Send`.
            let work = work.clone();
            let term = async {
                let leadership = self.clone().campaign(MAX_WAIT).await?;
                (has_led, backoff) = (true, MIN_BACKOFF);
                let result = while_held(&leadership, async { work(&leadership).await }).await?;
                unless_lost(leadership.resign().await).map(|()| result)
            };
            let error = match term.await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            self.lock.owner.client().router().closing.check()?;
            let is_stranded =
                matches!(self.lock.owner, Owner::Session(session) if session.state() == SessionState::Lost);
            if is_stranded || !is_retried(&error, has_led) {
                return Err(error);
            }
            tokio::time::sleep(random::within(backoff / 2..=backoff)).await;
            backoff = MAX_BACKOFF.min(2 * backoff);
        }
    }
}

impl Client {
    /// Runs a scheduled job on one of the hosts that call this, as [`Lock::run`] does. The others get `None`.
    ///
    /// The job is skipped while another run holds the lock, and until `at_least` has passed since the last run began, even
    /// if that run has failed or its process has exited. Choose `at_least` longer than the hosts' clocks differ, and
    /// shorter than the job's period. This also uses the lock `NAME:once`.
    pub async fn once<T>(
        &self,
        name: &str,
        at_least: Duration,
        work: impl AsyncFnOnce(&Guard) -> T,
    ) -> Result<Option<T>, LockError> {
        if to_millis(at_least) < MIN_LEASE || at_least > MAX_WAIT {
            return Err(Error::Malformed("at_least must be between 100 ms and 30 days".into()).into());
        }
        let refusal = match self.lock(name).try_acquire().await {
            Ok(guard) => match record_run(&guard, at_least).await {
                Ok(()) => return run(guard, work).await.map(Some),
                Err(error) => {
                    // The process may exit before a release in the background.
                    let _ = guard.release().await;
                    error
                }
            },
            Err(error) => error,
        };
        if matches!(refusal, LockError::Held(_)) { Ok(None) } else { Err(refusal) }
    }
}

/// Records that the job under `guard` begins, or fails with [`LockError::Held`] if it has begun within `at_least`.
///
/// The record is a lock that expires at once and leaves a lock delay, which needs neither a process nor a long session.
/// Its session is left to expire, because closing it could count as a release.
pub async fn record_run(guard: &Guard, at_least: Duration) -> Result<(), LockError> {
    let (owner, key) = (guard.session(), Key::lock(Name::new(&format!("{}:once", guard.name()))?));
    let raw = owner.client().raw();
    let session = raw.new_session_id();
    let holder =
        ClientInfo { client_id: owner.client_id().to_owned(), ttl: to_millis(owner.ttl()), metadata: Metadata::new() };
    let acquire = Acquire {
        lease: Some(MIN_LEASE),
        lock_delay: to_millis(at_least),
        ..Acquire::new(session, raw.new_request_id(), key)
    };
    for command in [Command::OpenSession { session, holder }, Command::Acquire(acquire)] {
        match owner.client().shards().write(command, TIMEOUT).await.map_err(crate::Error::into_released)? {
            // The retry of a granted request finds it expired.
            Outcome::Opened { .. } | Outcome::Granted(_) | Outcome::Expired => {}
            // This says nothing about the session of the guard.
            Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => return Err(LockError::SessionLost),
            other => return Err(owner.refused(other)),
        }
    }
    Ok(())
}

async fn run<T>(guard: Guard, work: impl AsyncFnOnce(&Guard) -> T) -> Result<T, LockError> {
    let result = while_held(&guard, async { work(&guard).await }).await?;
    unless_lost(guard.release().await).map(|()| result)
}

/// Polls `work` only while the guard is held, and keeps a closed session from ending until `work` is dropped.
async fn while_held<T>(guard: &Guard, work: impl Future<Output = T>) -> Result<T, LockError> {
    let _working = guard.session().begin_work();
    let (mut lost, mut work) = (pin!(guard.lost()), pin!(work));
    // After a pause of the process, the clock knows of a loss before the timers do.
    let step = poll_fn(|cx| match lost.as_mut().poll(cx).is_pending() && guard.is_held() {
        true => work.as_mut().poll(cx).map(Some),
        false => Poll::Ready(None),
    });
    step.await.filter(|_| guard.is_held()).ok_or_else(|| guard.why_lost())
}

/// A release without an answer goes on in the background, and takes nothing from the work.
fn unless_lost(released: Result<(), LockError>) -> Result<(), LockError> {
    if matches!(released, Err(LockError::Call(_))) { Ok(()) } else { released }
}

/// The table in the README of all clients.
fn is_retried(error: &LockError, has_led: bool) -> bool {
    match error {
        LockError::SessionLost | LockError::Expired | LockError::Cancelled | LockError::WaitTimeout(_) => true,
        LockError::Call(Error::Unauthenticated(_) | Error::CredentialExpired) => has_led,
        LockError::Call(error) if error.is_certificate_error() => has_led,
        LockError::Call(Error::OutcomeUnknown | Error::DiskFull | Error::OverQuota(_)) => true,
        LockError::Call(error) => error.is_transient(),
        _ => false,
    }
}
