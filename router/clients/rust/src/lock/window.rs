//! Keeps a client useful while it has more acquires than the cluster can answer before their callers give up.
//!
//! In such an overload every request would be granted just too late, and then cost a cancel as well. The client cannot see
//! a caller's `timeout`, so it learns the callers' patience from the age at which they drop their requests. While that
//! happens and answers are slow, a window limits the acquires in flight, so that they are answered in a part of that time.
//! The others queue here, where giving up costs nothing. The newest goes first, because it has the most time left.
//! If that queue is long, [`admit`] refuses the acquires with a short wait, before they have cost anything.
//!
//! # Promises
//! 1. There is no window unless answers are slow *and* callers give up or have short waits. Giving up on a busy lock
//!    throttles nobody.
//! 2. A request leaves the window after the callers' patience, so one that waits for its lock holds up no others.
//! 3. A request that has waited for twice that patience goes first, so a patient caller does not starve.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    task::yield_now,
    time::{Instant, timeout},
};

use super::{LockError, peak_rate::PeakRate, unsent::Unsent};
use crate::{Error, routing::ShardRouter};

/// The ages at which a dropped request counts as a missed deadline.
const PATIENCE: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(10);
const PATIENCE_DECAY: f64 = 0.999;
/// A process that is far behind drops each request at its first poll. So many in a row, without an answer, count as well.
const EARLY_DROPS: u64 = 256;
/// The patience of such callers, which their requests do not show.
const USUAL_PATIENCE: Duration = Duration::from_millis(250);
/// How long the window lasts after the last missed deadline, or the last slow answer while it was full.
const LINGER: Duration = Duration::from_secs(1);
/// A wait up to this length shows a caller with a deadline, which prefers a refusal to a long queue.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// The queue for such callers, as a share of the window. It refills the window after a batch of answers, but its time is
/// lost to their work.
const QUEUE_SHARE: f64 = 0.33;
/// The share of the callers' patience in which an answer should come. The rest is for the queue, the work and the release.
const TARGET_SHARE: f64 = 0.3;
/// The share of the peak rate that the size keeps possible. A slow disk answers in large batches, so its peak is far above
/// its mean, and a window for the whole peak would make most callers late.
const KEPT_RATE: f64 = 0.5;
const MIN_SIZE: f64 = 32.0;
/// If two round trips at the smallest size are slow, the cause is no queue: the cluster itself has become slower.
const FUTILE_ANSWERS: u32 = 2 * MIN_SIZE as u32;
/// With fewer requests in flight, a slow answer is more likely due to the cluster's disk than to this client's load.
const MIN_BACKLOG: f64 = 256.0;
/// The change of the size for each answer. In one round trip, the window grows by a quarter or shrinks by half.
const GROWTH: f64 = 0.25;
const SHRINKAGE: f64 = 0.5;

/// The window of one client.
pub(crate) struct Window {
    /// The latency of the last answer in microseconds, without its wait for the lock.
    latency_us: AtomicU64,
    /// The lowest target that a window can reach: twice the lowest of those latencies, unless the cluster has become slower.
    least_target_us: AtomicU64,
    /// The requests since the last answer that were dropped too early to show a patience.
    early_drops: AtomicU64,
    answers: PeakRate,
    /// Whether the state has a limit. Without one, no request locks the state.
    is_limited: AtomicBool,
    state: Mutex<State>,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            latency_us: 0.into(),
            least_target_us: u64::MAX.into(),
            early_drops: 0.into(),
            answers: PeakRate::new(Instant::now()),
            is_limited: false.into(),
            state: Mutex::default(),
        }
    }
}

impl Window {
    fn latency(&self) -> Duration {
        Duration::from_micros(self.latency_us.load(Relaxed))
    }

    /// Returns the time in which an answer should come.
    fn target(&self, patience: Duration) -> Duration {
        Duration::from_micros(self.least_target_us.load(Relaxed)).clamp(patience.mul_f64(TARGET_SHARE), 2 * patience)
    }

    /// Returns the size at which the kept rate is answered within the target, by Little's law. A stall or an earlier
    /// backlog makes a whole window of answers late, and without this floor the cluster would be almost idle afterwards.
    fn floor(&self, patience: Duration, now: Instant) -> f64 {
        (KEPT_RATE * self.answers.events_in(self.target(patience), now)).max(MIN_SIZE)
    }

    /// Begins the limit if an answer shows a backlog that callers with this `wait` cannot afford. When the first of them
    /// gives up, that backlog is twice as long, and all of it must be cancelled.
    fn limit_if_backlogged(&self, wait: Duration, latency: Duration, now: Instant) {
        let patience = wait.max(USUAL_PATIENCE);
        if is_short(wait)
            && latency > self.target(patience)
            && !self.is_limited.load(Relaxed)
            && self.answers.events_in(latency, now) > MIN_BACKLOG
        {
            self.limit(patience, false);
        }
    }

    /// Begins or prolongs the limit for callers with this patience.
    fn limit(&self, patience: Duration, shrinks: bool) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let (size, until) = (self.floor(patience, now), now + LINGER);
        let limit = state.limit.get_or_insert(Limit { size, patience, until, futile: 0 });
        // A caller that has started late seems less patient than it is, so the estimate falls only slowly.
        (limit.patience, limit.until) = (patience.max(limit.patience.mul_f64(PATIENCE_DECAY)), until);
        if shrinks {
            limit.shrink(self.floor(limit.patience, now));
        }
        self.is_limited.store(true, Relaxed);
    }
}

#[derive(Default)]
struct State {
    limit: Option<Limit>,
    in_flight: usize,
    arrivals: u64,
    queue: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

struct Limit {
    size: f64,
    patience: Duration,
    until: Instant,
    /// The slow answers in a row at the smallest size.
    futile: u32,
}

impl Limit {
    fn shrink(&mut self, floor: f64) {
        self.size = (self.size - SHRINKAGE).max(floor.min(self.size));
    }
}

impl State {
    fn has_room(&self) -> bool {
        self.limit.as_ref().is_none_or(|limit| (self.in_flight as f64) < limit.size)
    }

    fn longest_wait(&self) -> Duration {
        self.queue.first_key_value().map_or(Duration::ZERO, |(_, (since, _))| since.elapsed())
    }

    /// Returns whether the queue is too long for an impatient caller.
    fn sheds(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| self.queue.len() as f64 > limit.size * QUEUE_SHARE)
    }

    /// Gives the free places to queued requests.
    fn fill(&mut self) {
        while self.has_room() {
            let is_starving = self.limit.as_ref().is_none_or(|limit| self.longest_wait() > 2 * limit.patience);
            let next = if is_starving { self.queue.pop_first() } else { self.queue.pop_last() };
            let Some((_, (_, wake))) = next else { return };
            self.in_flight += 1;
            let _ = wake.send(());
        }
    }
}

fn is_short(wait: Duration) -> bool {
    !wait.is_zero() && wait <= SHORT_WAIT
}

/// Refuses an acquire with this `wait` if it would only queue until its caller gives up.
pub(crate) async fn admit(router: &ShardRouter, wait: Duration) -> Result<(), LockError> {
    if !router.window.is_limited.load(Relaxed) {
        return Ok(());
    }
    let unsent = Unsent::new(router, Instant::now(), || true);
    if is_short(wait) && router.window.state.lock().sheds() {
        return unsent.end(Err(Error::Overloaded.into()));
    }
    // A `timeout` polls its future once even after its deadline, which must not cost a request and its cancel.
    if router.window.early_drops.load(Relaxed) > 0 {
        yield_now().await;
    }
    unsent.end(Ok(()))
}

/// One acquire, from its arrival until its answer. Dropping it before [`Ticket::end`] means that its caller has given up.
pub(crate) struct Ticket<'a> {
    window: &'a Window,
    arrived: Instant,
    /// `None` while it is queued.
    sent: Option<Instant>,
    /// Its number, while it is queued or has a place.
    place: Option<u64>,
    /// The callers' patience at its arrival, if there was a limit.
    patience: Option<Duration>,
    has_ended: bool,
}

impl<'a> Ticket<'a> {
    /// Waits until a request may be sent. Fails with [`Error::Overloaded`] if that would take much of its time limit.
    pub(crate) async fn take(router: &'a ShardRouter, time_limit: Duration) -> Result<Ticket<'a>, LockError> {
        let (window, arrived) = (&router.window, Instant::now());
        let mut ticket = Ticket { window, arrived, sent: None, place: None, patience: None, has_ended: false };
        if window.is_limited.load(Relaxed) {
            let unsent = Unsent::new(router, arrived, || true);
            let admitted = Box::pin(ticket.wait_for_place(time_limit)).await;
            ticket.has_ended = admitted.is_err();
            unsent.end(admitted.map_err(LockError::Call))?;
        }
        ticket.sent = Some(if ticket.place.is_some() { Instant::now() } else { arrived });
        Ok(ticket)
    }

    async fn wait_for_place(&mut self, time_limit: Duration) -> Result<(), Error> {
        let Some(admitted) = self.join(time_limit)? else { return Ok(()) };
        timeout(time_limit / 2, admitted).await.map(drop).map_err(|_| Error::Overloaded)
    }

    /// Joins the queue, unless the limit has ended.
    fn join(&mut self, time_limit: Duration) -> Result<Option<oneshot::Receiver<()>>, Error> {
        let mut state = self.window.state.lock();
        let is_hopeless = state.longest_wait() > time_limit / 4;
        let Some(limit) = state.limit.as_mut().filter(|limit| self.arrived < limit.until) else {
            state.limit = None;
            self.window.is_limited.store(false, Relaxed);
            state.fill();
            return Ok(None);
        };
        if is_hopeless {
            limit.until = self.arrived + LINGER;
            return Err(Error::Overloaded);
        }
        self.patience = Some(limit.patience);
        state.arrivals += 1;
        let (number, (wake, admitted)) = (state.arrivals, oneshot::channel());
        self.place = Some(number);
        state.queue.insert(number, (self.arrived, wake));
        state.fill();
        Ok(Some(admitted))
    }

    /// Takes the time in the queue off a request's wait, and then off the timeout that follows it. A wait stays a wait.
    pub(crate) fn time_left(&self, wait: Duration, timeout: Duration) -> (Duration, Duration) {
        let queued = self.sent.map_or(Duration::ZERO, |sent| sent - self.arrived);
        let shortest = wait.min(Duration::from_millis(1));
        (wait.saturating_sub(queued).max(shortest), timeout.saturating_sub(queued.saturating_sub(wait)))
    }

    /// Runs the request (promise 2).
    pub(crate) async fn run<F: Future>(&mut self, mut request: Pin<&mut F>) -> F::Output {
        if let Some(patience) = self.patience {
            if let Ok(answer) = Box::pin(timeout(patience, request.as_mut())).await {
                return answer;
            }
            self.leave();
        }
        request.await
    }

    /// Notes the result of a request with this `wait`: how long it has waited for its grant, or its error.
    pub(crate) fn end(mut self, wait: Duration, result: Result<Duration, &LockError>) {
        self.has_ended = !matches!(result, Err(LockError::Call(Error::OutcomeUnknown)));
        let waited = match result {
            Ok(waited) => waited,
            Err(LockError::Held(_) | LockError::WaitTimeout(_)) => wait,
            Err(_) => return,
        };
        let (window, now) = (self.window, Instant::now());
        let latency = self.sent.map_or(Duration::ZERO, |sent| now - sent).saturating_sub(waited);
        let latency_us = latency.as_micros() as u64;
        window.latency_us.store(latency_us, Relaxed);
        window.least_target_us.fetch_min(2 * latency_us, Relaxed);
        window.early_drops.store(0, Relaxed);
        window.answers.count(now);
        if self.patience.is_none() {
            window.limit_if_backlogged(wait, latency, now);
        } else {
            let state = &mut *window.state.lock();
            let Some(limit) = &mut state.limit else { return };
            let (target, is_full) = (window.target(limit.patience), !state.queue.is_empty());
            limit.futile = if latency > target && limit.size <= MIN_SIZE { limit.futile + 1 } else { 0 };
            if limit.futile > FUTILE_ANSWERS {
                // The margin is small, because the cause may be other work that soon ends, such as a backlog of cancels.
                window.least_target_us.store(latency_us + latency_us / 4, Relaxed);
            }
            if latency > target {
                limit.shrink(window.floor(limit.patience, now));
            } else if is_full {
                limit.size += GROWTH;
            }
            // While the window works, no caller misses its deadline.
            if is_full && latency > target / 2 {
                limit.until = now + LINGER;
            }
        }
    }

    /// Returns the caller's patience, if its giving up is a sign of overload (promise 1).
    fn missed_deadline(&self) -> Option<Duration> {
        let age = self.arrived.elapsed();
        if age < *PATIENCE.start() {
            return (self.window.early_drops.fetch_add(1, Relaxed) >= EARLY_DROPS).then_some(USUAL_PATIENCE);
        }
        let is_slow = 2 * self.window.latency() >= age;
        (PATIENCE.contains(&age) && (self.sent.is_none() || is_slow)).then_some(age)
    }

    fn leave(&mut self) {
        let Some(number) = self.place.take() else { return };
        let mut state = self.window.state.lock();
        if state.queue.remove(&number).is_none() {
            state.in_flight -= 1;
            state.fill();
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.has_ended
            && let Some(patience) = self.missed_deadline()
        {
            self.window.limit(patience, self.sent.is_some() && self.patience.is_some());
        }
        self.leave();
    }
}

/// The work and the release after an acquire. Their callers are the first to give up when an overload begins.
pub(crate) struct Sequel<'a> {
    window: &'a Window,
    /// The start of the acquire, until the sequel has ended.
    began: Option<Instant>,
}

impl<'a> Sequel<'a> {
    pub(crate) fn new(router: &'a ShardRouter, began: Instant) -> Sequel<'a> {
        Sequel { window: &router.window, began: Some(began) }
    }

    pub(crate) fn end(mut self) {
        self.began = None;
    }
}

impl Drop for Sequel<'_> {
    fn drop(&mut self) {
        if let Some(age) = self.began.map(|began| began.elapsed())
            && PATIENCE.contains(&age)
            && 3 * self.window.latency() >= age
        {
            self.window.limit(age, false);
        }
    }
}
