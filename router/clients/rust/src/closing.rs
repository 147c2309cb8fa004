//! Closing a client.
//!
//! The order matters. New calls are refused first, then all guards are marked lost, and a session ends only when its
//! guards are gone. So the program has stopped before another client can get its locks.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use wardlock_protocol::SessionId;

use crate::{
    Client, Error, LockError, Session,
    routing::ShardRouter,
    session::{WeakSession, end_all},
};

/// Knows whether a client is closed, and the sessions that closing must end.
#[derive(Default)]
pub(crate) struct Closing {
    /// Every call reads this, and asking the token would take a lock.
    is_closed: AtomicBool,
    closed: CancellationToken,
    sessions: Mutex<BTreeMap<SessionId, WeakSession>>,
}

impl Client {
    /// Marks all guards and sessions of this client as lost. It then waits until the work of
    /// [`Lock::run`](crate::Lock::run), [`Election::lead`](crate::Election::lead) and [`Client::job`] is dropped, up to
    /// the [stop timeout](Client::with_stop_timeout), and ends the sessions.
    ///
    /// It gives away no lock or leadership that is in use. Each stays held in the background until its guard is released
    /// or dropped. If the process ends first, it expires with its session.
    ///
    /// Waiting acquires, watches, caches and all later calls fail with [`Error::Closed`]. Any other call in flight can
    /// still get its answer, but is not retried. This applies to every client that shares these connections: the clones,
    /// and those from methods such as [`Client::with_token`]. Closing again does no harm.
    ///
    /// After an error the client goes on ending the sessions in the background. At the latest they expire after their TTL.
    pub async fn close(&self) -> Result<(), Error> {
        let closing = &self.router().closing;
        closing.is_closed.store(true, Ordering::Relaxed);
        let sessions = closing.lose_sessions();
        closing.closed.cancel();
        // This wakes the watches.
        self.router().origin.send_modify(|_| {});
        end_all(&sessions).await
    }
}

impl Closing {
    fn lose_sessions(&self) -> Vec<Session> {
        let sessions: Vec<Session> = self.sessions.lock().values().filter_map(WeakSession::upgrade).collect();
        sessions.iter().for_each(Session::mark_closed);
        sessions
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Fails if the client is closed.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.is_closed() { Err(Error::Closed) } else { Ok(()) }
    }

    /// Completes when the client is closed.
    pub(crate) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Names the cause if an acquire has lost its session because the client was closed.
    pub(crate) fn explain(&self, error: LockError) -> LockError {
        if error == LockError::SessionLost && self.is_closed() { Error::Closed.into() } else { error }
    }

    /// Adds a new session. The lock orders this with [`Client::close`]: either that finds the session, or this fails.
    pub(crate) fn add(&self, session: &Session) -> Result<(), Error> {
        self.sessions.lock().insert(session.id(), session.downgrade());
        self.check()
    }

    pub(crate) fn session(&self, id: SessionId) -> Option<Session> {
        self.sessions.lock().get(&id)?.upgrade()
    }

    pub(crate) fn remove(&self, session: SessionId) {
        self.sessions.lock().remove(&session);
    }
}

/// Marks a client's sessions as lost when its runtime ends, because no task is left to report their deadlines.
pub(crate) struct LoseOnDrop(pub(crate) Arc<ShardRouter>);

impl Drop for LoseOnDrop {
    fn drop(&mut self) {
        self.0.closing.lose_sessions();
    }
}
