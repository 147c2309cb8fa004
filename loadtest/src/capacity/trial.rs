//! A cluster of a given shape on this machine, for `ramp --cluster` and `plan --check`.

use std::time::Duration;

use anyhow::{Context, ensure};

use super::layout::Shape;
use crate::{
    cluster::{Cluster, Hardware, Local, Setup, interrupt::interruptible, quota::Quota},
    drivers::TargetArgs,
    proc,
};

/// The most nodes that one machine runs.
const NODES: u32 = 9;
/// The cores that are left to the load generator.
const GENERATOR: f64 = 0.4;
/// The time for the elections after the kill, and for spreading the leaders.
const SETTLE: Duration = Duration::from_secs(6);

/// Nodes with a gateway each.
pub(super) struct Trial {
    pub(super) cluster: Cluster,
    quotas: Vec<Quota>,
}

impl Trial {
    /// Starts the nodes with these limits, removes one if the shape has one down, and makes the others the target.
    pub(super) async fn start(
        local: &Local,
        shape: Shape,
        cores: Option<f64>,
        memory_mib: Option<u32>,
        target: &mut TargetArgs,
    ) -> anyhow::Result<Trial> {
        let Shape { nodes, shards, zones, down } = shape;
        ensure!(nodes <= NODES, "this machine runs at most {NODES} nodes, not {nodes}");
        ensure!(down == 0 || nodes >= 3, "fewer than three nodes do not survive the loss of one");
        let needed = f64::from(nodes - down) * cores.unwrap_or_default() + GENERATOR;
        ensure!(
            needed <= f64::from(proc::env().cores) + 1e-9,
            "the nodes and the load generator need {needed:.1} cores, and this machine has {}: scale down to a part of a \
             core, such as --cores-per-node 0.3",
            proc::env().cores
        );
        let hardware = Hardware { memory_mib, ..Hardware::default() };
        let setup = Setup { nodes, shards, zones, hardware, gateways: true, ..Setup::default() };
        let mut trial = Trial { cluster: Cluster::start_apart(local, setup).await?, quotas: Vec::new() };
        match interruptible(trial.prepare(shape, cores, target)).await {
            Ok(()) => Ok(trial),
            Err(error) => {
                trial.end().await;
                Err(error)
            }
        }
    }

    async fn prepare(&mut self, shape: Shape, cores: Option<f64>, target: &mut TargetArgs) -> anyhow::Result<()> {
        let lost = shape.busiest().lost;
        if let Some(lost) = lost {
            eprintln!("killing node {lost}");
            self.cluster.kill_for_good(lost).await?;
            tokio::time::sleep(SETTLE).await;
        }
        self.cluster.set_target(target);
        let mut gateways = Vec::new();
        for node in (1..=shape.nodes).filter(|node| Some(*node) != lost) {
            let pid = self.cluster.pid(node).context("a node has no process")?;
            self.quotas.extend(cores.map(|cores| Quota::limit(pid, cores)).transpose()?);
            gateways.push(format!("http://{}", self.cluster.gateway(node)?[0]));
        }
        target.target = gateways.join(",");
        Ok(())
    }

    pub(super) async fn end(self) {
        self.cluster.end().await;
        // A control group can be removed only after its process has ended.
        drop(self.quotas);
    }
}
