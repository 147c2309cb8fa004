//! A client that has the replicas compared through all faults. None may ever differ.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use wardlock_client::{Client, internal::compare_replicas};

use super::{ClientContext, Phase, millis};
use crate::{clock::Drifting, environment, run_log::RunLog};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Compares until the end of the run.
pub async fn compare_on(mut ctx: ClientContext) {
    let transport = ctx.network.attach_client(u64::from(ctx.number));
    let client = environment::client(transport, ctx.seeds.clone(), Arc::new(Drifting::new(0)));
    while *ctx.phase.borrow() != Phase::Silent {
        if client.raw().refresh_map().await.is_ok() {
            compare(&client, &ctx.run_log).await;
        }
        sleep(millis(&mut ctx.random, 10_000)).await;
    }
}

async fn compare(client: &Client, run_log: &RunLog) {
    let shards = client.raw().shard_map().groups.keys().copied().collect();
    for comparison in compare_replicas(client, &shards, TIMEOUT).await.unwrap_or_default() {
        run_log.count("comparisons of equal replicas", comparison.is_equal().into());
        if comparison.has_difference() {
            run_log.violation(format!("running replicas differ: {comparison:?}"));
        }
    }
}
