//! The names in use, each with its history until it is closed.
//!
//! Many clients use a name for some seconds. Then it is retired: no client starts to use it, and when the last one has
//! its answer, the object is read a last time and its complete history goes to the checker. So memory does not grow
//! with the length of a run, and each history is checked from its beginning.

use std::{collections::BTreeMap, time::Duration};

use super::history::Name;
use crate::{
    bench::workload::FastRng,
    verify::checks::linearizability::{At, Op},
};

/// The shortest and the longest time that a name is used.
const LIFE: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(16));
/// A name is also retired after this many operations.
const OPERATIONS: usize = 4_000;

/// The names of one kind of object.
#[derive(Debug)]
pub(super) struct ActiveNames<W> {
    current: Vec<Name>,
    names: BTreeMap<Name, NameHistory<W>>,
    next: Name,
}

#[derive(Debug)]
struct NameHistory<W> {
    ops: Vec<Op<W>>,
    /// The clients that use the object.
    users: u32,
    retired: bool,
    until: At,
}

impl<W> ActiveNames<W> {
    /// Keeps `count` names in use.
    pub(super) fn new(count: usize, now: At, rng: &mut FastRng) -> ActiveNames<W> {
        let mut names = ActiveNames { current: vec![0; count], names: BTreeMap::new(), next: 0 };
        (0..count).for_each(|slot| names.renew_slot(slot, now, rng));
        names
    }

    fn renew_slot(&mut self, slot: usize, now: At, rng: &mut FastRng) {
        let name = self.next;
        self.next += 1;
        let until = now + LIFE.0 + (LIFE.1 - LIFE.0).mul_f64(rng.unit());
        self.names.insert(name, NameHistory { ops: Vec::new(), users: 0, retired: false, until });
        self.current[slot] = name;
    }

    /// Returns a random name in use, and whether it is new. [`ActiveNames::leave`] ends the use.
    pub(super) fn any(&mut self, now: At, rng: &mut FastRng) -> (Name, bool) {
        let slot = rng.below(self.current.len() as u64) as usize;
        let entry = self.names.get_mut(&self.current[slot]);
        let over = entry.filter(|entry| entry.until <= now || entry.ops.len() >= OPERATIONS);
        let renewed = over.map(|entry| entry.retired = true).is_some();
        if renewed {
            self.renew_slot(slot, now, rng);
        }
        let name = self.current[slot];
        if let Some(entry) = self.names.get_mut(&name) {
            entry.users += 1;
        }
        (name, renewed)
    }

    pub(super) fn in_use(&self) -> &[Name] {
        &self.current
    }

    pub(super) fn retire_all(&mut self) {
        self.names.values_mut().for_each(|entry| entry.retired = true);
    }

    pub(super) fn leave(&mut self, name: Name) {
        if let Some(entry) = self.names.get_mut(&name) {
            entry.users -= 1;
        }
    }

    pub(super) fn record(&mut self, name: Name, op: Op<W>) {
        if let Some(entry) = self.names.get_mut(&name) {
            entry.ops.push(op);
        }
    }

    /// Returns up to `most` retired names that no client uses. Each needs a last read before it is closed.
    pub(super) fn closing(&mut self, most: usize) -> Vec<Name> {
        let idle = self.names.iter_mut().filter(|(_, entry)| entry.retired && entry.users == 0).take(most);
        idle.map(|(name, entry)| {
            entry.users += 1;
            *name
        })
        .collect()
    }

    /// Returns the complete history of a name, and forgets the name.
    pub(super) fn close(&mut self, name: Name) -> Vec<Op<W>> {
        self.names.remove(&name).map(|entry| entry.ops).unwrap_or_default()
    }

    /// The number of names that are not closed yet.
    pub(super) fn open_names(&self) -> usize {
        self.names.len()
    }
}
