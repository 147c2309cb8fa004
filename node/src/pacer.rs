//! Starts the log entries and read rounds of all groups of a node together, in *waves*.
//!
//! An entry or a round costs nearly the same whatever it carries, and those that start together share datagrams,
//! wake-ups and a commit of the log. So a runner with work waits for the next wave. [`schedule`] decides when that is:
//! at once, unless the node's threads are short of cores.
//!
//! A wave only delays a start. A read round still begins after its reads have arrived.

mod budget;
pub(crate) mod load;
mod schedule;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

pub(crate) use self::{
    budget::{Allowance, WriteBudget},
    schedule::Wave,
};
use self::{load::Load, schedule::Schedule};

/// The pacer of a node. Runners wait for waves, and one task ([`Pacer::run`]) starts them.
pub(crate) struct Pacer {
    /// The budget for large writes.
    pub(crate) budget: WriteBudget,
    pub(crate) load: Arc<Load>,
    schedule: Mutex<Schedule>,
    /// The next wave may be due sooner.
    changed: Notify,
    any_wave: Notify,
    full_wave: Notify,
}

impl Default for Pacer {
    fn default() -> Pacer {
        let schedule = Mutex::new(Schedule::new(Instant::now()));
        let budget = WriteBudget::default();
        Pacer {
            load: Arc::clone(&budget.load),
            budget,
            schedule,
            changed: Notify::new(),
            any_wave: Notify::new(),
            full_wave: Notify::new(),
        }
    }
}

impl Pacer {
    /// Waits for the next wave that allows at least `wanted`, and returns its kind.
    pub(crate) async fn wave(&self, wanted: Wave) -> Wave {
        let started = match wanted {
            Wave::Reads => self.any_wave.notified(),
            Wave::Full => self.full_wave.notified(),
        };
        if self.schedule.lock().want(wanted) {
            self.changed.notify_one();
        }
        started.await;
        self.schedule.lock().last().max(wanted)
    }

    /// Notes the start of a read round.
    pub(crate) fn round(self: &Arc<Self>, reads: usize) {
        self.schedule.lock().add(Wave::Reads, reads);
        self.load.count(reads);
    }

    /// Notes the start of an entry.
    pub(crate) fn entry(self: &Arc<Self>, commands: usize) {
        self.schedule.lock().add(Wave::Full, commands);
        self.load.count(commands);
    }

    /// Starts waves until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let due = self.schedule.lock().due();
            match due {
                None => self.changed.notified().await,
                Some(at) if at > Instant::now() => drop(tokio::time::timeout_at(at, self.changed.notified()).await),
                Some(_) => {
                    // The node's connections get a turn, so that their requests join the wave.
                    tokio::task::yield_now().await;
                    let now = Instant::now();
                    // The runners may have added to the last wave meanwhile.
                    if self.schedule.lock().due() > Some(now) {
                        continue;
                    }

                    if self.schedule.lock().start(now, self.load.shares(now)) == Wave::Full {
                        self.full_wave.notify_waiters();
                    }
                    self.any_wave.notify_waiters();
                }
            }
        }
    }
}
