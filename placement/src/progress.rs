//! The changes of membership as operators see them: what moves, and what waits for what.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::*,
    map::*,
    plan::{Goal, Observed, members, moves::Survey},
    roster::*,
};

/// The state of the changes, as the placement leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The version of the map.
    pub version: MapVersion,
    /// The level that every node reads.
    pub level: Level,
    /// The number of replicas that each shard should have.
    pub aim: Option<u8>,
    /// The members.
    pub nodes: BTreeMap<NodeId, NodeProgress>,
    /// The moves under way.
    pub moves: BTreeMap<GroupId, MoveProgress>,
    /// Whether more changes will begin without an operator's help.
    pub has_more: bool,
    /// The changes that cannot begin.
    pub blocked: Vec<Blocked>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProgress {
    /// The operators' wish.
    pub state: NodeState,
    /// How long the placement leader has not heard it. `None`: it runs.
    pub silent: Option<Duration>,
    /// The number of its replicas.
    pub replicas: usize,
    /// The groups whose replica it has lost.
    pub lost: Vec<GroupId>,
}

/// A move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// The nodes that give up a replica.
    pub from: Vec<NodeId>,
    /// The nodes that get one.
    pub to: Vec<NodeId>,
    /// How long the placement leader has known the move.
    pub age: Duration,
    /// The next thing that must happen, in words.
    pub waits_for: String,
}

/// Changes that cannot begin for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The groups that need a move. None for a change of the whole cluster.
    pub groups: Vec<GroupId>,
    /// The reason and the remedy, in words.
    pub why: String,
}

impl Progress {
    /// `detail` has the age of a move and the next thing that it needs.
    pub fn of(
        map: &ShardMap,
        goal: &Goal,
        observed: &Observed,
        detail: impl Fn(GroupId) -> (Duration, String),
    ) -> Progress {
        let node = |node: NodeId| {
            let lost = map.replicas_on(node).filter(|(_, replica)| map.roster.lost.contains_key(replica));
            NodeProgress {
                state: map.state(node),
                silent: observed.silent.get(&node).copied(),
                replicas: map.replicas_on(node).count(),
                lost: lost.map(|(group, _)| group).collect(),
            }
        };
        let moving = |id: GroupId, moving: &Move| {
            let from = map.replicas(id).filter(|old| moving.remove.contains(&old.id)).map(|old| old.node).collect();
            let (age, waits_for) = detail(id);
            MoveProgress { from, to: moving.add.iter().map(|new| new.node).collect(), age, waits_for }
        };
        let mut progress = Progress {
            version: map.version,
            level: map.roster.level,
            aim: map.roster.aim,
            nodes: map.nodes.keys().map(|id| (*id, node(*id))).collect(),
            moves: map.roster.moves.iter().map(|(id, planned)| (*id, moving(*id, planned))).collect(),
            has_more: !members::changes(map, goal, observed).is_empty(),
            blocked: Vec::new(),
        };
        if map.roster.level < Level::UPGRADED && !progress.has_more {
            let nodes: Vec<String> = members::outdated(map, observed).map(|node| node.to_string()).collect();
            let why = format!("the upgrade is not complete: start node {} with this version", nodes.join(", "));
            progress.blocked.push(Blocked { groups: Vec::new(), why });
        }
        let Some(survey) = Survey::new(map, goal, observed) else { return progress };
        let mut blocked: BTreeMap<_, Vec<GroupId>> = BTreeMap::new();
        for (id, group) in survey.idle_groups() {
            match survey.need(id, group) {
                Ok(wish) => progress.has_more |= wish.is_some(),
                Err(obstacle) => blocked.entry(obstacle).or_default().push(id),
            }
        }
        progress.has_more |= survey.balance().is_some();
        progress.blocked.extend(blocked.into_iter().map(|(why, groups)| Blocked { groups, why: why.to_string() }));
        progress
    }

    /// Whether nothing moves, and nothing is left to do.
    pub fn is_settled(&self) -> bool {
        self.moves.is_empty() && !self.has_more && self.blocked.is_empty()
    }
}
