//! The time for which a peer has sent nothing since it was called.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

const NOT_WAITING: u64 = u64::MAX;

/// It reads the clock once for each round trip, however many calls that has.
pub(super) struct Silence {
    epoch: Instant,
    /// The microseconds from the epoch to the first call since the last message.
    since_us: AtomicU64,
}

impl Silence {
    pub(super) fn new(epoch: Instant) -> Silence {
        Silence { epoch, since_us: NOT_WAITING.into() }
    }

    pub(super) fn note_call(&self, now: impl FnOnce() -> Instant) {
        if self.since_us.load(Relaxed) == NOT_WAITING {
            self.since_us.store((now() - self.epoch).as_micros() as u64, Relaxed);
        }
    }

    pub(super) fn note_message(&self) {
        self.since_us.store(NOT_WAITING, Relaxed);
    }

    pub(super) fn duration(&self, now: Instant) -> Duration {
        (now - self.epoch).saturating_sub(Duration::from_micros(self.since_us.load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lasts_from_the_first_call_to_the_next_message() {
        let epoch = Instant::now();
        let (silence, at) = (Silence::new(epoch), |seconds| epoch + Duration::from_secs(seconds));
        assert_eq!(silence.duration(at(1)), Duration::ZERO);
        silence.note_call(|| at(2));
        silence.note_call(|| at(3));
        assert_eq!(silence.duration(at(5)), Duration::from_secs(3));
        silence.note_message();
        assert_eq!(silence.duration(at(6)), Duration::ZERO);
    }
}
