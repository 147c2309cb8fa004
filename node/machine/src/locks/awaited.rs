//! The locks and elections that have waiters, so that queries find them without visiting the others.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use wardlock_protocol::*;

/// An index of all queues (invariant 6).
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Awaited {
    /// The length of each queue.
    lengths: Tally,
    /// The locks with more than one waiter, the longest queue first.
    crowded: BTreeSet<(Reverse<u32>, Name)>,
    /// The number of waiters that can be part of a deadlock: those of serial sessions, and those in hierarchies.
    may_deadlock: Tally,
}

/// A count for each key, without zeros.
#[derive(Clone, Debug, Default, PartialEq)]
struct Tally(BTreeMap<Key, u32>);

impl Awaited {
    /// Records a waiter.
    pub(crate) fn add(&mut self, key: &Key, may_deadlock: bool) {
        let length = self.lengths.add(key);
        self.rank(key, length - 1, length);
        if may_deadlock {
            self.may_deadlock.add(key);
        }
    }

    /// Records that a waiter has left.
    pub(crate) fn remove(&mut self, key: &Key, may_deadlock: bool) {
        let length = self.lengths.remove(key);
        self.rank(key, length + 1, length);
        if may_deadlock {
            self.may_deadlock.remove(key);
        }
    }

    fn rank(&mut self, key: &Key, before: u32, after: u32) {
        if key.kind == Kind::Lock && before > 1 {
            self.crowded.remove(&(Reverse(before), key.name.clone()));
        }
        if key.kind == Kind::Lock && after > 1 {
            self.crowded.insert((Reverse(after), key.name.clone()));
        }
    }

    /// The keys with waiters from a bound on, in order.
    pub(crate) fn range(&self, from: Bound<Key>) -> impl Iterator<Item = &Key> {
        self.lengths.range(from)
    }

    /// The same for the keys with a waiter that can be part of a deadlock.
    pub(crate) fn may_deadlock(&self, from: Bound<Key>) -> impl Iterator<Item = &Key> {
        self.may_deadlock.range(from)
    }

    /// The locks with more than one waiter, the longest queue first.
    pub(crate) fn crowded(&self) -> impl Iterator<Item = &Name> {
        self.crowded.iter().map(|(_, name)| name)
    }
}

impl Tally {
    /// Returns the new count.
    fn add(&mut self, key: &Key) -> u32 {
        let count = self.0.entry(key.clone()).or_default();
        *count += 1;
        *count
    }

    /// Returns the new count.
    fn remove(&mut self, key: &Key) -> u32 {
        let count = self.0.get_mut(key).expect("invariant 6: a waiter is counted");
        *count -= 1;
        let left = *count;
        if left == 0 {
            self.0.remove(key);
        }
        left
    }

    fn range(&self, from: Bound<Key>) -> impl Iterator<Item = &Key> {
        self.0.range((from, Bound::Unbounded)).map(|(key, _)| key)
    }
}
