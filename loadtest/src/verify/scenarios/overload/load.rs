//! Generates the loads. The unit of work is a new lock that is acquired and released.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::ensure;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::fronts::{Locker, is_unknown};
use crate::{drivers::Failure, report::stats::Spread};

/// Maximum number of the flood's locks in flight. Further ones are not sent, which the results show.
pub(super) const IN_FLIGHT: u32 = 8_192;
/// The same while the capacity is measured.
const CLOSED_LOOP: usize = 512;
/// A later grant is of no use to its caller.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);
/// The locks a second of the modest client.
const MODEST_RATE: f64 = 10.0;

/// The figures of one load.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) factor: f64,
    pub(super) sent_per_s: f64,
    pub(super) useful_per_s: f64,
    pub(super) latency_ms: Spread,
    pub(super) failures: BTreeMap<String, u64>,
    /// The calls of both clients that may or may not have taken effect.
    pub(super) unknown_outcomes: usize,
    pub(super) lost_locks: usize,
    pub(super) modest_ms: Spread,
    pub(super) modest_failures: usize,
    /// The time from the end of the load until the flooding client's latency is normal.
    pub(super) recovery_s: f64,
}

/// A lock that was granted.
struct Granted {
    latency: Duration,
    ended: Instant,
    was_lost: bool,
}

type Outcome = Result<Granted, Failure>;

async fn lock_once(locker: Arc<Locker>, due: Instant) -> Outcome {
    let held = locker.acquire().await?;
    let latency = due.elapsed();
    let was_held = locker.release(&held).await.map_err(|why| Failure(format!("{why} at the release")))?;
    Ok(Granted { latency, ended: Instant::now(), was_lost: !was_held })
}

/// The latency up to which an idle cluster counts as normal.
pub(super) async fn normal_latency(locker: &Arc<Locker>) -> Result<Duration, Failure> {
    let mut all = Vec::new();
    for _ in 0..5 {
        all.push(lock_once(Arc::clone(locker), Instant::now()).await?.latency);
    }
    all.sort();
    Ok(2 * all[all.len() / 2] + Duration::from_millis(10))
}

/// The locks a second of a closed loop.
pub(super) async fn capacity(locker: &Arc<Locker>, duration: Duration) -> anyhow::Result<f64> {
    let (began, mut running, mut outcomes) = (Instant::now(), JoinSet::new(), Vec::new());
    while began.elapsed() < duration {
        running.spawn(lock_once(Arc::clone(locker), Instant::now()));
        if running.len() >= CLOSED_LOOP {
            outcomes.extend(running.join_next().await.transpose()?);
        }
    }
    running.join_all().await;
    let rate = useful_rate(&outcomes, began, duration);
    ensure!(rate > 0.0, "no lock was granted in time: use a faster disk or a longer --duration");
    Ok(rate)
}

/// Starts locks at a fixed rate, and waits for all of them.
async fn offer(locker: &Arc<Locker>, rate: f64, began: Instant, duration: Duration) -> Vec<Outcome> {
    let (mut running, mut outcomes, mut due) = (JoinSet::new(), Vec::new(), began);
    while due.max(Instant::now()) < began + duration {
        if due > Instant::now() {
            sleep_until(due).await;
        }
        outcomes.extend(std::iter::from_fn(|| running.try_join_next()).map(|it| it.expect("no task panics")));
        if running.len() < IN_FLIGHT as usize {
            running.spawn(lock_once(Arc::clone(locker), due));
        }
        due += Duration::from_secs_f64(1.0 / rate);
    }
    outcomes.extend(running.join_all().await);
    outcomes
}

/// Leaves out the first fifth of the time, in which the queues fill.
fn useful_rate(outcomes: &[Outcome], began: Instant, duration: Duration) -> f64 {
    let counted = began + duration / 5..began + duration;
    let useful = outcomes.iter().flatten().filter(|it| it.latency <= DEADLINE && counted.contains(&it.ended));
    useful.count() as f64 / (counted.end - counted.start).as_secs_f64()
}

/// The time from `end` to the first of three normal locks in a row, or to the end of the search.
async fn recovery(locker: &Arc<Locker>, end: Instant, normal: Duration) -> Duration {
    sleep_until(end).await;
    let (mut since, mut in_a_row) = (Duration::ZERO, 0);
    while in_a_row < 3 && since < 6 * DEADLINE {
        in_a_row += 1;
        if !lock_once(Arc::clone(locker), Instant::now()).await.is_ok_and(|it| it.latency <= normal) {
            sleep(Duration::from_millis(20)).await;
            (since, in_a_row) = (end.elapsed(), 0);
        }
    }
    since
}

pub(super) async fn step(
    flood: &Arc<Locker>,
    modest: &Arc<Locker>,
    (factor, capacity): (f64, f64),
    duration: Duration,
    normal: Duration,
) -> Step {
    let began = Instant::now();
    let (of_flood, of_modest, recovery) = tokio::join!(
        offer(flood, factor * capacity, began, duration),
        offer(modest, MODEST_RATE, began, duration),
        recovery(flood, began + duration, normal),
    );
    let mut failures = BTreeMap::new();
    for failure in of_flood.iter().filter_map(|outcome| outcome.as_ref().err()) {
        *failures.entry(failure.0.clone()).or_default() += 1;
    }
    let spread = |all: &[Outcome]| Spread::of(all.iter().flatten().map(|it| it.latency.as_secs_f64() * 1e3).collect());
    Step {
        factor,
        sent_per_s: of_flood.len() as f64 / duration.as_secs_f64(),
        useful_per_s: useful_rate(&of_flood, began, duration),
        latency_ms: spread(&of_flood),
        failures,
        unknown_outcomes: of_flood.iter().chain(&of_modest).filter(|it| it.as_ref().is_err_and(is_unknown)).count(),
        lost_locks: of_flood.iter().chain(&of_modest).flatten().filter(|it| it.was_lost).count(),
        modest_ms: spread(&of_modest),
        modest_failures: of_modest.iter().filter(|outcome| outcome.is_err()).count(),
        recovery_s: recovery.as_secs_f64(),
    }
}
