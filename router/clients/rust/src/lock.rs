//! Acquiring a lock.

mod error;
mod inspect;
pub(crate) mod own;
mod peak_rate;
pub(crate) mod unsent;
pub(crate) mod window;

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::time::Instant;
use wardlock_protocol::{Acquire, Command, Grant, Key, Kind, Metadata, Millis, Mode, Name, Outcome, check_path};

pub use self::error::LockError;
use self::window::Ticket;
use crate::{
    Client, Error, HierarchyMode, Session, SessionState,
    clock::less_drift,
    guard::Guard,
    pool::{Claim, PooledAcquire},
    routing::{request::FOREVER, retry::GIVE_UP},
    session::{cleanup::CleanupJob, request_ids::OpenRequest},
    telemetry::Wait,
};

/// The pause before the client asks again about a request that still queues.
pub(crate) const ASK_AGAIN: Duration = Duration::from_millis(50);
/// How long after the end of its wait an acquire may still get its answer, by default.
const TIMEOUT_AFTER_WAIT: Duration = Duration::from_secs(1);

/// The session in which a request is made.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Owner<'a> {
    Session(&'a Session),
    /// One from the [pool](crate::pool) of this client.
    Pool(&'a Client),
}

impl<'a> Owner<'a> {
    pub(crate) fn client(self) -> &'a Client {
        match self {
            Owner::Session(session) => session.client(),
            Owner::Pool(client) => client,
        }
    }
}

/// A request for a lock. Its methods set the options, and [`acquire`](Lock::acquire) sends it.
#[derive(Clone, Debug)]
#[must_use = "a lock is requested by `acquire`"]
pub struct Lock<'a> {
    pub(crate) owner: Owner<'a>,
    pub(crate) kind: Kind,
    pub(crate) name: &'a str,
    pub(crate) mode: Mode,
    pub(crate) lease: Option<Duration>,
    pub(crate) wait: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) priority: i32,
    pub(crate) lock_delay: Duration,
    pub(crate) metadata: Metadata,
    pub(crate) value: Option<String>,
}

impl Client {
    /// Prepares a request for the lock `name`. By default it is exclusive, does not wait, and is held until its guard is
    /// released or dropped.
    ///
    /// The guard owns the lock, and locks are not reentrant: two tasks of one process exclude each other. The client
    /// opens the sessions for this, and replaces lost ones. A request waits within the client while 16 others for
    /// its name, with the same priority or a higher one, wait in the cluster.
    pub fn lock<'a>(&'a self, name: &'a str) -> Lock<'a> {
        Lock::new(Owner::Pool(self), name)
    }
}

impl Session {
    /// Prepares a request for the lock `name` in this session, which can hold or wait for it only once. By default it is
    /// exclusive, does not wait, and the grant lives as long as the session.
    pub fn lock<'a>(&'a self, name: &'a str) -> Lock<'a> {
        Lock::new(Owner::Session(self), name)
    }
}

impl<'a> Lock<'a> {
    fn new(owner: Owner<'a>, name: &'a str) -> Lock<'a> {
        Lock {
            owner,
            kind: Kind::Lock,
            name,
            mode: Mode::Exclusive,
            lease: None,
            wait: Duration::ZERO,
            timeout: None,
            priority: 0,
            lock_delay: Duration::ZERO,
            metadata: Metadata::new(),
            value: None,
        }
    }

    /// Requests the lock in shared mode: other sessions can hold it in shared mode at the same time.
    pub fn shared(mut self) -> Self {
        self.mode = if let Mode::Tree(_) = self.mode { Mode::Tree(HierarchyMode::Shared) } else { Mode::Shared };
        self
    }

    /// Requests the lock as part of a hierarchy, where locks above and below it can conflict with it. Its name is
    /// `{tag}` or `{tag}/part/part…`, with any prefix before the tag.
    ///
    /// Two such locks of [`Client::lock`] exclude each other as if two processes held them. To lock a name below one that
    /// you hold in an intent mode, take both in one [session](Client::session).
    pub fn hierarchy(self) -> Self {
        match self.mode {
            Mode::Tree(_) => self,
            Mode::Shared => self.hierarchy_mode(HierarchyMode::Shared),
            Mode::Exclusive | Mode::Semaphore { .. } => self.hierarchy_mode(HierarchyMode::Exclusive),
        }
    }

    /// Requests the lock as part of a hierarchy, in the given mode.
    pub fn hierarchy_mode(mut self, mode: HierarchyMode) -> Self {
        self.mode = Mode::Tree(mode);
        self
    }

    /// Requests one of the `permits` permits of a semaphore. If requests name different numbers, the
    /// smallest among the holders and this request counts.
    pub fn permits(mut self, permits: u32) -> Self {
        self.mode = Mode::Semaphore { permits };
        self
    }

    /// Gives the grant a lease of its own, at least 100 ms. The grant expires with the lease even if the session lives.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Waits up to `wait` in the queue, at most 30 days.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets how long after the end of the wait the client retries a request whose answer is missing. It then fails with
    /// [`Error::Unavailable`], or in an explicit session with [`Error::OutcomeUnknown`]. The default is 1 second, or
    /// 5 seconds for a request that does not wait. Connecting and opening a session count, too.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the priority: waiters with a higher one are served first. The default is 0.
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// Keeps the lock unavailable for `delay` if it is lost rather than released, so that work of the old holder can end.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Adds an entry to the grant's metadata. Waiters can see it.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Requests the lock without waiting.
    pub async fn try_acquire(self) -> Result<Guard, LockError> {
        self.wait(Duration::ZERO).acquire().await
    }

    /// Requests the lock, and waits as long as [`Lock::wait`] allows. If the future is dropped, the client leaves the
    /// queue or releases the grant in the background.
    pub async fn acquire(self) -> Result<Guard, LockError> {
        let owner = self.owner;
        if !self.wait.is_zero() {
            owner.check_not_own(self.kind, self.name, self.mode)?;
        }
        let wait = Wait::begin(self.name);
        let result = match (window::admit(owner.client().router(), self.wait).await, owner) {
            (Err(refusal), _) => Err(refusal),
            // Boxed, so that a caller's task stays small, and a refused acquire has no large future to copy.
            (Ok(()), Owner::Session(session)) => Box::pin(self.acquire_in(session, None)).await,
            (Ok(()), Owner::Pool(client)) => Box::pin(self.acquire_in_pool(client)).await,
        };
        wait.end(result.is_ok());
        result.map_err(|error| owner.client().router().closing.explain(error))
    }

    async fn acquire_in_pool(self, client: &Client) -> Result<Guard, LockError> {
        let key = Key { kind: self.kind, name: Name::new(self.name)? };
        let timeout = self.timeout.unwrap_or(default_timeout(self.wait));
        let mut pooled =
            PooledAcquire::begin(client, vec![key], Some(self.mode), self.priority, self.wait, timeout).await?;
        loop {
            let session = pooled.session().await?;
            let (wait, timeout) = pooled.time_left();
            match self.clone().wait(wait).timeout(timeout).acquire_in(&session, Some(&pooled.claim)).await {
                Err(error) if pooled.retries_after(&error) => {}
                result => return result.inspect(|_| pooled.granted()).map_err(|error| pooled.failed(error)),
            }
        }
    }

    pub(crate) async fn acquire_in(
        mut self,
        session: &Session,
        claim: Option<&Arc<Claim>>,
    ) -> Result<Guard, LockError> {
        let credentials = &session.client().router().credentials;
        if self.wait.is_zero() || !credentials.is_renewable() {
            return self.request(session, claim).await;
        }
        let until = Instant::now() + self.wait.min(FOREVER);
        self.timeout.get_or_insert(TIMEOUT_AFTER_WAIT);
        loop {
            let credential = credentials.current();
            // Boxed, so that the future of every other acquire stays small.
            match Box::pin(self.clone().request(session, claim)).await {
                // A shard cancels the waits of a revoked token. This one has been replaced, so the wait goes on.
                Err(LockError::Cancelled) if credential != credentials.current() => {
                    self.wait = rest_of_wait(until);
                }
                result => return result,
            }
        }
    }

    async fn request(self, session: &Session, claim: Option<&Arc<Claim>>) -> Result<Guard, LockError> {
        let key = Key { kind: self.kind, name: Name::new(self.name)? };
        if let Mode::Tree(_) = self.mode {
            check_path(self.name)?;
        }
        if session.state() == SessionState::Lost {
            return Err(LockError::SessionLost);
        }
        let timeout = self.timeout.unwrap_or(default_timeout(self.wait));
        let mut ticket = Ticket::take(session.client().router(), self.wait.saturating_add(timeout)).await?;
        let (wait, timeout) = ticket.time_left(self.wait, timeout);
        session.note_lock_delay(self.lock_delay);
        let open = session.requests().begin().with_claim(claim.cloned());
        let acquire = Acquire {
            mode: self.mode,
            lease: self.lease.map(to_millis),
            wait: to_millis(wait),
            priority: self.priority,
            lock_delay: to_millis(self.lock_delay),
            metadata: self.metadata,
            value: self.value,
            ..Acquire::new(session.id(), open.id(), key.clone())
        };
        let clock = &session.client().router().clock;
        let sent = clock.now();
        let command = Command::Acquire(acquire.clone());
        let pending = PendingAcquire { session, unanswered: Some((acquire, open)) };
        let granting = pin!(wait_for_grant(session, command, wait.saturating_add(timeout)));
        let result = tokio::select! {
            biased;
            () = session.liveness().lost().cancelled() => Err(LockError::SessionLost),
            result = ticket.run(granting) => result,
        };
        ticket.end(wait, result.as_ref().map(|grant| to_duration(grant.waited)));
        match result {
            Ok(grant) => {
                pending.answered();
                let lease_end = grant
                    .lease
                    .map(|lease| sent + less_drift(to_duration(grant.waited).saturating_add(to_duration(lease))));
                let guard = Guard::new(session.clone(), key, grant, lease_end, claim.cloned());
                // If the answer took longer than the lease, dropping the guard releases the rest.
                if guard.is_held() { Ok(guard) } else { Err(guard.why_lost()) }
            }
            // The request may still be granted, so dropping `pending` cancels it.
            Err(error @ (LockError::SessionLost | LockError::Call(Error::OutcomeUnknown))) => Err(error),
            Err(error) => {
                pending.answered();
                Err(error)
            }
        }
    }
}

/// Returns the default of [`Lock::timeout`].
pub(crate) fn default_timeout(wait: Duration) -> Duration {
    if wait.is_zero() { GIVE_UP } else { TIMEOUT_AFTER_WAIT }
}

/// Repeats a request until it is granted or refused.
pub(crate) async fn wait_for_grant(session: &Session, command: Command, timeout: Duration) -> Result<Grant, LockError> {
    let deadline = Instant::now() + timeout.min(FOREVER);
    let mut is_queued = false;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let answer = session.client().raw().write(command.clone(), left).await;
        // A queued request can still be granted, even if its repeat has changed nothing.
        if is_queued && answer.as_ref().is_err_and(Error::is_transient) {
            return Err(Error::OutcomeUnknown.into());
        }
        return match answer? {
            Outcome::Queued { .. } if Instant::now() + ASK_AGAIN < deadline => {
                is_queued = true;
                tokio::time::sleep(ASK_AGAIN).await;
                continue;
            }
            Outcome::Granted(grant) => Ok(grant),
            Outcome::AlreadyHeld(grant) => Err(LockError::AlreadyHeld(Box::new(grant))),
            other => Err(session.refused(other)),
        };
    }
}

impl Session {
    /// Converts an outcome that grants nothing into an error.
    pub(crate) fn refused(&self, outcome: Outcome) -> LockError {
        match outcome {
            Outcome::Held(blocked) => LockError::Held(blocked),
            Outcome::WaitTimeout(blocked) => LockError::WaitTimeout(blocked),
            Outcome::Mismatch { mode } => LockError::Mismatch(mode),
            Outcome::Limit(limit) => LockError::Limit(limit),
            Outcome::Cancelled => LockError::Cancelled,
            Outcome::Deadlock(cycle) => LockError::Deadlock(cycle),
            Outcome::Expired => LockError::Expired,
            // The shard learned this from the session's home.
            Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => {
                self.liveness().lose();
                LockError::SessionLost
            }
            Outcome::NotAttached | Outcome::Pending { .. } => {
                LockError::Call(Error::unavailable("the session's home does not answer"))
            }
            // The stored answer has been dropped, or there is none yet.
            Outcome::TooOld | Outcome::Queued { .. } => LockError::Call(Error::OutcomeUnknown),
            other => LockError::Call(Error::Malformed(format!("unexpected outcome of the request: {other:?}"))),
        }
    }
}

/// An acquire without an answer. Dropping it cancels the request in the background; until then the request id stays
/// open.
struct PendingAcquire<'a> {
    session: &'a Session,
    unanswered: Option<(Acquire, OpenRequest)>,
}

impl PendingAcquire<'_> {
    /// Marks the request as answered, so that dropping this cancels nothing.
    fn answered(mut self) {
        self.unanswered = None;
    }
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        if let Some((acquire, open)) = self.unanswered.take() {
            self.session.clean_up(CleanupJob::CancelAcquire { acquire: Box::new(acquire), open: Some(open) });
        }
    }
}

/// Returns the rest of a wait. It is never zero, because a shard would then report `Held` instead of a timeout.
pub(crate) fn rest_of_wait(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}

/// Converts a duration to whole milliseconds.
pub(crate) fn to_millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

pub(crate) fn to_duration(millis: Millis) -> Duration {
    Duration::from_millis(millis.0)
}
