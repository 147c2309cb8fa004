//! `merge`: adds up the reports of generators that ran at the same time.
//!
//! Percentiles come from the sum of the histograms, so they are those of all operations. Reports have no histograms
//! of single seconds and shards, whose percentiles are therefore those of the worst generator.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

use anyhow::ensure;

use super::{Buckets, Latencies, Report, Second, files, slo::Slo};
use crate::bench::run::finish;

/// The share of their time in which the measurements must overlap. With less, their rates do not add up.
const OVERLAP: f64 = 0.8;

/// Add up the reports of several generators that ran at the same time.
///
/// Start them with the same `run --start-at`. A file can hold one report, or the logs of generators that ran with
/// `--json -`, such as the output of `kubectl logs`.
///
/// Exit status: as for `run`.
#[derive(clap::Args)]
pub(crate) struct MergeArgs {
    /// Reports or logs.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Number of reports to expect, so that a generator that has failed is not overlooked.
    #[arg(long, value_name = "COUNT")]
    generators: Option<usize>,
    /// Objective that sets the exit status, as for `ramp`: p99<10ms,errors<0.1%.
    #[arg(long, value_name = "CONDITIONS")]
    slo: Option<Slo>,
    /// Write the figures to this file as JSON, or with - to stdout.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write a page of plots to this file.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(crate) fn command(options: &MergeArgs) -> anyhow::Result<ExitCode> {
    let reports = files::all(&options.files)?.into_iter().flat_map(|saved| saved.reports).collect::<Vec<_>>();
    let found = reports.len();
    let expected = options.generators.unwrap_or(found);
    ensure!(found == expected, "the files have {found} reports, not {expected}: see the generators' errors");
    for (index, report) in reports.iter().enumerate() {
        let is_same = |other: &Report| other.run == report.run && other.histograms == report.histograms;
        ensure!(!reports[..index].iter().any(is_same), "the report of {} is given twice", report.env.started_at);
        ensure!(
            is_concurrent(&reports[0], report),
            "the runs of {} and {} were not at the same time: start them with the same --start-at and --duration, or \
             `compare` them",
            reports[0].env.started_at,
            report.env.started_at
        );
    }
    eprintln!("merged {found} reports");
    finish(merge(&reports), options.slo.as_ref(), options.json.as_deref(), options.html.as_deref())
}

/// The start and the end of a measurement, in seconds. Reports before 0.5.0 have their end, to the second.
fn span(report: &Report) -> Option<(f64, f64)> {
    let ended = || humantime::parse_rfc3339(&report.env.started_at).ok()?.duration_since(std::time::UNIX_EPOCH).ok();
    let start =
        report.started_ms.map(|ms| ms as f64 / 1e3).or_else(|| Some(ended()?.as_secs_f64() - report.seconds))?;
    Some((start, start + report.seconds))
}

pub(super) fn is_concurrent(a: &Report, b: &Report) -> bool {
    let Some((one, other)) = span(a).zip(span(b)) else { return false };
    let imprecision = if a.started_ms.and(b.started_ms).is_some() { 0.0 } else { 1.0 };
    // A generator that was stopped counts for the time that it has run, and fails the result.
    let length = if a.stopped.is_some() || b.stopped.is_some() { f64::min } else { f64::max };
    one.1.min(other.1) - one.0.max(other.0) + imprecision >= OVERLAP * length(a.seconds, b.seconds)
}

/// Adds up at least one report. The servers' figures are the first one's, because all have seen the same servers.
pub(crate) fn merge(reports: &[Report]) -> Report {
    let count = |of: fn(&Report) -> u64| reports.iter().map(of).fold(0, u64::saturating_add);
    let size = |of: fn(&Report) -> u32| reports.iter().map(of).fold(0, u32::saturating_add);
    let sum = |of: fn(&Report) -> Option<f64>| reports.iter().map(of).sum::<Option<f64>>();
    let max = |of: fn(&Report) -> Option<f64>| reports.iter().filter_map(of).reduce(f64::max);
    let mut all = reports[0].clone();
    all.run = Vec::from_iter(reports.iter().map(|report| report.run.as_str())).join("+");
    all.stopped = reports.iter().find_map(|report| report.stopped.clone());
    all.setup = reports.iter().fold(all.setup, |setup, report| setup.with(report.setup));
    all.seconds = max(|it| Some(it.seconds)).unwrap_or_default();
    all.throughput_ops_per_s = sum(|it| Some(it.throughput_ops_per_s * it.seconds)).unwrap_or_default() / all.seconds;
    all.offered_ops_per_s = sum(|it| Some(it.offered_ops_per_s? * it.seconds)).map(|due| due / all.seconds);
    (all.histograms, all.latency_ms) = distributions(reports, |it| (&it.histograms, &it.latency_ms));
    (all.service_histograms, all.service_ms) = distributions(reports, |it| (&it.service_histograms, &it.service_ms));
    all.longest_stall_ms = max(|it| it.longest_stall_ms);
    all.workload.rate = sum(|it| it.workload.rate);
    all.workload.clients = size(|it| it.workload.clients);
    all.workload.connections = size(|it| it.workload.connections);
    all.workload.sessions = size(|it| it.workload.sessions);
    all.workload.names = count(|it| it.workload.names);
    let per_operation = |cores: Option<f64>| Some(1e6 * cores? / all.throughput_ops_per_s).filter(|us| us.is_finite());
    all.server_cpu_us_per_op = per_operation(all.server_cpu_cores);
    all.server_threads.clear();
    all.generator.cpu_cores = sum(|it| it.generator.cpu_cores);
    all.generator_cpu_us_per_op = per_operation(all.generator.cpu_cores);
    all.generator.late = count(|it| it.generator.late);
    all.generator.dropped = count(|it| it.generator.dropped);
    all.generator.waited = count(|it| it.generator.waited);
    all.generator.worst_lag_ms = max(|it| Some(it.generator.worst_lag_ms)).unwrap_or_default();
    all.generator.limited = reports.iter().find_map(|report| report.generator.limited.clone());
    all.errors = count(|it| it.errors);
    all.contended = count(|it| it.contended);
    all.timed_out = count(|it| it.timed_out);
    all.lost_locks = count(|it| it.lost_locks);
    all.safety_violations = count(|it| it.safety_violations);
    reports[1..].iter().for_each(|other| add_lists(&mut all, other));
    all
}

type Histograms = BTreeMap<String, Buckets>;

fn distributions(reports: &[Report], of: fn(&Report) -> (&Histograms, &Latencies)) -> (Histograms, Latencies) {
    let histogram = |name: &String| reports.iter().filter_map(|report| of(report).0.get(name).cloned()).sum();
    let histograms = of(&reports[0]).0.keys().map(|name| (name.clone(), histogram(name))).collect();
    let failed = |name: &str| {
        reports
            .iter()
            .filter_map(|report| of(report).1.named(name))
            .fold(0_u64, |sum, it| sum.saturating_add(it.failed))
    };
    let latencies = Latencies::of(&histograms, failed);
    (histograms, latencies)
}

fn add_lists(all: &mut Report, other: &Report) {
    let worse = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(f64::max);
    all.safety_examples.extend_from_slice(&other.safety_examples);
    for (kind, count) in &other.errors_by_kind {
        let sum = all.errors_by_kind.entry(kind.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
    let further =
        other.series.iter().skip(all.series.len()).map(|second| Second { at: second.at, ..Second::default() });
    all.series.extend(Vec::from_iter(further));
    for (sum, second) in all.series.iter_mut().zip(&other.series) {
        sum.reads = sum.reads.saturating_add(second.reads);
        sum.writes = sum.writes.saturating_add(second.writes);
        sum.errors = sum.errors.saturating_add(second.errors);
        sum.p50 = worse(sum.p50, second.p50);
        sum.p99 = worse(sum.p99, second.p99);
        sum.max = worse(sum.max, second.max);
    }
    for shard in &other.shards {
        let Some(sum) = all.shards.iter_mut().find(|known| known.id == shard.id) else {
            all.shards.push(shard.clone());
            continue;
        };
        sum.ops = sum.ops.saturating_add(shard.ops);
        sum.p50 = worse(sum.p50, shard.p50);
        sum.p99 = worse(sum.p99, shard.p99);
        sum.longest_stall_ms = worse(sum.longest_stall_ms, shard.longest_stall_ms);
    }
}
