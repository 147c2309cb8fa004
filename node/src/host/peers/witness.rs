//! Gives clients the votes of the node's replicas, so that their reads need no [round](crate::barrier).

use std::sync::Arc;

use wardlock_client::internal::set_witnesses;
use wardlock_link::Replier;
use wardlock_placement::{GroupId, Lineage, NodeId};
use wardlock_wire::{Response, Witness};

use crate::{host::context::Context, pacer::Wave, raft_types::vote_to_wire};

/// The most votes in one answer. A client reads any further groups without a witness.
const VOTES: usize = 1_024;

/// Serves the node's own client.
pub(crate) fn install(cx: &Arc<Context>) {
    // The context owns the client.
    let weak = Arc::downgrade(cx);
    set_witnesses(&cx.parts.client, Box::new(move |group, to| witness(&*weak.upgrade()?, group, to)));
}

/// Answers a client that collects votes. The answer waits for the next wave, to share a datagram with those to its reads.
pub(crate) fn answer(cx: &Context, lineage: Lineage, groups: &[GroupId], reply: Replier) {
    let count = if cx.map().lineage() == Some(lineage) { VOTES } else { 0 };
    let votes = groups.iter().take(count).map(|group| vote(cx, *group)).collect();
    let pacer = Arc::clone(&cx.pacer);
    cx.spawn(async move {
        pacer.wave(Wave::Reads).await;
        reply.send(Ok(Response::Votes(votes)));
    });
}

fn witness(cx: &Context, group: GroupId, to: NodeId) -> Option<Witness> {
    if to == cx.parts.node || cx.parts.transport.cluster_version(to).is_none() {
        return None;
    }
    vote(cx, group)
}

fn vote(cx: &Context, group: GroupId) -> Option<Witness> {
    let group = cx.groups.get(&group)?;
    Some(Witness { replica: group.replica_id, vote: vote_to_wire(&group.log.vote()?) })
}
