//! The latency that a group's timeouts follow.
//!
//! An election needs only a majority, so it waits for the fastest one. A hung disk or a distant node counts only in the
//! groups that have no majority without it.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use wardlock_placement::NodeId;

/// A recent round trip and a recent fsync: those of one node, or the longest of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Latency {
    pub(crate) round_trip: Duration,
    pub(crate) fsync: Duration,
}

impl Latency {
    /// The time that an election may take. The candidate and the voter each save a vote, perhaps behind another commit.
    pub(super) fn election(self) -> Duration {
        self.round_trip.saturating_mul(2).saturating_add(self.fsync.saturating_mul(4))
    }

    /// The longer round trip, and the longer fsync.
    pub(super) fn max(self, other: Latency) -> Latency {
        Latency { round_trip: self.round_trip.max(other.round_trip), fsync: self.fsync.max(other.fsync) }
    }
}

/// The latency of this node, and of each node that answers it.
#[derive(Debug, Default)]
pub(crate) struct Latencies(pub(crate) BTreeMap<NodeId, Latency>);

impl Latencies {
    /// The latency of the fastest `count` of these nodes. If fewer answer, it is that of all which do.
    fn fastest(&self, count: usize, nodes: impl Iterator<Item = NodeId> + Clone) -> Latency {
        let known = nodes.filter_map(|node| self.0.get(&node).copied());
        let faster_than = |own: &Latency| known.clone().filter(|other| other.election() < own.election()).count();
        known.clone().filter(|own| faster_than(own) < count).fold(Latency::default(), Latency::max)
    }

    /// The latency for the replica on node `own` while it follows. Its timer matters only when the `leader` is gone, so
    /// the majority must do without that node. Until then, the leader's messages must arrive in time.
    pub(super) fn of_follower(
        &self,
        own: NodeId,
        leader: Option<NodeId>,
        voters: impl Iterator<Item = NodeId> + Clone,
    ) -> Latency {
        let of = |node: NodeId| self.0.get(&node).copied().unwrap_or_default();
        let majority = self.fastest(voters.clone().count() / 2 + 1, voters.filter(|node| Some(*node) != leader));
        majority.max(Latency { round_trip: leader.map(of).unwrap_or_default().round_trip, fsync: of(own).fsync })
    }

    /// The latency for a leader. It may come to depend on any follower, and its patience delays no election.
    pub(super) fn of_leader(&self, voters: impl Iterator<Item = NodeId> + Clone) -> Latency {
        self.fastest(usize::MAX, voters)
    }
}

/// A latency that each message of a leader reads, on any thread. The fields are in microseconds.
#[derive(Debug, Default)]
pub(super) struct SharedLatency {
    round_trip: AtomicU64,
    fsync: AtomicU64,
}

impl SharedLatency {
    pub(super) fn get(&self) -> Latency {
        let load = |micros: &AtomicU64| Duration::from_micros(micros.load(Relaxed));
        Latency { round_trip: load(&self.round_trip), fsync: load(&self.fsync) }
    }

    pub(super) fn set(&self, Latency { round_trip, fsync }: Latency) {
        self.round_trip.store(round_trip.as_micros() as u64, Relaxed);
        self.fsync.store(fsync.as_micros() as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Latency = latency(1, 2);
    const HUNG: Latency = latency(1, 9_000);
    const FAR: Latency = latency(400, 2);

    const fn latency(round_trip: u64, fsync: u64) -> Latency {
        Latency { round_trip: Duration::from_millis(round_trip), fsync: Duration::from_millis(fsync) }
    }

    /// The latency for node 2, which follows node 1. A voter without a latency does not answer.
    fn of_follower(voters: &[Option<Latency>]) -> Latency {
        let nodes = (1..=voters.len() as u32).map(NodeId);
        let known = nodes.clone().zip(voters).filter_map(|(node, latency)| Some((node, (*latency)?)));
        Latencies(known.collect()).of_follower(NodeId(2), Some(NodeId(1)), nodes)
    }

    #[test]
    fn a_slow_node_counts_only_if_there_is_no_majority_without_it_and_the_leader() {
        assert_eq!(of_follower(&[FAST, FAST, FAST, FAST, HUNG].map(Some)), FAST);
        assert_eq!(of_follower(&[FAST, FAST, FAR, FAST, FAST].map(Some)), FAST);
        assert_eq!(of_follower(&[FAST, FAST, FAR, FAST, HUNG].map(Some)), FAR);
        assert_eq!(of_follower(&[Some(FAST), Some(FAST), None, Some(FAST), Some(FAR)]), FAR);
        assert_eq!(of_follower(&[FAST, FAST, FAR].map(Some)), FAR);
        assert_eq!(of_follower(&[HUNG, FAST, FAST].map(Some)), FAST);
    }

    #[test]
    fn the_own_disk_and_the_round_trip_to_the_leader_always_count() {
        assert_eq!(of_follower(&[FAST, HUNG, FAST, FAST, FAST].map(Some)), HUNG);
        assert_eq!(of_follower(&[FAR, FAST, FAST].map(Some)), FAR);
    }
}
