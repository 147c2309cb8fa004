//! Divides a transaction among its shards, and puts their results together again.

use wardlock_placement::GroupId;
use wardlock_protocol::*;

use super::PART_BYTES;
use crate::{
    Error,
    routing::route_table::{RouteTable, Target},
};

/// The parts of a transaction, and the place of each operation in them.
pub(super) struct Plan {
    /// The first part is in the record's shard.
    pub(super) parts: Vec<Part>,
    success: Vec<(usize, usize)>,
    failure: Vec<(usize, usize)>,
}

pub(super) struct Part {
    pub(super) group: GroupId,
    /// The first key of its shard, by which that shard learns the decision.
    pub(super) key: Key,
    pub(super) txn: Txn,
    bytes: usize,
}

impl Plan {
    pub(super) fn of(routes: &RouteTable, txn: &Txn) -> Option<Plan> {
        let group = |key: &Key| Some(routes.resolve(Target::Key(key))?.0.id);
        let record = txn.first()?;
        // The record's command also names the other shards, so it has room for half as much.
        let first = Part { group: group(record)?, key: record.clone(), txn: Txn::default(), bytes: PART_BYTES / 2 };
        let mut plan = Plan { parts: vec![first], success: Vec::new(), failure: Vec::new() };
        for compare in &txn.compare {
            let part = plan.part(group(&compare.key)?, &compare.key, compare.bytes());
            plan.parts[part].txn.compare.push(compare.clone());
        }
        for step in &txn.success {
            let part = plan.part(group(&step.key)?, &step.key, step.bytes());
            plan.success.push((part, plan.parts[part].txn.success.len()));
            plan.parts[part].txn.success.push(step.clone());
        }
        for step in &txn.failure {
            let part = plan.part(group(&step.key)?, &step.key, step.bytes());
            plan.failure.push((part, plan.parts[part].txn.failure.len()));
            plan.parts[part].txn.failure.push(step.clone());
        }
        Some(plan)
    }

    /// Returns the index of the part that takes `bytes` more for this shard.
    fn part(&mut self, group: GroupId, key: &Key, bytes: usize) -> usize {
        let fits = |part: &Part| part.group == group && part.bytes + bytes <= PART_BYTES;
        let at = self.parts.iter().position(fits).unwrap_or_else(|| {
            // All parts of a shard have the same key, so that the shard gets the decision once.
            let known = self.parts.iter().find(|part| part.group == group).map(|part| &part.key);
            let key = known.unwrap_or(key).clone();
            self.parts.push(Part { group, key, txn: Txn::default(), bytes: 0 });
            self.parts.len() - 1
        });
        self.parts[at].bytes += bytes;
        at
    }

    /// Returns the keys of the other shards.
    pub(super) fn others(&self) -> Vec<Key> {
        let first = &self.parts[0];
        let mut others: Vec<Key> =
            self.parts.iter().filter(|part| part.group != first.group).map(|part| part.key.clone()).collect();
        others.sort_unstable();
        others.dedup();
        others
    }

    /// The part of each operation, as a staged record numbers them. Each shard must have one part.
    pub(super) fn order(&self) -> StepOrder {
        let others = self.others();
        let number = |&(part, _): &(usize, usize)| match others.binary_search(&self.parts[part].key) {
            Ok(place) => place as u8 + 1,
            Err(_) => 0,
        };
        StepOrder {
            success: self.success.iter().map(number).collect(),
            failure: self.failure.iter().map(number).collect(),
        }
    }

    /// Picks the branch that runs, and puts the parts' results for it in the order of its operations.
    pub(super) fn results(&self, parts: Vec<Prepared>) -> Result<(Ran, Vec<Option<Content>>), Error> {
        let success = parts.iter().all(|part| part.holds);
        let places = if success { &self.success } else { &self.failure };
        let branch = |part: Prepared| if success { part.success } else { part.failure };
        let mut branches: Vec<Steps> = parts.into_iter().map(branch).collect();
        let result = |&(part, at): &(usize, usize)| {
            let steps = &mut branches[part];
            Some((*steps.versions.get(at)?, steps.found.get_mut(at)?.take()))
        };
        let results: Option<(Vec<_>, Vec<_>)> = places.iter().map(result).collect();
        let (versions, found) =
            results.ok_or_else(|| Error::Malformed("a shard has answered another part than it was sent".to_owned()))?;
        Ok((Ran { success, versions }, found))
    }
}
