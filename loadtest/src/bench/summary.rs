//! Turns the records of a measurement into a [`Report`].

use hdrhistogram::Histogram;

use super::{
    ResourceUsage,
    recorder::{Kind, Kinds, Recorder, quantile_ms},
    shards::Shards,
};
use crate::{
    bench::{
        run::RunArgs,
        workload::{Kind as Load, ResolvedWorkload, Schedule},
    },
    drivers::Target,
    proc,
    report::{Buckets, Env, Figures, Generator, Latencies, Report, SCHEMA, Shard, ThreadCpu, Workload},
};

/// The share of time from which the generator's one thread counts as fully busy.
const FULL: f64 = 0.92;
/// The share of wake-ups that may be late.
const LATE: f64 = 0.01;

/// Creates the report of a measurement.
pub(crate) fn report(
    target: &Target,
    options: &RunArgs,
    workload: &ResolvedWorkload,
    shards: &Shards,
    recorder: Recorder,
    usage: ResourceUsage,
) -> Report {
    let about = target.about();
    let latency = Merged::of(&recorder.latency, &recorder.handoff);
    let service = recorder.service.as_ref().map(|kinds| Merged::of(kinds, &recorder.handoff));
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
        env: Env {
            system: about.system.clone(),
            protocol: about.protocol.clone(),
            target: options.target_args.target.clone(),
            nodes: about.nodes,
            shards: about.shards,
            ..proc::env()
        },
        workload: workload_report(workload, about.connections, about.consistency),
        seconds,
        throughput_ops_per_s: operations as f64 / seconds,
        offered_ops_per_s: usage.counts.map(|counts| counts.offered as f64 / seconds),
        latency_ms: latency.figures(),
        service_ms: service.as_ref().unwrap_or(&latency).figures(),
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
        histograms: latency.named().map(|(name, histogram)| (name.to_owned(), buckets(histogram))).collect(),
        shards: of_shards(target, shards, &recorder),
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
            longest_stall_ms: record.longest_stall.map(|stall| stall.as_secs_f64() * 1e3),
        })
        .collect();
    all.sort_by_key(|shard| shard.id);
    all
}

/// The histograms by the names of [`Latencies`], including merged ones.
struct Merged<'a> {
    kinds: &'a Kinds,
    handoff: &'a Histogram<u64>,
    write: Histogram<u64>,
    all: Histogram<u64>,
}

impl<'a> Merged<'a> {
    fn of(kinds: &'a Kinds, handoff: &'a Histogram<u64>) -> Merged<'a> {
        let merge = |parts: &[Kind]| {
            let mut whole = Histogram::new_from(handoff);
            for part in parts {
                // All histograms have the same bounds, so this cannot fail.
                let _ = whole.add(&kinds[*part as usize]);
            }
            whole
        };
        let writes =
            [Kind::Acquire, Kind::Refused, Kind::QueueWait, Kind::TimedOut, Kind::Renew, Kind::Release, Kind::Read];
        Merged { kinds, handoff, write: merge(&writes[..6]), all: merge(&writes) }
    }

    fn named(&self) -> impl Iterator<Item = (&'static str, &Histogram<u64>)> {
        let of = |kind: Kind| &self.kinds[kind as usize];
        [
            ("all", &self.all),
            ("read", of(Kind::Read)),
            ("write", &self.write),
            ("acquire", of(Kind::Acquire)),
            ("refused", of(Kind::Refused)),
            ("queue_wait", of(Kind::QueueWait)),
            ("handoff", self.handoff),
            ("renew", of(Kind::Renew)),
            ("release", of(Kind::Release)),
            ("keep_alive", of(Kind::KeepAlive)),
        ]
        .into_iter()
    }

    fn figures(&self) -> Latencies {
        let of = |kind: Kind| figures(&self.kinds[kind as usize]);
        Latencies {
            all: figures(&self.all),
            read: of(Kind::Read),
            write: figures(&self.write),
            acquire: of(Kind::Acquire),
            refused: of(Kind::Refused),
            queue_wait: of(Kind::QueueWait),
            handoff: figures(self.handoff),
            renew: of(Kind::Renew),
            release: of(Kind::Release),
            keep_alive: of(Kind::KeepAlive),
        }
    }
}

fn figures(histogram: &Histogram<u64>) -> Figures {
    let at = |quantile| quantile_ms(histogram, quantile);
    Figures {
        count: histogram.len(),
        mean: (!histogram.is_empty()).then(|| histogram.mean() / 1e3),
        p50: at(0.5),
        p90: at(0.9),
        p99: at(0.99),
        p999: at(0.999),
        p9999: at(0.9999),
        max: at(1.0),
    }
}

fn buckets(histogram: &Histogram<u64>) -> Buckets {
    let recorded = || histogram.iter_recorded();
    Buckets {
        us: recorded().map(|step| step.value_iterated_to()).collect(),
        count: recorded().map(|step| step.count_since_last_iteration()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_histograms_contain_all_of_their_parts() {
        let mut recorder = Recorder::new(0, false);
        let values = [(Kind::Read, 1_000), (Kind::Acquire, 3_000), (Kind::Release, 5_000), (Kind::KeepAlive, 9_000)];
        for (kind, value) in values {
            recorder.latency[kind as usize].record(value).expect("in range");
        }
        let merged = Merged::of(&recorder.latency, &recorder.handoff);
        let latencies = merged.figures();
        assert_eq!((latencies.all.count, latencies.write.count, latencies.keep_alive.count), (3, 2, 1));
        assert!(latencies.all.max.is_some_and(|max| (max - 5.0).abs() < 0.01), "{latencies:?}");
        assert_eq!(latencies.handoff, Figures::default());
        let all = buckets(&merged.all);
        assert_eq!((all.us.len(), all.count), (3, vec![1, 1, 1]));
    }
}
