//! Finds the single nodes and zones whose failure would stop groups, by the voters in the map.
//!
//! A zone is a failure domain. It counts only for the groups that survive the loss of any one node, and only if the
//! cluster has a node outside it: whoever runs all nodes in one zone does not expect to survive its loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{ids::*, map::*, roster::NodeState};

/// The smallest number of nodes that can survive the loss of one.
const REDUNDANT: usize = 3;

/// One failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// A node fails.
    Node(NodeId),
    /// All nodes of a zone fail.
    Zone(String),
}

impl Outage {
    /// Whether only one node fails.
    pub fn is_node(&self) -> bool {
        matches!(self, Outage::Node(_))
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outage::Node(node) => write!(f, "node {node}"),
            Outage::Zone(zone) => write!(f, "zone {zone:?}"),
        }
    }
}

/// Each failure that takes the majority of some groups, with those groups in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Risks(pub BTreeMap<Outage, Vec<GroupId>>);

impl Risks {
    /// Returns the risks of the shards and of the placement group.
    pub fn of(map: &ShardMap) -> Risks {
        let zone = |node: NodeId| map.nodes.get(&node)?.domain.as_ref();
        let staying = map.nodes.keys().copied().filter(|node| !matches!(map.state(*node), NodeState::Leaving { .. }));
        let has_zones = staying.map(zone).collect::<BTreeSet<_>>().len() > 1;
        let mut risks = Risks::default();
        for (id, group) in &map.groups {
            let nodes = || group.replicas.iter().map(|voter| voter.node);
            let is_fatal = |lost: usize| 2 * lost >= group.replicas.len();
            let outages: BTreeSet<Outage> = if is_fatal(1) {
                nodes().map(Outage::Node).collect()
            } else {
                let voters_in = |own: &String| nodes().filter(|node| zone(*node) == Some(own)).count();
                let zones = nodes().filter_map(zone).filter(|own| has_zones && is_fatal(voters_in(own)));
                zones.cloned().map(Outage::Zone).collect()
            };
            for outage in outages {
                risks.0.entry(outage).or_default().push(*id);
            }
        }
        risks
    }

    /// Whether the cluster has enough nodes to survive a failure.
    pub fn are_avoidable(map: &ShardMap) -> bool {
        map.nodes.len() >= REDUNDANT
    }

    /// Returns the groups that one of the selected failures would stop.
    pub fn groups(&self, select: impl Fn(&Outage) -> bool) -> BTreeSet<GroupId> {
        self.0.iter().filter(|(outage, _)| select(outage)).flat_map(|(_, groups)| groups).copied().collect()
    }

    /// Keeps only the groups that are worse off than `before`. A group that depends on another node than before is not.
    #[must_use]
    pub fn worse_than(mut self, before: &Risks) -> Risks {
        let (by_node, by_any) = (before.groups(Outage::is_node), before.groups(|_| true));
        self.0.retain(|outage, groups| {
            let known = if outage.is_node() { &by_node } else { &by_any };
            groups.retain(|group| !known.contains(group));
            !groups.is_empty()
        });
        self
    }
}
