//! The time until which a client relies on a session or a lease, by its own clock.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::timeout};
use wardlock_client::{BootTime, Clock, internal::less_drift};

use crate::clock::Drifting;

/// A deadline. Its clones move with it.
#[derive(Clone)]
pub(super) struct Deadline {
    clock: Arc<Drifting>,
    until: watch::Sender<BootTime>,
}

impl Deadline {
    /// Rule 1: it counts from the time at which the request was `sent`.
    pub(super) fn new(clock: &Arc<Drifting>, sent: BootTime, length: Duration) -> Deadline {
        Deadline { clock: Arc::clone(clock), until: watch::Sender::new(sent + less_drift(length)) }
    }

    /// Rule 2: every question reads the clock.
    pub(super) fn has_passed(&self) -> bool {
        self.left().is_zero()
    }

    /// Rule 3: a loss is final.
    pub(super) fn extend(&self, sent: BootTime, length: Duration) {
        if !self.has_passed() {
            self.until.send_modify(|until| *until = (*until).max(sent + less_drift(length)));
        }
    }

    /// Lets the deadline pass now, and returns a separate one with its earlier time.
    pub(super) fn end(&self) -> Deadline {
        let until = self.until.send_replace(BootTime(Duration::ZERO));
        Deadline::new(&self.clock, until, Duration::ZERO)
    }

    /// Runs `work` until it is done or the deadline has passed.
    pub(super) async fn limit<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.passed() => None,
            done = work => Some(done),
        }
    }

    async fn passed(&self) {
        let mut until = self.until.subscribe();
        while !self.has_passed() {
            let _ = timeout(self.left(), until.changed()).await;
        }
    }

    fn left(&self) -> Duration {
        self.until.borrow().since(self.clock.now())
    }
}
