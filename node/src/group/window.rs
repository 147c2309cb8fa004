//! Limits the bytes of a shard's entries in flight by the time that they take to commit.
//!
//! A leader cannot refuse a write that it has proposed, and urgent writes wait behind it for the disk, the network
//! and the CPU. So the limit works like a congestion window: it grows while entries commit within a target, and shrinks
//! when they take longer. The target follows the shortest commit, so a slow fsync or a distant node alone does not
//! lower it.

use std::time::Duration;

/// The bounds of the window, in bytes.
const MIN: f64 = 4_096.0;
const MAX: f64 = (2 << 20) as f64;
const INITIAL: f64 = 65_536.0;
/// An entry may wait for the fsync before its own, so the target is twice the shortest commit, and this much more.
const QUEUING: Duration = Duration::from_millis(100);

pub(super) struct Window {
    bytes: f64,
    in_flight: usize,
    shortest: Option<Duration>,
}

impl Default for Window {
    fn default() -> Window {
        Window { bytes: INITIAL, in_flight: 0, shortest: None }
    }
}

impl Window {
    /// The bytes that the next entry may have. It leaves half of the window to the one after it.
    pub(super) fn room(&self) -> usize {
        (self.bytes as usize).saturating_sub(self.in_flight).min(self.bytes as usize / 2)
    }

    pub(super) fn proposed(&mut self, bytes: usize) {
        self.in_flight += bytes;
    }

    /// Notes the commit of an entry of this size. The entries of a whole window together at most halve or double it.
    pub(super) fn committed(&mut self, bytes: usize, took: Duration) {
        let part = bytes as f64 / self.bytes.max(self.in_flight as f64);
        // If commits are slow even with the smallest window, the disk or the network itself has become slower.
        let step = if self.bytes <= MIN { (QUEUING / 10).mul_f64(part) } else { Duration::ZERO };
        let shortest = self.shortest.map_or(took, |shortest| took.min(shortest + step));
        self.shortest = Some(shortest);
        let factor = (2 * shortest + QUEUING).div_duration_f64(took).clamp(0.5, 2.0);
        let next = self.bytes * factor.powf(part);
        // A window that is hardly used says nothing about a larger one.
        self.bytes = next.min(self.bytes.max(4.0 * self.in_flight as f64)).clamp(MIN, MAX);
        self.in_flight -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after it was filled 60 times, on a disk with this latency and this many bytes a millisecond.
    fn settle(window: &mut Window, latency_ms: u64, rate: u64) -> usize {
        for _ in 0..60 {
            let (half, took) = (window.room(), Duration::from_millis(latency_ms + window.bytes as u64 / rate));
            window.proposed(2 * half);
            (0..2).for_each(|_| window.committed(half, took));
        }
        window.bytes as usize
    }

    #[test]
    fn the_window_follows_the_throughput_and_not_the_latency() {
        let mut window = Window::default();
        assert_eq!(settle(&mut window, 1, 100_000), MAX as usize);
        assert!((90_000..110_000).contains(&settle(&mut window, 1, 1_000)), "about 100 ms of a slow disk");
        settle(&mut window, 1_000, 1_000);
        assert!(settle(&mut window, 1, 1_000) < 150_000, "a stall has raised the target");
        assert_eq!(settle(&mut Window::default(), 400, 100_000), MAX as usize);
    }
}
