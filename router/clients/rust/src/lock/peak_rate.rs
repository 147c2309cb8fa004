//! The highest rate at which something has happened lately.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

/// The time over which a rate is counted. Answers come in batches, so a shorter one would overstate it.
const PERIOD: Duration = Duration::from_millis(250);
/// The number of periods that count, with the present one.
const PERIODS: usize = 5;

/// Counts events without a lock. A race at the start of a period may lose a few.
pub(super) struct PeakRate {
    began: Instant,
    /// A ring of periods, each with its number and its count.
    periods: [(AtomicU64, AtomicU64); PERIODS],
}

impl PeakRate {
    pub(super) fn new(began: Instant) -> PeakRate {
        PeakRate { began, periods: Default::default() }
    }

    pub(super) fn count(&self, now: Instant) {
        let period = self.period_at(now);
        let (number, count) = &self.periods[period as usize % PERIODS];
        if number.load(Relaxed) < period && number.fetch_max(period, Relaxed) < period {
            count.store(0, Relaxed);
        }
        count.fetch_add(1, Relaxed);
    }

    /// Returns the number of events that this rate gives in a `duration`.
    pub(super) fn events_in(&self, duration: Duration, now: Instant) -> f64 {
        let period = self.period_at(now);
        let recent = self.periods.iter().filter(|(number, _)| number.load(Relaxed) + PERIODS as u64 > period);
        let peak = recent.map(|(_, count)| count.load(Relaxed)).max().unwrap_or(0);
        peak as f64 * duration.div_duration_f64(PERIOD)
    }

    fn period_at(&self, now: Instant) -> u64 {
        (now - self.began).as_millis() as u64 / PERIOD.as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_outlasts_a_pause_and_is_then_forgotten() {
        let began = Instant::now();
        let rate = PeakRate::new(began);
        (0..100).for_each(|_| rate.count(began));
        rate.count(began + PERIOD);
        assert_eq!(rate.events_in(2 * PERIOD, began + 4 * PERIOD), 200.0);
        assert_eq!(rate.events_in(PERIOD, began + 5 * PERIOD), 1.0);
        rate.count(began + 10 * PERIOD);
        assert_eq!(rate.events_in(PERIOD, began + 10 * PERIOD), 1.0);
    }
}
