//! One group's part of a barrier round: it counts the replicas whose votes stand for the leader.
//!
//! # Invariants
//! 1. There is a quorum only with a majority of the voters in *each* half of the membership.
//! 2. Only voters count, each once. The asking replica counts, too: the caller reads its vote.
//! 3. An answer is never taken back.

use wardlock_placement::{NodeId, ReplicaId};
pub use wardlock_wire::Standing;
use wardlock_wire::raft::Vote;

use crate::raft::types::Membership;

/// Whether the durable vote `vote` of a replica stands for the leadership `claim`. It need not be committed: the
/// replica has granted it, so it has not granted one of a later term.
pub fn stands(vote: Option<Vote>, claim: Vote) -> Standing {
    match vote {
        Some(vote) if vote.term == claim.term && vote.replica == claim.replica => Standing::Stands,
        Some(vote) if vote.term > claim.term => Standing::Deposed,
        _ => Standing::Unknown,
    }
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
