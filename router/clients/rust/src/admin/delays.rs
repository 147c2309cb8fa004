//! Asks a node for the round trips and fsync times that it sees.

use std::time::Duration;

use wardlock_placement::{NodeId, PLACEMENT};
use wardlock_protocol::RangeEpoch;
use wardlock_wire::{Body, LeaderQuery, Op, Response};

use crate::Client;

/// Returns them as JSON. The messages are frozen, so this asks for the load of the placement group, which nodes before
/// 0.4.0 refuse.
pub async fn node_delays(client: &Client, node: NodeId, timeout: Duration) -> Option<String> {
    let body = Body::Shard {
        group: PLACEMENT,
        epoch: RangeEpoch::default(),
        timeout_ms: 0,
        op: Op::Recall(LeaderQuery::Load),
    };
    let Response::Health(mut health) = client.router().ask(node, body, timeout).await.ok()? else { return None };
    Some(health.findings.pop()?.what)
}
