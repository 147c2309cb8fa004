//! One group's part of a barrier round: it counts the replicas whose votes stand for the leader.
//!
//! # Invariants
//! 1. There is a quorum only with a majority of the voters in *each* half of the membership.
//! 2. Only voters count, each once. The asking replica counts, too: the caller reads its vote.
//! 3. An answer is never taken back.

use std::collections::BTreeSet;

use wardlock_placement::{NodeId, ReplicaId};
use wardlock_wire::{Standing, raft::Vote};

use crate::raft_types::Membership;

/// Whether the durable vote `vote` of a replica stands for the leadership `claim`. It need not be committed: the
/// replica has granted it, so it has not granted one of a later term.
pub fn stands(vote: Option<Vote>, claim: Vote) -> Standing {
    match vote {
        Some(vote) if vote.term == claim.term && vote.replica == claim.replica => Standing::Stands,
        Some(vote) if vote.term > claim.term => Standing::Deposed,
        _ => Standing::Unknown,
    }
}

/// Whether the replicas `own` and `other` are a quorum, and `other` is on `node` if one is given. It does not allocate.
pub(super) fn is_quorum_of_two(members: &Membership, own: ReplicaId, other: ReplicaId, node: Option<NodeId>) -> bool {
    let halves = members.get_joint_config();
    let has_majority =
        |half: &BTreeSet<u64>| 2 * half.iter().filter(|id| [own.0, other.0].contains(id)).count() > half.len();
    members.get_node(&other.0).is_some_and(|known| node.is_none_or(|node| known.0 == node))
        && !halves.is_empty()
        && halves.iter().all(has_majority)
}

/// A voter in one half of the membership.
#[derive(Debug)]
struct Voter {
    half: usize,
    replica: ReplicaId,
    node: Option<NodeId>,
    is_asked: bool,
    stands: bool,
    is_deposed: bool,
}

/// The answers for one group.
#[derive(Debug)]
pub struct Round {
    /// By half.
    voters: Vec<Voter>,
}

impl Round {
    /// Starts with the asking replica's own vote.
    pub fn new(members: &Membership, own: ReplicaId) -> Round {
        let voter = |half, id: &u64| {
            let (replica, node) = (ReplicaId(*id), members.get_node(id).map(|node| node.0));
            Voter { half, replica, node, is_asked: replica == own, stands: replica == own, is_deposed: false }
        };
        let halves = members.get_joint_config().iter().enumerate();
        Round { voters: halves.flat_map(|(half, ids)| ids.iter().map(move |id| voter(half, id))).collect() }
    }

    /// The next voter to ask, in the order of `quickest`, until a quorum is asked, or `all` are.
    pub(super) fn ask_next(&mut self, quickest: &[NodeId], all: bool) -> Option<(ReplicaId, NodeId)> {
        if !all && self.is_quorum(|voter| voter.is_asked) {
            return None;
        }
        let left =
            self.voters.iter().filter(|voter| !voter.is_asked).filter_map(|voter| Some((voter.replica, voter.node?)));
        let next =
            left.min_by_key(|(_, node)| quickest.iter().position(|quick| quick == node).unwrap_or(usize::MAX))?;
        self.voters.iter_mut().for_each(|voter| voter.is_asked |= voter.replica == next.0);
        Some(next)
    }

    /// Takes the answer of a replica.
    pub fn heard(&mut self, replica: ReplicaId, standing: Standing) {
        for voter in self.voters.iter_mut().filter(|voter| voter.replica == replica) {
            voter.stands |= standing == Standing::Stands;
            voter.is_deposed |= standing == Standing::Deposed;
        }
    }

    /// Whether the votes of a quorum stand. A membership without voters has no quorum.
    pub fn has_quorum(&self) -> bool {
        !self.voters.is_empty() && self.is_quorum(|voter| voter.stands)
    }

    /// Whether so many replicas have voted in later terms that no quorum is possible.
    pub fn is_lost(&self) -> bool {
        !self.is_quorum(|voter| !voter.is_deposed)
    }

    fn is_quorum(&self, counts: impl Fn(&Voter) -> bool) -> bool {
        let mut halves = self.voters.chunk_by(|a, b| a.half == b.half);
        halves.all(|half| 2 * half.iter().filter(|voter| counts(voter)).count() > half.len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::raft_types::ReplicaNode;

    #[test]
    fn a_witness_makes_a_quorum_exactly_if_its_answer_to_a_round_would() {
        let nodes: BTreeMap<u64, ReplicaNode> = (1..=5).map(|id| (id, ReplicaNode(NodeId(id as u32)))).collect();
        let half = |bits: u32| BTreeSet::from_iter((1..=5).filter(|id| bits & 1 << (id - 1) != 0));
        let joint = (1..32).flat_map(|old| (1..32).map(move |new| vec![half(old), half(new)]));
        for halves in (1..32).map(|bits| vec![half(bits)]).chain(joint) {
            let members = Membership::new(halves, nodes.clone()).unwrap();
            for other in 1..=5 {
                let mut round = Round::new(&members, ReplicaId(1));
                round.heard(ReplicaId(other.into()), Standing::Stands);
                let from = |node| is_quorum_of_two(&members, ReplicaId(1), ReplicaId(other.into()), Some(NodeId(node)));
                assert_eq!((from(other), from(other + 1)), (round.has_quorum(), false), "{other} in {members:?}");
            }
        }
    }
}
