//! Limits the bytes of a shard's entries in flight by the time that they take to commit.
//!
//! A leader cannot refuse a write that it has proposed, and urgent writes wait behind it for the disk, the network
//! and the CPU. So the limit grows while entries commit within a target, and shrinks when they take longer.
//!
//! This is the gradient controller of Envoy's [adaptive concurrency filter], with bytes in place of requests. The limit
//! is multiplied by the ratio of the target to the latency, and the target follows the latency without load, Envoy's
//! *minRTT*. That is measured again with the smallest limit, periodically and when the limit keeps falling. So a slow
//! fsync or a distant node alone does not lower the limit.
//!
//! Shards share disks and links. One that measures alone takes the queue of the others for latency without load, and
//! doubles it for its target; then the others do the same. So all leaders make the periodic measurement at the same time
//! of the wall clock. Clocks that differ cost latency under overload, and nothing else.
//!
//! A disk also stays busy after the load has paused, with a flush or a snapshot. So a measurement that finds a longer
//! latency goes on for more commits.
//!
//! [adaptive concurrency filter]:
//! https://www.envoyproxy.io/docs/envoy/latest/configuration/http/http_filters/adaptive_concurrency_filter

use std::time::Duration;

use wardlock_protocol::WallMs;

use super::commit_times::CommitTimes;

/// The bounds of the window, in bytes.
const MIN: f64 = 4_096.0;
const MAX: f64 = (2 << 20) as f64;
const INITIAL: f64 = 65_536.0;
/// An entry may wait for the fsync before its own, so the target is twice the shortest commit, and this much more.
const QUEUING: Duration = Duration::from_millis(100);
/// The shortest commit is measured again when the window has shrunk to this part without reaching the target.
const SUSPECT: f64 = 0.25;
/// It is also measured at each multiple of this time, if the window is in use and the commit matters for the target.
const PROBE_PERIOD_MS: u64 = 4_000;
/// The number of commits in a measurement, and in one whose commits are all clearly longer than the known shortest.
const SAMPLES: u32 = 2;
const SAMPLES_OF_A_RISE: u32 = 8;

pub(super) struct Window {
    bytes: f64,
    in_flight: usize,
    shortest: Option<Duration>,
    /// The window at the last commit within the target.
    last_good: f64,
    /// The number of the [period](PROBE_PERIOD_MS) in which the last commit ended.
    period: u64,
    probe: Option<Probe>,
    pub(super) times: CommitTimes,
}

/// A measurement of the shortest commit.
struct Probe {
    /// The bytes in flight that were proposed before it began.
    earlier: usize,
    /// The latency at that time.
    loaded: Duration,
    shortest: Duration,
    samples: u32,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            bytes: INITIAL,
            in_flight: 0,
            shortest: None,
            last_good: INITIAL,
            period: 0,
            probe: None,
            times: CommitTimes::default(),
        }
    }
}

impl Window {
    /// The bytes that the next entry may have. It leaves half of the window to the one after it.
    pub(super) fn room(&self) -> usize {
        let limit = if self.probe.is_some() { MIN } else { self.bytes } as usize;
        limit.saturating_sub(self.in_flight).min(limit / 2)
    }

    /// The time that a new write needs. Without an entry in flight it is zero, or a shard that refuses all writes would
    /// never learn that it has become faster.
    pub(super) fn time_to_commit(&self) -> Duration {
        if self.in_flight == 0 { Duration::ZERO } else { self.times.expected() }
    }

    pub(super) fn proposed(&mut self, bytes: usize) {
        self.in_flight += bytes;
    }

    /// Notes the commit of an entry of this size.
    pub(super) fn committed(&mut self, bytes: usize, took: Duration, wall: WallMs) {
        let period = wall.0 / PROBE_PERIOD_MS;
        let is_new_period = std::mem::replace(&mut self.period, period) != period;
        match self.probe.take() {
            Some(probe) => self.measure(probe, bytes, took),
            None => self.adjust(bytes, took, is_new_period),
        }
        self.in_flight -= bytes;
    }

    /// The entries of a whole window together at most halve or double it.
    fn adjust(&mut self, bytes: usize, took: Duration, is_new_period: bool) {
        let in_flight = self.in_flight as f64;
        let part = bytes as f64 / self.bytes.max(in_flight);
        let shortest = self.shortest.map_or(took, |shortest| took.min(shortest));
        self.shortest = Some(shortest);
        let gradient = target(shortest).div_duration_f64(took);
        let is_probe_due = is_new_period && shortest > QUEUING / 4 && in_flight >= self.bytes / 2.0;
        let next = self.bytes * gradient.clamp(0.5, 2.0).powf(part);
        // A window that is hardly used says nothing about a larger one.
        self.bytes = next.min(self.bytes.max(4.0 * in_flight)).clamp(MIN, MAX);
        if gradient >= 1.0 {
            self.last_good = self.bytes;
        }
        let keeps_falling = gradient < 1.0 && self.bytes <= (SUSPECT * self.last_good).max(MIN);
        if keeps_falling || is_probe_due {
            let earlier = self.in_flight - bytes;
            self.probe = Some(Probe { earlier, loaded: took, shortest: Duration::MAX, samples: 0 });
        }
    }

    fn measure(&mut self, mut probe: Probe, bytes: usize, took: Duration) {
        if probe.earlier > 0 {
            probe.earlier = probe.earlier.saturating_sub(bytes);
        } else {
            probe.shortest = probe.shortest.min(took);
            probe.samples += 1;
        }
        let has_risen = self.shortest.is_some_and(|known| probe.shortest > known + (known + QUEUING) / 4);
        let needed = if has_risen { SAMPLES_OF_A_RISE } else { SAMPLES };
        if probe.samples < needed {
            self.probe = Some(probe);
            return;
        }
        // If the latency is within the new target, the load has not caused it.
        let gradient = target(probe.shortest).div_duration_f64(probe.loaded);
        self.bytes = if gradient >= 1.0 { self.last_good } else { (self.bytes * gradient).max(MIN) };
        self.last_good = self.bytes;
        self.shortest = Some(probe.shortest);
    }
}

fn target(shortest: Duration) -> Duration {
    2 * shortest + QUEUING
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// A shard that has a disk to itself.
    #[derive(Default)]
    struct Shard {
        window: Window,
        now_ms: u64,
    }

    impl Shard {
        /// Fills the window once, on a disk with this latency and this many bytes a millisecond. Returns the bytes.
        fn fill(&mut self, latency_ms: u64, rate: u64) -> usize {
            let half = self.window.room();
            let took_ms = latency_ms + 2 * half as u64 / rate;
            self.now_ms += took_ms;
            self.window.proposed(2 * half);
            (0..2).for_each(|_| self.window.committed(half, Duration::from_millis(took_ms), WallMs(self.now_ms)));
            2 * half
        }

        /// The window after it was filled 70 times.
        fn settle(&mut self, latency_ms: u64, rate: u64) -> usize {
            (0..70).for_each(|_| _ = self.fill(latency_ms, rate));
            self.window.bytes as usize
        }
    }

    #[test]
    fn the_window_follows_the_throughput_and_not_the_latency() {
        let mut shard = Shard::default();
        assert_eq!(shard.settle(1, 100_000), MAX as usize);
        assert!((90_000..115_000).contains(&shard.settle(1, 1_000)), "about 100 ms of a slow disk");
        shard.settle(1_000, 1_000);
        assert!(shard.settle(1, 1_000) < 150_000, "a stall has raised the target");
        assert_eq!(Shard::default().settle(400, 100_000), MAX as usize);
    }

    #[test]
    fn a_disk_that_is_still_busy_during_a_measurement_does_not_raise_the_target() {
        let mut shard = Shard::default();
        let usual = shard.settle(10, 1_000);
        let is_measuring = (0..10).any(|_| {
            shard.fill(800, 1_000);
            shard.window.probe.is_some()
        });
        assert!(is_measuring);
        for latency_ms in [800, 300, 10] {
            assert_eq!(shard.fill(latency_ms, 1_000), MIN as usize);
        }
        assert!(shard.window.probe.is_none());
        assert!(shard.fill(10, 1_000) < usual / 4, "the load that caused the queue is back at once");
    }

    /// Keeps the windows of several shards full for a minute, on one disk with an fsync of 10 ms and 1,000 bytes a
    /// millisecond. Returns the median commit time of the last 20 seconds, in milliseconds.
    fn share_a_disk(shards: usize) -> u64 {
        let mut windows: Vec<Window> = (0..shards).map(|_| Window::default()).collect();
        let mut entries = VecDeque::new();
        let mut times = Vec::new();
        let mut idle_at = 0;
        let mut now = 0;
        while now < 60_000 {
            for (shard, window) in windows.iter_mut().enumerate() {
                while let busy_ms @ 1.. = window.room() / 1_000 {
                    window.proposed(busy_ms * 1_000);
                    idle_at = now.max(idle_at) + busy_ms as u64;
                    entries.push_back((shard, busy_ms * 1_000, now, idle_at + 10));
                }
            }
            let (shard, bytes, began, ended) = entries.pop_front().expect("an empty window has room");
            now = ended;
            windows[shard].committed(bytes, Duration::from_millis(ended - began), WallMs(now));
            if now > 40_000 {
                times.push(ended - began);
            }
        }
        times.sort_unstable();
        times[times.len() / 2]
    }

    #[test]
    fn shards_that_fill_one_disk_do_not_raise_each_others_targets() {
        for shards in [1, 3, 6, 16] {
            let median_ms = share_a_disk(shards);
            assert!(median_ms < 1_000, "{shards} shards: {median_ms} ms");
        }
    }

    #[test]
    fn a_longer_fsync_costs_a_few_round_trips_of_throughput() {
        for latency_ms in [150, 200, 400, 1_000] {
            let mut shard = Shard::default();
            shard.settle(1, 100_000);
            let fills: Vec<usize> = (0..30).map(|_| shard.fill(latency_ms, 100_000)).collect();
            let probes = (shard.now_ms / PROBE_PERIOD_MS) as usize;
            let smaller = fills[9..].iter().filter(|bytes| **bytes < MAX as usize).count();
            assert!(smaller <= probes, "{latency_ms} ms: {fills:?}");
        }
    }
}
