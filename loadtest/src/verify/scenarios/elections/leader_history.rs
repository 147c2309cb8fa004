//! Records which candidate led each election and when, and finds overlapping leaders.

use std::{collections::BTreeMap, time::Duration};

use crate::report::stats::Spread;

/// A time of the machine's monotonic clock.
pub(super) type At = Duration;

/// How a leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// The leader's process was killed.
    Killed,
    /// The leader resigned.
    Resigned,
    /// The leader lost its session.
    Lost,
}

/// One leadership.
#[derive(Clone, Copy, Debug)]
struct LeaderRecord {
    process: u32,
    token: u64,
    from: At,
    left: Option<(At, How)>,
}

/// All leaderships of all elections.
#[derive(Debug, Default)]
pub(super) struct LeaderHistory(BTreeMap<String, Vec<LeaderRecord>>);

impl LeaderHistory {
    /// Records that a candidate of this process became leader.
    pub(super) fn leads(&mut self, process: u32, name: &str, token: u64, from: At) {
        let terms = self.0.entry(name.to_owned()).or_default();
        terms.push(LeaderRecord { process, token, from, left: None });
    }

    /// Records the time from which a leader knew that it no longer leads.
    pub(super) fn left(&mut self, name: &str, token: u64, at: At, how: How) {
        let terms = self.0.get_mut(name).into_iter().flatten();
        if let Some(term) = terms.into_iter().find(|term| term.token == token && term.left.is_none()) {
            term.left = Some((at, how));
        }
    }

    /// Records that a process was killed, and with it all its leaders.
    pub(super) fn killed(&mut self, process: u32, at: At) {
        let terms = self.0.values_mut().flatten().filter(|term| term.process == process && term.left.is_none());
        terms.for_each(|term| term.left = Some((at, How::Killed)));
    }

    /// The process of an election's current leader.
    pub(super) fn leader(&self, name: &str) -> Option<u32> {
        self.0.get(name)?.iter().rev().find(|term| term.left.is_none()).map(|term| term.process)
    }

    /// The number of elections that have a leader.
    pub(super) fn led(&self) -> usize {
        self.0.values().filter(|terms| terms.iter().any(|term| term.left.is_none())).count()
    }

    /// The elections whose leaders are in this process.
    pub(super) fn led_by(&self, process: u32) -> Vec<&str> {
        self.0.keys().filter(|name| self.leader(name) == Some(process)).map(String::as_str).collect()
    }

    /// The number of leaderships so far.
    pub(super) fn terms(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Each election, with the fencing tokens of its leaders.
    pub(super) fn by_election(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = u64>)> {
        self.0.iter().map(|(name, terms)| (name.as_str(), terms.iter().map(|term| term.token)))
    }

    /// Returns the overlapping leaders, and the tokens that do not rise.
    pub(super) fn find_faults(&mut self) -> Vec<String> {
        let mut wrong = Vec::new();
        for (name, terms) in &mut self.0 {
            terms.sort_by_key(|term| term.from);
            for (one, next) in terms.iter().zip(terms.iter().skip(1)) {
                if next.token <= one.token {
                    wrong.push(format!("{name}: token {} came after token {}", next.token, one.token));
                }
                if one.left.is_none_or(|(at, _)| at > next.from) {
                    wrong.push(format!("{name}: two leaders at once, with tokens {} and {}", one.token, next.token));
                }
            }
        }
        wrong
    }

    /// The times from the end of a leadership to the next one, for leaderships that ended in this way.
    pub(super) fn handoffs(&self, how: How) -> Spread {
        let next = |terms: &[LeaderRecord]| -> Vec<f64> {
            let pairs = terms.iter().zip(terms.iter().skip(1));
            let of = pairs.filter_map(|(one, next)| {
                one.left.filter(|(_, left)| *left == how).map(|(at, _)| next.from.saturating_sub(at).as_secs_f64())
            });
            of.collect()
        };
        Spread::of(self.0.values().flat_map(|terms| next(terms)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> At {
        Duration::from_secs(seconds)
    }

    #[test]
    fn events_may_arrive_late_and_out_of_order() {
        let mut leaders = LeaderHistory::default();
        leaders.leads(0, "a", 1, s(1));
        // The next leader's event arrives before the resignation that it followed.
        leaders.leads(1, "a", 3, s(5));
        leaders.left("a", 1, s(4), How::Resigned);
        assert_eq!((leaders.led(), leaders.leader("a"), leaders.led_by(1).len()), (1, Some(1), 1));
        leaders.killed(1, s(6));
        assert_eq!(leaders.led(), 0);
        leaders.leads(0, "a", 9, s(9));
        assert!(leaders.find_faults().is_empty());
        assert_eq!((leaders.handoffs(How::Resigned).max, leaders.handoffs(How::Killed).max), (Some(1.0), Some(3.0)));
    }

    #[test]
    fn overlapping_leaders_and_tokens_that_do_not_rise_are_found() {
        let mut leaders = LeaderHistory::default();
        leaders.leads(0, "a", 1, s(1));
        leaders.leads(1, "a", 2, s(5));
        assert!(leaders.find_faults()[0].contains("two leaders at once"));
        leaders.left("a", 1, s(6), How::Lost);
        assert!(leaders.find_faults()[0].contains("two leaders at once"));
        let mut leaders = LeaderHistory::default();
        leaders.leads(0, "a", 2, s(1));
        leaders.killed(0, s(2));
        leaders.leads(1, "a", 2, s(5));
        assert!(leaders.find_faults()[0].contains("came after"));
    }
}
