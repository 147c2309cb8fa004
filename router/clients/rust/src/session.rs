//! Sessions: the identity of a client, which it keeps alive in the background.

pub(crate) mod cleanup;
pub(crate) mod held_grants;
pub(crate) mod home;
pub(crate) mod keep_alive;
pub(crate) mod liveness;
pub(crate) mod request_ids;

use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wardlock_link::log_queue;
use wardlock_protocol::{ClientInfo, Command, Limit, Metadata, Millis, Name, Outcome, SERIAL, SessionId};
use wardlock_wire::{KeptAlive, Op, Response};

use self::{
    cleanup::CleanupJob,
    liveness::{Liveness, SessionState},
    request_ids::RequestIds,
};
use crate::{Client, Error, clock::BootTime, error::text::limit_text, routing::request::ShardRequest};

/// The default TTL: short enough to free a dead client's locks soon, long enough to outlive a change of leaders.
const TTL: Duration = Duration::from_secs(10);
/// The timeout of opening and of closing a session.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The default time for which a close waits for work that has not been dropped.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of the sessions that a client opens by itself.
#[derive(Clone)]
pub(crate) struct SessionDefaults {
    pub(crate) client_id: Option<Arc<str>>,
    pub(crate) ttl: Duration,
    pub(crate) stop_timeout: Duration,
}

impl Default for SessionDefaults {
    fn default() -> SessionDefaults {
        SessionDefaults { client_id: None, ttl: TTL, stop_timeout: STOP_TIMEOUT }
    }
}

/// The reason why a session could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A limit is reached, or a field is outside its limits.
    #[error("limit reached: {}", limit_text(*.0))]
    Limit(Limit),
    /// Opening took longer than the TTL, so the session may have expired already.
    #[error("opening the session took longer than its TTL; retry, or choose a longer one")]
    TooSlow,
    /// The call failed.
    #[error(transparent)]
    Call(#[from] Error),
}

/// A session to open. Its methods set the options, and [`open`](SessionBuilder::open) opens it.
#[derive(Debug)]
#[must_use = "a session is opened by `open`"]
pub struct SessionBuilder {
    client: Client,
    client_id: String,
    ttl: Duration,
    metadata: Metadata,
    made_for: Option<Name>,
}

impl Client {
    /// Prepares a session for the client called `client_id`, which other clients see as `holder`.
    pub fn session(&self, client_id: impl Into<String>) -> SessionBuilder {
        let client_id = client_id.into();
        SessionBuilder {
            client: self.clone(),
            client_id,
            ttl: self.inner.defaults.ttl,
            metadata: Metadata::new(),
            made_for: None,
        }
    }

    /// Returns the name that others see for the locks of [`Client::lock`]: see [`Client::with_client_id`].
    pub fn client_id(&self) -> String {
        match &self.inner.defaults.client_id {
            Some(client_id) => client_id.to_string(),
            None => format!("{}:{}", host_name(), std::process::id()),
        }
    }
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(windows)]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

impl SessionBuilder {
    /// Sets the time after its last keep-alive at which the session expires: 1 s to 24 h, in whole milliseconds. A short TTL
    /// frees the locks of a dead client soon; a long one survives longer outages. The default is 10 s.
    pub fn ttl(mut self, ttl: Duration) -> SessionBuilder {
        self.ttl = ttl;
        self
    }

    /// Adds an entry to the session's metadata. Clients that wait for its locks can see it.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> SessionBuilder {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Declares that this session releases nothing while it waits for a lock. If such sessions wait for each other, one
    /// wait ends with [`LockError::Deadlock`](crate::LockError::Deadlock). Do not use it if several tasks share the
    /// session.
    pub fn serial(mut self) -> SessionBuilder {
        self.metadata.insert(SERIAL.to_owned(), "true".to_owned());
        self
    }

    /// Opens the session. The client keeps it alive from then on.
    pub async fn open(self) -> Result<Session, OpenError> {
        let client = self.client;
        client.ready(TIMEOUT).await?;
        let ttl = Duration::from_millis(u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX));
        let holder =
            ClientInfo { client_id: self.client_id, ttl: Millis(ttl.as_millis() as u64), metadata: self.metadata };
        let draw = || client.raw().new_session_id();
        let id = self.made_for.map_or_else(draw, |name| home::session_id_for(&client.raw().shard_map(), &name, draw));
        let sent = client.router().clock.now();
        let open = Command::OpenSession { session: id, holder: holder.clone() };
        match client.raw().write(open, TIMEOUT).await? {
            Outcome::Opened { .. } => {}
            Outcome::Limit(limit) => return Err(OpenError::Limit(limit)),
            Outcome::Closing | Outcome::Ended => return Err(OpenError::TooSlow),
            other => return Err(Error::Malformed(format!("unexpected outcome of opening a session: {other:?}")).into()),
        }
        let liveness = Arc::new(Liveness::new(id, ttl, sent, client.router().clock.clone()));
        if liveness.state() == SessionState::Lost {
            return Err(OpenError::TooSlow);
        }
        client.keep_alives().keep(liveness.clone());
        // The program's code can block the keep-alive task: a subscriber to debug events, or a token source.
        let for_token_source = client.router().credentials.is_renewable().then_some(&client.inner.runtime);
        if let Some(runtime) = client.inner.deadlines.as_ref().or(for_token_source) {
            runtime.spawn(liveness.clone().watch_deadline());
        }
        let (requests, closed) = (Arc::default(), AtomicBool::new(false));
        let inner = SessionInner {
            client,
            liveness,
            client_id: holder.client_id,
            requests,
            closed,
            keeps_guards: AtomicBool::new(false),
            lock_delay: Mutex::default(),
            guards: watch::Sender::new(()),
            work: watch::Sender::new(()),
            listings: watch::Sender::new(()),
        };
        let session = Session { inner: Arc::new(inner) };
        session.client().router().closing.add(&session)?;
        Ok(session)
    }
}

/// An open session. It is a handle: clones and guards share it. When the last of them is dropped, the client closes the
/// session in the background.
#[derive(Clone)]
pub struct Session {
    inner: Arc<SessionInner>,
}

/// A reference that does not keep a session open.
pub(crate) struct WeakSession(Weak<SessionInner>);

impl WeakSession {
    pub(crate) fn upgrade(&self) -> Option<Session> {
        self.0.upgrade().map(|inner| Session { inner })
    }
}

struct SessionInner {
    client: Client,
    liveness: Arc<Liveness>,
    client_id: String,
    requests: Arc<RequestIds>,
    closed: AtomicBool,
    /// Whether it was alive at its close, so that its guards may still be in use.
    keeps_guards: AtomicBool,
    /// The longest lock delay of its requests.
    lock_delay: Mutex<Duration>,
    /// It has one receiver for each guard of the session.
    guards: watch::Sender<()>,
    /// It has one receiver for each function that runs under a guard of the session.
    work: watch::Sender<()>,
    /// It has one receiver for each instance that moves to another session if this one is lost.
    listings: watch::Sender<()>,
}

impl Session {
    /// Returns the session's id.
    pub fn id(&self) -> SessionId {
        self.inner.liveness.id
    }

    /// Returns the name that the client gave itself.
    pub fn client_id(&self) -> &str {
        &self.inner.client_id
    }

    /// Returns the session's TTL.
    pub fn ttl(&self) -> Duration {
        self.inner.liveness.ttl
    }

    /// Returns the session's current state.
    pub fn state(&self) -> SessionState {
        self.inner.liveness.state()
    }

    /// Returns the error with which the cluster refused a keep-alive, if that is why the session is lost: the credential
    /// was revoked or has expired, or no rule allows the session.
    pub fn refusal(&self) -> Option<Error> {
        self.inner.liveness.refusal.get().cloned()
    }

    /// Returns a receiver of every change of the state.
    pub fn changed(&self) -> watch::Receiver<SessionState> {
        self.inner.liveness.watch()
    }

    /// Returns a token that is cancelled when the session is lost or closed. It is a child token: cancelling it does
    /// not end the session.
    pub fn cancelled(&self) -> CancellationToken {
        self.inner.liveness.lost().child_token()
    }

    /// Returns the time until which the session is certain to live, by the client's [`Clock`](crate::Clock). Once the
    /// session is lost, that time is in the past.
    pub fn valid_until(&self) -> BootTime {
        self.inner.liveness.deadline()
    }

    /// Returns how long the session is certain to live from now.
    pub fn remaining(&self) -> Duration {
        self.valid_until().since(self.client().router().clock.now())
    }

    /// Returns the client that opened the session.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Closes the session in the way in which [`Client::close`] closes all. Every handle of the session is lost at once.
    pub async fn close(self) -> Result<(), Error> {
        self.mark_closed();
        end_all(&[self]).await
    }

    /// Marks the session and its guards as lost.
    pub(crate) fn mark_closed(&self) {
        self.inner.keeps_guards.fetch_or(self.state() != SessionState::Lost, Ordering::SeqCst);
        self.inner.liveness.lose();
    }

    /// Keeps the session from ending in the cluster until the result is dropped.
    pub(crate) fn begin_guard(&self) -> watch::Receiver<()> {
        self.inner.guards.subscribe()
    }

    /// Like [`Session::begin_guard`], and a close also waits for that.
    pub(crate) fn begin_work(&self) -> watch::Receiver<()> {
        self.inner.work.subscribe()
    }

    /// Keeps the client from ending this session after its loss, which would unlist an instance that can still serve.
    pub(crate) fn begin_listing(&self) -> watch::Receiver<()> {
        self.inner.listings.subscribe()
    }

    pub(crate) fn note_lock_delay(&self, delay: Duration) {
        if !delay.is_zero() {
            let mut longest = self.inner.lock_delay.lock();
            *longest = delay.max(*longest);
        }
    }

    /// Ends a lost session in the cluster, even if the program keeps its guards. An outage extends sessions, so the next
    /// request for its locks would otherwise wait for another TTL. A close skips the lock delay, so this waits that long.
    pub(crate) async fn end_after_loss(self) {
        // A refusal loses a session before its deadline, and its holders need the rest of the TTL to stop.
        if self.keeps_guards() || self.refusal().is_some() {
            return;
        }
        self.inner.work.closed().await;
        self.inner.listings.closed().await;
        let (delay, session) = (*self.inner.lock_delay.lock(), self.downgrade());
        drop(self);
        tokio::time::sleep(delay).await;
        if let Some(session) = session.upgrade()
            && !session.inner.closed.swap(true, Ordering::Relaxed)
        {
            session.clean_up(CleanupJob::Close { session: session.id() });
        }
    }

    /// Ends a closed session in the cluster once it is not in use. Waits only for its work, up to the stop timeout.
    async fn end(&self) -> Result<(), Error> {
        if !self.is_in_use() {
            return self.end_now().await;
        }
        // The caller may be that work, and is then dropped.
        let ending = self.client().inner.runtime.spawn(self.clone().end_after_use());
        let _ = tokio::time::timeout(self.client().inner.defaults.stop_timeout, self.inner.work.closed()).await;
        if self.is_in_use() {
            return Ok(());
        }
        ending.await.unwrap_or(Err(Error::Closed))
    }

    fn is_in_use(&self) -> bool {
        !self.inner.work.is_closed() || self.keeps_guards() && !self.inner.guards.is_closed()
    }

    fn keeps_guards(&self) -> bool {
        self.inner.keeps_guards.load(Ordering::SeqCst)
    }

    async fn end_after_use(self) -> Result<(), Error> {
        let unused = async {
            if self.keeps_guards() {
                self.inner.guards.closed().await;
            }
            self.inner.work.closed().await;
        };
        tokio::select! {
            biased;
            () = unused => {}
            () = self.keep_alive_after_close() => {}
        }
        self.end_now().await
    }

    /// Returns only if the cluster has ended the session.
    async fn keep_alive_after_close(&self) {
        loop {
            let mut request = ShardRequest::op(Op::KeepAlive { session: self.id() });
            request.finishes = true;
            let answer = self.client().router().run(request, self.ttl() / 4).await;
            if let Ok(Response::KeptAlive(KeptAlive::Ended | KeptAlive::Unknown)) = answer.map(|reply| reply.response) {
                return;
            }
            tokio::time::sleep(self.ttl() / 8).await;
        }
    }

    /// After an error, the cleanup task goes on with this.
    async fn end_now(&self) -> Result<(), Error> {
        let outcome = self.client().raw().finish(Command::CloseSession { session: self.id() }, TIMEOUT).await;
        // Guards can keep the session from being dropped for long.
        let was_closed = self.inner.closed.swap(true, Ordering::Relaxed);
        if outcome.is_err() && !was_closed {
            self.clean_up(CleanupJob::Close { session: self.id() });
        }
        match outcome? {
            Outcome::Closing | Outcome::Done | Outcome::Ended | Outcome::UnknownSession => Ok(()),
            other => Err(Error::Malformed(format!("unexpected outcome of closing a session: {other:?}"))),
        }
    }

    pub(crate) fn downgrade(&self) -> WeakSession {
        WeakSession(Arc::downgrade(&self.inner))
    }

    pub(crate) fn liveness(&self) -> &Arc<Liveness> {
        &self.inner.liveness
    }

    pub(crate) fn requests(&self) -> &Arc<RequestIds> {
        &self.inner.requests
    }

    pub(crate) fn clean_up(&self, job: CleanupJob) {
        self.inner.client.inner.cleanup.push_for_session(job);
    }
}

/// Ends closed sessions in the cluster, each once it is not in use.
pub(crate) async fn end_all(sessions: &[Session]) -> Result<(), Error> {
    let results = join_all(sessions.iter().map(Session::end)).await;
    if sessions.iter().any(Session::is_in_use) {
        log_queue::emit(|| {
            tracing::warn!("locks are still in use after the close, and stay held until they are released")
        });
    }
    results.into_iter().collect()
}

impl Drop for SessionInner {
    fn drop(&mut self) {
        self.liveness.lose();
        self.client.router().closing.remove(self.liveness.id);
        if !self.closed.load(Ordering::Relaxed) {
            self.client.inner.cleanup.push(CleanupJob::Close { session: self.liveness.id });
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({} of {:?})", self.id(), self.client_id())
    }
}
