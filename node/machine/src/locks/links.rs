//! The locks that one session holds or waits for: pairs in the order of the locks' handles.
//!
//! Most sessions have few, so this is a row with a binary search. At the limit of ten thousand a change moves 80 KB at
//! most, in a few microseconds.

use std::ops::{Deref, DerefMut};

use crate::{
    collections::{small_deque::SmallDeque, table::LockHandle},
    locks::queue::QueueOrder,
};

/// A row of lock handles, each with a token or a place in a queue.
#[derive(Clone, Debug)]
pub(crate) struct Links<T>(SmallDeque<(LockHandle, T)>);

impl<T> Default for Links<T> {
    fn default() -> Links<T> {
        Links(SmallDeque::default())
    }
}

impl<T: Copy> Links<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    fn index(&self, at: LockHandle) -> Result<usize, usize> {
        self.0.search(at, |link| link.0)
    }

    pub(crate) fn get(&self, at: LockHandle) -> Option<T> {
        self.index(at).ok().map(|index| self.0[index].1)
    }

    /// Adds a link. Returns false if the lock has one.
    pub(crate) fn add(&mut self, at: LockHandle, link: T) -> bool {
        let Err(index) = self.index(at) else { return false };
        self.0.insert(index, (at, link));
        true
    }

    pub(crate) fn remove(&mut self, at: LockHandle) -> Option<T> {
        self.0.remove(self.index(at).ok()?).map(|link| link.1)
    }

    /// The order means nothing, because the handles of equal replicas differ.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LockHandle, T)> {
        self.0.iter().copied()
    }
}

/// The links to the locks for which a session waits. They take one pointer until its first wait.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waits(Option<Box<Links<QueueOrder>>>);

impl Deref for Waits {
    type Target = Links<QueueOrder>;

    fn deref(&self) -> &Links<QueueOrder> {
        static NONE: Links<QueueOrder> = Links(SmallDeque::Inline(None));
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl DerefMut for Waits {
    fn deref_mut(&mut self) -> &mut Links<QueueOrder> {
        self.0.get_or_insert_default()
    }
}

/// Keeps the first `count` entries in the order of their keys, and sorts only these.
pub(crate) fn keep_first<T, K: Ord>(entries: &mut Vec<T>, count: usize, key: impl Fn(&T) -> K) {
    if entries.len() > count {
        entries.select_nth_unstable_by_key(count, &key);
        entries.truncate(count);
    }
    entries.sort_unstable_by_key(key);
}
