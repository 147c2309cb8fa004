//! Keeps all sessions of a client alive, in one task.
//!
//! The task sleeps until the first session is due: for its next keep-alive, for jeopardy or for its end. A keep-alive
//! is sent after about a third of the TTL, a little earlier at random, so that sessions that were opened together
//! spread out. Each session has at most one keep-alive in flight, which can be answered until the session's deadline.
//! With each keep-alive the task also [checks the session's grants](super::held_grants).

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::Notify;
use wardlock_link::{log_queue, random};
use wardlock_protocol::SessionId;
use wardlock_wire::KeptAlive;

use super::liveness::{Liveness, SessionState};
use crate::{
    Error,
    clock::{BootTime, POLL_INTERVAL},
    routing::ShardRouter,
};

/// The entry of new sessions to the task.
#[derive(Debug, Default)]
pub(crate) struct KeepAliveLoop {
    new: Mutex<Vec<Arc<Liveness>>>,
    wake: Notify,
}

/// A session that the task keeps alive.
struct SessionEntry {
    liveness: Weak<Liveness>,
    /// Its key in `Sessions::due`.
    due: BootTime,
    /// The time of the next keep-alive; `None` while one is in flight.
    send_at: Option<BootTime>,
}

#[derive(Default)]
struct Sessions {
    entries: random::Map<SessionId, SessionEntry>,
    due: BTreeSet<(BootTime, SessionId)>,
}

impl KeepAliveLoop {
    /// Keeps a session alive until it is lost or its last handle is dropped.
    pub(crate) fn keep(&self, liveness: Arc<Liveness>) {
        self.new.lock().push(liveness);
        self.wake.notify_one();
    }

    /// Runs the task.
    pub(crate) async fn run(&self, router: &ShardRouter) {
        let mut sessions = Sessions::default();
        let mut sending = FuturesUnordered::new();
        // A session has at most one check in flight for each shard.
        let (mut checks, mut checking) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let now = router.clock.now();
            for liveness in std::mem::take(&mut *self.new.lock()) {
                sessions.insert(&liveness, now);
            }
            while let Some(id) = sessions.next(now) {
                if let Some(liveness) = sessions.update(id, now, router) {
                    for (shard, grants) in liveness.grants.by_shard(router) {
                        if checking.insert((id, shard)) {
                            let liveness = Arc::clone(&liveness);
                            checks.push(async move {
                                liveness.grants.check(router, &grants).await;
                                (id, shard)
                            });
                        }
                    }
                    sending.push(send_keep_alive(router, liveness));
                }
            }
            let pause = sessions.due.first().map_or(Duration::MAX, |(due, _)| due.since(now)).min(POLL_INTERVAL);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Some((id, answer)) = sending.next() => {
                    sessions.answered(id, answer, router);
                    while let Some(Some((id, answer))) = sending.next().now_or_never() {
                        sessions.answered(id, answer, router);
                    }
                }
                Some(checked) = checks.next() => drop(checking.remove(&checked)),
                () = tokio::time::sleep(pause), if !sessions.due.is_empty() => {}
            }
        }
    }
}

/// Sends one keep-alive. It holds no reference meanwhile, so the session can be dropped.
async fn send_keep_alive(
    router: &ShardRouter,
    liveness: Arc<Liveness>,
) -> (SessionId, Result<(KeptAlive, BootTime), Error>) {
    let id = liveness.id;
    let timeout = liveness.deadline().since(router.clock.now());
    drop(liveness);
    (id, router.keep_alive(id, timeout).await)
}

/// Whether retries of a refused keep-alive cannot help. A token source may yet replace an expired token in time.
fn is_final(error: &Error, router: &ShardRouter) -> bool {
    error.is_access_error() && !(*error == Error::CredentialExpired && router.credentials.is_renewable())
}

/// Returns the time of the next keep-alive, after one that was sent at `sent`.
fn next_keep_alive(sent: BootTime, ttl: Duration) -> BootTime {
    sent + ttl.mul_f64(random::within(0.28..0.333))
}

impl Sessions {
    fn insert(&mut self, liveness: &Arc<Liveness>, now: BootTime) {
        // The task that opened the session may have been blocked for a part of the TTL.
        let send_at = Some(next_keep_alive(now, liveness.ttl).min(liveness.jeopardy()));
        self.entries.insert(liveness.id, SessionEntry { liveness: Arc::downgrade(liveness), due: now, send_at });
        self.due.insert((now, liveness.id));
    }

    /// Takes the next session that is due at `now`.
    fn next(&mut self, now: BootTime) -> Option<SessionId> {
        let first = *self.due.first().filter(|(due, _)| *due <= now)?;
        self.due.remove(&first);
        Some(first.1)
    }

    /// Updates a session that is due, and schedules it again. Returns it if a keep-alive must be sent now.
    fn update(&mut self, id: SessionId, now: BootTime, router: &ShardRouter) -> Option<Arc<Liveness>> {
        let entry = self.entries.get_mut(&id)?;
        let liveness = entry.liveness.upgrade();
        let Some((liveness, state)) = liveness.map(|liveness| (liveness.clone(), liveness.state())) else {
            self.entries.remove(&id);
            return None;
        };
        if state == SessionState::Lost {
            self.entries.remove(&id);
            if let Some(session) = router.closing.session(id) {
                tokio::spawn(session.end_after_loss());
            }
            return None;
        }
        let is_due = entry.send_at.is_some_and(|send_at| send_at <= now);
        if is_due {
            entry.send_at = None;
        }
        let watched = if state == SessionState::Healthy { liveness.jeopardy() } else { liveness.deadline() };
        // With a due time in the past the loop would never end.
        entry.due = entry.send_at.map_or(watched, |send_at| send_at.min(watched)).max(now + Duration::from_millis(1));
        self.due.insert((entry.due, id));
        is_due.then_some(liveness)
    }

    /// Handles the result of a keep-alive.
    fn answered(&mut self, id: SessionId, answer: Result<(KeptAlive, BootTime), Error>, router: &ShardRouter) {
        let now = router.clock.now();
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let Some(liveness) = entry.liveness.upgrade() else { return };
        entry.send_at = Some(match answer {
            Ok((KeptAlive::Alive, sent)) => {
                #[cfg(feature = "metrics")]
                metrics::histogram!("wardlock_session_keepalive_margin_ratio")
                    .record(liveness.deadline().since(now).div_duration_f64(liveness.ttl));
                liveness.extend(sent);
                next_keep_alive(sent, liveness.ttl)
            }
            Ok((KeptAlive::Ended | KeptAlive::Unknown, _)) => {
                liveness.lose();
                now
            }
            Err(error) if is_final(&error, router) => {
                let _ = liveness.refusal.set(error.clone());
                liveness.lose();
                log_queue::emit(
                    move || tracing::warn!(session = %id, %error, "a keep-alive was refused, so the session is lost"),
                );
                now
            }
            Err(_) => now + (liveness.ttl / 20).clamp(Duration::from_millis(50), Duration::from_secs(1)),
        });
        self.due.remove(&(entry.due, id));
        entry.due = now;
        self.due.insert((now, id));
    }
}
