//! The queue of a lock.
//!
//! It is ordered by priority, then by arrival, in one ring of pointers: the first and the last waiter are found in O(1)
//! and every other one with a binary search, and a waiter's position *is* its index. A waiter that leaves from the
//! middle moves at most half of the pointers.

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use crate::{collections::thin_deque::ThinDeque, locks::grant::LockRequest};

/// The order of waiters: higher priorities first, then first come, first served (invariant 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueOrder {
    pub(crate) priority: i32,
    /// From the shard's counter, so that no two waiters have the same order.
    pub(crate) arrival: u64,
}

/// The priority of upgrades. They stand before all other waiters: those wait for the holder, so the holder must not
/// wait for them. Reserved locks of sets have it, too. Clients cannot ask for it.
pub(crate) const UPGRADE_PRIORITY: i32 = i32::MAX;

impl Ord for QueueOrder {
    fn cmp(&self, other: &QueueOrder) -> std::cmp::Ordering {
        other.priority.cmp(&self.priority).then(self.arrival.cmp(&other.arrival))
    }
}

impl PartialOrd for QueueOrder {
    fn partial_cmp(&self, other: &QueueOrder) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// A waiting request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) place: QueueOrder,
    pub(crate) ask: LockRequest,
    /// The start of the wait, by the shard's clock.
    pub(crate) since: Stamp,
    /// The start of the wait, by wall time.
    pub(crate) since_wall: WallMs,
    /// The deadline.
    pub(crate) until: Stamp,
    /// Its role in a set of locks.
    #[serde(skip)]
    pub(crate) stands: SetRole,
}

/// The role of a waiter in a set of locks. Snapshots store it with the sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SetRole {
    /// A request of its own: it gets the lock in its turn.
    #[default]
    Alone,
    /// A member of a set that waits.
    Member,
    /// A member of a set that has reserved the lock. It stands before all other waiters.
    Reserved,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Queue(ThinDeque<Box<Waiter>>);

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// From the front.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Waiter> {
        self.0.iter().map(Box::as_ref)
    }

    /// For handles after a restore.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.0.row_mut().into_iter().flatten().map(Box::as_mut)
    }

    /// The first waiter.
    pub(crate) fn front(&self) -> Option<&Waiter> {
        self.0.row().and_then(|row| row.front()).map(Box::as_ref)
    }

    /// The waiter after the first `count`.
    pub(crate) fn behind(&self, count: usize) -> Option<&Waiter> {
        self.0.row().and_then(|row| row.get(count)).map(Box::as_ref)
    }

    /// The index of a place, or `Err` with the index where it belongs.
    fn index(&self, place: QueueOrder) -> Result<usize, usize> {
        // Mostly the last to arrive is the last in the queue.
        let Some(row) = self.0.row() else { return Err(0) };
        if row.back().is_none_or(|last| last.place < place) {
            return Err(row.len());
        }
        row.binary_search_by(|waiter| waiter.place.cmp(&place))
    }

    /// Adds a waiter. Returns its position, from 1.
    pub(crate) fn push(&mut self, waiter: Waiter) -> u32 {
        let index = self.index(waiter.place).expect_err("invariant 4: no two waiters share a place");
        self.0.make().insert(index, Box::new(waiter));
        index as u32 + 1
    }

    /// The waiter at `place` with its position, from 1.
    pub(crate) fn find(&self, place: QueueOrder) -> Option<(u32, &Waiter)> {
        let index = self.index(place).ok()?;
        Some((index as u32 + 1, &self.0.row()?[index]))
    }

    /// The same, mutable. The place must not change.
    pub(crate) fn find_mut(&mut self, place: QueueOrder) -> Option<(u32, &mut Waiter)> {
        let index = self.index(place).ok()?;
        Some((index as u32 + 1, &mut self.0.row_mut()?[index]))
    }

    pub(crate) fn remove(&mut self, place: QueueOrder) -> Option<Box<Waiter>> {
        let index = self.index(place).ok()?;
        self.0.row_mut()?.remove(index)
    }

    /// Whether a decoded queue is in order.
    pub(crate) fn is_ordered(&self) -> bool {
        self.0.iter().zip(self.0.iter().skip(1)).all(|(a, b)| a.place < b.place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wardlock_protocol::Mode;

    fn waiter(priority: i32, arrival: u64) -> Waiter {
        Waiter {
            place: QueueOrder { priority, arrival },
            ask: LockRequest {
                session: SessionId(1),
                attachment: crate::collections::table::SessionHandle::default(),
                request: RequestId::Keyed { key: 1 },
                mode: Mode::Exclusive,
                lease: None,
                lock_delay: crate::locks::grant::Short::new(Millis(0)),
                extra: None,
            },
            since: Stamp(0),
            since_wall: WallMs(0),
            until: Stamp(1),
            stands: SetRole::Alone,
        }
    }

    #[test]
    fn waiters_are_ordered_by_priority_and_arrival() {
        let mut queue = Queue::default();
        assert_eq!(queue.push(waiter(0, 1)), 1);
        assert_eq!(queue.push(waiter(0, 2)), 2);
        assert_eq!(queue.push(waiter(5, 3)), 1);
        assert_eq!(queue.push(waiter(5, 4)), 2);
        assert_eq!(queue.push(waiter(-1, 5)), 5);
        let arrivals: Vec<u64> = queue.iter().map(|w| w.place.arrival).collect();
        assert_eq!(arrivals, [3, 4, 1, 2, 5]);
        assert_eq!(queue.find(QueueOrder { priority: 0, arrival: 2 }).map(|found| found.0), Some(4));
        assert!(queue.remove(QueueOrder { priority: 5, arrival: 4 }).is_some());
        assert!(queue.remove(QueueOrder { priority: 5, arrival: 4 }).is_none());
        assert_eq!(queue.find(QueueOrder { priority: 0, arrival: 2 }).map(|found| found.0), Some(3));
        assert!(queue.is_ordered());
    }
}
