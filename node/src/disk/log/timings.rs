//! The recent times of the log's writes.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

/// The number of syncs and of commits whose times are kept.
const SYNCS: usize = 64;
const COMMITS: usize = 7;
/// A sync says what the disk can do for this long.
const SYNC_LIFETIME: Duration = Duration::from_secs(1);
/// A commit counts for much longer, because an idle node has no newer one.
const COMMIT_LIFETIME: Duration = Duration::from_secs(300);

/// Each list has the end and the duration of its items, newest first.
#[derive(Debug, Default)]
pub(super) struct Timings {
    /// The journal's syncs.
    syncs: VecDeque<(Instant, Duration)>,
    /// Whole commits, including those of the database.
    commits: VecDeque<(Instant, Duration)>,
    /// When each worker began the commit that it is in.
    running: BTreeMap<usize, Instant>,
}

impl Timings {
    pub(super) fn synced(&mut self, took: Duration, now: Instant) {
        self.syncs.truncate(SYNCS - 1);
        self.syncs.push_front((now, took));
    }

    pub(super) fn begin_commit(&mut self, worker: usize, now: Instant) {
        self.running.insert(worker, now);
    }

    pub(super) fn end_commit(&mut self, worker: usize, has_written: bool, now: Instant) {
        if let Some(began) = self.running.remove(&worker).filter(|_| has_written) {
            self.commits.truncate(COMMITS - 1);
            self.commits.push_front((now, now - began));
        }
    }

    pub(super) fn shortest_sync(&self, now: Instant) -> Duration {
        within(&self.syncs, SYNC_LIFETIME, now).min().unwrap_or_default()
    }

    /// The median sync, or the age of a commit that hangs.
    pub(super) fn sync_time(&self, now: Instant) -> Option<Duration> {
        let hanging = self.oldest_running(now).filter(|age| *age > SYNC_LIFETIME);
        median(within(&self.syncs, Duration::MAX, now)).max(hanging)
    }

    /// The median commit, or the age of one that is taking longer.
    pub(super) fn commit_time(&self, now: Instant) -> Duration {
        median(within(&self.commits, COMMIT_LIFETIME, now)).max(self.oldest_running(now)).unwrap_or_default()
    }

    /// Whether a commit runs, and none has ended for `margin` beyond twice the median commit.
    pub(super) fn is_stuck(&self, margin: Duration, now: Instant) -> bool {
        let Some(running) = self.oldest_running(now) else { return false };
        let waited = self.commits.front().map_or(running, |(ended, _)| running.min(now - *ended));
        waited > margin + 2 * median(within(&self.commits, COMMIT_LIFETIME, now)).unwrap_or_default()
    }

    /// The longest commit that has run during the last `period`.
    pub(super) fn longest_commit(&self, period: Duration, now: Instant) -> Duration {
        within(&self.commits, period, now).max().max(self.oldest_running(now)).unwrap_or_default()
    }

    fn oldest_running(&self, now: Instant) -> Option<Duration> {
        self.running.values().map(|began| now - *began).max()
    }
}

fn within(times: &VecDeque<(Instant, Duration)>, age: Duration, now: Instant) -> impl Iterator<Item = Duration> {
    times.iter().filter(move |(ended, _)| now - *ended < age).map(|(_, took)| *took)
}

pub(crate) fn median(times: impl IntoIterator<Item = Duration>) -> Option<Duration> {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_has_become_slow_or_hangs_shows_within_seconds() {
        let (mut timings, mut now) = (Timings::default(), Instant::now());
        let (fast, slow) = (Duration::from_millis(1), Duration::from_millis(200));
        for took in [[fast; 100].as_slice(), &[slow; 5]].concat() {
            timings.begin_commit(0, now);
            now += took;
            timings.synced(took, now);
            timings.end_commit(0, true, now);
        }
        assert_eq!((timings.shortest_sync(now), timings.commit_time(now)), (slow, slow));
        timings.begin_commit(1, now);
        assert_eq!([3, 4].map(|times| timings.is_stuck(slow, now + slow * times)), [false, true]);
        let hanging = Duration::from_secs(9);
        assert_eq!((timings.sync_time(now + hanging), timings.commit_time(now + hanging)), (Some(hanging), hanging));
    }
}
