//! The sessions in which a client takes locks for callers that name none.
//!
//! A session can hold or wait for a name only once: its second request would replace the first, or fail. So each acquire
//! first [claims](Claim) its names in a slot of the pool, and then uses the session of that slot. The cluster sees
//! two tasks of one process as two rivals, and queues them like any others.
//!
//! # Promises
//! 1. A slot has a name for one acquire at a time, from before the request is sent until its release or its cancel has
//!    been answered.
//! 2. At most [`queue::IN_FLIGHT`] waits of one name and priority are unanswered, and as many tries. Further ones [queue]
//!    here, by priority and then by arrival. Guards do not count.
//! 3. A slot opens its session at first use, and replaces it when it is lost. A session that has not been used for a
//!    whole TTL is closed.
//! 4. A slot has one lock of each hierarchy at a time, because the locks of one session do not wait for each other there.

pub(crate) mod queue;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use wardlock_protocol::{Key, Mode, Name, hierarchy_root, limits};

use self::queue::{QueueId, Queues, Turn};
use crate::{
    Client, Error, LockError, OpenError, Session, SessionBuilder, SessionState, lock::unsent::Unsent,
    routing::request::FOREVER,
};

/// The number of names at which a slot takes no further acquire. A shard then remembers the outcomes of all requests that
/// the session has in flight.
const NAMES_PER_SLOT: usize = limits::ANSWERS_PER_SESSION / 2;
const _: () = assert!(NAMES_PER_SLOT + limits::SET <= limits::GRANTS_PER_SESSION);

/// The result of opening a slot's session, once there is one.
type Opening = watch::Sender<Option<Result<Session, OpenError>>>;

/// The pool of one client.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    state: Mutex<State>,
    queues: Arc<Queues>,
}

#[derive(Debug, Default)]
struct State {
    slots: Vec<Slot>,
    /// The slots that use each name.
    names: BTreeMap<Key, SlotSet>,
    full: SlotSet,
}

/// One bit for each slot, so that finding a free one among thousands is cheap.
#[derive(Debug, Default)]
struct SlotSet(Vec<u64>);

#[derive(Debug, Default)]
struct Slot {
    /// The number of names in use.
    names: usize,
    /// Whether a claim has ended since the session's task last looked.
    was_used: bool,
    /// The session's task owns it. The session refers to the client, which owns the pool.
    opening: Weak<Opening>,
}

/// Names that are in use in one slot until this is dropped. Requests, guards and cleanup jobs hold it (promise 1).
#[derive(Debug)]
pub(crate) struct Claim {
    names: Vec<Arc<ClaimedName>>,
    /// Kept until the grant, or else with the names, so that cancelled acquires cannot pile up sessions in an outage.
    turns: Mutex<Vec<Turn>>,
}

#[derive(Debug)]
struct ClaimedName {
    pool: Arc<Pool>,
    slot: usize,
    key: Key,
}

/// An acquire that has its slot.
pub(crate) struct PooledAcquire<'a> {
    client: &'a Client,
    slot: usize,
    pub(crate) claim: Arc<Claim>,
    /// `None` for a set.
    mode: Option<Mode>,
    began: Instant,
    /// The end of the wait; `None` if the acquire only tries.
    until: Option<Instant>,
    /// The time at which the acquire returns, with or without an answer.
    deadline: Instant,
    has_retried: bool,
}

impl<'a> PooledAcquire<'a> {
    /// Waits for the acquire's turn, and claims the names, which are sorted.
    pub(crate) async fn begin(
        client: &'a Client,
        mut keys: Vec<Key>,
        mode: Option<Mode>,
        priority: i32,
        wait: Duration,
        timeout: Duration,
    ) -> Result<Self, LockError> {
        client.router().closing.check()?;
        let began = Instant::now();
        let (pool, end, timeout) = (client.pool(), began + wait.min(FOREVER), timeout.min(FOREVER));
        let (until, deadline) = ((!wait.is_zero()).then_some(end), end + timeout);
        let queued = async {
            if until.is_some()
                && let Ok(turns) = timeout_at(end, pool.queues.turns(&keys, QueueId::Waits, priority)).await
            {
                return Ok(turns);
            }
            // A wait that ends here still tries, because those ahead of it may merely be in flight. A request just
            // before the deadline could only make the outcome unknown.
            match timeout_at(deadline - timeout / 4, pool.queues.turns(&keys, QueueId::Tries, priority)).await {
                Ok(turns) => match mode.and_then(|mode| turns[0].shared_refusal(mode)) {
                    Some(by) => Err(if until.is_some() { LockError::WaitTimeout(by) } else { LockError::Held(by) }),
                    None => Ok(turns),
                },
                Err(_) => Err(Error::unavailable("earlier requests for the lock have no answer yet").into()),
            }
        };
        let unsent = Unsent::new(client.router(), began, || pool.queues.is_stalled(&keys));
        let turns = tokio::select! {
            biased;
            turns = queued => turns,
            () = client.router().closing.closed() => Err(Error::Closed.into()),
        };
        let turns = Mutex::new(unsent.end(turns)?);
        // Promise 4. A root has no queue, or the waiters of one name would hold up those of all others.
        if let Some(Mode::Tree(_)) = mode {
            keys.extend(root_above(&keys[0]));
        }
        let slot = pool.state.lock().enter(&keys);
        let names = keys.into_iter().map(|key| Arc::new(ClaimedName { pool: Arc::clone(pool), slot, key })).collect();
        let claim = Arc::new(Claim { names, turns });
        Ok(PooledAcquire { client, slot, claim, mode, began, until, deadline, has_retried: false })
    }

    /// Returns the session of the slot.
    pub(crate) async fn session(&self) -> Result<Session, LockError> {
        let unsent = Unsent::new(self.client.router(), self.began, || true);
        unsent.end(self.open_session().await)
    }

    async fn open_session(&self) -> Result<Session, LockError> {
        let mut opening = self.client.pool().open(self.client, self.slot);
        let opened = timeout_at(self.deadline, opening.wait_for(Option::is_some)).await;
        let opened = opened.map_err(|_| self.no_session())?.ok().and_then(|opened| opened.clone());
        // The task ends without a result only with its runtime.
        opened.ok_or(Error::Closed)?.map_err(|error| match error {
            OpenError::Limit(limit) => LockError::Limit(limit),
            // The session may exist, but it holds no lock.
            OpenError::TooSlow | OpenError::Call(Error::OutcomeUnknown) => self.no_session().into(),
            OpenError::Call(error) => error.into(),
        })
    }

    fn no_session(&self) -> Error {
        let (router, why) = (self.client.router(), "no session could be opened in time");
        match router.routes().map().nodes.keys().find_map(|node| router.dialer.rejection(*node)) {
            None => Error::unavailable(why),
            rejection => Error::not_connected(why, rejection),
        }
    }

    /// Returns the rest of the wait, and of the timeout after it.
    pub(crate) fn time_left(&self) -> (Duration, Duration) {
        let now = Instant::now();
        let until = self.until.map_or(now, |until| until.max(now));
        (until - now, self.deadline.saturating_duration_since(until))
    }

    /// Lets the next acquire have its turn.
    pub(crate) fn granted(&self) {
        self.claim.turns.lock().clear();
    }

    /// Returns the error for the caller. A wait that was over before it was sent has only tried.
    pub(crate) fn failed(&self, error: LockError) -> LockError {
        let by = match error {
            LockError::Held(by) => by,
            // The caller cannot see the request's session, and the client cancels the request, so nothing is in doubt.
            LockError::Call(Error::OutcomeUnknown) => {
                return Error::unavailable("the cluster has not answered in time, so the request is cancelled").into();
            }
            other => return other,
        };
        if let Some(mode) = self.mode {
            self.claim.turns.lock()[0].share_refusal(mode, &by);
        }
        if self.until.is_some() { LockError::WaitTimeout(by) } else { LockError::Held(by) }
    }

    /// Returns whether to send a new request. The caller has not chosen a lost session, and has had no lock in it. Only
    /// the cluster cancels a request of the pool, when the client has been disconnected for too long.
    pub(crate) fn retries_after(&mut self, error: &LockError) -> bool {
        let has_time = self.until.is_some_and(|until| Instant::now() < until);
        matches!(error, LockError::SessionLost | LockError::Cancelled)
            && (!std::mem::replace(&mut self.has_retried, true) || has_time)
    }
}

impl Drop for PooledAcquire<'_> {
    fn drop(&mut self) {
        // Turns that are left go on with the cancel of the request, if there is one.
        self.claim.turns.lock().iter_mut().for_each(Turn::abandon);
    }
}

/// Returns the root of a lock's hierarchy, unless the lock is that root.
fn root_above(key: &Key) -> Option<Key> {
    Name::new(hierarchy_root(key.name.as_str())).ok().filter(|root| *root != key.name).map(Key::lock)
}

impl Pool {
    /// Returns the opening of a slot's session. All acquires share it, and none of them can interrupt it.
    fn open(self: &Arc<Pool>, client: &Client, slot: usize) -> watch::Receiver<Option<Result<Session, OpenError>>> {
        let is_usable = |opening: &Arc<Opening>| match &*opening.borrow() {
            None => true,
            Some(opened) => opened.as_ref().is_ok_and(|session| session.state() != SessionState::Lost),
        };
        let mut state = self.state.lock();
        if let Some(opening) = state.slots[slot].opening.upgrade().filter(is_usable) {
            return opening.subscribe();
        }
        let (opening, receiver) = watch::channel(None);
        let opening = Arc::new(opening);
        state.slots[slot].opening = Arc::downgrade(&opening);
        drop(state);
        client.inner.runtime.spawn(Arc::clone(self).keep_session(slot, client.session(client.client_id()), opening));
        receiver
    }

    /// Opens a session, and keeps it until it is lost or idle.
    async fn keep_session(self: Arc<Pool>, slot: usize, builder: SessionBuilder, opening: Arc<Opening>) {
        let opened = builder.open().await;
        opening.send_replace(Some(opened.clone()));
        let Ok(session) = opened else { return };
        let idle = async {
            loop {
                sleep(session.ttl()).await;
                if self.retire_if_idle(slot) {
                    return;
                }
            }
        };
        session.liveness().lost().run_until_cancelled(idle).await;
    }

    fn retire_if_idle(&self, slot: usize) -> bool {
        let mut state = self.state.lock();
        let slot = &mut state.slots[slot];
        let is_idle = !std::mem::take(&mut slot.was_used) && slot.names == 0;
        if is_idle {
            slot.opening = Weak::new();
        }
        is_idle
    }
}

impl State {
    /// Enters the names in the first slot that has room and uses none of them, so that later slots become idle.
    fn enter(&mut self, keys: &[Key]) -> usize {
        let using: Vec<&SlotSet> = keys.iter().filter_map(|key| self.names.get(key)).collect();
        let mut slot = 0;
        for word in 0.. {
            let taken = using.iter().fold(self.full.word(word), |taken, slots| taken | slots.word(word));
            slot += taken.trailing_ones() as usize;
            if taken != u64::MAX {
                break;
            }
        }
        if slot == self.slots.len() {
            self.slots.push(Slot::default());
        }
        for key in keys {
            self.names.entry(key.clone()).or_default().insert(slot);
        }
        self.slots[slot].names += keys.len();
        if self.slots[slot].names >= NAMES_PER_SLOT {
            self.full.insert(slot);
        }
        slot
    }

    fn leave(&mut self, slot: usize, key: &Key) {
        self.slots[slot].was_used = true;
        self.slots[slot].names -= 1;
        if self.slots[slot].names < NAMES_PER_SLOT {
            self.full.remove(slot);
        }
        if let Some(slots) = self.names.get_mut(key) {
            slots.remove(slot);
            if slots.0.iter().all(|word| *word == 0) {
                self.names.remove(key);
            }
        }
    }
}

impl SlotSet {
    fn word(&self, index: usize) -> u64 {
        self.0.get(index).copied().unwrap_or(0)
    }

    fn insert(&mut self, slot: usize) {
        self.0.resize(self.0.len().max(slot / 64 + 1), 0);
        self.0[slot / 64] |= 1 << (slot % 64);
    }

    fn remove(&mut self, slot: usize) {
        if let Some(word) = self.0.get_mut(slot / 64) {
            *word &= !(1 << (slot % 64));
        }
    }
}

impl Claim {
    /// Returns a claim of one of the names, for a guard that can outlive the others of its set.
    pub(crate) fn only(&self, key: &Key) -> Arc<Claim> {
        let names = self.names.iter().filter(|name| name.key == *key).cloned().collect();
        Arc::new(Claim { names, turns: Mutex::default() })
    }
}

impl Drop for ClaimedName {
    fn drop(&mut self) {
        self.pool.state.lock().leave(self.slot, &self.key);
    }
}
