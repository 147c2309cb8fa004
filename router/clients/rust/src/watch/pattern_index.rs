//! Subscriptions, indexed by the names that they ask for.
//!
//! A lookup takes one probe for the event's name and one for each length that a prefix has, however many subscriptions
//! there are.

use std::collections::{BTreeMap, BTreeSet};

use wardlock_link::random;
use wardlock_protocol::{Key, Kind, Name, Pattern};

/// The numbers of subscriptions by their patterns.
#[derive(Default)]
pub struct PatternIndex {
    by_key: random::Map<Key, Vec<u64>>,
    by_prefix: BTreeMap<Kind, Prefixes>,
}

/// The subscriptions to prefixes of one kind.
#[derive(Default)]
struct Prefixes {
    subscriptions: random::Map<Box<str>, Vec<u64>>,
    /// How many prefixes have each length.
    lengths: BTreeMap<usize, usize>,
}

impl PatternIndex {
    /// Adds a pattern of a subscription.
    pub fn insert(&mut self, pattern: &Pattern, id: u64) {
        if let Some(key) = exact_key(pattern) {
            self.by_key.entry(key).or_default().push(id);
            return;
        }
        let Prefixes { subscriptions, lengths } = self.by_prefix.entry(pattern.kind).or_default();
        let ids = subscriptions.entry(pattern.name.as_str().into()).or_insert_with(|| {
            *lengths.entry(pattern.name.len()).or_default() += 1;
            Vec::new()
        });
        ids.push(id);
    }

    /// Removes a pattern of a subscription.
    pub fn remove(&mut self, pattern: &Pattern, id: u64) {
        if let Some(key) = exact_key(pattern) {
            if let Some(ids) = self.by_key.get_mut(&key) {
                ids.retain(|other| *other != id);
                if ids.is_empty() {
                    self.by_key.remove(&key);
                }
            }
            return;
        }
        let Some(Prefixes { subscriptions, lengths }) = self.by_prefix.get_mut(&pattern.kind) else { return };
        let Some(ids) = subscriptions.get_mut(pattern.name.as_str()) else { return };
        ids.retain(|other| *other != id);
        if ids.is_empty() {
            subscriptions.remove(pattern.name.as_str());
            let length = pattern.name.len();
            let count = lengths.get(&length).copied().unwrap_or_default();
            if count > 1 {
                lengths.insert(length, count - 1);
            } else {
                lengths.remove(&length);
            }
        }
    }

    /// The subscriptions with a pattern that fits this key. One with several such patterns comes once for each of them.
    pub fn matching<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = u64> + 'a {
        let name = key.name.as_str();
        let exact = self.by_key.get(key).into_iter().flatten();
        let prefixes = self.by_prefix.get(&key.kind).into_iter().flat_map(move |prefixes| {
            let lengths = prefixes.lengths.range(..=name.len()).map(|(length, _)| *length);
            lengths.filter_map(move |length| prefixes.subscriptions.get(name.get(..length)?)).flatten()
        });
        exact.chain(prefixes).copied()
    }

    /// Each pattern once, in any order.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = Pattern> + '_ {
        let exact = self.by_key.keys();
        let exact = exact.map(|key| Pattern { kind: key.kind, name: key.name.as_str().to_owned(), prefix: false });
        let prefixes = self.by_prefix.iter().flat_map(|(kind, prefixes)| {
            let prefixes = prefixes.subscriptions.keys();
            prefixes.map(|name| Pattern { kind: *kind, name: name.to_string(), prefix: true })
        });
        exact.chain(prefixes)
    }

    /// How many different patterns there are.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len() + self.by_prefix.values().map(|prefixes| prefixes.subscriptions.len()).sum::<usize>()
    }

    /// The kinds that the patterns are about.
    pub(crate) fn kinds(&self) -> BTreeSet<Kind> {
        let prefixes = self.by_prefix.iter().filter(|(_, prefixes)| !prefixes.subscriptions.is_empty());
        self.by_key.keys().map(|key| key.kind).chain(prefixes.map(|(kind, _)| *kind)).collect()
    }

    /// Removes all subscriptions.
    pub fn clear(&mut self) {
        self.by_key.clear();
        self.by_prefix.clear();
    }
}

/// The key of a pattern that is about one name.
fn exact_key(pattern: &Pattern) -> Option<Key> {
    let name = Name::new(&pattern.name).ok().filter(|_| !pattern.prefix)?;
    Some(Key { kind: pattern.kind, name })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_finds_the_patterns_that_fit_it_and_no_others() {
        let names = ["", "a", "a/b", "a/bc", "a/ä", "b"];
        let all = [Kind::Lock, Kind::Config].into_iter().flat_map(|kind| {
            let pattern = move |prefix| move |name: &str| Pattern { kind, name: name.to_owned(), prefix };
            names.iter().copied().map(pattern(true)).chain(names[1..].iter().copied().map(pattern(false)))
        });
        let all: Vec<Pattern> = all.collect();
        let mut index = PatternIndex::default();
        // Two subscriptions for each pattern, of which every third leaves again.
        let mut there: Vec<(u64, &Pattern)> = (0..).zip(all.iter().chain(&all)).collect();
        there.iter().for_each(|(id, pattern)| index.insert(pattern, *id));
        there.iter().filter(|(id, _)| id % 3 == 0).for_each(|(id, pattern)| index.remove(pattern, *id));
        there.retain(|(id, _)| id % 3 != 0);
        for kind in [Kind::Lock, Kind::Config, Kind::Service] {
            for name in ["a", "a/b", "a/bcd", "a/äö", "b", "c"] {
                let key = Key { kind, name: Name::new(name).unwrap() };
                let expected: BTreeSet<u64> =
                    there.iter().filter(|(_, pattern)| pattern.fits(&key)).map(|(id, _)| *id).collect();
                assert_eq!(index.matching(&key).collect::<BTreeSet<_>>(), expected, "{key:?}");
            }
        }
        there.iter().for_each(|(id, pattern)| index.remove(pattern, *id));
        assert_eq!((index.len(), index.kinds()), (0, BTreeSet::new()));
    }
}
