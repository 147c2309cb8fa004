//! A deque that mostly has one element, and keeps that in its owner: no allocation, and no second access to memory.

use std::{
    collections::VecDeque,
    ops::{Index, IndexMut},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The capacity up to which a deque keeps its memory.
const KEPT: usize = 64;
/// The capacity up to which a deque moves back into its owner when it is empty. A larger one will soon be needed again.
const MAX_CAPACITY_TO_FREE: usize = 4;

/// It is encoded like a deque.
#[derive(Clone, Debug)]
pub(crate) enum SmallDeque<T> {
    Inline(Option<T>),
    #[expect(clippy::box_collection, reason = "the deque is larger than an element")]
    Heap(Box<VecDeque<T>>),
}

impl<T> Default for SmallDeque<T> {
    fn default() -> SmallDeque<T> {
        SmallDeque::Inline(None)
    }
}

impl<T> SmallDeque<T> {
    pub(crate) fn len(&self) -> usize {
        match self {
            SmallDeque::Inline(one) => usize::from(one.is_some()),
            SmallDeque::Heap(all) => all.len(),
        }
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        (0..self.len()).map(|index| &self[index])
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.iter().next()
    }

    /// The index of the element with this key, or the place where it belongs. The keys must rise.
    pub(crate) fn search<K: Ord>(&self, key: K, key_of: impl Fn(&T) -> K) -> Result<usize, usize> {
        match self {
            SmallDeque::Inline(one) => one.as_slice().binary_search_by_key(&key, key_of),
            SmallDeque::Heap(all) if all.back().is_none_or(|last| key_of(last) < key) => Err(all.len()),
            SmallDeque::Heap(all) => all.binary_search_by_key(&key, key_of),
        }
    }

    pub(crate) fn insert(&mut self, index: usize, element: T) {
        match self {
            SmallDeque::Inline(one @ None) => *one = Some(element),
            SmallDeque::Inline(one) => {
                let mut all = VecDeque::with_capacity(2);
                all.extend(one.take());
                all.insert(index, element);
                *self = SmallDeque::Heap(Box::new(all));
            }
            SmallDeque::Heap(all) => all.insert(index, element),
        }
    }

    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        match self {
            SmallDeque::Inline(one) => one.take_if(|_| index == 0),
            SmallDeque::Heap(all) => {
                // A burst must not keep its memory for ever.
                if all.capacity() > KEPT && all.len() < all.capacity() / 4 {
                    all.shrink_to(2 * all.len());
                }
                let removed = all.remove(index);
                if all.is_empty() && all.capacity() <= MAX_CAPACITY_TO_FREE {
                    *self = SmallDeque::default();
                }
                removed
            }
        }
    }
}

impl<T> Index<usize> for SmallDeque<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        match self {
            SmallDeque::Inline(one) => &one.as_slice()[index],
            SmallDeque::Heap(all) => &all[index],
        }
    }
}

impl<T> IndexMut<usize> for SmallDeque<T> {
    fn index_mut(&mut self, index: usize) -> &mut T {
        match self {
            SmallDeque::Inline(one) => &mut one.as_mut_slice()[index],
            SmallDeque::Heap(all) => &mut all[index],
        }
    }
}

impl<T: PartialEq> PartialEq for SmallDeque<T> {
    fn eq(&self, other: &SmallDeque<T>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Serialize> Serialize for SmallDeque<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for SmallDeque<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SmallDeque<T>, D::Error> {
        let mut all = VecDeque::deserialize(from)?;
        Ok(if all.len() > 1 { SmallDeque::Heap(Box::new(all)) } else { SmallDeque::Inline(all.pop_front()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deque_that_was_long_stays_on_the_heap() {
        for len in [2, MAX_CAPACITY_TO_FREE, MAX_CAPACITY_TO_FREE + 1] {
            let mut deque = SmallDeque::default();
            (0..len).for_each(|index| deque.insert(index, index));
            assert!(std::iter::from_fn(|| deque.remove(0)).eq(0..len));
            assert_eq!(matches!(deque, SmallDeque::Heap(_)), len > MAX_CAPACITY_TO_FREE);
        }
    }
}
