//! `ramp`: finds the highest rate that meets an objective, and then holds it for a while.
//!
//! Each step is an open loop at one rate, which the [`Slo`] judges, and [`Search`] chooses the next rate. At the end a
//! longer measurement runs at [`SOAK_SHARE`] of the highest rate: a rate that holds for seconds at the limit shows
//! little about hours, and is not one to plan with.
//!
//! # Promises
//! 1. If a step fails while the generator was at its own limit, the output says so: the cluster can serve at least the
//!    rate that was found.
//! 2. A safety violation ends the ramp, because no rate is worth it.
//! 3. A cluster that the ramp has started ends in any case.

pub(crate) mod judge;
pub(crate) mod search;
pub(crate) mod slo;
mod text;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::bail;
use clap::Args;
use serde::Serialize;

use self::{
    judge::{Verdict, judge},
    search::{Next, Search, Tried},
    slo::Slo,
};
use crate::{
    args,
    bench::{Bench, run},
    cluster::{Cluster, Local, interrupt::interruptible},
    report::{Report, page},
};

/// The version of the JSON format.
const SCHEMA: u32 = 1;
/// The share of the highest rate that the soak uses.
const SOAK_SHARE: f64 = 0.7;
/// The default rate of the first step.
const FIRST: f64 = 1_000.0;

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest ramp --cluster --nodes 3 --shards 16
  wardlock-loadtest ramp --server http://127.0.0.1:7400 \\
    --slo 'write.p99<15ms,errors<0.01%' --json ramp.json
  wardlock-loadtest ramp --cluster --reads 0 --rate 5000 --duration 10s --soak 2m";

/// Find the highest rate that meets an objective, then hold 70 % of it for a while.
///
/// The rate doubles until a step fails, then the limit is found by bisection. A rate must fail twice to be given up.
/// The output says if a step failed because the load generator was at its own limit.
///
/// Exit status: 0, or 1 if no rate meets the objective, the soak does not, or a guarantee was broken.
#[derive(Args, Clone, Debug)]
#[group(id = "ramp")]
#[command(
    after_help = EXAMPLES,
    mut_arg("duration", |arg| arg.alias("step").default_value("5s").help("How long each rate is measured")),
    mut_arg("warmup", |arg| arg.alias("settle").default_value("1s").help("How long each rate runs before it is \
     measured")),
    mut_arg("rate", |arg| arg.help("First rate, in operations per second [default: 1000]")),
    mut_arg("closed_loop", |arg| arg.hide(true)),
)]
pub(crate) struct RampArgs {
    /// Objective: latencies (mean, p50, p90, p99, p999, p9999, max; of one kind as in acquire.p99) and the percentage
    /// of operations without an answer.
    #[arg(long, value_name = "CONDITIONS", default_value = "p99<10ms,errors<0.1%")]
    slo: Slo,
    /// Precision of the result.
    #[arg(long, value_name = "PERCENT", default_value = "5%", value_parser = precision)]
    precision: f64,
    /// Maximum rate to try, in operations per second.
    #[arg(long, alias = "most", value_name = "OPS", default_value = "1000000", value_parser = args::rate)]
    max_rate: f64,
    /// Length of the soak at 70 % of the highest rate; 0 skips it.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = args::duration)]
    soak: Duration,

    /// Start a cluster on this machine and end it afterwards, instead of using --server.
    #[arg(long, help_heading = "Cluster")]
    cluster: bool,
    /// Number of nodes.
    #[arg(long, value_name = "COUNT", default_value_t = 3, requires = "cluster", help_heading = "Cluster", value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,
    /// Number of shards.
    #[arg(long, value_name = "COUNT", default_value_t = 16, requires = "cluster", help_heading = "Cluster", value_parser = clap::value_parser!(u32).range(1..=256))]
    shards: u32,
    #[command(flatten, next_help_heading = "Cluster")]
    local: Local,

    #[command(flatten)]
    load: run::RunArgs,
}

/// Parses a percentage from 0.5 to 50 as a ratio.
fn precision(text: &str) -> Result<f64, String> {
    let percent: f64 =
        text.trim_end_matches('%').trim().parse().map_err(|_| format!("{text:?} is not a percentage"))?;
    match (0.5..=50.0).contains(&percent) {
        true => Ok(percent / 100.0),
        false => Err(format!("{text} is not from 0.5 % to 50 %")),
    }
}

/// The result of a ramp.
#[derive(Debug, Serialize)]
struct Ramp {
    schema: u32,
    /// The objective.
    slo: String,
    precision_percent: f64,
    /// The steps, in order.
    steps: Vec<Step>,
    /// The highest rate that met the objective.
    found_ops_per_s: Option<f64>,
    /// The reason why the rate is not higher.
    limit: Limit,
    /// The measurement at 70 % of the highest rate.
    soak: Option<Step>,
}

/// A measured rate.
#[derive(Debug, Serialize)]
struct Step {
    rate_ops_per_s: f64,
    #[serde(flatten)]
    verdict: Verdict,
    report: Report,
}

/// The reason why a ramp ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Limit {
    /// Higher rates do not meet the objective.
    Objective,
    /// This program cannot send faster.
    Generator,
    /// No higher rate was tried, because of `--max-rate`.
    Most,
}

pub(crate) async fn command(options: &RampArgs) -> anyhow::Result<ExitCode> {
    if options.load.closed_loop {
        bail!("a ramp needs open loops: --closed-loop has no rate to raise");
    }
    let files = [&options.load.json, &options.load.html].into_iter().flatten();
    files.map(PathBuf::as_path).try_for_each(run::writable)?;
    let mut load = options.load.clone();
    let mut cluster = None;
    if options.cluster {
        let started = Cluster::start(&options.local, options.nodes, options.shards).await?;
        started.set_target(&mut load.target_args);
        cluster = Some(started);
    }
    let ramped = interruptible(ramp(options, &load, cluster.as_mut())).await;
    if let Some(cluster) = cluster {
        cluster.end().await;
    }
    let ramp = ramped?;
    print!("{}", text::verdict(&ramp));
    if let Some(file) = &options.load.json {
        run::write(file, &serde_json::to_string(&ramp)?)?;
    }
    if let Some(file) = &options.load.html {
        let all = ramp.steps.iter().chain(&ramp.soak).map(|step| step.report.clone());
        run::write(file, &page::html(&all.collect::<Vec<_>>()))?;
    }
    let good = ramp.found_ops_per_s.is_some() && ramp.soak.as_ref().is_none_or(|soak| soak.verdict.met);
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn ramp(options: &RampArgs, load: &run::RunArgs, mut cluster: Option<&mut Cluster>) -> anyhow::Result<Ramp> {
    let bench = Bench::connect(load).await?;
    let workload = bench.workload().clone();
    let search = Search { first: load.rate.unwrap_or(FIRST), most: options.max_rate, precision: options.precision };
    let mut measure = async |rate: f64, duration| {
        let report = bench.measure(Some(rate), workload.clients, workload.reads, duration).await?;
        if let Some(failed) = cluster.as_mut().and_then(|cluster| cluster.failed_process()) {
            bail!("{failed}");
        }
        if report.safety_violations > 0 {
            bail!("at {rate:.0} operations/s guarantees were broken: {}", report.safety_examples.join("; "));
        }
        let step = Step { rate_ops_per_s: rate, verdict: judge(&options.slo, &report), report };
        print!("{}", text::row(&step));
        Ok(step)
    };
    print!("{}", text::head(&options.slo));
    let mut steps: Vec<Step> = Vec::new();
    let found = loop {
        let tried: Vec<Tried> =
            steps.iter().map(|step| Tried { rate: step.rate_ops_per_s, met: step.verdict.met }).collect();
        match search.next(&tried) {
            Next::Try(rate) => steps.push(measure(rate, workload.duration).await?),
            Next::Done(found) => break found,
        }
    };
    let soak = match found.filter(|_| !options.soak.is_zero()) {
        Some(found) => {
            println!("\nsoak at {:.0} % of the highest rate, {} s", SOAK_SHARE * 100.0, options.soak.as_secs_f64());
            Some(measure(found * SOAK_SHARE, options.soak).await?)
        }
        None => None,
    };
    bench.close().await;
    let limit = limit(&steps, found, options.max_rate);
    let slo = options.slo.to_string();
    Ok(Ramp {
        schema: SCHEMA,
        slo,
        precision_percent: options.precision * 100.0,
        steps,
        found_ops_per_s: found,
        limit,
        soak,
    })
}

/// Returns what kept the rate from being higher, by the lowest rate that failed.
fn limit(steps: &[Step], found: Option<f64>, most: f64) -> Limit {
    if found.is_some_and(|found| found >= most) {
        return Limit::Most;
    }
    let above = steps.iter().filter(|step| !step.verdict.met && found.is_none_or(|found| step.rate_ops_per_s > found));
    let lowest = above.min_by(|one, other| one.rate_ops_per_s.total_cmp(&other.rate_ops_per_s));
    match lowest.is_some_and(|step| step.verdict.generator.is_some()) {
        true => Limit::Generator,
        false => Limit::Objective,
    }
}

/// Makes a report with this throughput and p99, for tests.
#[cfg(test)]
pub(crate) fn sample(throughput: f64, p99_ms: f64) -> crate::report::Report {
    use crate::report::{Env, Figures, Generator, Latencies, Report, SCHEMA, Workload};
    let seconds = 5.0;
    let all = Figures {
        count: (throughput * seconds) as u64,
        mean: Some(p99_ms / 4.0),
        p50: Some(p99_ms / 5.0),
        p90: Some(p99_ms / 2.0),
        p99: Some(p99_ms),
        p999: Some(p99_ms * 2.0),
        p9999: Some(p99_ms * 3.0),
        max: Some(p99_ms * 4.0),
    };
    let latencies = Latencies { all, ..Latencies::default() };
    Report {
        schema: SCHEMA,
        env: Env::default(),
        workload: Workload::default(),
        seconds,
        throughput_ops_per_s: throughput,
        offered_ops_per_s: Some(throughput),
        latency_ms: latencies.clone(),
        service_ms: latencies,
        server_cpu_us_per_op: None,
        server_cpu_cores: None,
        server_threads: Vec::new(),
        generator_cpu_us_per_op: None,
        server_memory_bytes: None,
        generator: Generator::default(),
        errors: 0,
        errors_by_kind: Default::default(),
        contended: 0,
        timed_out: 0,
        lost_locks: 0,
        safety_violations: 0,
        safety_examples: Vec::new(),
        series: Vec::new(),
        histograms: Default::default(),
        shards: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(rate: f64, met: bool, generator: bool) -> Step {
        let generator = generator.then(|| "its core is full".to_owned());
        Step { rate_ops_per_s: rate, verdict: Verdict { met, why: Vec::new(), generator }, report: sample(rate, 1.0) }
    }

    #[test]
    fn the_lowest_failure_decides_what_limited_the_rate() {
        let steps = [step(1_000.0, true, false), step(4_000.0, false, false), step(2_000.0, false, true)];
        assert_eq!(limit(&steps, Some(1_000.0), 1e6), Limit::Generator);
        let steps = [step(1_000.0, true, true), step(4_000.0, false, true), step(2_000.0, false, false)];
        assert_eq!(limit(&steps, Some(1_000.0), 1e6), Limit::Objective);
        assert_eq!(limit(&steps[..1], Some(1_000.0), 1_000.0), Limit::Most);
    }

    #[test]
    fn a_precision_is_a_percentage() {
        assert_eq!(precision("5%"), Ok(0.05));
        assert_eq!(precision("10"), Ok(0.1));
        for wrong in ["", "%", "0", "99%", "x", "NaN"] {
            assert!(precision(wrong).is_err(), "{wrong}");
        }
    }
}
