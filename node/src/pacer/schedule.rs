//! Decides when a node's next wave starts, and whether it has entries.
//!
//! A pause makes the next wave larger, and so saves CPU time. It helps with nothing else: entries and rounds overlap on
//! the network and on the disk, and a thread that is merely busy makes larger waves by itself. So there is a pause only
//! while threads are busy *and* wait for a core. It grows with the [load](super::load), and with the size of the last
//! wave, because a lone client that waits would only slow down.

use std::time::Duration;

use tokio::time::Instant;

use super::load::Shares;

/// The utilization above which a node pauses.
const BUSY: f64 = 0.6;
/// A node gets the full pause only if a thread waits for a core for this share of the time.
const STARVED: f64 = 0.25;
/// The pause of a saturated node for each operation in the last wave. It is about the CPU time of a wave.
const PAUSE_PER_OPERATION: Duration = Duration::from_micros(500);
/// The longest pause between read rounds, and between entries, which cost more.
const PAUSE_MAX: [Duration; 2] = [Duration::from_millis(4), Duration::from_millis(8)];

/// The kinds of waves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wave {
    /// Read rounds may start.
    Reads,
    /// Entries may start, too.
    Full,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// The kind of the last wave.
    last: Wave,
    /// From 0 for a node with CPU time to spare, to 1 for a saturated one.
    pressure: f64,
    /// For read rounds and for entries: the last wave that allowed them, and the operations in them.
    started: [(Instant, u32); 2],
    /// Whether a runner waits for each kind of wave.
    wanted: [bool; 2],
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Schedule {
        Schedule { last: Wave::Full, pressure: 0.0, started: [(now, 0); 2], wanted: [false; 2] }
    }

    /// Notes that a runner waits. Returns whether it is the first for this kind of wave.
    pub(super) fn want(&mut self, wave: Wave) -> bool {
        !std::mem::replace(&mut self.wanted[wave as usize], true)
    }

    /// When the next wave is due. `None`: no runner waits.
    pub(super) fn due(&self) -> Option<Instant> {
        let wanted = [Wave::Reads, Wave::Full].into_iter().find(|wave| self.wanted[*wave as usize])?;
        Some(self.earliest(Wave::Reads).max(self.earliest(wanted)))
    }

    fn earliest(&self, wave: Wave) -> Instant {
        let (at, operations) = self.started[wave as usize];
        let pause = (operations * PAUSE_PER_OPERATION).min(PAUSE_MAX[wave as usize]).mul_f64(self.pressure);
        // Rounded down, because the runtime's timers round up to a millisecond.
        at + Duration::from_millis(pause.as_millis() as u64)
    }

    /// Starts a wave, and returns its kind.
    pub(super) fn start(&mut self, now: Instant, load: Shares) -> Wave {
        self.last = if self.earliest(Wave::Full) <= now { Wave::Full } else { Wave::Reads };
        self.wanted[..=self.last as usize].fill(false);
        self.started[..=self.last as usize].fill((now, 0));
        self.pressure = ((load.busy - BUSY) / (1.0 - BUSY)).min(load.waiting / STARVED).clamp(0.0, 1.0);
        self.last
    }

    /// The kind of the last wave.
    pub(super) fn last(&self) -> Wave {
        self.last
    }

    /// Adds the operations of a read round or an entry to the last wave.
    pub(super) fn add(&mut self, kind: Wave, operations: usize) {
        let (_, count) = &mut self.started[kind as usize];
        *count = count.saturating_add(operations as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SATURATED: Shares = Shares { busy: 1.0, waiting: 0.5, requests: 1.0 };

    fn pause_ms(kind: Wave, load: Shares, operations: usize) -> u128 {
        let now = Instant::now();
        let mut schedule = Schedule::new(now);
        schedule.start(now, load);
        schedule.add(kind, operations);
        schedule.want(kind);
        (schedule.due().unwrap() - now).as_millis()
    }

    #[test]
    fn only_a_busy_node_pauses_and_never_for_a_lone_client() {
        assert_eq!(
            [0.0, 0.6, 0.81, 1.0].map(|busy| pause_ms(Wave::Full, Shares { busy, ..SATURATED }, 1_000)),
            [0, 0, 4, 8]
        );
        assert_eq!([1, 4, 1_000].map(|operations| pause_ms(Wave::Reads, SATURATED, operations)), [0, 2, 4]);
    }

    #[test]
    fn a_busy_thread_with_a_core_of_its_own_does_not_pause() {
        let pause = |waiting| pause_ms(Wave::Full, Shares { waiting, ..SATURATED }, 1_000);
        assert_eq!([0.0, 0.03, 0.125, 0.25].map(pause), [0, 0, 4, 8]);
    }

    #[test]
    fn reads_neither_wait_for_the_pause_of_entries_nor_extend_it() {
        let now = Instant::now();
        let mut schedule = Schedule::new(now);
        schedule.start(now, SATURATED);
        schedule.add(Wave::Full, 1_000);
        assert!(schedule.want(Wave::Full) && schedule.want(Wave::Reads));
        assert_eq!((schedule.due(), schedule.start(now + PAUSE_MAX[0], SATURATED)), (Some(now), Wave::Reads));
        assert_eq!(schedule.due(), Some(now + PAUSE_MAX[1]));
    }
}
