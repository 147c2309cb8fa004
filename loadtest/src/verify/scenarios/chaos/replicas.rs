//! Has the cluster compare its replicas all through a run, because a later fault may erase one that differs.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;
use tokio::time::sleep;
use wardlock_client::{Client, internal::compare_replicas};

/// The pause between two comparisons of all shards.
const PAUSE: Duration = Duration::from_secs(2);
/// How long one shard may take. Its leader may be killed meanwhile.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The results of the comparisons.
#[derive(Debug, Default, Serialize)]
pub(super) struct Compared {
    /// The number of comparisons that found a majority of a shard's replicas equal, and none different.
    pub(super) equal: u64,
    /// The first difference in each shard.
    pub(super) differences: BTreeMap<u32, String>,
}

impl Compared {
    /// Keeps comparing. Never returns.
    pub(super) async fn run(&mut self, client: &Client) {
        loop {
            sleep(PAUSE).await;
            self.compare(client).await;
        }
    }

    /// Compares the replicas of all shards once.
    pub(super) async fn compare(&mut self, client: &Client) {
        let shards = client.raw().shard_map().groups.keys().copied().collect();
        for comparison in compare_replicas(client, &shards, TIMEOUT).await.unwrap_or_default() {
            self.equal += u64::from(comparison.is_equal());
            let differing = comparison.verdicts().into_iter().filter(|(_, verdict)| verdict.is_difference());
            let nodes = Vec::from_iter(differing.map(|(replica, _)| format!("node {}", replica.node)));
            if let Some(index) = comparison.index.filter(|_| !nodes.is_empty()) {
                let shard = comparison.shard;
                let text = format!("the state of shard {shard} at log index {index} differs on {}", nodes.join(", "));
                self.differences.entry(shard.0).or_insert(text);
            }
        }
    }
}
