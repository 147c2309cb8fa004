//! Injects faults into a cluster, and waits until it has recovered.

use std::time::Duration;

use anyhow::{Context, bail};
use tokio::time::Instant;
use wardlock_client::Client;

use super::{pool::Pool, probe::Probes, schedule::Planned};
use crate::{
    bench::workload::FastRng,
    cluster::{Cluster, FaultKind, health, outage::outages},
};

/// Injects faults, and measures their effect with probes.
pub(super) struct Injector<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) client: Client,
    pub(super) pool: &'a Pool,
    pub(super) probes: &'a Probes,
    /// How long the cluster may take to recover.
    pub(super) heal: Duration,
    pub(super) rng: FastRng,
}

/// Faults that were injected together, and have ended.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct InjectedFault {
    /// The kinds, each with its node.
    pub(super) faults: Vec<(FaultKind, u32)>,
    /// Seconds since the probes began.
    pub(super) at_s: f64,
    pub(super) length_s: f64,
    /// From the end of the fault until every node had caught up and every shard took writes.
    pub(super) well_after_s: f64,
    /// From the fault until every shard took writes again, as clients saw it.
    pub(super) outage_s: f64,
    /// The number of shards that took no writes for more than half a second.
    pub(super) shards_out: usize,
}

impl Injector<'_> {
    /// Injects faults at the same time, each into another node, and waits until the cluster has recovered.
    ///
    /// # Errors
    /// If a fault cannot be injected or ended, a node ends by itself, or the cluster does not recover in time.
    pub(super) async fn inject(&mut self, planned: &[Planned]) -> anyhow::Result<InjectedFault> {
        let faults = self.choose(planned).await?;
        let from = self.probes.now();
        let began = Instant::now();
        let length = planned.iter().map(|planned| planned.length).max().unwrap_or_default();
        self.cluster.inject(&faults, length).await?;
        if faults.iter().any(|(kind, _)| kind.changes_members()) {
            self.pool.refresh_frozen().await?;
        }
        let lasted = began.elapsed();
        let healing = Instant::now();
        let left = |healing: Instant| self.heal.saturating_sub(healing.elapsed());
        if let Err(error) = health::wait_until_healthy(&self.client, left(healing)).await {
            let failed = self.cluster.failed_process().map_or_else(String::new, |failed| format!("; {failed}"));
            bail!("not healthy {:.0} s after the fault: {error}{failed}", self.heal.as_secs_f64());
        }
        self.probes.all_write(left(healing).max(Duration::from_secs(1))).await?;
        if let Some(failed) = self.cluster.failed_process() {
            bail!("{failed}");
        }
        let outages = outages(&self.probes.since(from), &[], from, self.probes.now());
        Ok(InjectedFault {
            faults,
            at_s: from.as_secs_f64(),
            length_s: lasted.as_secs_f64(),
            well_after_s: healing.elapsed().as_secs_f64(),
            outage_s: outages.iter().map(|outage| outage.seconds).fold(0.0, f64::max),
            shards_out: outages.iter().filter(|outage| outage.seconds > 0.5).count(),
        })
    }

    /// Gives the new program to the nodes that lack it, one after the other.
    pub(super) async fn complete_upgrade(&mut self) -> anyhow::Result<()> {
        for node in self.cluster.outdated() {
            self.cluster.swap_program(node).await?;
            health::wait_until_healthy(&self.client, self.heal).await?;
        }
        self.cluster.settle().await
    }

    /// Chooses a node for each fault.
    async fn choose(&mut self, planned: &[Planned]) -> anyhow::Result<Vec<(FaultKind, u32)>> {
        let view = health::wait_until_healthy(&self.client, self.heal).await.context("before the fault")?;
        let mut free = self.cluster.node_ids();
        let mut chosen = Vec::new();
        for planned in planned {
            let busiest = view.busiest().filter(|node| planned.busiest && free.contains(node));
            let any = free.get(self.rng.below(free.len() as u64) as usize).copied();
            let node = busiest.or(any).context("there are fewer nodes than faults")?;
            free.retain(|other| *other != node);
            chosen.push((planned.kind, node));
        }
        Ok(chosen)
    }
}
