//! The sessions in which a client takes locks for callers that name none.
//!
//! A session can hold or wait for a name only once: its second request would replace the first, or fail. So each acquire
//! first [claims](Claim) its names in a slot of the pool, and then uses the session of that slot. The cluster sees
//! two tasks of one process as two rivals, and queues them like any others.
//!
//! # Promises
//! 1. A slot has a name for one acquire at a time, from before the request is sent until its release or its cancel has
//!    been answered.
//! 2. Acquires that find their name in every slot wait here, and get a slot in the order of their arrival.
//! 3. A slot opens its session at first use, and replaces it when it is lost. A session that has not been used for a
//!    whole TTL is closed.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout_at},
};
use wardlock_protocol::{Blocked, Key};

use crate::{Client, Error, LockError, OpenError, Session, SessionBuilder, SessionState, routing::request::FOREVER};

/// The maximum number of sessions, and so of acquires of one name that the cluster knows of.
pub(crate) const SLOTS: usize = 16;

/// The result of opening a slot's session, once there is one.
type Opening = watch::Sender<Option<Result<Session, OpenError>>>;

/// The pool of one client.
#[derive(Debug, Default)]
pub(crate) struct Pool(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    slots: [Slot; SLOTS],
    waiting: VecDeque<Waiter>,
}

#[derive(Debug, Default)]
struct Slot {
    /// The names in use, each with the number of claims that refer to it.
    names: BTreeMap<Key, usize>,
    /// Whether a claim has ended since the session's task last looked.
    was_used: bool,
    /// The session's task owns it. The session refers to the client, which owns the pool.
    opening: Weak<Opening>,
}

#[derive(Debug)]
struct Waiter {
    keys: Vec<Key>,
    placed: oneshot::Sender<Claim>,
}

/// Names that are in use in one slot until this is dropped. Requests, guards and cleanup jobs hold it (promise 1).
#[derive(Debug)]
pub(crate) struct Claim {
    pool: Arc<Pool>,
    slot: usize,
    keys: Vec<Key>,
}

/// An acquire that has its slot.
pub(crate) struct PooledAcquire<'a> {
    client: &'a Client,
    pub(crate) claim: Arc<Claim>,
    /// The end of the wait; `None` if the acquire only tries.
    until: Option<Instant>,
    has_retried: bool,
}

impl<'a> PooledAcquire<'a> {
    /// Claims the names. If they are in use in every slot, the time until one is free counts towards `wait`.
    pub(crate) async fn begin(client: &'a Client, keys: Vec<Key>, wait: Duration) -> Result<Self, LockError> {
        client.router().closing.check()?;
        let until = (!wait.is_zero()).then(|| Instant::now() + wait.min(FOREVER));
        let claim = match client.pool().claim(keys) {
            Ok(claim) => claim,
            Err(placed) => {
                let blocked =
                    || Blocked { holders: Vec::new(), holder_count: 0, waiters: SLOTS as u32, lock_delay_until: None };
                let until = until.ok_or_else(|| LockError::Held(blocked()))?;
                tokio::select! {
                    biased;
                    () = client.router().closing.closed() => return Err(Error::Closed.into()),
                    placed = timeout_at(until, placed) => {
                        placed.ok().and_then(Result::ok).ok_or_else(|| LockError::WaitTimeout(blocked()))?
                    }
                }
            }
        };
        Ok(PooledAcquire { client, claim: Arc::new(claim), until, has_retried: false })
    }

    /// Returns the session of the slot.
    pub(crate) async fn session(&self) -> Result<Session, LockError> {
        let mut opening = self.claim.pool.open(self.client, self.claim.slot);
        let opened = opening.wait_for(Option::is_some).await.ok().and_then(|opened| opened.clone());
        // The task ends without a result only with its runtime.
        opened.ok_or(Error::Closed)?.map_err(|error| match error {
            OpenError::Limit(limit) => LockError::Limit(limit),
            // The session may exist, but it holds no lock.
            OpenError::TooSlow | OpenError::Call(Error::OutcomeUnknown) => {
                Error::unavailable("no session could be opened in time").into()
            }
            OpenError::Call(error) => error.into(),
        })
    }

    /// Returns the rest of the wait. A wait never becomes a mere try, which would fail with another error.
    pub(crate) fn wait(&self) -> Duration {
        let left = |until: Instant| until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        self.until.map_or(Duration::ZERO, left)
    }

    /// Returns whether to try again in a new session. The caller has not chosen the lost one, and has had no lock in it.
    pub(crate) fn retries_after(&mut self, error: &LockError) -> bool {
        let has_time = self.until.is_some_and(|until| Instant::now() < until);
        *error == LockError::SessionLost && (!std::mem::replace(&mut self.has_retried, true) || has_time)
    }
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Claims the names in the first slot that uses none of them, so that later slots become idle. Without such a slot,
    /// returns a place in the queue.
    fn claim(self: &Arc<Pool>, keys: Vec<Key>) -> Result<Claim, oneshot::Receiver<Claim>> {
        let mut state = self.lock();
        if let Some(slot) = state.slots.iter().position(|slot| slot.is_free_for(&keys)) {
            return Ok(self.enter(&mut state, slot, keys));
        }
        let (placed, receiver) = oneshot::channel();
        state.waiting.retain(|waiter| !waiter.placed.is_closed());
        state.waiting.push_back(Waiter { keys, placed });
        Err(receiver)
    }

    fn enter(self: &Arc<Pool>, state: &mut State, slot: usize, keys: Vec<Key>) -> Claim {
        for key in &keys {
            *state.slots[slot].names.entry(key.clone()).or_default() += 1;
        }
        Claim { pool: Arc::clone(self), slot, keys }
    }

    /// Returns the opening of a slot's session. All acquires share it, and none of them can interrupt it.
    fn open(self: &Arc<Pool>, client: &Client, slot: usize) -> watch::Receiver<Option<Result<Session, OpenError>>> {
        let is_usable = |opening: &Arc<Opening>| match &*opening.borrow() {
            None => true,
            Some(opened) => opened.as_ref().is_ok_and(|session| session.state() != SessionState::Lost),
        };
        let mut state = self.lock();
        if let Some(opening) = state.slots[slot].opening.upgrade().filter(is_usable) {
            return opening.subscribe();
        }
        let (opening, receiver) = watch::channel(None);
        let opening = Arc::new(opening);
        state.slots[slot].opening = Arc::downgrade(&opening);
        drop(state);
        tokio::spawn(Arc::clone(self).keep_session(slot, client.session(client.client_id()), opening));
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
        let mut state = self.lock();
        let slot = &mut state.slots[slot];
        let is_idle = !std::mem::take(&mut slot.was_used) && slot.names.is_empty();
        if is_idle {
            slot.opening = Weak::new();
        }
        is_idle
    }
}

impl Slot {
    fn is_free_for(&self, keys: &[Key]) -> bool {
        keys.iter().all(|key| !self.names.contains_key(key))
    }

    fn leave(&mut self, keys: &[Key]) {
        self.was_used = true;
        for key in keys {
            match self.names.get_mut(key) {
                Some(claims) if *claims > 1 => *claims -= 1,
                _ => _ = self.names.remove(key),
            }
        }
    }
}

impl Claim {
    /// Returns a claim of one of the names, for a guard that can outlive the others of its set.
    pub(crate) fn only(&self, key: &Key) -> Arc<Claim> {
        let claim = self.pool.enter(&mut self.pool.lock(), self.slot, vec![key.clone()]);
        Arc::new(claim)
    }
}

impl Drop for Claim {
    /// Hands the slot over here, so that no later acquire can overtake a waiting one (promise 2).
    fn drop(&mut self) {
        let (mut state, mut handed_over) = (self.pool.lock(), Vec::new());
        state.slots[self.slot].leave(&self.keys);
        for waiter in std::mem::take(&mut state.waiting).into_iter().filter(|waiter| !waiter.placed.is_closed()) {
            if state.slots[self.slot].is_free_for(&waiter.keys) {
                handed_over.push((waiter.placed, self.pool.enter(&mut state, self.slot, waiter.keys)));
            } else {
                state.waiting.push_back(waiter);
            }
        }
        // A claim whose waiter has just gone is dropped, which takes the lock again.
        drop(state);
        for (placed, claim) in handed_over {
            let _ = placed.send(claim);
        }
    }
}
