//! The cluster version: where a new cluster starts, and how an operator raises that of an upgraded one.

use super::{Goal, Observed, members::outdated};
use crate::{change::Change, ids::*, map::ShardMap};

/// The level that the cluster gets now by itself, if that is above its own.
///
/// A new cluster has nothing to roll back to, so it takes the latest level that all its nodes read. A running one only
/// gets [`Level::UPGRADED`].
pub(super) fn automatic(map: &ShardMap, goal: &Goal, observed: &Observed) -> Option<Level> {
    let is_new = map.shards().next().is_none();
    // A founder that has not come in time has no data. It is refused later if it reads too little.
    let is_excused = |node: &NodeId| is_new && observed.timeout_over && !observed.alive.contains(node);
    let founders = goal.expected.iter().filter(|node| is_new && !observed.disks.contains_key(node));
    if !outdated(map, observed).chain(founders.copied()).all(|node| is_excused(&node)) {
        return None;
    }
    let level = match observed.disks.values().map(|(level, _)| *level).min()? {
        // The levels between these two come with a policy, or are those of connections.
        common if is_new && common >= Level::BUDGET => common.min(Level::STORED),
        _ => Level::UPGRADED,
    };
    (level > map.roster.level).then_some(level)
}

/// The reason why an upgrade cannot be finalized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeldBack {
    /// The node may come back with an earlier release.
    #[error("node {0} does not answer, so its release is unknown: start it, or run `wardlock cluster remove {0}`")]
    Silent(NodeId),
    /// The node could not read the cluster's data afterwards.
    #[error("node {0} runs an earlier release: upgrade it first")]
    Outdated(NodeId),
}

/// The changes that finalize an upgrade: none if the cluster has the latest level.
pub fn finalize(map: &ShardMap, observed: &Observed) -> Result<Vec<Change>, HeldBack> {
    if map.roster.level >= Level::STORED {
        return Ok(Vec::new());
    }
    for node in map.nodes.keys().copied().chain(map.replicas(PLACEMENT).map(|replica| replica.node)) {
        if !observed.alive.contains(&node) {
            return Err(HeldBack::Silent(node));
        }
        if observed.disks.get(&node).is_none_or(|(level, _)| *level < Level::STORED) {
            return Err(HeldBack::Outdated(node));
        }
    }
    Ok(vec![Change::Raise { level: Level::STORED }])
}
