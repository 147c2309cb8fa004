//! The JSON of the membership changes.

use serde::Serialize;
use wardlock_placement::{GroupId, NodeId, Progress};

#[cfg(test)]
use crate::api::types;

/// The state of all membership changes. The command line prints the same.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Membership))]
#[serde(rename_all = "camelCase")]
pub struct MovesDoc<'a> {
    /// Nothing moves, and nothing is left to do.
    settled: bool,
    /// The cluster version: the highest version of messages and snapshots that all nodes read.
    level: u16,
    /// The number of replicas that each shard should have.
    #[cfg_attr(test, schema(required))]
    replicas: Option<u8>,
    nodes: Vec<MemberDoc<'a>>,
    moves: Vec<MoveDoc<'a>>,
    /// The changes that cannot begin.
    blocked: Vec<BlockedDoc<'a>>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Member))]
#[serde(rename_all = "camelCase")]
struct MemberDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::NodeId))]
    id: NodeId,
    /// `active`, `draining` or `leaving`.
    state: &'static str,
    /// The seconds for which the placement leader has not heard from the node.
    #[cfg_attr(test, schema(required))]
    silent_for: Option<u64>,
    replicas: usize,
    /// The shards whose replica the node has lost with its data.
    #[cfg_attr(test, schema(value_type = Vec<types::Count>))]
    lost: &'a [GroupId],
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Move))]
#[serde(rename_all = "camelCase")]
struct MoveDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Count))]
    shard: GroupId,
    /// The nodes that give up a replica.
    #[cfg_attr(test, schema(value_type = Vec<types::NodeId>))]
    from: &'a [NodeId],
    /// The nodes that get one.
    #[cfg_attr(test, schema(value_type = Vec<types::NodeId>))]
    to: &'a [NodeId],
    /// The seconds since the move began, or since the placement leader was elected.
    age: u64,
    /// The next thing that must happen, in words.
    waits_for: &'a str,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BlockedMoves))]
struct BlockedDoc<'a> {
    #[cfg_attr(test, schema(value_type = Vec<types::Count>))]
    shards: &'a [GroupId],
    /// The reason and the remedy, in words.
    why: &'a str,
}

impl<'a> From<&'a Progress> for MovesDoc<'a> {
    fn from(progress: &'a Progress) -> MovesDoc<'a> {
        let nodes = progress.nodes.iter().map(|(&id, node)| MemberDoc {
            id,
            state: node.state.name(),
            silent_for: node.silent.map(|silent| silent.as_secs()),
            replicas: node.replicas,
            lost: &node.lost,
        });
        let moves = progress.moves.iter().map(|(&shard, moving)| MoveDoc {
            shard,
            from: &moving.from,
            to: &moving.to,
            age: moving.age.as_secs(),
            waits_for: &moving.waits_for,
        });
        let blocked = progress.blocked.iter().map(|blocked| BlockedDoc { shards: &blocked.groups, why: &blocked.why });
        MovesDoc {
            settled: progress.is_settled(),
            level: progress.level.0,
            replicas: progress.aim,
            nodes: nodes.collect(),
            moves: moves.collect(),
            blocked: blocked.collect(),
        }
    }
}
