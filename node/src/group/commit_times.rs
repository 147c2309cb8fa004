//! Estimates the duration of a shard's next commit.
//!
//! A write that is proposed with less time left than that ends with an unknown outcome, and costs as much as one that
//! succeeds. So the leader refuses it.

use std::time::Duration;

/// The number of recent commits that count.
const KEPT: usize = 16;
/// A single pause of the disk or the process says nothing about the next commit.
const OUTLIERS: usize = 2;

#[derive(Default)]
pub(super) struct CommitTimes {
    recent: [Duration; KEPT],
    next: usize,
    /// The end of the last commit that counts.
    ended: Duration,
    expected: Duration,
}

impl CommitTimes {
    /// Notes a commit, unless it overlaps the last one: a pause delays all entries in flight, and must count only once.
    pub(super) fn record(&mut self, began: Duration, took: Duration) {
        if began < self.ended {
            return;
        }
        self.recent[self.next] = took;
        (self.next, self.ended) = ((self.next + 1) % KEPT, began + took);
        let mut sorted = self.recent;
        let (_, long, _) = sorted.select_nth_unstable(KEPT - 1 - OUTLIERS);
        self.expected = *long + *long / 4;
    }

    /// A time within which nearly all commits end, with a margin for the answer.
    pub(super) fn expected(&self) -> Duration {
        self.expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pause_changes_nothing_but_a_slow_disk_does_until_it_recovers() {
        let mut times = CommitTimes::default();
        let mut after = |rounds, ms| {
            for _ in 0..rounds {
                let began = times.ended;
                (0..10).for_each(|_| times.record(began, Duration::from_millis(ms)));
            }
            times.expected().as_millis()
        };
        assert_eq!([after(KEPT, 4), after(2, 400), after(1, 400), after(KEPT, 4)], [5, 5, 500, 5]);
    }
}
