//! Paces a thread that encodes, decodes or hashes a state, as [background work](crate::pacer::load).

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::pacer::load::Load;

/// The shortest step between two rests.
const WORK: Duration = Duration::from_millis(1);

/// The rests of one thread. They get shorter, and end after a time limit. Under a paused clock none is due.
pub(super) struct DutyCycle {
    load: Arc<Load>,
    began: Instant,
    rested: Instant,
    limit: Duration,
}

impl DutyCycle {
    /// Call this on the thread that does the work, or its first rest also covers the wait for that thread.
    pub(super) fn new(load: Arc<Load>, limit: Duration) -> DutyCycle {
        let now = Instant::now();
        DutyCycle { load, began: now, rested: now, limit }
    }

    /// Blocks the thread if it has worked long enough, unless it must hurry.
    pub(super) fn rest_if_due(&mut self, must_hurry: impl FnOnce() -> bool) {
        if let Some(rest) = self.due(Instant::now()) {
            if !must_hurry() {
                std::thread::sleep(rest);
            }
            self.rested = Instant::now();
        }
    }

    fn due(&self, now: Instant) -> Option<Duration> {
        let left = self.limit.saturating_sub(now - self.began);
        let step = now - self.rested;
        (step >= WORK && !left.is_zero()).then(|| self.load.rest_after(step).mul_f64(left.div_duration_f64(self.limit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_follow_the_step_and_end_at_the_limit() {
        let cycle = DutyCycle::new(Arc::default(), 8 * WORK);
        let rests = [WORK / 2, 4 * WORK, 8 * WORK].map(|step| cycle.due(cycle.began + step));
        assert_eq!(rests, [None, Some(6 * WORK), None]);
    }
}
