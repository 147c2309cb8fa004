//! Lets a node's own client send the vote of the node's replica with each linearizable read.
//!
//! The leader then needs no read round. The proof is in the node's `barrier.rs`, and requires that the vote is read
//! after the call has begun. So each attempt reads it anew.

use wardlock_placement::{GroupId, NodeId};
use wardlock_wire::{Body, Op, Witness, shard_call};

use super::Routing;
use crate::Client;

/// Returns the present vote of the node's replica of a group, if the given node can use it.
pub(crate) type Witnesses = Box<dyn Fn(GroupId, NodeId) -> Option<Witness> + Send + Sync>;

/// Gives a node's own client the votes of the node's replicas. Only the first call counts.
pub fn set_witnesses(client: &Client, witnesses: Witnesses) {
    let _ = client.router().witnesses.set(witnesses);
}

impl Routing {
    /// Returns the witness for a call, if it is a linearizable read and there is one.
    pub(super) fn witness(&self, to: NodeId, body: &Body) -> Option<Witness> {
        let (group, Op::Read(_) | Op::Marked(_)) = shard_call(body)? else { return None };
        self.own_witness(group, to)
    }

    /// Returns the vote of this node's replica of a group, if the leader on that node can use it.
    pub(super) fn own_witness(&self, group: GroupId, leader: NodeId) -> Option<Witness> {
        self.witnesses.get()?(group, leader)
    }
}
