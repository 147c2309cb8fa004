//! Tracks held locks, and when to release or renew them.
//!
//! Locks with a hold time are released in order of their ends, by any client that has a write to do. Locks that are
//! held until the client's next write are kept by their client, as an [`Id`]. Locks with a lease are renewed after
//! half of it.
//!
//! An [`Id`] belongs to one held lock, and finds nothing after that lock is removed.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    time::Instant,
};

use crate::drivers::Grant;

/// A held lock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct HeldLock {
    pub(crate) session: u32,
    pub(crate) name: u64,
    pub(crate) grant: Grant,
}

/// Identifies a held lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    slot: u32,
    generation: u32,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u32,
    lock: Option<HeldLock>,
}

/// All held locks.
#[derive(Debug, Default)]
pub(crate) struct HeldLocks {
    slots: Vec<Slot>,
    free: Vec<u32>,
    releases: BTreeSet<(Instant, Id)>,
    renewals: BinaryHeap<Reverse<(Instant, Id)>>,
}

impl HeldLocks {
    /// Reserves space for so many locks. Growing a large table under load would look like a stall of the cluster.
    pub(crate) fn with_capacity(locks: usize) -> HeldLocks {
        HeldLocks { slots: Vec::with_capacity(locks), ..HeldLocks::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds a held lock, to be released at `until` if that is known.
    pub(crate) fn add(&mut self, lock: HeldLock, until: Option<Instant>) -> Id {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            (self.slots.len() - 1) as u32
        });
        let entry = &mut self.slots[slot as usize];
        entry.lock = Some(lock);
        let id = Id { slot, generation: entry.generation };
        if let Some(until) = until {
            self.releases.insert((until, id));
        }
        id
    }

    /// Removes and returns a held lock, if it is still there.
    pub(crate) fn take(&mut self, id: Id) -> Option<HeldLock> {
        let entry = self.slots.get_mut(id.slot as usize).filter(|entry| entry.generation == id.generation)?;
        let lock = entry.lock.take()?;
        entry.generation = entry.generation.wrapping_add(1);
        self.free.push(id.slot);
        Some(lock)
    }

    /// Removes and returns the lock whose hold time ended first, if it ended by `now`.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<HeldLock> {
        loop {
            let first = *self.releases.first().filter(|(until, _)| *until <= now)?;
            self.releases.remove(&first);
            if let Some(lock) = self.take(first.1) {
                return Some(lock);
            }
        }
    }

    /// Schedules a renewal at `at`.
    pub(crate) fn renew_at(&mut self, id: Id, at: Instant) {
        self.renewals.push(Reverse((at, id)));
        // Most locks are released long before their renewal.
        if self.renewals.len() > 1_024 + 4 * self.len() {
            let slots = &self.slots;
            let lives = |id: Id| slots.get(id.slot as usize).is_some_and(|entry| entry.generation == id.generation);
            self.renewals.retain(|Reverse((_, id))| lives(*id));
        }
    }

    /// Returns a lock whose renewal is due by `now`.
    pub(crate) fn next_renewal(&mut self, now: Instant) -> Option<(Id, HeldLock)> {
        while let Some(Reverse((at, id))) = self.renewals.peek().copied()
            && at <= now
        {
            self.renewals.pop();
            let entry = self.slots.get(id.slot as usize).filter(|entry| entry.generation == id.generation);
            if let Some(lock) = entry.and_then(|entry| entry.lock) {
                return Some((id, lock));
            }
        }
        None
    }

    /// Removes and returns all held locks.
    pub(crate) fn take_all(&mut self) -> Vec<HeldLock> {
        self.releases.clear();
        self.renewals.clear();
        let ids: Vec<Id> =
            (0..).zip(&self.slots).map(|(slot, entry)| Id { slot, generation: entry.generation }).collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn lock(name: u64) -> HeldLock {
        HeldLock { session: 0, name, grant: Grant::default() }
    }

    #[test]
    fn locks_are_released_once_and_in_order_of_their_ends() {
        let mut holds = HeldLocks::default();
        let now = Instant::now();
        let later = |ms| now + Duration::from_millis(ms);
        holds.add(lock(1), Some(later(20)));
        let gone = holds.add(lock(2), Some(later(5)));
        holds.add(lock(3), Some(later(10)));
        let kept = holds.add(lock(4), None);
        assert_eq!(holds.take_due(now), None);
        assert_eq!(holds.take(gone), Some(lock(2)));
        assert_eq!(holds.take(gone), None);
        // The slot now has another lock, which the old id does not find.
        holds.add(lock(5), Some(later(40)));
        assert_eq!(holds.take(gone), None);
        assert_eq!(holds.take_due(later(30)), Some(lock(3)));
        assert_eq!(holds.take_due(later(30)), Some(lock(1)));
        assert_eq!(holds.take_due(later(30)), None);
        assert_eq!(holds.take(kept), Some(lock(4)));
        assert_eq!(holds.take_all(), [lock(5)]);
    }

    #[test]
    fn only_held_locks_are_renewed() {
        let mut holds = HeldLocks::default();
        let now = Instant::now();
        let (first, second) = (holds.add(lock(1), None), holds.add(lock(2), None));
        holds.renew_at(first, now);
        holds.renew_at(second, now);
        holds.take(first);
        assert_eq!(holds.next_renewal(now), Some((second, lock(2))));
        assert_eq!(holds.next_renewal(now), None);
    }

    #[test]
    fn renewals_of_released_locks_do_not_pile_up() {
        let mut holds = HeldLocks::default();
        let later = Instant::now() + Duration::from_secs(3_600);
        for name in 0..100_000 {
            let id = holds.add(lock(name), None);
            holds.renew_at(id, later);
            holds.take(id);
        }
        assert!(holds.renewals.len() < 2_000, "{}", holds.renewals.len());
    }
}
