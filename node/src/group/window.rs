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
//! [adaptive concurrency filter]: https://www.envoyproxy.io/docs/envoy/latest/configuration/http/http_filters/adaptive_concurrency_filter

use std::time::Duration;

/// The bounds of the window, in bytes.
const MIN: f64 = 4_096.0;
const MAX: f64 = (2 << 20) as f64;
const INITIAL: f64 = 65_536.0;
/// An entry may wait for the fsync before its own, so the target is twice the shortest commit, and this much more.
const QUEUING: Duration = Duration::from_millis(100);
/// The shortest commit is measured again when the window has shrunk to this part without reaching the target.
const SUSPECT: f64 = 0.25;
/// It is also measured after this many full windows, if it is long enough to matter for the target.
const PROBE_EVERY: f64 = 50.0;
/// The number of commits in a measurement.
const SAMPLES: u32 = 2;

pub(super) struct Window {
    bytes: f64,
    in_flight: usize,
    shortest: Option<Duration>,
    /// The window at the last commit within the target.
    last_good: f64,
    /// The number of full windows since the last measurement.
    rounds: f64,
    probe: Option<Probe>,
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
        Window { bytes: INITIAL, in_flight: 0, shortest: None, last_good: INITIAL, rounds: 0.0, probe: None }
    }
}

impl Window {
    /// The bytes that the next entry may have. It leaves half of the window to the one after it.
    pub(super) fn room(&self) -> usize {
        let limit = if self.probe.is_some() { MIN } else { self.bytes } as usize;
        limit.saturating_sub(self.in_flight).min(limit / 2)
    }

    pub(super) fn proposed(&mut self, bytes: usize) {
        self.in_flight += bytes;
    }

    /// Notes the commit of an entry of this size.
    pub(super) fn committed(&mut self, bytes: usize, took: Duration) {
        match self.probe.take() {
            Some(probe) => self.measure(probe, bytes, took),
            None => self.adjust(bytes, took),
        }
        self.in_flight -= bytes;
    }

    /// The entries of a whole window together at most halve or double it.
    fn adjust(&mut self, bytes: usize, took: Duration) {
        let in_flight = self.in_flight as f64;
        let part = bytes as f64 / self.bytes.max(in_flight);
        let shortest = self.shortest.map_or(took, |shortest| took.min(shortest));
        self.shortest = Some(shortest);
        let gradient = target(shortest).div_duration_f64(took);
        if shortest > QUEUING / 4 && in_flight >= self.bytes / 2.0 {
            self.rounds += part;
        }
        let next = self.bytes * gradient.clamp(0.5, 2.0).powf(part);
        // A window that is hardly used says nothing about a larger one.
        self.bytes = next.min(self.bytes.max(4.0 * in_flight)).clamp(MIN, MAX);
        if gradient >= 1.0 {
            self.last_good = self.bytes;
        }
        let keeps_falling = gradient < 1.0 && self.bytes <= (SUSPECT * self.last_good).max(MIN);
        if keeps_falling || self.rounds >= PROBE_EVERY {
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
        if probe.samples < SAMPLES {
            self.probe = Some(probe);
            return;
        }
        // If the latency is within the new target, the load has not caused it.
        let gradient = target(probe.shortest).div_duration_f64(probe.loaded);
        self.bytes = if gradient >= 1.0 { self.last_good } else { (self.bytes * gradient).max(MIN) };
        self.last_good = self.bytes;
        self.shortest = Some(probe.shortest);
        self.rounds = 0.0;
    }
}

fn target(shortest: Duration) -> Duration {
    2 * shortest + QUEUING
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window once, on a disk with this latency and this many bytes a millisecond. Returns the bytes.
    fn fill(window: &mut Window, latency_ms: u64, rate: u64) -> usize {
        let half = window.room();
        let took = Duration::from_millis(latency_ms + 2 * half as u64 / rate);
        window.proposed(2 * half);
        (0..2).for_each(|_| window.committed(half, took));
        2 * half
    }

    /// The window after it was filled 70 times.
    fn settle(window: &mut Window, latency_ms: u64, rate: u64) -> usize {
        (0..70).for_each(|_| _ = fill(window, latency_ms, rate));
        window.bytes as usize
    }

    #[test]
    fn the_window_follows_the_throughput_and_not_the_latency() {
        let mut window = Window::default();
        assert_eq!(settle(&mut window, 1, 100_000), MAX as usize);
        assert!((90_000..115_000).contains(&settle(&mut window, 1, 1_000)), "about 100 ms of a slow disk");
        settle(&mut window, 1_000, 1_000);
        assert!(settle(&mut window, 1, 1_000) < 150_000, "a stall has raised the target");
        assert_eq!(settle(&mut Window::default(), 400, 100_000), MAX as usize);
    }

    #[test]
    fn a_longer_fsync_costs_a_few_round_trips_of_throughput() {
        for latency_ms in [150, 200, 400, 1_000] {
            let mut window = Window::default();
            settle(&mut window, 1, 100_000);
            let fills: Vec<usize> = (0..30).map(|_| fill(&mut window, latency_ms, 100_000)).collect();
            assert!(fills[6..].iter().all(|bytes| *bytes == MAX as usize), "{latency_ms} ms: {fills:?}");
        }
    }
}
