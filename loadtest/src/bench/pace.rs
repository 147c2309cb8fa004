//! Computes when operations are due, and hands them out on time.
//!
//! The task sleeps until the next operation is due, but at least half a millisecond. So at high rates each wake-up
//! hands out several operations. On Linux it uses the kernel's timers, because those of the runtime have a resolution of
//! only a millisecond.

#[cfg_attr(not(target_os = "linux"), path = "pace/portable_timer.rs")]
mod timer;

use std::time::{Duration, Instant};

use tokio::sync::watch;

use self::timer::Timer;
use super::pool::Pool;
use crate::bench::workload::{FastRng, Schedule};

const NAP: Duration = Duration::from_micros(500);
/// At a low rate, the task still notices soon that the end has been brought forward.
const LONGEST_NAP: Duration = Duration::from_millis(100);

/// The times at which operations are due.
pub(crate) struct ArrivalSchedule {
    next: Instant,
    start: Instant,
    gap: Duration,
    number: u64,
    rate: f64,
    rng: Option<FastRng>,
}

impl ArrivalSchedule {
    /// Starts at `start`, with `rate` operations per second.
    pub(crate) fn new(start: Instant, rate: f64, schedule: Schedule) -> ArrivalSchedule {
        let rng = match schedule {
            Schedule::Fixed => None,
            Schedule::Poisson => Some(FastRng::new(0x7061_6365)),
        };
        ArrivalSchedule { next: start, start, gap: Duration::from_secs_f64(1.0 / rate), number: 0, rate, rng }
    }

    fn advance(&mut self) {
        match &mut self.rng {
            // Compute from the start: a sum of rounded gaps would drift.
            None => {
                self.number += 1;
                self.next = self.start + Duration::from_secs_f64(self.number as f64 / self.rate);
            }
            Some(rng) => self.next += rng.exponential(self.gap),
        }
    }

    /// Returns all times up to `now`, in order.
    pub(crate) fn until(&mut self, now: Instant) -> impl Iterator<Item = Instant> {
        std::iter::from_fn(move || {
            let due = self.next;
            (due <= now).then(|| {
                self.advance();
                due
            })
        })
    }
}

/// The delays of the task's wake-ups.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lateness {
    pub(crate) worst: Duration,
    /// The number of wake-ups, and of those more than 5 ms late.
    pub(crate) wakes: u64,
    pub(crate) late: u64,
}

/// Hands out operations when they are due, until `end`, which may be brought forward. `dropped` gets those that
/// the pool has no room for.
pub(crate) async fn pace(
    pool: &Pool,
    mut arrivals: ArrivalSchedule,
    end: watch::Receiver<Instant>,
    dropped: impl Fn(Vec<Instant>),
) -> anyhow::Result<Lateness> {
    let timer = Timer::new()?;
    let mut lateness = Lateness::default();
    let mut now = Instant::now();
    loop {
        let end = *end.borrow();
        let wake = arrivals.next.max(now + NAP).min(end).min(now + LONGEST_NAP);
        timer.sleep(wake.saturating_duration_since(now)).await?;
        now = Instant::now();
        let late = now.saturating_duration_since(wake);
        lateness.worst = lateness.worst.max(late);
        lateness.wakes += 1;
        lateness.late += u64::from(late > Duration::from_millis(5));
        // An operation that is due at the end belongs to no measurement.
        dropped(pool.offer(arrivals.until(now.min(end - Duration::from_nanos(1)))));
        if now >= end {
            return Ok(lateness);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_schedule_does_not_drift() {
        let start = Instant::now();
        let mut arrivals = ArrivalSchedule::new(start, 3.0, Schedule::Fixed);
        let hour = arrivals.until(start + Duration::from_secs(3_600)).count();
        assert_eq!(hour, 3 * 3_600 + 1);
        assert!(arrivals.until(start + Duration::from_secs(3_600)).next().is_none(), "nothing is due twice");
    }

    #[test]
    fn a_poisson_schedule_has_the_rate_and_its_gaps_vary() {
        let start = Instant::now();
        let mut arrivals = ArrivalSchedule::new(start, 1_000.0, Schedule::Poisson);
        let times: Vec<Instant> = arrivals.until(start + Duration::from_secs(100)).collect();
        assert!((98_500..101_500).contains(&times.len()), "{}", times.len());
        let short = times.windows(2).filter(|pair| pair[1] - pair[0] < Duration::from_millis(1)).count();
        let share = short as f64 / times.len() as f64;
        assert!((share - 0.632).abs() < 0.02, "{share}");
    }

    #[tokio::test]
    async fn operations_are_handed_out_when_they_are_due() {
        let pool = Pool::new(1, 1_000, Instant::now());
        let start = Instant::now();
        let end = start + Duration::from_millis(50);
        let paced = pace(&pool, ArrivalSchedule::new(start, 1_000.0, Schedule::Fixed), watch::channel(end).1, drop);
        let served = async {
            let mut due = Vec::new();
            while let Some(at) = pool.next(0).await {
                assert!(at <= Instant::now());
                due.push(at);
            }
            due
        };
        let paced = async {
            let paced = paced.await;
            (paced, pool.close().0)
        };
        let ((paced, counts), served) = tokio::join!(paced, served);
        assert!(paced.expect("a timer").wakes > 0);
        assert!((50..=51).contains(&counts.offered), "{}", counts.offered);
        // When the pool closes, it drops the operations that no client has taken. A late last wake-up leaves several.
        assert_eq!(served.len() as u64 + counts.dropped, counts.offered);
    }
}
