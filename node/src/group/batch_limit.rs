//! Limits the size of a shard's entries by the time that they take to commit.
//!
//! A leader cannot refuse a write that it has proposed, and urgent writes wait behind it for the disk, the network
//! and the CPU. So the limit works like a congestion window: it grows while entries commit within a target, and shrinks
//! when they take longer. The target follows the time of small entries, so a slow fsync or a distant node alone does
//! not lower it.

use std::time::Duration;

/// The bounds of the limit, in bytes. The largest is well under the size of a frame.
const MIN: f64 = 4_096.0;
pub(super) const MAX: usize = 1 << 20;
const INITIAL: f64 = 65_536.0;
/// An entry may wait for the fsync of the one before it on two nodes, so the target is three times the shortest commit,
/// and this much more.
const QUEUING: Duration = Duration::from_millis(100);

pub(super) struct BatchLimit {
    bytes: f64,
    shortest: Option<Duration>,
}

impl Default for BatchLimit {
    fn default() -> BatchLimit {
        BatchLimit { bytes: INITIAL, shortest: None }
    }
}

impl BatchLimit {
    pub(super) fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Notes the commit of an entry of this size.
    pub(super) fn committed(&mut self, bytes: usize, took: Duration) {
        // If even small entries take longer, the disk or the network itself is slower. The estimate rises in small steps,
        // because a stall or the queue of other shards looks the same for a moment.
        let is_small = bytes as f64 <= 2.0 * MIN;
        let step = if is_small || self.bytes <= MIN { QUEUING / 10 } else { Duration::ZERO };
        let shortest = took.min(self.shortest.unwrap_or_default() + step);
        self.shortest = Some(shortest);
        let factor = (3 * shortest + QUEUING).div_duration_f64(took).clamp(0.5, 2.0);
        let next = if factor < 1.0 { self.bytes * factor } else { self.bytes.max(bytes as f64 * factor) };
        self.bytes = next.clamp(MIN, MAX as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after 60 full entries on a disk with this latency and this many bytes a millisecond.
    fn settle(limit: &mut BatchLimit, latency_ms: u64, rate: u64) -> usize {
        for _ in 0..60 {
            limit.committed(limit.bytes(), Duration::from_millis(latency_ms + limit.bytes() as u64 / rate));
        }
        limit.bytes()
    }

    #[test]
    fn the_limit_follows_the_throughput_and_not_the_latency() {
        let mut limit = BatchLimit::default();
        assert_eq!(settle(&mut limit, 1, 100_000), MAX);
        assert!((90_000..110_000).contains(&settle(&mut limit, 1, 1_000)), "about 100 ms of a slow disk");
        (0..8).for_each(|_| limit.committed(limit.bytes(), Duration::from_secs(1)));
        assert!(settle(&mut limit, 1, 1_000) < 150_000, "a stall has raised the target");
        assert_eq!(settle(&mut limit, 400, 100_000), MAX);
    }
}
