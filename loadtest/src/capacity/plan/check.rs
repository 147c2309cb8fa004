//! `plan --check`: measures the planned cluster on this machine, and compares that with the prediction.
//!
//! Each node gets its cores as a quota, one node is killed, and a search finds the highest load within the objective.
//! The prediction is corrected by the reference load, because the machine may be faster or slower than in the sweep.

use std::time::Duration;

use anyhow::{Context, ensure};

use super::{
    choose::{self, Candidate, Demand},
    sweep::Fitted,
};
use crate::{
    bench::{Bench, run::RunArgs},
    capacity::{
        ramp::search::{Next, Search, Tried},
        reference::Reference,
    },
    cluster::{Cluster, Local, interrupt::interruptible, quota::Quota},
    proc,
    report::{Workload, stats::Spread},
};

/// The most nodes of `wardlock dev`.
const NODES: u32 = 9;
/// The cores that the load generator needs.
const GENERATOR: f64 = 0.5;
/// The time for the elections after the kill, and for spreading the leaders.
const SETTLE: Duration = Duration::from_secs(6);
/// How long each rate runs before it is measured, and how long it is measured.
const WARMUP: Duration = Duration::from_millis(500);
const STEP: Duration = Duration::from_secs(3);
/// The precision of the search.
const PRECISION: f64 = 0.1;

/// The highest load within the objective with one node lost, in operations per second.
pub(super) struct Checked {
    pub(super) predicted: f64,
    /// 0 if no load meets the objective.
    pub(super) measured: f64,
    /// The speed of the machine, compared with the sweep.
    pub(super) speed: f64,
    /// The reason why the generator may have limited the lowest load that failed.
    pub(super) limited: Option<String>,
}

/// The result of the search.
#[derive(Default)]
struct Found {
    rate: f64,
    /// The results of the reference load around each step.
    references: Vec<f64>,
    limited: Option<String>,
}

pub(super) async fn check(
    local: &Local,
    fitted: &Fitted,
    demand: &Demand,
    chosen: &Candidate,
) -> anyhow::Result<Checked> {
    ensure!(chosen.nodes <= NODES, "--check starts at most {NODES} nodes, and the plan has {}", chosen.nodes);
    let (needed, cores) = (f64::from(chosen.nodes - 1) * demand.cores_per_node + GENERATOR, proc::env().cores);
    ensure!(
        needed <= f64::from(cores),
        "--check needs {needed:.1} cores for the nodes and the load generator, and this machine has {cores}; check a \
         smaller plan, such as one with --cores-per-node 0.3"
    );
    let mut reference = Reference::start(local).await?;
    let measured = measure(local, &mut reference, fitted, demand, chosen).await;
    reference.end().await;
    let Found { rate: measured, references, limited } = measured?;
    // The failed steps decide the result as much as the best one, which tends to fall into the machine's fastest seconds.
    let speed = fitted.reference_us.zip(Spread::of(references).median).map_or(1.0, |(then, now)| then / now);
    let predicted = choose::most(&fitted.model, demand, chosen.nodes, chosen.shards, speed);
    Ok(Checked { predicted, measured, speed, limited })
}

async fn measure(
    local: &Local,
    reference: &mut Reference,
    fitted: &Fitted,
    demand: &Demand,
    chosen: &Candidate,
) -> anyhow::Result<Found> {
    let Workload { sessions, names, .. } = fitted.workload;
    let mut load = RunArgs { sessions: Some(sessions), names: Some(names), warmup: WARMUP, ..RunArgs::defaults()? };
    (load.values, load.value_size) = (demand.size.values, demand.size.value_size);
    let mut cluster = Cluster::start(local, chosen.nodes, chosen.shards).await?;
    cluster.set_target(&mut load.target_args);
    let mut quotas = Vec::new();
    let measured = interruptible(async {
        let bench = Bench::connect(&load).await?;
        eprintln!("checking {} nodes with {} shards, one node killed", chosen.nodes, chosen.shards);
        cluster.kill(chosen.nodes).await?;
        // This also brings the sessions into all shards.
        bench.measure(None, sessions, demand.reads, SETTLE).await?;
        for node in 1..chosen.nodes {
            quotas.push(Quota::limit(cluster.pid(node).context("a node has no process")?, demand.cores_per_node)?);
        }
        reference.since_last().await?;
        let found = search(&bench, reference, demand).await;
        bench.close().await;
        found
    })
    .await;
    cluster.end().await;
    measured
}

async fn search(bench: &Bench, reference: &mut Reference, demand: &Demand) -> anyhow::Result<Found> {
    let search = Search { first: demand.load, most: 1e7, precision: PRECISION };
    let (mut tried, mut found) = (Vec::new(), Found::default());
    while let Next::Try(rate) = search.next(&tried) {
        // Enough clients that none is missing while the objective holds.
        let clients = (rate * demand.p99_ms / 1e3).clamp(100.0, 100_000.0) as u32;
        let report = bench.measure(Some(rate), clients, demand.reads, STEP).await?;
        ensure!(report.safety_violations == 0, "guarantees were broken: {}", report.safety_examples.join("; "));
        found.references.extend(reference.since_last().await?);
        let p99 = report.latency_ms.all.p99.unwrap_or(f64::INFINITY);
        let met = p99 <= demand.p99_ms && report.errors == 0;
        eprintln!("  {rate:.0} operations/s: p99 {p99:.1} ms, {} errors", report.errors);
        tried.push(Tried { rate, met });
        match met {
            true => found.rate = rate,
            false => found.limited = report.generator.limited,
        }
    }
    Ok(found)
}
