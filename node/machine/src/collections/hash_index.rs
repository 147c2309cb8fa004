//! The index of a hash table: it maps hashes to the places of entries, and grows in small steps.
//!
//! It consists of open-addressed segments. For each [`ENTRIES`] new entries, the next segment in turn is split in two
//! (linear hashing), so an insertion rehashes one segment at most.

/// The number of slots in a segment. A lone segment starts with [`FIRST`] and doubles. Both are powers of two.
const SLOTS: usize = 4_096;
const FIRST: usize = 8;
/// The average number of entries in a segment. One that is next to be split has up to twice as many.
const ENTRIES: usize = SLOTS * 3 / 8;
/// The low bits of a hash select the slot, and the bits from this one on select the segment.
const SEGMENT_SHIFT: u32 = 15;
/// Marks an empty slot.
const NONE: u32 = u32::MAX;

#[derive(Clone, Debug, Default)]
pub(super) struct HashIndex {
    segments: Vec<Segment>,
    /// The number of segments, rounded up to a power of two, minus one.
    mask: usize,
    len: usize,
}

#[derive(Clone, Debug)]
struct Segment {
    /// The hash and the place of each entry, at or after the slot that the hash selects.
    slots: Box<[(u32, u32)]>,
    len: usize,
}

impl HashIndex {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The first place with this hash that `is_wanted`.
    #[inline]
    pub(super) fn find(&self, hash: u32, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        let segment = self.segments.get(self.segment_of(hash))?;
        segment.find(hash, is_wanted).map(|slot| segment.slots[slot].1)
    }

    pub(super) fn insert(&mut self, hash: u32, place: u32) {
        if self.segments.is_empty() {
            self.segments.push(Segment::new(FIRST));
        } else if self.len >= self.segments.len() * ENTRIES {
            self.split();
        }
        self.len += 1;
        self.segment_mut(hash).insert(hash, place);
    }

    pub(super) fn remove(&mut self, hash: u32, place: u32) {
        self.len -= 1;
        self.segment_mut(hash).remove(hash, place);
    }

    #[inline]
    fn segment_of(&self, hash: u32) -> usize {
        let at = (hash >> SEGMENT_SHIFT) as usize & self.mask;
        if at < self.segments.len() { at } else { at & (self.mask >> 1) }
    }

    fn segment_mut(&mut self, hash: u32) -> &mut Segment {
        let at = self.segment_of(hash);
        &mut self.segments[at]
    }

    fn split(&mut self) {
        let new = self.segments.len();
        self.segments.push(Segment::new(SLOTS));
        self.mask = self.segments.len().next_power_of_two() - 1;
        for (hash, place) in self.segments[new & (self.mask >> 1)].reset(SLOTS) {
            self.segment_mut(hash).insert(hash, place);
        }
    }
}

impl Segment {
    fn new(slots: usize) -> Segment {
        Segment { slots: vec![(0, NONE); slots].into(), len: 0 }
    }

    /// Takes all entries, and leaves this many empty slots.
    fn reset(&mut self, slots: usize) -> impl Iterator<Item = (u32, u32)> + use<> {
        std::mem::replace(self, Segment::new(slots)).slots.into_iter().filter(|(_, place)| *place != NONE)
    }

    #[inline]
    fn find(&self, hash: u32, is_wanted: impl Fn(u32) -> bool) -> Option<usize> {
        let mask = self.slots.len() - 1;
        let mut slot = hash as usize & mask;
        loop {
            let (other, place) = self.slots[slot];
            if place == NONE {
                return None;
            }
            if other == hash && is_wanted(place) {
                return Some(slot);
            }
            slot = (slot + 1) & mask;
        }
    }

    fn insert(&mut self, hash: u32, place: u32) {
        // A segment of full size is split at about three quarters. It doubles only if the hashes are very uneven.
        let eighths = if self.slots.len() < SLOTS { 6 } else { 7 };
        if self.len * 8 >= self.slots.len() * eighths {
            for (hash, place) in self.reset(self.slots.len() * 2) {
                self.insert(hash, place);
            }
        }
        let mask = self.slots.len() - 1;
        let mut slot = hash as usize & mask;
        while self.slots[slot].1 != NONE {
            slot = (slot + 1) & mask;
        }
        self.slots[slot] = (hash, place);
        self.len += 1;
    }

    fn remove(&mut self, hash: u32, place: u32) {
        let found = self.find(hash, |other| other == place);
        let mut hole = found.expect("invariant 6: an entry of a table is in its index");
        // Entries that the removed one had pushed along move back, so that no search ends early.
        let mask = self.slots.len() - 1;
        let mut slot = hole;
        loop {
            slot = (slot + 1) & mask;
            let (hash, other) = self.slots[slot];
            if other == NONE {
                break;
            }
            let pushed = slot.wrapping_sub(hash as usize) & mask;
            if pushed >= slot.wrapping_sub(hole) & mask {
                self.slots[hole] = self.slots[slot];
                hole = slot;
            }
        }
        self.slots[hole] = (0, NONE);
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::Token;

    use super::*;
    use crate::collections::table::Keyed;

    /// Inserts `count` places and removes every third, then looks for all of them.
    fn filled(count: u32, hash: impl Fn(u32) -> u32) -> HashIndex {
        let mut index = HashIndex::default();
        (0..count).for_each(|place| index.insert(hash(place), place));
        (0..count).step_by(3).for_each(|place| index.remove(hash(place), place));
        for place in 0..count {
            assert_eq!(index.find(hash(place), |other| other == place), (place % 3 > 0).then_some(place));
        }
        index
    }

    #[test]
    fn consecutive_tokens_spread_over_segments_and_slots() {
        for count in [3_000, 12_000, 45_000, 90_000, 190_000, 380_000, 1_000_000] {
            let index = filled(count, |place| Token(place.into()).hash32());
            assert!(index.segments.iter().all(|segment| segment.slots.len() == SLOTS), "{count}");
            let slots = index.segments.iter().flat_map(|segment| segment.slots.iter().enumerate());
            let used = slots.filter(|(_, (_, place))| *place != NONE);
            let pushed: usize = used.map(|(slot, (hash, _))| slot.wrapping_sub(*hash as usize) % SLOTS).sum();
            assert!(pushed < index.len(), "{pushed} extra probes for {count} tokens");
        }
    }

    #[test]
    fn a_segment_that_gets_all_hashes_grows() {
        assert!(filled(10_000, |place| place * 3).segments[0].slots.len() > SLOTS);
    }
}
