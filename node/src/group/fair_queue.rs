//! A queue in which senders take turns.
//!
//! A sender has a path of keys, such as its connection, its client and its session. The queue is round-robin at each
//! level, so more sessions give a client no larger share. The items of one sender keep their order.

use std::collections::{BTreeMap, VecDeque};

pub(super) struct FairQueue<T> {
    /// The items at the end of a path, each with its weight, which is not zero.
    items: VecDeque<(T, usize)>,
    /// None of these is empty.
    children: BTreeMap<u64, FairQueue<T>>,
    /// The key from which the next turn is looked for.
    next: u64,
    weight: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue { items: VecDeque::new(), children: BTreeMap::new(), next: 0, weight: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// All paths must have the same length.
    pub(super) fn push(&mut self, path: &[u64], item: T, weight: usize) {
        self.weight += weight;
        match path {
            [] => self.items.push_back((item, weight)),
            [key, rest @ ..] => self.children.entry(*key).or_default().push(rest, item, weight),
        }
    }

    pub(super) fn pop(&mut self) -> Option<(T, usize)> {
        let popped = match self.children.range(self.next..).chain(&self.children).next() {
            None => self.items.pop_front()?,
            Some((&key, _)) => {
                self.next = key.wrapping_add(1);
                let child = self.children.get_mut(&key)?;
                let popped = child.pop()?;
                if child.weight == 0 {
                    self.children.remove(&key);
                }
                popped
            }
        };
        self.weight -= popped.1;
        Some(popped)
    }

    /// Passes the items that match to `removed`.
    pub(super) fn remove_where(&mut self, matches: &impl Fn(&T) -> bool, removed: &mut impl FnMut(T)) {
        for (item, weight) in std::mem::take(&mut self.items) {
            if matches(&item) { removed(item) } else { self.items.push_back((item, weight)) }
        }
        self.children.values_mut().for_each(|child| child.remove_where(matches, removed));
        self.recount();
    }

    /// Shrinks to this weight, at the cost of the senders that have most. They lose their oldest items.
    pub(super) fn shrink_to(&mut self, mut weight: usize, removed: &mut impl FnMut(T)) {
        while self.weight > weight
            && let Some((item, of_item)) = self.items.pop_front()
        {
            self.weight -= of_item;
            removed(item);
        }
        let mut children = Vec::from_iter(self.children.values_mut());
        children.sort_by_key(|child| child.weight);
        for (left, child) in (1..=children.len()).rev().zip(children) {
            child.shrink_to(weight / left, removed);
            weight -= child.weight;
        }
        self.recount();
    }

    fn recount(&mut self) {
        self.children.retain(|_, child| child.weight > 0);
        self.weight = self.items.iter().map(|item| item.1).chain(self.children.values().map(|it| it.weight)).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client with two sessions of four items each, and one with two items.
    fn queue() -> FairQueue<char> {
        let mut queue = FairQueue::default();
        for (path, items) in [([1, 1], "abcd"), ([1, 2], "ABCD"), ([2, 1], "12")] {
            items.chars().for_each(|item| queue.push(&path, item, 10));
        }
        queue
    }

    fn drain(mut queue: FairQueue<char>) -> String {
        std::iter::from_fn(|| queue.pop()).map(|(item, _)| item).collect()
    }

    #[test]
    fn senders_take_turns_at_each_level() {
        assert_eq!(drain(queue()), "a1A2bBcCdD");
    }

    #[test]
    fn the_largest_sender_loses_first() {
        let (mut queue, mut lost) = (queue(), String::new());
        queue.shrink_to(60, &mut |item| lost.push(item));
        queue.remove_where(&char::is_ascii_uppercase, &mut |item| lost.push(item));
        assert_eq!((queue.weight(), lost.as_str(), drain(queue).as_str()), (40, "abABCD", "c1d2"));
    }
}
