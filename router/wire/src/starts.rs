//! The starts of one data directory, by which a node's peers tell the directory from a copy of it.
//!
//! Each start adds a random id. A directory and its copy share the ids up to the copying, and differ from then on. So a
//! peer that has seen a start of one of them misses that start in the other.

use serde::{Deserialize, Serialize};

/// The number of starts whose ids are kept.
const KEPT: usize = 256;

/// The history of a data directory's starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Starts {
    /// The id of the first start. An emptied directory has another one.
    first: u64,
    count: u64,
    /// The ids of the latest starts, the newest last.
    latest: Vec<u64>,
}

impl Starts {
    /// Returns the history after a start with the random id `id`.
    pub fn after(before: Option<Starts>, id: u64) -> Starts {
        let Starts { first, count, mut latest } = before.unwrap_or(Starts { first: id, count: 0, latest: Vec::new() });
        latest.push(id);
        latest.drain(..latest.len().saturating_sub(KEPT));
        Starts { first, count: count.saturating_add(1), latest }
    }

    /// Returns whether both are of the same directory, and this history lacks the last start of `seen`. A start that is
    /// too old to be kept counts as present, so a node that has crashed many times is not taken for a copy.
    pub fn lacks(&self, seen: &Starts) -> bool {
        let since = self.count.checked_sub(seen.count).map(|since| usize::try_from(since).unwrap_or(usize::MAX));
        let differs = |since| self.latest.iter().rev().nth(since).is_some_and(|id| Some(id) != seen.latest.last());
        self.first == seen.first && since.is_none_or(differs)
    }

    /// Returns a history of the same directory that lacks all of its starts so far. Version 0.4.0 marks a copy with it.
    #[doc(hidden)]
    #[must_use]
    pub fn cleared(&self) -> Starts {
        Starts { first: self.first, count: 0, latest: Vec::new() }
    }

    /// Returns whether version 0.4.0 has cleared the history. Its shutdown adds one id afterwards.
    #[doc(hidden)]
    pub fn is_cleared(&self) -> bool {
        self.count <= 1 && self.latest.first() != Some(&self.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(ids: impl IntoIterator<Item = u64>) -> Starts {
        ids.into_iter().fold(None, |before, id| Some(Starts::after(before, id))).expect("one start at least")
    }

    #[test]
    fn a_copy_lacks_a_start_of_the_original_however_often_it_is_started() {
        let seen = history([1, 2, 3]);
        for copy in [history([1]), history([1, 7]), history([1, 2, 7]), history([1, 2, 7, 8, 9])] {
            assert!(copy.lacks(&seen), "{copy:?}");
        }
    }

    #[test]
    fn only_a_cleared_history_is_taken_for_one() {
        let cleared = history([1, 2]).cleared();
        assert!(cleared.is_cleared() && Starts::after(Some(cleared), 7).is_cleared());
        assert!(![history([1]), history([1, 2]), history(1..=1_000)].iter().any(Starts::is_cleared));
    }

    #[test]
    fn a_restarted_or_emptied_directory_lacks_nothing() {
        let seen = history([1, 2, 3]);
        for honest in [seen.clone(), history(1..=5), history(1..=1_000), history([7])] {
            assert!(!honest.lacks(&seen), "{honest:?}");
        }
        assert_eq!(history(1..=1_000).latest.len(), KEPT);
    }
}
