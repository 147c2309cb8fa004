//! Running a function under a lock or a leadership.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use tokio::time::Instant;
use wardlock_link::{Backoff, log_queue};

use crate::{
    Election, Error, Guard, Leadership, Lock, LockError, SessionState,
    lock::{Owner, own::as_owner, window::Sequel},
};

/// The wait of one campaign of [`Election::lead`]: the longest that the cluster takes.
const MAX_WAIT: Duration = Duration::from_secs(30 * 86_400);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Minimum time between two warnings that a candidate cannot campaign.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Lock<'_> {
    /// Acquires the lock, runs `work`, and releases the lock.
    ///
    /// If the lock is lost or the client is closed, `work` is dropped at its current `await`, and this fails with
    /// [`LockError::SessionLost`] or [`LockError::Expired`]. Tasks and threads that `work` has spawned are not stopped.
    /// A [lease](Lock::lease) limits the run time in the same way.
    ///
    /// If `work` asks for a lock that would wait for this one, that fails at once with [`LockError::AlreadyHeld`].
    ///
    /// ```no_run
    /// # async fn example(client: wardlock_client::Client) -> Result<(), wardlock_client::LockError> {
    /// client.lock("report").run(async |guard| println!("fencing token {}", guard.fencing_token())).await
    /// # }
    /// ```
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Guard) -> T) -> Result<T, LockError> {
        let (client, began) = (self.owner.client(), Instant::now());
        let guard = self.acquire().await?;
        let sequel = Sequel::new(client.router(), began);
        // Boxed like the acquire, which keeps a refusal cheap.
        let result = Box::pin(run(guard, work)).await;
        sequel.end();
        result
    }
}

impl Election<'_> {
    /// Runs a clone of `work` in each term of this candidate. At a loss it drops that, as [`Lock::run`] does, and campaigns again,
    /// through any outage. When `work` ends while it leads, it resigns and returns the result.
    ///
    /// It fails when the client is closed, when an explicit session is lost, or when no retry can cure a refusal.
    pub async fn lead<T>(self, work: impl AsyncFnOnce(&Leadership) -> T + Clone) -> Result<T, LockError> {
        let (mut has_led, mut backoff) = (false, BACKOFF);
        let mut warned_at: Option<Instant> = None;
        loop {
            // With `AsyncFnMut`, the compiler could not prove this future `Send`.
            let work = work.clone();
            let term = async {
                let leadership = self.clone().campaign(MAX_WAIT).await?;
                (has_led, backoff) = (true, BACKOFF);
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
            if matches!(error, LockError::Call(_)) && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                let election = self.lock.name.to_owned();
                log_queue::emit(move || tracing::warn!(election, %error, "cannot campaign, and keeps trying"));
            }
            tokio::time::sleep(backoff.next_jittered()).await;
        }
    }
}

async fn run<T>(guard: Guard, work: impl AsyncFnOnce(&Guard) -> T) -> Result<T, LockError> {
    let result = while_held(&guard, async { work(&guard).await }).await?;
    unless_lost(guard.release().await).map(|()| result)
}

/// Polls `work` only while the guard is held, and makes a close wait until the guard is dropped.
pub(crate) async fn while_held<T>(guard: &Guard, work: impl Future<Output = T>) -> Result<T, LockError> {
    guard.begin_work();
    let (mut lost, mut work) = (pin!(guard.lost()), pin!(as_owner(guard, work)));
    // After a pause of the process, the clock knows of a loss before the timers do.
    let step = poll_fn(|cx| match lost.as_mut().poll(cx).is_pending() && guard.is_held() {
        true => work.as_mut().poll(cx).map(Some),
        false => Poll::Ready(None),
    });
    step.await.filter(|_| guard.is_held()).ok_or_else(|| guard.why_lost())
}

/// A release without an answer goes on in the background, and takes nothing from the work.
pub(crate) fn unless_lost(released: Result<(), LockError>) -> Result<(), LockError> {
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
