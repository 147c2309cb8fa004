//! `elastic`: upgrades, grows, drains and repairs a cluster under load, and measures what clients notice.
//!
//! The cluster holds locks, waiters and watches that last through all steps ([`standing`]). An open loop runs beside
//! them at a share of the knee: the highest rate that this cluster, with those locks, serves within the objective.
//!
//! # A run fails if
//! 1. a grant or a waiter is lost, a token does not rise, or a watch has a gap;
//! 2. the p99 of a step is not below the limit, or one of its operations gets no answer. The first seconds after the
//!    kill are a step of their own, which is only measured;
//! 3. a step does not end, or a node ends by itself.

mod standing;
mod steps;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{bail, ensure};
use clap::Args;
use serde::Serialize;
use wardlock_client::Client;

use self::{
    standing::{Kept, Standing},
    steps::{Step, Timeline},
};
use crate::{
    args,
    bench::{Bench, run::RunArgs, workload::ResolvedWorkload},
    capacity::ramp::{
        judge::judge,
        search::{Next, Search, Tried},
    },
    cluster::{Cluster, Local, Setup},
    proc::MachineTime,
    report::slo::Slo,
    verify::scenarios::{self, ScenarioResult},
};

/// The version of the JSON format.
const SCHEMA: u32 = 1;
/// The share of the knee at which the load runs.
const SHARE: f64 = 0.6;
/// How long each rate is tried in the search for the knee.
const TRIAL: Duration = Duration::from_secs(4);
/// The lowest rate that can be the knee. At this rate a short step has 750 operations, and a p99 needs hundreds.
const KNEE_MIN: f64 = 250.0;
/// The longest time for all steps.
const LONGEST: Duration = Duration::from_secs(1_800);
/// The number of concurrent operations. Those that wait for one shard must not hold up the others.
const CLIENTS: u32 = 10_000;
const SESSIONS: u32 = 1_000;
/// The nice value of the nodes. Beside five of them it leaves the generator the third of the CPU time that it needs.
/// With an equal share it falls behind its schedule, and the delay counts as the cluster's latency.
const NODES_NICE: u8 = 4;

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest elastic
  wardlock-loadtest elastic --old ./wardlock-0.1 --json elastic.json
  wardlock-loadtest elastic --locks 2000 --waiters 100 --watches 50 --rate 500 --p99 250ms";

/// Upgrade, grow, drain and repair a cluster under load, and check that clients lose nothing.
///
/// Starts three nodes on this machine, and fills them with held locks, waiters and watches. Under a load of 60 % of the
/// measured capacity it then upgrades them one by one (with --old), grows to five nodes, drains and removes one, kills one
/// and replaces it. It reports the time and the latency of each step, and how much of this machine's CPU time was busy,
/// or stolen by the host of a virtual machine.
///
/// Exit status: 0, or 1 if a grant, a waiter or an event was lost, a fencing token fell, a step was too slow for its
/// clients or did not finish.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ElasticArgs {
    /// Number of locks that are held all the time.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, help_heading = "Load", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    locks: u32,
    /// Number of those locks that have a waiter.
    #[arg(long, value_name = "COUNT", default_value_t = 5_000, help_heading = "Load", value_parser = clap::value_parser!(u32).range(..=10_000))]
    waiters: u32,
    /// Number of watches. Ten share a path, which changes once a second.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, help_heading = "Load", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    watches: u32,
    /// The objective that defines the capacity, as for `ramp`.
    #[arg(long, value_name = "CONDITIONS", default_value = "p99<10ms,errors<0.1%", help_heading = "Load")]
    slo: Slo,
    /// Operations per second. [default: 60 % of the capacity]
    #[arg(long, value_name = "OPS", value_parser = args::rate, conflicts_with = "slo", help_heading = "Load")]
    rate: Option<f64>,
    /// The limit of each step's p99.
    #[arg(long, value_name = "DURATION", default_value = "25ms", value_parser = args::nonzero_duration, help_heading = "Load")]
    p99: Duration,

    /// Number of shards.
    #[arg(long, value_name = "COUNT", default_value_t = 16, help_heading = "Cluster", value_parser = clap::value_parser!(u32).range(1..=256))]
    shards: u32,
    /// An earlier release of `wardlock`, with which the cluster starts. [default: no upgrade]
    #[arg(long, value_name = "PATH", help_heading = "Cluster")]
    old: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Cluster")]
    local: Local,

    /// Write the figures to this file, as JSON.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    json: Option<PathBuf>,
}

/// The result of a run.
#[derive(Debug, Serialize)]
struct Outcome {
    schema: u32,
    knee_ops_per_s: Option<f64>,
    rate_ops_per_s: f64,
    steps: Vec<Step>,
    /// The operations without an answer, those that the generator dropped included.
    unanswered_percent: f64,
    kept: Kept,
    failures: Vec<String>,
}

pub(crate) async fn command(options: &ElasticArgs) -> anyhow::Result<ExitCode> {
    let ElasticArgs { locks, waiters, shards, .. } = *options;
    ensure!(waiters <= locks, "{waiters} waiters need as many locks, and there are {locks}: lower --waiters");
    let setup = Setup { nodes: 3, shards, spares: 3, old: options.old.clone(), nice: NODES_NICE, ..Setup::default() };
    let starting = Cluster::start_apart(&options.local, setup);
    let scenario = scenarios::run(options.json.as_deref(), starting, async |cluster, client| {
        let outcome = elastic(options, cluster, client).await?;
        Ok(ScenarioResult {
            text: text(&outcome),
            figures: serde_json::to_string(&outcome)?,
            failures: outcome.failures,
        })
    });
    scenario.await
}

async fn elastic(options: &ElasticArgs, cluster: &mut Cluster, client: Client) -> anyhow::Result<Outcome> {
    eprintln!("setting up {} locks, {} waiters and {} watches", options.locks, options.waiters, options.watches);
    let standing = Standing::set_up(&client, options.locks, options.waiters, options.watches).await?;
    let mut load = RunArgs { clients: Some(CLIENTS), sessions: Some(SESSIONS), ..RunArgs::defaults()? };
    cluster.set_target(&mut load.target_args);
    let bench = Bench::connect(&load).await?;
    let (knee, rate) = match options.rate {
        Some(rate) => (None, rate),
        None => find_knee(&bench, &options.slo).await.map(|knee| (Some(knee), knee * SHARE))?,
    };
    let workload = ResolvedWorkload { rate: Some(rate), duration: LONGEST, ..bench.workload().clone() };
    let (timeline, mut ended) = (Timeline::new(), None);
    let work = async {
        tokio::time::sleep(bench.workload().warmup).await;
        ended = Some(steps::run(cluster, &client, &timeline).await);
    };
    let report = bench.measure_during(workload, Some(timeline.observer()), work).await?;
    bench.close().await;
    let steps = timeline.steps();
    let mut failures: Vec<String> = steps.iter().flat_map(|step| step.failures(options.p99)).collect();
    match ended {
        Some(ended) => failures.extend(ended.err().map(|error| format!("{error:#}"))),
        None => failures.push(format!("the steps took more than {} s", LONGEST.as_secs())),
    }
    if report.generator.dropped > 0 {
        failures.push(format!("{} operations were never sent, and the steps lack them", report.generator.dropped));
    }
    failures.extend(scenarios::broken_guarantees(&report));
    eprintln!("checking the locks, the waiters and the watches");
    let kept = standing.check().await?;
    failures.extend(kept.failures());
    let unanswered_percent = report.unanswered_percent();
    Ok(Outcome {
        schema: SCHEMA,
        knee_ops_per_s: knee,
        rate_ops_per_s: rate,
        steps,
        unanswered_percent,
        kept,
        failures,
    })
}

/// Returns the highest rate that meets the objective, within a tenth.
async fn find_knee(bench: &Bench, slo: &Slo) -> anyhow::Result<f64> {
    let (search, mut tried) = (Search { first: 4_000.0, most: 1e6, precision: 0.1 }, Vec::new());
    let before = MachineTime::now();
    loop {
        let rate = match search.next(&tried) {
            Next::Try(rate) if rate >= KNEE_MIN => rate,
            Next::Done(Some(knee)) => return Ok(knee),
            Next::Try(_) | Next::Done(None) => {
                let used = before.and_then(|before| MachineTime::now()?.since(before));
                let used = used.map(|used| {
                    format!(
                        " ({:.0} % of the CPU time was busy, {:.0} % stolen)",
                        used.busy_percent, used.stolen_percent
                    )
                });
                bail!(
                    "not even {KNEE_MIN} operations/s meet {slo}{}: use a quieter machine, or give --slo or --rate",
                    used.unwrap_or_default()
                );
            }
        };
        let report = bench.measure(Some(rate), CLIENTS, bench.workload().reads, TRIAL).await?;
        let broken = scenarios::broken_guarantees(&report);
        ensure!(broken.is_empty(), "at {rate:.0} operations/s {}", broken.join("; "));
        let met = judge(slo, &report).met;
        eprintln!("{rate:>8.0} operations/s {} {slo}", if met { "meet" } else { "miss" });
        tried.push(Tried { rate, met });
    }
}

fn text(outcome: &Outcome) -> String {
    let knee = outcome.knee_ops_per_s.map(|knee| format!(", {:.0} % of the capacity of {knee:.0}", SHARE * 100.0));
    let steps: String = outcome.steps.iter().map(|step| format!("{step}\n")).collect();
    format!(
        "{:.0} operations/s{}; {:.3} % without an answer\n{}\n{steps}{}\n",
        outcome.rate_ops_per_s,
        knee.unwrap_or_default(),
        outcome.unanswered_percent,
        steps::HEAD,
        outcome.kept
    )
}
