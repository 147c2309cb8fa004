//! Several locks at once: all of them, or none.

#![expect(clippy::result_large_err, reason = "a refusal is the outcome of the shard, like a grant")]

mod cancel;
mod coordinator;
mod error;
mod part;
mod single_flight;

use std::{fmt, future::Future, ops::Index, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{join_all, select_all};
use wardlock_protocol::{FailedMember, Key, Kind, Member, Metadata, Mode, Name, Outcome, Token, limits};

use self::part::SetRequestIds;
pub(crate) use self::single_flight::SingleFlight;
pub use self::{
    coordinator::{AcquiredLock, AcquiredSet, LockSetRequest},
    error::AcquireSetError,
    part::SetId,
};
use crate::{
    Client, Error, Session, SessionState,
    clock::BootTime,
    guard::Guard,
    lock::{
        LockError, Owner, default_timeout, to_duration, to_millis,
        window::{self, Ticket},
    },
    pool::{Claim, PooledAcquire},
    telemetry::Wait,
};

/// A [`LockError`] with the name of its lock. After a failed [`LockSet::acquire`], none of the set's locks is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetError {
    /// The lock that could not be acquired, if the error concerns a single one.
    pub name: Option<String>,
    /// The reason.
    pub why: LockError,
}

impl fmt::Display for SetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.why.describe(self.name.as_deref(), f)
    }
}

impl std::error::Error for SetError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.why)
    }
}

impl<E: Into<LockError>> From<E> for SetError {
    fn from(why: E) -> SetError {
        SetError { name: None, why: why.into() }
    }
}

/// A request for several locks at once. Its methods set the options, and [`acquire`](LockSet::acquire) sends it.
#[derive(Clone, Debug)]
#[must_use = "locks are requested by `acquire`"]
pub struct LockSet<'a> {
    owner: Owner<'a>,
    members: Vec<(String, Mode)>,
    lease: Option<Duration>,
    wait: Duration,
    timeout: Option<Duration>,
    priority: i32,
    lock_delay: Duration,
    metadata: Metadata,
}

impl Client {
    /// Prepares a request for several locks. By default they are exclusive, and the request does not wait. Either all
    /// locks are granted or none, whatever shards they are in, and sets never wait for each other in a cycle. At most
    /// [`limits::SET`] locks. The client chooses the session, as for [`Client::lock`].
    ///
    /// ```no_run
    /// # async fn example(client: wardlock_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// let guards = client.locks(["accounts/7", "accounts/9"]).shared("rates").wait(Duration::from_secs(5)).acquire().await?;
    /// println!("token for account 7: {}", guards["accounts/7"].fencing_token());
    /// guards.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn locks<'a>(&'a self, names: impl IntoIterator<Item = impl Into<String>>) -> LockSet<'a> {
        LockSet::new(Owner::Pool(self), names)
    }
}

impl Session {
    /// Like [`Client::locks`], in this session.
    pub fn locks<'a>(&'a self, names: impl IntoIterator<Item = impl Into<String>>) -> LockSet<'a> {
        LockSet::new(Owner::Session(self), names)
    }
}

impl<'a> LockSet<'a> {
    fn new(owner: Owner<'a>, names: impl IntoIterator<Item = impl Into<String>>) -> LockSet<'a> {
        LockSet {
            owner,
            members: names.into_iter().map(|name| (name.into(), Mode::Exclusive)).collect(),
            lease: None,
            wait: Duration::ZERO,
            timeout: None,
            priority: 0,
            lock_delay: Duration::ZERO,
            metadata: Metadata::new(),
        }
    }

    /// Adds a lock in exclusive mode.
    pub fn and(self, name: impl Into<String>) -> Self {
        self.with(name, Mode::Exclusive)
    }

    /// Adds a lock in shared mode.
    pub fn shared(self, name: impl Into<String>) -> Self {
        self.with(name, Mode::Shared)
    }

    /// Adds one of the `permits` permits of a semaphore.
    pub fn permits(self, name: impl Into<String>, permits: u32) -> Self {
        self.with(name, Mode::Semaphore { permits })
    }

    /// Adds a lock in the given mode.
    pub fn with(mut self, name: impl Into<String>, mode: Mode) -> Self {
        self.members.push((name.into(), mode));
        self
    }

    /// Gives each grant a lease of its own, at least 100 ms.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Waits up to `wait` until all locks are free.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets how long after the end of the wait the request may still take, like [`Lock::timeout`](crate::Lock::timeout).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the priority: waiters with a higher one are served first. The default is 0.
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// Keeps each lock unavailable for `delay` if it is lost rather than released.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Adds an entry to the grants' metadata. Waiters can see it.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Requests all locks, and waits as long as [`LockSet::wait`] allows. If the future is dropped, the client releases
    /// the locks that it already has in the background.
    pub async fn acquire(self) -> Result<Guards, SetError> {
        let members = self.sorted_members()?;
        for (name, mode) in self.members.iter().filter(|_| !self.wait.is_zero()) {
            self.owner.check_not_own(Kind::Lock, name, *mode).map_err(|why| why.with_name(name))?;
        }
        let timeout = self.timeout.unwrap_or(default_timeout(self.wait));
        let wait = Wait::begin(members.first().map_or("", |first| first.key.name.as_str()));
        let result = match (window::admit(self.owner.client().router(), self.wait).await, self.owner) {
            (Err(refusal), _) => Err(refusal.into()),
            (Ok(()), Owner::Session(session)) => self.acquire_in(session, None, members, self.wait, timeout).await,
            (Ok(()), Owner::Pool(client)) => Box::pin(self.acquire_in_pool(client, members, timeout)).await,
        };
        wait.end(result.is_ok());
        result.map_err(|error| SetError { why: self.owner.client().router().closing.explain(error.why), ..error })
    }

    fn sorted_members(&self) -> Result<Vec<Member>, SetError> {
        let mut members = Vec::new();
        for (name, mode) in &self.members {
            let key = Key::lock(Name::new(name).map_err(|why| LockError::from(why).with_name(name))?);
            members.push(Member { key, mode: *mode });
        }
        members.sort_by(|a, b| a.key.cmp(&b.key));
        if let Some(twice) = members.windows(2).find(|pair| pair[0].key == pair[1].key) {
            let why = Error::Malformed("the set names this lock twice".to_owned());
            return Err(SetError { name: Some(twice[0].key.name.to_string()), why: why.into() });
        }
        if !(1..=limits::SET).contains(&members.len()) {
            return Err(Error::Malformed(format!("a set has 1 to {} locks", limits::SET)).into());
        }
        Ok(members)
    }

    async fn acquire_in_pool(
        &self,
        client: &Client,
        members: Vec<Member>,
        timeout: Duration,
    ) -> Result<Guards, SetError> {
        let keys = members.iter().map(|member| member.key.clone()).collect();
        let mut pooled = PooledAcquire::begin(client, keys, None, self.priority, self.wait, timeout).await?;
        loop {
            let session = pooled.session().await?;
            let (wait, timeout) = pooled.time_left();
            match self.acquire_in(&session, Some(&pooled.claim), members.clone(), wait, timeout).await {
                Err(error) if pooled.retries_after(&error.why) => {}
                Err(error) => return Err(SetError { why: pooled.failed(error.why), ..error }),
                granted => return granted.inspect(|_| pooled.granted()),
            }
        }
    }

    async fn acquire_in(
        &self,
        session: &Session,
        claim: Option<&Arc<Claim>>,
        members: Vec<Member>,
        wait: Duration,
        timeout: Duration,
    ) -> Result<Guards, SetError> {
        if session.state() == SessionState::Lost {
            return Err(LockError::SessionLost.into());
        }
        let mut ticket = Ticket::take(session.client().router(), wait.saturating_add(timeout)).await?;
        let (wait, timeout) = ticket.time_left(wait, timeout);
        session.note_lock_delay(self.lock_delay);
        let request = LockSetRequest {
            session: session.id(),
            members,
            lease: self.lease.map(to_millis),
            wait,
            priority: self.priority,
            lock_delay: to_millis(self.lock_delay),
            metadata: self.metadata.clone(),
        };
        let ids = SetRequestIds::Native(session.requests().clone(), claim.cloned());
        let acquiring = pin!(session.client().acquire_all(&request, &ids, Some(timeout)));
        let acquired = tokio::select! {
            biased;
            () = session.liveness().lost().cancelled() => Err(LockError::SessionLost.into()),
            acquired = ticket.run(acquiring) => acquired.map_err(|why| refused(session, why)),
            () = tokio::time::sleep(wait.saturating_add(timeout)) => Err(Error::OutcomeUnknown.into()),
        };
        let waited = |set: &AcquiredSet| set.locks.iter().map(|lock| to_duration(lock.grant.waited)).max();
        ticket.end(wait, acquired.as_ref().map(|set| waited(set).unwrap_or_default()).map_err(|error| &error.why));
        let acquired = acquired?;
        let guard = |AcquiredLock { key, grant, until }| {
            let claim = claim.map(|claim| claim.only(&key));
            Guard::new(session.clone(), key, grant, until, claim)
        };
        let guards = Guards { guards: acquired.locks.into_iter().map(guard).collect() };
        // If the answer took longer than the lease, dropping the guards releases the rest.
        match guards.guards.iter().find(|guard| !guard.is_held()) {
            None => Ok(guards),
            Some(lost) => Err(SetError { name: Some(lost.name().to_owned()), why: lost.why_lost() }),
        }
    }
}

fn refused(session: &Session, why: AcquireSetError) -> SetError {
    match why {
        AcquireSetError::Refused(Outcome::Hindered(FailedMember { key, why })) => {
            SetError { name: Some(key.name.to_string()), why: refusal(session, why.into()) }
        }
        AcquireSetError::Refused(outcome) => refusal(session, outcome).into(),
        AcquireSetError::Call(error) => error.into(),
        AcquireSetError::Gone => LockError::Expired.into(),
    }
}

fn refusal(session: &Session, outcome: Outcome) -> LockError {
    match outcome {
        Outcome::AlreadyHeld(grant) => LockError::AlreadyHeld(Box::new(grant)),
        other => session.refused(other),
    }
}

/// Several held locks, in the order of their names. Dropping them releases the locks in the background.
#[derive(Debug)]
#[must_use = "guards that are dropped release their locks"]
pub struct Guards {
    guards: Vec<Guard>,
}

impl Guards {
    /// Returns the guard of each lock.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Guard> {
        self.guards.iter()
    }

    /// Returns the guard of the lock `name`.
    pub fn get(&self, name: &str) -> Option<&Guard> {
        let index = self.guards.binary_search_by(|guard| guard.name().cmp(name)).ok()?;
        self.guards.get(index)
    }

    /// Returns the name and the fencing token of each lock.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = (&str, Token)> {
        self.guards.iter().map(|guard| (guard.name(), guard.fencing_token()))
    }

    /// Returns the time until which no other session can hold any of the locks, by the client's [`Clock`](crate::Clock).
    /// Once one of them is lost, that time is in the past.
    pub fn valid_until(&self) -> BootTime {
        self.guards.iter().map(Guard::valid_until).min().unwrap_or(BootTime(Duration::ZERO))
    }

    /// Returns how long all locks are certain to be held from now, or zero once one is lost.
    pub fn remaining(&self) -> Duration {
        self.guards.iter().map(Guard::remaining).min().unwrap_or_default()
    }

    /// Returns whether all locks are certain to be held now.
    pub fn is_held(&self) -> bool {
        self.guards.iter().all(Guard::is_held)
    }

    /// Completes when one of the locks is lost or released, before a server can grant it again. Does not borrow the
    /// guards.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + 'static {
        let any = select_all(self.guards.iter().map(|guard| Box::pin(guard.lost())));
        async move {
            any.await;
        }
    }

    /// Extends all leases to `lease` from now; `None` keeps their current length.
    pub async fn renew(&self, lease: impl Into<Option<Duration>>) -> Result<(), SetError> {
        let lease = lease.into();
        let renewed = join_all(self.guards.iter().map(|guard| guard.renew(lease))).await;
        self.first_error(renewed)
    }

    /// Releases all locks. The error names the first lock whose release has an unknown result, or else the first that
    /// was already lost. The other locks are released in any case.
    pub async fn release(self) -> Result<(), SetError> {
        let names: Vec<String> = self.guards.iter().map(|guard| guard.name().to_owned()).collect();
        let released = join_all(self.guards.into_iter().map(Guard::release)).await;
        first_error(names.iter().map(String::as_str), released)
    }

    fn first_error(&self, results: Vec<Result<(), LockError>>) -> Result<(), SetError> {
        first_error(self.guards.iter().map(Guard::name), results)
    }
}

fn first_error<'a>(names: impl Iterator<Item = &'a str>, results: Vec<Result<(), LockError>>) -> Result<(), SetError> {
    let failed = names.zip(results).filter_map(|(name, result)| Some((name.to_owned(), result.err()?)));
    let unknown = |why: &LockError| matches!(why, LockError::Call(_));
    let worst = failed.reduce(|first, next| if unknown(&next.1) && !unknown(&first.1) { next } else { first });
    worst.map_or(Ok(()), |(name, why)| Err(SetError { name: Some(name), why }))
}

impl IntoIterator for Guards {
    type Item = Guard;
    type IntoIter = std::vec::IntoIter<Guard>;

    /// Takes the guards apart, so that each lock can be released by itself.
    fn into_iter(self) -> Self::IntoIter {
        self.guards.into_iter()
    }
}

impl Index<&str> for Guards {
    type Output = Guard;

    /// Returns the guard of the lock `name`. Panics if the set has no such lock.
    fn index(&self, name: &str) -> &Guard {
        self.get(name).unwrap_or_else(|| panic!("the set has no lock {name:?}"))
    }
}
