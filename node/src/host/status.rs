//! This node's status, as operators read it.

use std::sync::Arc;

use wardlock_placement::{GroupId, Membership, ReplicaId, ShardMap};
use wardlock_wire::{GroupStatus, Status, Vitals};

use super::Host;
use crate::{group::Group, raft::replica::Replica};

impl Host {
    /// The number of hibernating groups that this node leads.
    pub fn hibernating(&self) -> usize {
        self.cx.groups.iter().filter(|group| group.raft.hibernates()).count()
    }

    /// This node's replica of a group, for tests that compare replicas.
    pub fn replica(&self, group: GroupId) -> Option<Arc<Replica>> {
        Some(Arc::clone(&self.cx.groups.get(&group)?.replica))
    }

    /// The committed membership of a group, as the replica here knows it, for tests.
    pub fn membership(&self, group: GroupId) -> Option<Membership> {
        self.cx.groups.get(&group)?.raft.committed_members()
    }

    /// The current status of this node and its groups.
    pub fn status(&self) -> Status {
        let map = self.cx.map();
        let mut groups: Vec<GroupStatus> =
            self.cx.groups.iter().map(|group| group_status(&group, self.cx.leader(&group), &map)).collect();
        groups.sort_unstable_by_key(|status| status.group);
        let vitals = Vitals { clock: self.cx.parts.clock.wall(), ..(self.cx.parts.vitals)() };
        Status { node: self.cx.parts.node, version: env!("CARGO_PKG_VERSION").to_owned(), groups, vitals }
    }
}

fn group_status(group: &Group, leader: Option<ReplicaId>, map: &ShardMap) -> GroupStatus {
    let node = |id: ReplicaId| group.raft.node_of(id).filter(|_| !map.roster.lost.contains_key(&id));
    let ends = group.raft.ends();
    GroupStatus {
        group: group.id,
        replica: group.replica_id,
        term: group.raft.term(),
        leader: leader.and_then(node),
        last_log: ends.last,
        applied: ends.applied,
        snapshot: ends.snapshot,
        matched: group.raft.matched().into_iter().filter_map(|(id, at)| Some((node(id)?, at))).collect(),
    }
}
