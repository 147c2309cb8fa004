//! Moves clients on to other gateways: all of them before this one stops, and each of them once in a while, so that a
//! fleet spreads over gateways that have restarted or were added.
//!
//! # Guarantees
//! 1. A gateway that has announced its stop fails every health check, and serves as before.
//! 2. The gateway never ends a connection for its age, because the client may not get another: its name server or the
//!    other gateways may be down or full. It only asks the clients of sockets to move, who do so once they have a new
//!    socket. HTTP, etcd and Redis have no way to ask, so their connections stay.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_link::random;

/// Health checks that are at most this far apart come from a load balancer, or from something else that acts on them.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The state that all fronts of a gateway share.
#[derive(Debug, Default)]
pub struct Turnover {
    max_age: OnceLock<Duration>,
    is_leaving: AtomicBool,
    /// The last two health checks that passed, the newest first.
    passed: Mutex<[Option<Instant>; 2]>,
}

impl Turnover {
    /// Sets the age by which the clients of new sockets are asked to move. By default, and with zero, they never are.
    pub fn set_max_age(&self, age: Duration) {
        if !age.is_zero() {
            let _ = self.max_age.set(age);
        }
    }

    /// Fails all further health checks, and closes each HTTP connection after its next response.
    pub fn announce_stop(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Whether something polls the gateway's readiness. A script that waits for the start asks only until the first
    /// success, so it does not count.
    pub fn is_watched(&self) -> bool {
        let [last, before] = *self.passed.lock();
        last.zip(before).is_some_and(|(last, before)| last.elapsed().max(last - before) <= CHECK_INTERVAL_MAX)
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    pub(crate) fn note_passed_check(&self) {
        let mut passed = self.passed.lock();
        *passed = [Some(Instant::now()), passed[0]];
    }

    /// Draws the time at which a client is next asked to move. The range is wide, because some clients go through
    /// their addresses in order, and only different ages break up a herd of them.
    pub(crate) fn draw_next_move(&self) -> Option<Instant> {
        let max = *self.max_age.get()?;
        Instant::now().checked_add(random::within(max / 10..=max))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_and_recent_checks_mean_that_the_gateway_is_watched() {
        let turnover = Turnover::default();
        turnover.note_passed_check();
        assert!(!turnover.is_watched());
        advance(Duration::from_secs(2)).await;
        turnover.note_passed_check();
        assert!(turnover.is_watched());
        advance(CHECK_INTERVAL_MAX + Duration::from_secs(1)).await;
        assert!(!turnover.is_watched());
        turnover.note_passed_check();
        assert!(!turnover.is_watched());
    }

    #[tokio::test(start_paused = true)]
    async fn ages_are_spread_widely_below_the_maximum_and_zero_means_none() {
        let turnover = Turnover::default();
        turnover.set_max_age(Duration::ZERO);
        assert_eq!(turnover.draw_next_move(), None);
        turnover.set_max_age(Duration::from_secs(600));
        let ages = Vec::from_iter((0..1_000).map(|_| (turnover.draw_next_move().unwrap() - Instant::now()).as_secs()));
        assert!((60..120).contains(ages.iter().min().unwrap()));
        assert!((540..=600).contains(ages.iter().max().unwrap()));
    }
}
