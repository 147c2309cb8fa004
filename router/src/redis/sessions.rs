//! The sessions in which a gateway holds the locks of its Redis clients.
//!
//! A Redis lock outlives its connection and its gateway, but a grant ends with its session. So the sessions have the
//! longest TTL and are never closed, and before a lease starts, its session is made to last at least as long. For locks
//! without an expiry, the gateway also sends keep-alives as long as it runs.
//!
//! A session obeys only the identity that opened it, so each identity has its own. It gets another one when those that
//! it has are full.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use wardlock_protocol::{ClientInfo, Command, Metadata, Millis, Name, Outcome, RequestId, SessionId, limits};
use wardlock_wire::KeptAlive;

use crate::{
    api::{Api, Backend, Code, Problem, call::TIMEOUT, outcome},
    random,
};

/// The TTL of the sessions, and so the longest expiry.
pub(super) const SESSION_TTL: Millis = limits::SESSION_TTL_MAX;
const TTL: Duration = Duration::from_millis(SESSION_TTL.0);
const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(600);
/// The client id of the sessions, which lists show as the holder.
const CLIENT_ID: &str = "redis";

/// The sessions of all identities. Without access control there is one identity, `None`.
pub(super) struct Sessions<B>(Mutex<random::Map<Option<Name>, Arc<Pool<B>>>>);

/// The sessions of one identity. The first one takes new locks.
type Pool<B> = tokio::sync::Mutex<Vec<Arc<Session<B>>>>;

pub(super) struct Session<B> {
    pub(super) id: SessionId,
    state: Mutex<State<B>>,
}

struct State<B> {
    /// The latest user, whose token is the most likely to be valid for a keep-alive.
    caller: Api<B>,
    /// The time at which the last confirmed keep-alive was sent.
    alive_at: Instant,
    last_seq: u64,
    in_flight: BTreeSet<u64>,
}

/// A numbered request. Once it is dropped, the next request tells the shard to refuse late copies of it.
pub(super) struct Request<'a, B> {
    session: &'a Session<B>,
    seq: u64,
    low: u64,
}

impl<B: Backend> Sessions<B> {
    pub(super) fn new() -> Sessions<B> {
        Sessions(Mutex::default())
    }

    /// A session of the caller that is not among `tried`. Opens one if there is none. Later calls try it first.
    pub(super) async fn pick(
        &self,
        caller: &Api<B>,
        tried: &[SessionId],
        deadline: Instant,
    ) -> Result<Arc<Session<B>>, Problem> {
        let identity = match caller.may_have_policy() {
            true => Box::pin(caller.introduction(deadline - Instant::now())).await?.identity,
            false => None,
        };
        let pool = Arc::clone(lock(&self.0).entry(identity).or_default());
        let mut pool = timeout_at(deadline, pool.lock()).await.map_err(|_| no_session())?;
        if let Some(at) = pool.iter().position(|session| !tried.contains(&session.id)) {
            pool.rotate_left(at);
            pool[0].state().caller = caller.clone();
            return Ok(Arc::clone(&pool[0]));
        }
        let (id, alive_at) = (caller.backend().new_session_id(), Instant::now());
        let holder = ClientInfo { client_id: CLIENT_ID.to_owned(), ttl: SESSION_TTL, metadata: Metadata::new() };
        match caller.backend().write(Command::OpenSession { session: id, holder }, deadline - alive_at).await {
            Ok(Outcome::Opened { .. }) => {}
            Ok(other) => return Err(outcome::refusal(other)),
            Err(crate::Error::OutcomeUnknown) => return Err(no_session()),
            Err(error) => return Err(error.into()),
        }
        let (caller, in_flight) = (caller.clone(), BTreeSet::new());
        let state = Mutex::new(State { caller, alive_at, last_seq: 0, in_flight });
        pool.insert(0, Arc::new(Session { id, state }));
        Ok(Arc::clone(&pool[0]))
    }

    /// Sends keep-alives, and forgets the sessions that have ended. Never returns.
    pub(super) async fn keep_all_alive(&self) {
        loop {
            tokio::time::sleep(KEEP_ALIVE_PERIOD).await;
            let pools: Vec<_> = lock(&self.0).values().cloned().collect();
            let pools = stream::iter(pools).for_each_concurrent(64, |pool| async move {
                let sessions = pool.lock().await.clone();
                for session in sessions {
                    let caller = session.state().caller.clone();
                    let is_alive = session.cover(&caller, SESSION_TTL, TIMEOUT).await.unwrap_or_else(|problem| {
                        tracing::warn!("a keep-alive for Redis locks failed: {}", problem.detail());
                        session.state().alive_at.elapsed() < TTL
                    });
                    if !is_alive {
                        pool.lock().await.retain(|other| other.id != session.id);
                    }
                }
            });
            pools.await;
            let is_unused = |pool: &Pool<B>| pool.try_lock().is_ok_and(|sessions| sessions.is_empty());
            lock(&self.0).retain(|_, pool| Arc::strong_count(pool) > 1 || !is_unused(pool));
        }
    }
}

impl<B: Backend> Session<B> {
    /// Makes the session last for `lease` from now. Returns false if it has ended.
    pub(super) async fn cover(&self, caller: &Api<B>, lease: Millis, timeout: Duration) -> Result<bool, Problem> {
        let now = Instant::now();
        // The other half of the TTL is a margin, because this clock stops while the machine is suspended.
        if now - self.state().alive_at + Duration::from_millis(lease.0) < TTL / 2 {
            return Ok(true);
        }
        let is_alive = caller.backend().keep_alive(self.id, timeout).await? == KeptAlive::Alive;
        if is_alive {
            self.state().alive_at = now;
        }
        Ok(is_alive)
    }

    pub(super) fn begin_request(&self) -> Request<'_, B> {
        let mut state = self.state();
        state.last_seq += 1;
        let seq = state.last_seq;
        state.in_flight.insert(seq);
        Request { session: self, seq, low: state.in_flight.first().copied().unwrap_or(seq) }
    }

    fn state(&self) -> MutexGuard<'_, State<B>> {
        lock(&self.state)
    }
}

impl<B> Request<'_, B> {
    pub(super) fn id(&self) -> RequestId {
        RequestId::Native { seq: self.seq, low: self.low }
    }
}

impl<B> Drop for Request<'_, B> {
    fn drop(&mut self) {
        lock(&self.session.state).in_flight.remove(&self.seq);
    }
}

pub(super) fn no_session() -> Problem {
    Code::Unavailable.because("no session could be opened in time; nothing was changed")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
