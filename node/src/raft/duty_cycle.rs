//! Slows down a thread that encodes or decodes a snapshot, to leave the CPU to requests.
//!
//! A lower priority would not do: on a busy machine the thread might never finish.

use std::time::{Duration, Instant};

use wardlock_link::random;

/// The thread works and rests for these times in turn, at first.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(12);

/// The rests of one thread. They get shorter, and end after a time limit.
pub(super) struct DutyCycle {
    began: Instant,
    rested: Instant,
    limit: Duration,
}

impl DutyCycle {
    pub(super) fn new(limit: Duration) -> DutyCycle {
        let now = Instant::now();
        DutyCycle { began: now, rested: now, limit }
    }

    /// Blocks the thread if it has worked long enough, unless it must hurry.
    pub(super) fn rest_if_due(&mut self, must_hurry: impl FnOnce() -> bool) {
        if let Some(rest) = self.due(Instant::now()).filter(|_| !must_hurry() && !random::is_seeded()) {
            std::thread::sleep(rest);
            self.rested = Instant::now();
        }
    }

    fn due(&self, now: Instant) -> Option<Duration> {
        let left = self.limit.saturating_sub(now - self.began);
        (now - self.rested >= WORK && !left.is_zero()).then(|| REST.mul_f64(left.div_duration_f64(self.limit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_follow_work_and_get_shorter_until_the_limit() {
        let cycle = DutyCycle::new(8 * WORK);
        let rests = [0, 2, 4, 8, 9].map(|turns| cycle.due(cycle.began + turns * WORK));
        assert_eq!(rests, [None, Some(REST * 3 / 4), Some(REST / 2), None, None]);
        let full_speed = DutyCycle::new(Duration::ZERO);
        assert_eq!(full_speed.due(full_speed.began + WORK), None);
    }
}
