//! An ordered map whose clones share their nodes. A clone takes O(1), and a change copies the shared nodes on its path.
//!
//! It is a B+ tree that removes empty nodes and never merges others, so it is no higher than if nothing had ever been
//! removed.
//!
//! Of the libraries, `imbl` would add the MPL's obligations to the binary, and `rpds` has a binary tree with two
//! allocations for each entry.

use std::{
    fmt,
    ops::{Bound, Index, RangeBounds},
    sync::Arc,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeSeq};

/// A node splits when it reaches this many entries or children.
const FANOUT: usize = 16;

/// A subset of `BTreeMap`, with the same encoding in postcard.
#[derive(Clone)]
pub(crate) struct SharedMap<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

/// Never empty.
#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

/// A node with the lower bound of its keys. The bound of a branch's first child is ignored.
type Child<K, V> = (K, Arc<Node<K, V>>);

/// The rest of a leaf, and the leaves that follow it in its parent.
type Position<'a, K, V> = (&'a [(K, V)], &'a [Child<K, V>]);

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> SharedMap<K, V> {
        SharedMap { root: None, len: 0 }
    }
}

impl<K: Ord, V> SharedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_for(children, key)].1,
                Node::Leaf(entries) => return Some(&entries[search(entries, key).ok()?].1),
            }
        }
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        self.starting_at(Bound::Unbounded)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn range(&self, range: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        self.starting_at(range.start_bound()).take_while(move |(key, _)| range.contains(key))
    }

    pub(crate) fn starting_at(&self, from: Bound<&K>) -> Iter<'_, K, V> {
        let (leaf, siblings) = self.root.as_ref().map(|root| root.seek(from, &[])).unwrap_or_default();
        Iter { map: self, leaf, siblings }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let mut node = self.root.as_mut()?;
        loop {
            match Arc::make_mut(node) {
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    node = &mut children[at].1;
                }
                Node::Leaf(entries) => return search(entries, key).ok().map(|at| &mut entries[at].1),
            }
        }
    }

    pub(crate) fn get_or_insert_with(&mut self, key: &K, new: impl FnOnce() -> V) -> &mut V {
        if !self.contains_key(key) {
            self.insert(key.clone(), new());
        }
        self.get_mut(key).expect("it was just found or inserted")
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let root = self.root.get_or_insert_with(|| Arc::new(Node::Leaf(Vec::new())));
        let node = Arc::make_mut(root);
        let replaced = node.insert(key, value);
        if let Some(right) = node.split() {
            *root = Arc::new(Node::Branch(vec![(right.0.clone(), Arc::clone(root)), right]));
        }
        self.len += usize::from(replaced.is_none());
        replaced
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let removed = Arc::make_mut(self.root.as_mut()?).remove(key)?;
        self.len -= 1;
        if self.is_empty() {
            self.root = None;
        }
        while let Some(Node::Branch(children)) = self.root.as_deref()
            && let [(_, only)] = children.as_slice()
        {
            self.root = Some(Arc::clone(only));
        }
        Some(removed)
    }

    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        let key = self.keys().next()?.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// Takes all entries, in order.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = (K, V)> + use<K, V> {
        let mut taken = std::mem::take(self);
        std::iter::from_fn(move || taken.pop_first())
    }
}

impl<K: Ord, V> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// The first entry within the bound with the rest of its leaf, and the later children of that leaf's parent.
    /// `siblings` are those of this node.
    fn seek<'a>(&'a self, from: Bound<&K>, siblings: &'a [Child<K, V>]) -> Position<'a, K, V> {
        match self {
            Node::Leaf(entries) => {
                (&entries[entries.partition_point(|(key, _)| !(from, Bound::Unbounded).contains(key))..], siblings)
            }
            Node::Branch(children) => {
                let first = match from {
                    Bound::Included(key) | Bound::Excluded(key) => child_for(children, key),
                    Bound::Unbounded => 0,
                };
                let mut leaves = (first..children.len()).map(|at| children[at].1.seek(from, &children[at + 1..]));
                leaves.find(|(leaf, _)| !leaf.is_empty()).unwrap_or_default()
            }
        }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self {
            Node::Leaf(entries) => match search(entries, &key) {
                Ok(at) => Some(std::mem::replace(&mut entries[at].1, value)),
                Err(at) => {
                    insert_at(entries, at, (key, value));
                    None
                }
            },
            Node::Branch(children) => {
                let at = child_for(children, &key);
                let child = Arc::make_mut(&mut children[at].1);
                let replaced = child.insert(key, value);
                if let Some(right) = child.split() {
                    insert_at(children, at + 1, right);
                }
                replaced
            }
        }
    }

    /// Takes the upper half of a full node.
    fn split(&mut self) -> Option<Child<K, V>> {
        const HALF: usize = FANOUT / 2;
        (self.len() == FANOUT).then(|| match self {
            Node::Leaf(entries) => (entries[HALF].0.clone(), Arc::new(Node::Leaf(entries.split_off(HALF)))),
            Node::Branch(children) => (children[HALF].0.clone(), Arc::new(Node::Branch(children.split_off(HALF)))),
        })
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        match self {
            Node::Leaf(entries) => search(entries, key).ok().map(|at| remove_at(entries, at).1),
            Node::Branch(children) => {
                let at = child_for(children, key);
                let removed = Arc::make_mut(&mut children[at].1).remove(key);
                if children[at].1.len() == 0 {
                    remove_at(children, at);
                }
                removed
            }
        }
    }
}

fn search<K: Ord, V>(entries: &[(K, V)], key: &K) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| other.cmp(key))
}

fn child_for<K: Ord, V>(children: &[Child<K, V>], key: &K) -> usize {
    children[1..].partition_point(|(bound, _)| bound <= key)
}

/// A copied node has no spare capacity, and doubling it could exceed what a node ever needs.
fn insert_at<T>(items: &mut Vec<T>, at: usize, item: T) {
    items.reserve_exact((items.len() + 1).next_power_of_two() - items.len());
    items.insert(at, item);
}

/// Sparse nodes are not merged, so they give their memory back.
fn remove_at<T>(items: &mut Vec<T>, at: usize) -> T {
    let item = items.remove(at);
    if items.len() * 4 <= items.capacity() {
        items.shrink_to_fit();
    }
    item
}

/// Entries in order. It finds each parent of leaves from the root, so it allocates no stack.
pub(crate) struct Iter<'a, K, V> {
    map: &'a SharedMap<K, V>,
    leaf: &'a [(K, V)],
    siblings: &'a [Child<K, V>],
}

impl<'a, K: Ord, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        let ((key, value), rest) = self.leaf.split_first()?;
        match (rest, self.siblings) {
            ([], [(_, next), later @ ..]) => (self.leaf, self.siblings) = next.seek(Bound::Unbounded, later),
            ([], []) => *self = self.map.starting_at(Bound::Excluded(key)),
            _ => self.leaf = rest,
        }
        Some((key, value))
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> SharedMap<K, V> {
        let mut map = SharedMap::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V> Index<&K> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("invariant 6: an indexed key is stored")
    }
}

impl<K: Ord, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &SharedMap<K, V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut entries = to.serialize_seq(Some(self.len))?;
        self.iter().try_for_each(|entry| entries.serialize_element(&entry))?;
        entries.end()
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for SharedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SharedMap<K, V>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        /// Each step changes a run of keys, so that whole branches appear and disappear.
        #[test]
        fn it_and_its_clones_agree_with_btree_maps(steps in vec((0..6u8, 0..1_500u32, 0..600u32, 1..4usize), 1..30)) {
            let (mut map, mut plain, mut clones) = (SharedMap::default(), BTreeMap::new(), Vec::new());
            for (value, (kind, first, count, stride)) in steps.into_iter().enumerate() {
                let last = first + count;
                for key in (first..last).step_by(stride) {
                    match kind {
                        0 => prop_assert_eq!(map.insert(key, value), plain.insert(key, value)),
                        1 => prop_assert_eq!(map.insert(2_100 - key, value), plain.insert(2_100 - key, value)),
                        2 => {
                            *map.get_or_insert_with(&key, || value) += 1;
                            *plain.entry(key).or_insert(value) += 1;
                        }
                        3 => prop_assert_eq!(map.pop_first(), plain.pop_first()),
                        _ => prop_assert_eq!(map.remove(&key), plain.remove(&key)),
                    }
                    prop_assert_eq!(map.get(&(key + 1)), plain.get(&(key + 1)));
                }
                let after = (Bound::Excluded(first), Bound::Unbounded);
                prop_assert!(map.range(after).eq(plain.range(after)));
                prop_assert!(map.range(first..=last).eq(plain.range(first..=last)));
                clones.push((map.clone(), postcard::to_stdvec(&plain).unwrap()));
            }
            prop_assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&plain).unwrap()), Ok(map));
            for (clone, bytes) in clones {
                prop_assert_eq!(postcard::to_stdvec(&clone).unwrap(), bytes);
            }
        }
    }
}
