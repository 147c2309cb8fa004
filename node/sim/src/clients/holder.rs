//! A client that acquires a lock, holds and renews it, and releases or loses it.

use std::{sync::Arc, time::Duration};

use rand::{RngExt, rngs::StdRng};
use tokio::time::sleep;
use wardlock_client::{Error, Guard, LockError, Session, SessionState};
use wardlock_protocol::{HierarchyMode, Mode, Token};

use super::{CHECK, ClientContext, Phase, TREE, early, millis, name};
use crate::{
    clock::Drifting,
    event::{Believes, Event, Op},
    run_log::RunLog,
};

/// Requests a lock, and holds it for a while.
pub(super) async fn hold(ctx: &mut ClientContext, session: &Session, clock: &Arc<Drifting>) {
    let (run_log, client) = (Arc::clone(&ctx.run_log), ctx.number);
    let random = &mut ctx.random;
    let in_tree = random.random_bool(0.25);
    let number = random.random_range(if in_tree { TREE } else { 0..ctx.names });
    let name = name(number);
    let mode = match in_tree {
        // It has forgotten to ask for the hierarchy.
        true if random.random_bool(0.15) => Mode::Exclusive,
        true => Mode::Tree(HierarchyMode::ALL[random.random_range(0..5)]),
        false => mode(number, random),
    };
    let wait = if random.random_bool(0.5) { Duration::ZERO } else { millis(random, 8_000) };
    let lease = random.random_bool(0.5).then(|| Duration::from_secs(1) + millis(random, 4_000));
    let delay = if random.random_bool(0.3) { millis(random, 3_000) } else { Duration::ZERO };
    let keep = millis(random, 3_000);
    let (renews, drops) = (random.random_bool(0.3), random.random_bool(0.15));
    let converts = match mode {
        Mode::Semaphore { .. } => None,
        Mode::Tree(_) => Some(Mode::Tree(HierarchyMode::ALL[random.random_range(0..5)])),
        _ => Some(if random.random_bool(0.5) { Mode::Exclusive } else { Mode::Shared }),
    };
    let converts = converts.filter(|_| random.random_bool(0.3));
    let mut lock = session.lock(&name).wait(wait).lock_delay(delay);
    lock = match mode {
        Mode::Exclusive => lock,
        Mode::Shared => lock.shared(),
        Mode::Semaphore { permits } => lock.permits(permits),
        Mode::Tree(mode) => lock.hierarchy_mode(mode),
    };
    if let Some(lease) = lease {
        lock = lock.lease(lease);
    }
    let op = run_log.op();
    let waits = !wait.is_zero();
    run_log.record(Event::Requested { client, session: session.id(), op, name: name.clone(), mode, waits });
    let pending = Pending { client, op, name: &name, run_log: &run_log, answered: false };
    let mut guard = match lock.acquire().await {
        Ok(guard) => guard,
        Err(error) => return pending.refused(&error),
    };
    let mode = match converts {
        None => mode,
        Some(other) => {
            run_log.record(Event::Converts { op, name: name.clone() });
            match guard.convert(other, wait).await {
                Ok(()) => other,
                // Its lease may have ended for this client, and not yet for the servers.
                Err(_) if !guard.is_held() => return,
                Err(_) => mode,
            }
        }
    };
    pending.answered();
    let granted = Granted { op, mode, delay, keep, has_lease: lease.is_some(), lease: renews.then_some(lease), drops };
    granted.hold(ctx, guard, clock).await;
}

/// A mode for this name. Most clients use the same mode for the same name.
pub(super) fn mode(number: u32, random: &mut StdRng) -> Mode {
    match (number % 4, random.random_range(0..20)) {
        (0..2, _) | (2, 0..4) | (_, 0) => Mode::Exclusive,
        (2, _) => Mode::Shared,
        (_, 1..10) => Mode::Semaphore { permits: 3 },
        _ => Mode::Semaphore { permits: 2 },
    }
}

/// A granted lock, and what the client will do with it.
pub(super) struct Granted {
    pub(super) op: Op,
    pub(super) mode: Mode,
    pub(super) delay: Duration,
    pub(super) keep: Duration,
    pub(super) has_lease: bool,
    /// `Some` if it renews the lock, with the new lease.
    pub(super) lease: Option<Option<Duration>>,
    /// Whether it drops the guard instead of releasing the lock.
    pub(super) drops: bool,
}

impl Granted {
    /// Holds the lock for a while, and releases or loses it.
    pub(super) async fn hold(self, ctx: &ClientContext, guard: Guard, clock: &Arc<Drifting>) {
        let Granted { op, mode, delay, keep, has_lease, lease, drops } = self;
        let (run_log, client, guard) = (Arc::clone(&ctx.run_log), ctx.number, Arc::new(guard));
        let (name, token) = (guard.name().to_owned(), guard.fencing_token());
        if !has_lease && lease.is_none() {
            let [length, delay] = [guard.session().ttl(), delay].map(|time| time.as_millis() as u64);
            run_log.record(Event::Relies { length, delay });
        }
        // After a release or its death the client does not believe in the grant any more.
        let weak = Arc::downgrade(&guard);
        let believes = Believes::new(move || weak.upgrade().is_some_and(|guard| guard.is_held()));
        run_log.record(Event::Granted {
            client,
            op,
            name: name.clone(),
            mode,
            token,
            delay: delay.as_millis() as u64,
            believes,
        });
        let held = Held { client, name, token, guard, clock: Arc::clone(clock), run_log };
        let mut phase = ctx.phase.clone();
        let kept = async {
            sleep(keep / 2).await;
            if let Some(lease) = lease {
                let done = held.guard.renew(lease).await.is_ok();
                held.run_log.record(Event::Renewed { client, name: held.name.clone(), token, done });
            }
            sleep(keep / 2).await;
            // In the still phase all locks stay held.
            let _ = phase.wait_for(|phase| *phase != Phase::Still).await;
        };
        if !held.lost_before(kept).await {
            held.release(drops).await;
        } else if !delay.is_zero() {
            held.stay(delay).await;
        }
    }
}

/// A request without an answer. If it is dropped, the client has given up.
struct Pending<'a> {
    client: u32,
    op: Op,
    name: &'a str,
    run_log: &'a RunLog,
    answered: bool,
}

impl Pending<'_> {
    fn answered(mut self) {
        self.answered = true;
    }

    fn refused(mut self, error: &LockError) {
        self.answered = true;
        let unknown =
            matches!(error, LockError::SessionLost | LockError::Expired | LockError::Call(Error::OutcomeUnknown));
        let unproposed = matches!(
            error,
            LockError::Call(
                Error::Unavailable { .. }
                    | Error::Unreachable { .. }
                    | Error::Overloaded
                    | Error::DiskFull
                    | Error::OverQuota(_)
            )
        );
        self.record(error.to_string(), !unknown, !unproposed);
    }

    fn record(&self, why: String, known: bool, proposed: bool) {
        let Pending { client, op, name, .. } = *self;
        self.run_log.record(Event::Refused { client, op, name: name.to_owned(), why, known, proposed });
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.record("it gave up".into(), false, true);
        }
    }
}

struct Held {
    client: u32,
    name: String,
    token: Token,
    guard: Arc<Guard>,
    clock: Arc<Drifting>,
    run_log: Arc<RunLog>,
}

impl Held {
    /// Waits for `work`. Returns true if the grant is lost before.
    async fn lost_before(&self, work: impl Future<Output = ()>) -> bool {
        let watched = async {
            let mut known = self.guard.valid_until();
            let lost = self.guard.lost();
            tokio::pin!(lost);
            loop {
                tokio::select! {
                    biased;
                    () = &mut lost => return known,
                    () = sleep(CHECK) => known = known.max(self.guard.valid_until()),
                }
            }
        };
        tokio::select! {
            biased;
            known = watched => {
                // A lost session ends its grants, too. The check of the session covers this case.
                let early = match self.guard.session().state() {
                    SessionState::Lost => 0,
                    _ => early(known, &self.clock),
                };
                let (client, name, token) = (self.client, self.name.clone(), self.token);
                self.run_log.record(Event::Lost { client, name, token, early });
                true
            }
            () = work => false,
        }
    }

    /// Keeps the guard of a lost grant for a while. Dropping it would release a grant that the servers may not have
    /// ended yet.
    async fn stay(self, delay: Duration) {
        let (client, name, token) = (self.client, self.name.clone(), self.token);
        let staying = Staying { run_log: Arc::clone(&self.run_log), client, name, token };
        sleep(delay + CHECK).await;
        drop(staying);
    }

    async fn release(self, drops: bool) {
        let Held { client, name, token, guard, run_log, .. } = self;
        run_log.record(Event::Releasing { client, name: name.clone(), token });
        // The checks have only weak references, so this is the last strong one.
        let done = match Arc::into_inner(guard) {
            Some(guard) if !drops => guard.release().await.is_ok(),
            _ => false,
        };
        run_log.record(Event::Released { client, name, token, done });
    }
}

/// Records the release of a lost grant when it is dropped.
struct Staying {
    client: u32,
    name: String,
    token: Token,
    run_log: Arc<RunLog>,
}

impl Drop for Staying {
    fn drop(&mut self) {
        let Staying { client, name, token, .. } = self;
        self.run_log.record(Event::Releasing { client: *client, name: name.clone(), token: *token });
    }
}
