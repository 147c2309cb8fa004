//! Starts the log entries and read rounds of all groups of a node together, in *waves*.
//!
//! An entry or a round costs nearly the same whatever it carries, and those that start together share datagrams,
//! wake-ups and a commit of the log. So a runner with work waits for the next wave. [`schedule`] decides when that is:
//! at once on a quiet node, after a short pause on a busy one.
//!
//! A wave only delays a start. A read round still begins after its reads have arrived.

mod budget;
mod schedule;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::{sync::Notify, time::Instant};

use self::schedule::Schedule;
pub use self::{
    budget::{Allowance, WriteBudget},
    schedule::Wave,
};

/// The pacer of a node. Runners wait for waves, and one task ([`Pacer::run`]) starts them.
pub struct Pacer {
    /// The budget for large writes.
    pub budget: WriteBudget,
    schedule: Mutex<Schedule>,
    /// The next wave may be due sooner.
    changed: Notify,
    any_wave: Notify,
    full_wave: Notify,
}

/// Counts operations as under way until it is dropped.
pub struct UnderWay {
    pacer: Arc<Pacer>,
    began: Instant,
    operations: usize,
    /// For an entry: the number of its wave.
    wave: Option<u64>,
}

impl Default for Pacer {
    fn default() -> Pacer {
        let schedule = Mutex::new(Schedule::new(Instant::now()));
        Pacer {
            budget: WriteBudget::default(),
            schedule,
            changed: Notify::new(),
            any_wave: Notify::new(),
            full_wave: Notify::new(),
        }
    }
}

impl Pacer {
    /// Waits for the next wave that allows at least `wanted`, and returns its kind.
    pub async fn wave(&self, wanted: Wave) -> Wave {
        let started = match wanted {
            Wave::Reads => self.any_wave.notified(),
            Wave::Full => self.full_wave.notified(),
        };
        if self.schedule().want(wanted) {
            self.changed.notify_one();
        }
        started.await;
        self.schedule().last().max(wanted)
    }

    /// Notes the start of a read round.
    pub fn round(self: &Arc<Self>, reads: usize) -> UnderWay {
        self.schedule().begin(reads);
        UnderWay { pacer: Arc::clone(self), began: Instant::now(), operations: reads, wave: None }
    }

    /// Notes the start of an entry.
    pub fn entry(self: &Arc<Self>, commands: usize) -> UnderWay {
        let wave = self.schedule().begin_entry(commands);
        UnderWay { pacer: Arc::clone(self), began: Instant::now(), operations: commands, wave: Some(wave) }
    }

    /// Starts waves until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            let due = self.schedule().due();
            match due {
                None => self.changed.notified().await,
                Some(at) if at > Instant::now() => drop(tokio::time::timeout_at(at, self.changed.notified()).await),
                Some(_) => {
                    // The node's connections get a turn, so that their requests join the wave.
                    tokio::task::yield_now().await;
                    if self.schedule().start(Instant::now()) == Wave::Full {
                        self.full_wave.notify_waiters();
                    }
                    self.any_wave.notify_waiters();
                }
            }
        }
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        if self.pacer.schedule().end(self.operations, self.wave, self.began.elapsed()) {
            self.pacer.changed.notify_one();
        }
    }
}
