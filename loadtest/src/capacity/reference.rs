//! A fixed load on a fixed cluster, which shows how fast the machine is at the moment.
//!
//! The speed of a shared machine changes by half within minutes. Measurements from different minutes can be compared
//! if each is divided by the reference runs before and after it. Between its runs the cluster hibernates.

use std::time::Duration;

use crate::{
    bench::{Bench, run::RunArgs},
    cluster::{Cluster, Delays, Local, interrupt::interruptible},
};

const NODES: u32 = 3;
const CLIENTS: u32 = 500;
const READS: f64 = 80.0;
const WARMUP: Duration = Duration::from_millis(200);
const DURATION: Duration = Duration::from_secs(1);

/// The cluster and its sessions.
pub(crate) struct Reference {
    cluster: Cluster,
    bench: Bench,
    /// The result of the last run.
    last: Option<f64>,
}

impl Reference {
    /// Starts the cluster, and makes the first run.
    pub(crate) async fn start(local: &Local) -> anyhow::Result<Reference> {
        let mut load = RunArgs { closed_loop: true, clients: Some(CLIENTS), warmup: WARMUP, ..RunArgs::defaults()? };
        let cluster = Cluster::start(&Local { delays: Delays::default(), ..local.clone() }, NODES, NODES).await?;
        cluster.set_target(&mut load.target_args);
        let first = async {
            let bench = Bench::connect(&load).await?;
            Ok((run(&bench).await?, bench))
        };
        match interruptible(first).await {
            Ok((last, bench)) => Ok(Reference { cluster, bench, last }),
            Err(error) => {
                cluster.end().await;
                Err(error)
            }
        }
    }

    /// Runs the load. Returns the CPU time of an operation in microseconds, the mean of this run and the one before.
    pub(crate) async fn since_last(&mut self) -> anyhow::Result<Option<f64>> {
        let now = run(&self.bench).await?;
        Ok(std::mem::replace(&mut self.last, now).zip(now).map(|(before, now)| f64::midpoint(before, now)))
    }

    pub(crate) async fn end(self) {
        self.bench.close().await;
        self.cluster.end().await;
    }
}

async fn run(bench: &Bench) -> anyhow::Result<Option<f64>> {
    let report = bench.measure(None, CLIENTS, READS, DURATION).await?;
    Ok(report.server_cpu_us_per_op.zip(report.generator_cpu_us_per_op).map(|(nodes, own)| nodes + own))
}
