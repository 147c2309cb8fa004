//! Decides when a node's next wave starts, and whether it has entries.
//!
//! A pause makes waves larger and cheaper, but it also slows down clients that wait for one answer before they send
//! their next request. So a node pauses only where that pays:
//!
//! 1. With fewer than [`MIN_OPERATIONS_TO_PAUSE`] operations under way it never pauses.
//! 2. Below [`MAX_LIGHT_RATE`] operations a second it pauses for a fixed time. Without that, a light load keeps it as
//!    busy as a heavy one. The load may be light only because of the pause, so some waves leave it out ([`PROBES`]).
//! 3. If rounds or entries take longer than they can, they queue for a processor or a disk. Then the pause is a
//!    multiple of that delay. The time that a distant node or a slow disk always takes causes no pause.
//! 4. While entries pause, those of the next wave also wait for those of the last, but not for a group that hangs.

use std::time::Duration;

use tokio::time::Instant;

/// The least number of operations under way for a pause.
const MIN_OPERATIONS_TO_PAUSE: f64 = 3.0;
/// The operations a second up to which a node's load is light. From 10,000 on, the pause would hold back 200 clients in a
/// closed loop, which `tests/costs.rs` shows.
const MAX_LIGHT_RATE: f64 = 8_000.0;
/// The same for commands alone. Entries have the longer pause, so clients that only write would never get past
/// [`MAX_LIGHT_RATE`].
const MAX_LIGHT_COMMAND_RATE: f64 = MAX_LIGHT_RATE / 5.0;
/// So many waves of so many have no fixed pause: enough for the moving averages to follow.
const PROBES: (u64, u64) = (24, 512);

/// The pauses between read rounds, and between entries, which cost several times as much.
const ROUNDS: Pauses = Pauses { fixed: Duration::from_millis(2), per_delay: 3, most: Duration::from_millis(4) };
const ENTRIES: Pauses = Pauses { fixed: Duration::from_millis(5), per_delay: 2, most: Duration::from_millis(15) };
/// A shorter pause is left out, because a timer of the runtime may fire a millisecond late.
const MIN_PAUSE: Duration = Duration::from_micros(1_500);

struct Pauses {
    fixed: Duration,
    per_delay: u32,
    most: Duration,
}

/// The time that rounds or entries take beyond the shortest of late.
#[derive(Clone, Copy, Debug, Default)]
struct Delay {
    shortest: Option<Duration>,
    /// A moving average.
    mean: Duration,
}

impl Delay {
    fn record(&mut self, took: Duration) {
        // The shortest time rises slowly, because the quickest node may be gone.
        let shortest = self.shortest.map_or(took, |shortest| took.min(shortest + shortest / 8_192));
        self.shortest = Some(shortest);
        self.mean = (self.mean * 15 + (took - shortest).min(ENTRIES.most)) / 16;
    }
}

/// The kinds of waves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wave {
    /// Read rounds may start.
    Reads,
    /// Entries may start, too.
    Full,
}

/// The last wave that had entries.
#[derive(Clone, Copy, Debug)]
struct Entries {
    wave: u64,
    at: Instant,
    under_way: u32,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// The number, the start and the kind of the last wave.
    wave: u64,
    at: Instant,
    last: Wave,
    entries: Entries,
    /// Whether a runner waits for each kind of wave.
    wanted: [bool; 2],
    /// The operations under way, and their highest number since the last wave.
    operations: usize,
    peak: usize,
    /// The operations that began since the last wave, and the commands among them.
    begun: usize,
    begun_commands: usize,
    /// Moving averages of the peaks, of the operations and the commands in a wave, and of the seconds between two waves.
    load: f64,
    size: f64,
    commands: f64,
    interval: f64,
    round_delay: Delay,
    entry_delay: Delay,
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Schedule {
        let entries = Entries { wave: 0, at: now, under_way: 0 };
        Schedule {
            wave: 0,
            at: now,
            last: Wave::Full,
            entries,
            wanted: [false; 2],
            operations: 0,
            peak: 0,
            begun: 0,
            begun_commands: 0,
            load: 0.0,
            size: 0.0,
            commands: 0.0,
            interval: 0.0,
            round_delay: Delay::default(),
            entry_delay: Delay::default(),
        }
    }

    /// Notes that a runner waits. Returns whether it is the first for this kind of wave.
    pub(super) fn want(&mut self, wave: Wave) -> bool {
        !std::mem::replace(&mut self.wanted[wave as usize], true)
    }

    /// When the next wave is due. `None`: no runner waits.
    pub(super) fn due(&self) -> Option<Instant> {
        let wanted = [Wave::Reads, Wave::Full].into_iter().find(|wave| self.wanted[*wave as usize])?;
        Some(self.earliest(wanted))
    }

    fn earliest(&self, wave: Wave) -> Instant {
        let reads = self.at + self.pause(&ROUNDS, self.round_delay);
        match self.pause(&ENTRIES, self.entry_delay) {
            pause if wave == Wave::Reads || pause.is_zero() => reads,
            _ if self.entries.under_way > 0 => reads.max(self.entries.at + ENTRIES.most),
            pause => reads.max(self.entries.at + pause),
        }
    }

    fn pause(&self, pauses: &Pauses, delay: Delay) -> Duration {
        let pause = (delay.mean * pauses.per_delay).min(pauses.most);
        let is_light = self.size < MAX_LIGHT_RATE * self.interval
            && self.commands < MAX_LIGHT_COMMAND_RATE * self.interval
            && self.wave % PROBES.1 >= PROBES.0;
        match () {
            () if self.load < MIN_OPERATIONS_TO_PAUSE => Duration::ZERO,
            () if is_light => pause.max(pauses.fixed),
            () if pause < MIN_PAUSE => Duration::ZERO,
            () => pause,
        }
    }

    /// Starts a wave, and returns its kind.
    pub(super) fn start(&mut self, now: Instant) -> Wave {
        self.last = if self.earliest(Wave::Full) <= now { Wave::Full } else { Wave::Reads };
        self.wanted[..=self.last as usize].fill(false);
        let peak = std::mem::replace(&mut self.peak, self.operations);
        let average = |mean: &mut f64, next: f64| *mean += (next - *mean) / 8.0;
        // Bounded, so that a burst or a silence is soon forgotten.
        average(&mut self.load, (peak as f64).min(4.0 * MIN_OPERATIONS_TO_PAUSE));
        average(&mut self.interval, (now - self.at).min(ENTRIES.most).as_secs_f64());
        average(&mut self.size, std::mem::take(&mut self.begun) as f64);
        average(&mut self.commands, std::mem::take(&mut self.begun_commands) as f64);
        (self.wave, self.at) = (self.wave + 1, now);
        self.last
    }

    /// The kind of the last wave.
    pub(super) fn last(&self) -> Wave {
        self.last
    }

    /// Notes that operations are under way.
    pub(super) fn begin(&mut self, operations: usize) {
        self.operations += operations;
        self.begun += operations;
        self.peak = self.peak.max(self.operations);
    }

    /// The same for the commands of an entry. Returns the number of its wave.
    pub(super) fn begin_entry(&mut self, commands: usize) -> u64 {
        self.begin(commands);
        self.begun_commands += commands;
        if self.entries.wave != self.wave {
            self.entries = Entries { wave: self.wave, at: self.at, under_way: 0 };
        }
        self.entries.under_way += 1;
        self.wave
    }

    /// Notes the end of operations, with the wave of their entry. Returns whether the next wave is due sooner.
    pub(super) fn end(&mut self, operations: usize, wave: Option<u64>, took: Duration) -> bool {
        if wave.is_some() { &mut self.entry_delay } else { &mut self.round_delay }.record(took);
        let before = self.due();
        self.operations -= operations;
        self.entries.under_way -= u32::from(wave == Some(self.entries.wave));
        self.due() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A node after many waves of this size. Its first round and entry took `shortest`, the others `usual`.
    fn after(operations: usize, shortest: Duration, usual: Duration) -> Schedule {
        let mut schedule = Schedule::new(Instant::now());
        for took in std::iter::once(shortest).chain([usual; 200]) {
            assert_eq!(schedule.start(schedule.at + 100 * MS), Wave::Full);
            schedule.begin(operations);
            schedule.end(operations, None, took);
            let wave = schedule.begin_entry(1);
            schedule.end(1, Some(wave), took);
        }
        schedule
    }

    /// The pauses until the next round and the next entry, in milliseconds.
    fn pauses(schedule: &Schedule) -> [f64; 2] {
        [Wave::Reads, Wave::Full].map(|wave| (schedule.earliest(wave) - schedule.at).div_duration_f64(MS).round())
    }

    #[test]
    fn a_node_pauses_only_where_that_pays() {
        assert_eq!(pauses(&after(1, MS, 50 * MS)), [0.0, 0.0], "a single client");
        assert_eq!(pauses(&after(8, MS, MS)), [2.0, 5.0], "a light load");
        assert_eq!(pauses(&after(500, 30 * MS, 30 * MS)), [0.0, 0.0], "distant nodes");
        assert_eq!(pauses(&after(500, MS, 5 * MS)), [4.0, 8.0], "queues");
        assert_eq!(pauses(&after(500, MS, 900 * MS)), [4.0, 15.0], "long queues");
    }

    #[test]
    fn clients_that_only_the_pause_holds_back_get_rid_of_it() {
        let mut schedule = after(8, MS / 4, MS / 4);
        for _ in 0..PROBES.1 {
            schedule.start(schedule.earliest(Wave::Reads).max(schedule.at + MS / 2));
            schedule.begin(8);
            schedule.end(8, None, MS / 4);
        }
        assert_eq!(pauses(&schedule), [0.0, 0.0]);
    }

    #[test]
    fn twenty_clients_that_only_write_get_rid_of_the_pause() {
        let mut schedule = after(8, MS, MS);
        for _ in 0..PROBES.1 {
            schedule.start(schedule.earliest(Wave::Full).max(schedule.at + 3 * MS));
            let wave = schedule.begin_entry(20);
            schedule.end(20, Some(wave), MS);
        }
        assert_eq!(pauses(&schedule), [0.0, 0.0]);
    }

    #[test]
    fn an_entry_that_hangs_delays_one_wave_and_no_read() {
        let mut schedule = after(8, MS, MS);
        let (hangs, began) = (schedule.begin_entry(1), schedule.at);
        assert_eq!(schedule.due(), None);
        assert!(schedule.want(Wave::Full) && schedule.want(Wave::Reads) && !schedule.want(Wave::Reads));
        assert_eq!(schedule.start(began + 5 * MS), Wave::Reads);
        assert_eq!(schedule.due(), Some(began + ENTRIES.most));
        assert_eq!(schedule.start(began + ENTRIES.most), Wave::Full);
        let next = schedule.begin_entry(1);
        schedule.want(Wave::Full);
        assert!(schedule.end(1, Some(next), MS), "the next wave is due sooner");
        assert!(!schedule.end(1, Some(hangs), 20 * MS));
    }
}
