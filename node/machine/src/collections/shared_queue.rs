//! A queue whose clones share their memory.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::collections::shared_map::SharedMap;

/// A subset of `VecDeque`, with the same encoding. The items are stored under consecutive numbers.
#[derive(Clone, Debug)]
pub(crate) struct SharedQueue<T>(SharedMap<u64, T>);

impl<T> Default for SharedQueue<T> {
    fn default() -> SharedQueue<T> {
        SharedQueue(SharedMap::default())
    }
}

impl<T: Clone> SharedQueue<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.iter().next()
    }

    pub(crate) fn push_back(&mut self, item: T) {
        let first = self.0.keys().next().copied().unwrap_or(0);
        self.0.insert(first + self.len() as u64, item);
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        self.0.pop_first().map(|(_, item)| item)
    }
}

impl<T: Clone + PartialEq> PartialEq for SharedQueue<T> {
    fn eq(&self, other: &SharedQueue<T>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Clone + Serialize> Serialize for SharedQueue<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<Vec<_>>().serialize(to)
    }
}

impl<'de, T: Clone + Deserialize<'de>> Deserialize<'de> for SharedQueue<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SharedQueue<T>, D::Error> {
        Ok(SharedQueue((0..).zip(Vec::deserialize(from)?).collect()))
    }
}
