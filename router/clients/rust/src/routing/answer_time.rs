//! Lengthens the wait for an answer in a cluster that is slow, so that not every call times out once.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::request::SILENCE;

/// How long a longer wait applies after the last call that needed it.
const LIFETIME: Duration = Duration::from_secs(30);
/// The longest wait that is learned.
const MAX: Duration = Duration::from_secs(6);

#[derive(Default)]
pub(super) struct AnswerTime {
    /// Spares the calls in a fast cluster the lock.
    is_learned: AtomicBool,
    /// The wait, and until when it applies.
    learned: Mutex<Option<(Duration, Instant)>>,
}

impl AnswerTime {
    /// Notes that a node has answered a call within `timeout`, after it had missed a shorter one.
    pub(super) fn was_late(&self, timeout: Duration, now: Instant) {
        let mut learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner);
        *learned = Some((timeout.min(MAX), now + LIFETIME));
        self.is_learned.store(true, Relaxed);
    }

    /// Returns the wait in place of the `usual` one. That of a call with a short timeout stays.
    pub(super) fn extend(&self, usual: Duration) -> Duration {
        if usual < SILENCE || !self.is_learned.load(Relaxed) {
            return usual;
        }
        let mut learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner);
        learned.take_if(|(_, until)| *until <= Instant::now());
        self.is_learned.store(learned.is_some(), Relaxed);
        learned.map_or(usual, |(timeout, _)| timeout.max(usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_lengthens_the_wait_for_a_while() {
        let time = AnswerTime::default();
        time.was_late(2 * SILENCE, Instant::now());
        assert_eq!([SILENCE / 2, SILENCE].map(|usual| time.extend(usual)), [SILENCE / 2, 2 * SILENCE]);
        tokio::time::sleep(LIFETIME).await;
        assert_eq!(time.extend(SILENCE), SILENCE);
    }
}
