//! A hash table whose entries keep their places. A key finds its entry in O(1), and the [`EntryHandle`] finds it
//! without a search. Indexes store handles instead of copies of the key.
//!
//! Handles depend on the past of a table, and a restored replica numbers them anew, so they differ between replicas of
//! equal state. The only visible order is that of the keys ([`Table::sorted`]).
//!
//! A look-up reads one slot of an open-addressed index of small numbers and then the entry itself. Growing moves no
//! entry, and only a small part of the index at a time.

use std::{
    hash::BuildHasher,
    marker::PhantomData,
    ops::{Index, IndexMut},
    sync::LazyLock,
};

use wardlock_protocol::*;

use crate::collections::{hash_index::HashIndex, shared_vec::SharedVec};

/// The place of an entry in a table by `K`. It is valid as long as the entry is there.
pub(crate) struct EntryHandle<K>(u32, PhantomData<fn() -> K>);

impl<K> Clone for EntryHandle<K> {
    fn clone(&self) -> EntryHandle<K> {
        *self
    }
}

impl<K> Copy for EntryHandle<K> {}

impl<K> Default for EntryHandle<K> {
    /// No place, for decoded entries.
    fn default() -> EntryHandle<K> {
        EntryHandle(u32::MAX, PhantomData)
    }
}

impl<K> std::fmt::Debug for EntryHandle<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "@{}", self.0)
    }
}

impl<K> PartialEq for EntryHandle<K> {
    fn eq(&self, other: &EntryHandle<K>) -> bool {
        self.0 == other.0
    }
}

impl<K> Eq for EntryHandle<K> {}

impl<K> PartialOrd for EntryHandle<K> {
    fn partial_cmp(&self, other: &EntryHandle<K>) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<K> Ord for EntryHandle<K> {
    fn cmp(&self, other: &EntryHandle<K>) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

/// The place of an attached session.
pub(crate) type SessionHandle = EntryHandle<SessionId>;

/// The place of a lock.
pub(crate) type LockHandle = EntryHandle<Key>;

/// The place of a lock's ring in the history. A lock without ended grants has none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RingAt {
    pub(crate) newest: Place,
    pub(crate) oldest: Place,
    /// The number of its ended grants. With 0, the ring may still exist but must be looked up.
    pub(crate) count: u16,
}

/// The place of an ended grant or of a holder in the history. There are few enough for 16 bits.
pub(crate) type Place = u16;

/// The place of a client in the history, and the size of its entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAt(pub(crate) Place, pub(crate) u16);

/// The keys of tables. The hash selects the slot in the index and nothing else.
pub(crate) trait Keyed: Clone + Ord {
    fn hash32(&self) -> u32;
}

/// SipHash-1-3 with a secret key of the process, folded to 32 bits. Clients choose names and session ids, and must not
/// be able to choose many that collide. The standard library's hasher takes twice as long for so few bytes.
struct Sip([u64; 4]);

/// Random, so it differs between replicas. It decides only the places of entries, which differ as well.
#[expect(
    clippy::disallowed_types,
    reason = "random on purpose: it decides only the places of entries, which nothing shows"
)]
static SECRET: LazyLock<[u64; 2]> = LazyLock::new(|| {
    let random = std::hash::RandomState::new();
    [random.hash_one(0), random.hash_one(1)]
});

impl Sip {
    fn new() -> Sip {
        let [a, b] = *SECRET;
        Sip([
            a ^ 0x736f_6d65_7073_6575,
            b ^ 0x646f_7261_6e64_6f6d,
            a ^ 0x6c79_6765_6e65_7261,
            b ^ 0x7465_6462_7974_6573,
        ])
    }

    fn round(&mut self) {
        let [a, b, c, d] = &mut self.0;
        *a = a.wrapping_add(*b);
        *c = c.wrapping_add(*d);
        *b = b.rotate_left(13) ^ *a;
        *d = d.rotate_left(16) ^ *c;
        *a = a.rotate_left(32).wrapping_add(*d);
        *c = c.wrapping_add(*b);
        *d = d.rotate_left(21) ^ *a;
        *b = b.rotate_left(17) ^ *c;
        *c = c.rotate_left(32);
    }

    fn word(&mut self, word: u64) {
        self.0[3] ^= word;
        self.round();
        self.0[0] ^= word;
    }

    fn finish(mut self) -> u32 {
        self.0[2] ^= 0xff;
        (0..3).for_each(|_| self.round());
        let all = self.0[0] ^ self.0[1] ^ self.0[2] ^ self.0[3];
        (all ^ (all >> 32)) as u32
    }
}

impl Keyed for Key {
    fn hash32(&self) -> u32 {
        let mut sip = Sip::new();
        let name = self.name.as_str().as_bytes();
        let (words, rest) = name.as_chunks::<8>();
        words.iter().for_each(|word| sip.word(u64::from_le_bytes(*word)));
        // The length distinguishes names that end in zero bytes.
        let rest = rest.iter().rev().fold(0, |all, byte| (all << 8) | u64::from(*byte));
        sip.word(rest | (name.len() as u64 & 0x3f) << 56 | (self.kind as u64) << 62);
        sip.finish()
    }
}

impl Keyed for SessionId {
    fn hash32(&self) -> u32 {
        let mut sip = Sip::new();
        sip.word(self.0 as u64);
        sip.word((self.0 >> 64) as u64);
        sip.finish()
    }
}

impl Keyed for Token {
    /// Tokens are consecutive numbers of the shard, so it is enough to spread them.
    fn hash32(&self) -> u32 {
        (self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
    }
}

/// The entries by key and by place.
#[derive(Clone, Debug)]
pub(crate) struct Table<K, V> {
    index: HashIndex,
    entries: Entries<K, V>,
    free: Vec<u32>,
}

/// The entries of a table by place, without its index.
#[derive(Clone, Debug)]
pub(crate) struct Entries<K, V>(SharedVec<Option<(K, V)>>);

impl<K: Keyed, V: Clone> Entries<K, V> {
    /// All entries in the order of their keys: O(n log n).
    pub(crate) fn sorted(&self) -> Vec<&(K, V)> {
        self.sorted_where(|_| true, || ())
    }

    /// The same for some of them. It calls `on_step` for each comparison.
    pub(crate) fn sorted_where(&self, is_wanted: fn(&V) -> bool, mut on_step: impl FnMut()) -> Vec<&(K, V)> {
        let mut wanted = Vec::with_capacity(self.0.len());
        wanted.extend(self.0.iter().flatten().filter(|(_, value)| is_wanted(value)));
        wanted.sort_unstable_by(|a, b| {
            on_step();
            a.0.cmp(&b.0)
        });
        wanted
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Table<K, V> {
        Table { index: HashIndex::default(), entries: Entries(SharedVec::default()), free: Vec::new() }
    }
}

impl<K: Keyed, V: Clone> Table<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    fn place(&self, key: &K, hash: u32) -> Option<u32> {
        self.index.find(hash, |at| self.key(EntryHandle(at, PhantomData)) == key)
    }

    pub(crate) fn find(&self, key: &K) -> Option<EntryHandle<K>> {
        self.place(key, key.hash32()).map(|at| EntryHandle(at, PhantomData))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).map(|at| &self[at])
    }

    /// The key and the value of an entry.
    pub(crate) fn entry(&self, at: EntryHandle<K>) -> (&K, &V) {
        let cell = &self.entries.0[at.0 as usize];
        cell.as_ref().map(|(key, value)| (key, value)).expect("the handle of a removed entry was used")
    }

    /// The same, with a mutable value.
    pub(crate) fn entry_mut(&mut self, at: EntryHandle<K>) -> (&K, &mut V) {
        let cell = &mut self.entries.0[at.0 as usize];
        cell.as_mut().map(|(key, value)| (&*key, value)).expect("the handle of a removed entry was used")
    }

    pub(crate) fn key(&self, at: EntryHandle<K>) -> &K {
        self.entry(at).0
    }

    /// Adds an entry. The key must be new.
    pub(crate) fn insert(&mut self, key: K, value: V) -> EntryHandle<K> {
        let hash = key.hash32();
        assert!(self.place(&key, hash).is_none(), "invariant 6: a key was entered into a table twice");
        let at = self.free.pop().unwrap_or(self.places() as u32);
        self.entries.0.put(at as usize, Some((key, value)));
        self.index.insert(hash, at);
        EntryHandle(at, PhantomData)
    }

    /// Removes an entry.
    pub(crate) fn remove(&mut self, at: EntryHandle<K>) -> (K, V) {
        let entry = self.entries.0[at.0 as usize].take().expect("the handle of a removed entry was used");
        self.index.remove(entry.0.hash32(), at.0);
        self.free.push(at.0);
        entry
    }

    /// The number of places, free ones included.
    pub(crate) fn places(&self) -> usize {
        self.entries.0.len()
    }

    /// The places from this one on, each with its entry unless it is free. Their order differs between replicas:
    /// nothing in the state may depend on it.
    pub(crate) fn at_places(&self, from: usize) -> impl Iterator<Item = Option<(&K, &V)>> {
        (from..self.places()).map(|at| self.entries.0[at].as_ref().map(|(key, value)| (key, value)))
    }

    /// All entries in the order of their keys: O(n log n).
    pub(crate) fn sorted(&self) -> Vec<(&K, &V)> {
        self.entries.sorted().into_iter().map(|(key, value)| (key, value)).collect()
    }

    /// Makes [`Table::to_entries`] take O(1) until the next change.
    pub(crate) fn share(&mut self) {
        self.entries.0.share();
    }

    pub(crate) fn to_entries(&self) -> Entries<K, V> {
        self.entries.clone()
    }
}

impl<K: Keyed, V: Clone> Index<EntryHandle<K>> for Table<K, V> {
    type Output = V;

    fn index(&self, at: EntryHandle<K>) -> &V {
        self.entry(at).1
    }
}

impl<K: Keyed, V: Clone> IndexMut<EntryHandle<K>> for Table<K, V> {
    fn index_mut(&mut self, at: EntryHandle<K>) -> &mut V {
        self.entry_mut(at).1
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Many insertions and removals of few keys, so that slots collide and entries are pushed along.
    #[test]
    fn the_table_agrees_with_an_ordered_map() {
        let (mut table, mut map) = (Table::default(), BTreeMap::new());
        let mut dice = 1u64;
        for step in 0..20_000u64 {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = Token((dice >> 33) % 300);
            match table.find(&key) {
                Some(at) if dice >> 63 == 0 => {
                    assert_eq!(table.remove(at), (key, map.remove(&key).expect("both have it")));
                }
                Some(at) => assert_eq!(Some(&table[at]), map.get(&key)),
                None => {
                    assert_eq!(map.insert(key, step), None);
                    let at = table.insert(key, step);
                    assert_eq!(table.entry(at), (&key, &step));
                }
            }
            assert_eq!(table.len(), map.len());
        }
        assert_eq!(table.sorted(), map.iter().collect::<Vec<_>>());
        assert!(map.keys().all(|key| table.get(key) == map.get(key)));
        assert!(table.places() <= 300, "places are used again");
    }
}
