//! Turns the records of a measurement into a [`Report`].

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use super::{
    Bench, ResourceUsage,
    recorder::{Kind, Kinds, Recorder, quantile_ms},
    shards::Shards,
};
use crate::{
    bench::workload::{Kind as Load, ResolvedWorkload, Schedule},
    capacity::setup::Setup,
    drivers::Target,
    proc,
    report::{Buckets, Env, Generator, Latencies, Report, SCHEMA, Shard, ThreadCpu, Workload},
};

const WRITES: [Kind; 6] = [Kind::Acquire, Kind::Refused, Kind::QueueWait, Kind::TimedOut, Kind::Renew, Kind::Release];
/// The share of time from which the generator's one thread counts as fully busy.
const FULL: f64 = 0.92;
/// The share of wake-ups that may be late.
const LATE: f64 = 0.01;

/// Creates the report of a measurement.
pub(super) fn report(bench: &Bench, workload: &ResolvedWorkload, recorder: Recorder, usage: ResourceUsage) -> Report {
    let target = &bench.load.target;
    let about = target.about();
    let histograms = named(&recorder.latency, &recorder);
    let service_histograms = named(recorder.service.as_ref().unwrap_or(&recorder.latency), &recorder);
    let sum = |counts: &[u64], name: &str| parts(name).iter().map(|kind| counts[*kind as usize]).sum::<u64>();
    let seconds = workload.duration.as_secs_f64();
    let operations = recorder.answered;
    let per_operation = |cpu: std::time::Duration| {
        let share = operations as f64 * usage.seconds / seconds;
        (operations > 0).then(|| cpu.as_secs_f64() * 1e6 / share)
    };
    let cores = |cpu: std::time::Duration| cpu.as_secs_f64() / usage.seconds;
    let thread = |thread: &proc::Thread| {
        Some(ThreadCpu {
            process: thread.process,
            name: thread.name.clone(),
            cpu_us_per_op: per_operation(thread.cpu)?,
        })
    };
    let (violations, examples) = usage.violations.clone();
    Report {
        schema: SCHEMA,
        run: bench.run.clone(),
        started_ms: usage.started.duration_since(UNIX_EPOCH).ok().map(|since| since.as_millis() as u64),
        stopped: None,
        slo: None,
        setup: Setup::default(),
        env: Env {
            started_at: humantime::format_rfc3339_seconds(usage.started).to_string(),
            system: about.system.clone(),
            protocol: about.protocol.clone(),
            target: bench.options.target_args.target.clone(),
            nodes: about.nodes,
            shards: about.shards,
            ..proc::env()
        },
        workload: workload_report(workload, about.connections, about.consistency),
        seconds,
        throughput_ops_per_s: operations as f64 / seconds,
        offered_ops_per_s: usage.counts.map(|counts| counts.offered as f64 / seconds),
        latency_ms: Latencies::of(&histograms, |name| sum(&recorder.failed, name)),
        service_ms: Latencies::of(&service_histograms, |name| {
            sum(&recorder.failed, name) - sum(&recorder.never_sent, name)
        }),
        longest_stall_ms: (recorder
            .shards
            .iter()
            .map(|shard| shard.stalls.longest)
            .fold(recorder.stalls.longest, Ord::max))
        .map(|stall| stall.as_secs_f64() * 1e3),
        server_cpu_us_per_op: usage.server_cpu.and_then(per_operation),
        server_cpu_cores: usage.server_cpu.map(cores),
        server_threads: usage.server_threads.iter().filter_map(thread).collect(),
        generator_cpu_us_per_op: per_operation(usage.own_cpu),
        server_memory_bytes: usage.server_memory,
        generator: generator(&recorder, &usage, cores(usage.own_cpu)),
        errors: recorder.failures.values().sum(),
        contended: recorder.contended,
        timed_out: recorder.timed_out,
        lost_locks: recorder.lost,
        safety_violations: violations,
        safety_examples: examples,
        histograms,
        service_histograms,
        shards: of_shards(target, &bench.shards, &recorder),
        errors_by_kind: recorder.failures,
        series: recorder.series,
    }
}

fn workload_report(workload: &ResolvedWorkload, connections: u32, consistency: String) -> Workload {
    let schedule = match (workload.rate, workload.schedule) {
        (None, _) => "closed",
        (Some(_), Schedule::Fixed) => "fixed",
        (Some(_), Schedule::Poisson) => "poisson",
    };
    Workload {
        kind: match workload.kind {
            Load::Mix => "mix",
            Load::Locks => "locks",
            Load::Keepalive => "keepalive",
            Load::Handoff => "handoff",
        }
        .to_owned(),
        schedule: schedule.to_owned(),
        rate: workload.rate,
        clients: workload.clients,
        connections,
        sessions: workload.sessions,
        names: workload.names,
        distribution: workload.distribution.to_string(),
        reads: workload.reads,
        shared: workload.shared,
        hold: workload.hold.to_string(),
        wait_s: workload.wait.as_secs_f64(),
        lease_s: workload.lease.map(|lease| lease.as_secs_f64()),
        session_ttl_s: workload.ttl.as_secs_f64(),
        consistency,
        values: workload.values,
        value_bytes: if workload.values > 0 { workload.value_size } else { 0 },
    }
}

/// The generator's own figures (promise 2 of the bench).
fn generator(recorder: &Recorder, usage: &ResourceUsage, cores: f64) -> Generator {
    let share = usage.lateness.map_or(0.0, |late| late.late as f64 / late.wakes.max(1) as f64);
    let limited = if cores >= FULL {
        let busy = cores * 100.0;
        Some(format!("its one thread was busy {busy:.0} % of the time, so it could hardly send more"))
    } else if share > LATE {
        let late = share * 100.0;
        Some(format!("{late:.0} % of its wake-ups were more than 5 ms late, so it got too little CPU time"))
    } else {
        None
    };
    Generator {
        late: recorder.late,
        dropped: usage.counts.map_or(0, |counts| counts.dropped),
        waited: usage.counts.map_or(0, |counts| counts.waited),
        worst_lag_ms: recorder.worst_lag.as_secs_f64() * 1e3,
        cpu_cores: Some(cores),
        limited,
    }
}

fn of_shards(target: &Target, shards: &Shards, recorder: &Recorder) -> Vec<Shard> {
    let all = shards.all().zip(&recorder.shards);
    let mut all: Vec<Shard> = all
        .map(|((id, sample), record)| Shard {
            id,
            leader: target.shard_of(sample).and_then(|(_, leader)| leader),
            ops: record.latency.len(),
            p50: quantile_ms(&record.latency, 0.5),
            p99: quantile_ms(&record.latency, 0.99),
            longest_stall_ms: record.stalls.longest.map(|stall| stall.as_secs_f64() * 1e3),
        })
        .collect();
    all.sort_by_key(|shard| shard.id);
    all
}

/// The kinds that count for a name of [`Latencies`].
fn parts(name: &str) -> Vec<Kind> {
    match name {
        "all" => [&WRITES[..], &[Kind::Read]].concat(),
        "write" => WRITES.to_vec(),
        "read" => vec![Kind::Read],
        "acquire" => vec![Kind::Acquire],
        "refused" => vec![Kind::Refused],
        "queue_wait" => vec![Kind::WholeWait],
        "renew" => vec![Kind::Renew],
        "release" => vec![Kind::Release],
        "keep_alive" => vec![Kind::KeepAlive],
        _ => Vec::new(),
    }
}

/// The histograms by the names of [`Latencies`].
fn named(kinds: &Kinds, recorder: &Recorder) -> BTreeMap<String, Buckets> {
    let histogram = |name: &str| match name {
        "handoff" => Buckets::of(&recorder.handoff),
        _ => parts(name).iter().map(|kind| Buckets::of(&kinds[*kind as usize])).sum(),
    };
    Latencies::default().by_name().map(|(name, _)| (name.to_owned(), histogram(name))).into()
}
