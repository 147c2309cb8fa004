//! Decides whether a node with an empty disk founds a cluster or joins one.
//!
//! An empty disk may be new, or may have replaced one with votes and data. So a node founds only if the operator
//! passes `--found`, or if the other nodes of `peers` have no cluster either. Every node with a shard has a map, so
//! nodes without a map have no data to lose.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use wardlock_placement::{MapVersion, NodeId, founding_replicas};
use wardlock_router::LogThrottle;
use wardlock_wire::{Body, Lane};

use super::Host;

/// How long the founding waits for all listed nodes before it goes on without the missing ones.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between two questions.
const PAUSE: Duration = Duration::from_millis(100);
/// How long another node may take to answer.
const ANSWER: Duration = Duration::from_secs(1);
/// A longer wait is logged.
const NEWSWORTHY: Duration = Duration::from_secs(3);

/// The way into a cluster for a node with an empty disk. A node with data goes on with its own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// It founds a cluster with the founders of its goal, unless one of them has one.
    Found,
    /// It waits for a cluster at its client's seeds.
    Join,
}

impl Host {
    /// Returns true when this node is to found a cluster, and false when it has the map of an existing one.
    pub(super) async fn may_found(&self) -> bool {
        let (began, waiting) = (Instant::now(), LogThrottle::new());
        let listed: Vec<NodeId> = self.parts.goal.founders().iter().copied().collect();
        loop {
            let why = match self.parts.start {
                Start::Join => self.parts.client.reached().err().map(|error| error.to_string()),
                Start::Found => {
                    let answers = join_all(listed.iter().map(|node| self.has_no_cluster(*node))).await;
                    let missing: Vec<NodeId> =
                        listed.iter().zip(answers).filter(|(_, is_empty)| !is_empty).map(|(node, _)| *node).collect();
                    let is_enough =
                        missing.is_empty() || began.elapsed() >= TIMEOUT && self.can_spare(&listed, &missing);
                    if is_enough && !self.map().is_founded() {
                        return true;
                    }
                    missing.first().map(|node| format!("node {node} does not answer"))
                }
            };
            if self.map().is_founded() {
                tracing::info!("the data directory is empty and the cluster exists: this node joins it");
                return false;
            }
            if began.elapsed() >= NEWSWORTHY && waiting.allow("").is_some() {
                tracing::warn!("waiting for a cluster: {}", why.as_deref().unwrap_or("the other nodes have none yet"));
            }
            sleep(PAUSE).await;
        }
    }

    async fn has_no_cluster(&self, node: NodeId) -> bool {
        if node == self.parts.node {
            return true;
        }
        let answer = self.parts.transport.call(node, Lane::Client, Body::Map { known: MapVersion(0), wait_ms: 0 });
        let Ok(Ok(answer)) = timeout(ANSWER, answer).await else { return false };
        answer.into_map().is_ok_and(|map| map.map(|map| self.take_map(Arc::new(map))).is_none())
    }

    /// Whether the present nodes are a majority of the placement group, and enough for a shard.
    fn can_spare(&self, listed: &[NodeId], missing: &[NodeId]) -> bool {
        let founders = founding_replicas(listed);
        let present = founders.iter().filter(|founder| !missing.contains(&founder.node)).count();
        2 * present > founders.len() && listed.len() - missing.len() >= self.parts.goal.replicas()
    }
}
