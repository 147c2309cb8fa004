//! Makes plausible reports for tests, with figures drawn from distributions.

use std::collections::BTreeMap;

use crate::{
    bench::workload::FastRng,
    report::{Buckets, Env, Generator, Latencies, Report, SCHEMA, Second, Shard, Workload},
};

/// The parameters of a made-up run.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) nodes: u32,
    pub(crate) shards: u32,
    pub(crate) clients: u32,
    pub(crate) reads: f64,
    /// The rate of an open loop, or `None` for a closed one.
    pub(crate) rate: Option<f64>,
    pub(crate) seconds: u32,
    pub(crate) throughput: f64,
    /// The median latencies, in milliseconds.
    pub(crate) read_ms: f64,
    pub(crate) write_ms: f64,
    /// The second in which a leader fails.
    pub(crate) stall_at: Option<u32>,
}

impl Default for Case {
    fn default() -> Case {
        Case {
            seed: 7,
            nodes: 3,
            shards: 16,
            clients: 1000,
            reads: 80.0,
            rate: None,
            seconds: 60,
            throughput: 205_113.0,
            read_ms: 4.2,
            write_ms: 6.6,
            stall_at: None,
        }
    }
}

/// Returns an approximately normal number with mean 0 and deviation 1.
fn normal(rng: &mut FastRng) -> f64 {
    (0..12).map(|_| rng.unit()).sum::<f64>() - 6.0
}

/// Returns a latency around `median`, with the typical tail of commits.
fn latency(rng: &mut FastRng, median: f64) -> f64 {
    let slow = if rng.unit() < 0.002 { 1.0 + 6.0 * rng.unit() } else { 1.0 };
    median * (0.28 * normal(rng)).exp() * slow
}

/// Latencies in microseconds.
#[derive(Default)]
struct Sample(Vec<u64>);

impl Sample {
    fn buckets(&self, weight: f64) -> Buckets {
        // Keep three significant digits.
        let rounded = |us: u64| us.next_multiple_of(10_u64.pow(us.max(1).ilog10().saturating_sub(2)));
        self.0.iter().map(|us| (rounded(*us), weight.ceil() as u64)).collect()
    }
}

/// Makes a report of five seconds with this throughput and p99.
pub(crate) fn sample(throughput: f64, p99_ms: f64) -> Report {
    let all = Buckets::from_iter([((p99_ms * 1e3) as u64, (throughput * 5.0) as u64)]).figures(0);
    let latency_ms = Latencies { all, ..Latencies::default() };
    Report {
        schema: SCHEMA,
        seconds: 5.0,
        throughput_ops_per_s: throughput,
        offered_ops_per_s: Some(throughput),
        service_ms: latency_ms.clone(),
        latency_ms,
        ..Report::default()
    }
}

/// Makes the report of a run.
pub(crate) fn report(case: &Case) -> Report {
    let mut rng = FastRng::new(case.seed);
    let (mut read, mut write, mut acquire, mut release) =
        (Sample::default(), Sample::default(), Sample::default(), Sample::default());
    let mut series = Vec::new();
    let per_second = (72_000 / case.seconds.max(1)).clamp(20, 1200);
    for second in 0..case.seconds {
        let stalled = case.stall_at.is_some_and(|at| (at..at + 2).contains(&second));
        let mut within = Sample::default();
        for _ in 0..per_second {
            let reads = rng.unit() * 100.0 < case.reads;
            let mut ms = latency(&mut rng, if reads { case.read_ms } else { case.write_ms });
            if stalled && rng.unit() < 0.3 {
                ms += 900.0 * rng.unit();
            }
            let us = (ms * 1e3) as u64;
            within.0.push(us);
            match (reads, rng.unit() < 0.5) {
                (true, _) => read.0.push(us),
                (false, true) => acquire.0.push(us),
                (false, false) => release.0.push(us),
            }
            if !reads {
                write.0.push(us);
            }
        }
        let figures = within.buckets(1.0).figures(0);
        let answered = case.throughput * if stalled { 0.35 } else { 1.0 + 0.04 * normal(&mut rng) };
        series.push(Second {
            at: f64::from(second + 1),
            reads: (answered * case.reads / 100.0) as u64,
            writes: (answered * (1.0 - case.reads / 100.0)) as u64,
            errors: if stalled { 412 } else { 0 },
            p50: figures.p50,
            p99: figures.p99,
            max: figures.max,
        });
    }
    let all = Sample(read.0.iter().chain(&write.0).copied().collect());
    let weight = case.throughput / f64::from(per_second);
    let samples = [("all", &all), ("read", &read), ("write", &write), ("acquire", &acquire), ("release", &release)];
    let histograms = BTreeMap::from(samples.map(|(name, sample)| (name.to_owned(), sample.buckets(weight))));
    let latency_ms = Latencies::of(&histograms, |_| 0);
    let errors: u64 = series.iter().map(|second| second.errors).sum();
    let shards = (0..case.shards)
        .map(|id| {
            let ops =
                case.throughput * f64::from(case.seconds) / f64::from(case.shards) * (0.12 * normal(&mut rng)).exp();
            let median = case.read_ms * (0.05 * normal(&mut rng)).exp();
            let leader = Some(id % case.nodes + 1);
            Shard {
                id: id + 1,
                leader,
                ops: ops as u64,
                p50: Some(median),
                p99: Some(median * 2.1),
                longest_stall_ms: None,
            }
        })
        .collect();
    Report {
        schema: SCHEMA,
        env: env(case),
        workload: workload(case),
        seconds: f64::from(case.seconds),
        throughput_ops_per_s: case.throughput,
        offered_ops_per_s: case.rate,
        service_ms: latency_ms.clone(),
        latency_ms,
        server_cpu_us_per_op: Some(7.4),
        server_cpu_cores: Some(7.4e-6 * case.throughput),
        generator_cpu_us_per_op: Some(1.9),
        server_memory_bytes: Some(91_226_112),
        generator: Generator { cpu_cores: Some(1.9e-6 * case.throughput), ..Generator::default() },
        errors,
        errors_by_kind: if errors > 0 { BTreeMap::from([("no quorum".to_owned(), errors)]) } else { BTreeMap::new() },
        contended: 48_211,
        series,
        histograms,
        shards,
        ..Report::default()
    }
}

fn env(case: &Case) -> Env {
    Env {
        started_at: "2026-03-02T10:00:00Z".to_owned(),
        version: "0.1.0".to_owned(),
        cpu: "AMD EPYC 7B13".to_owned(),
        cores: 2,
        kernel: "6.1.0-18-amd64".to_owned(),
        memory_bytes: 8_321_499_136,
        system: "wardlock".to_owned(),
        protocol: "quic".to_owned(),
        target: "http://127.0.0.1:7400".to_owned(),
        nodes: case.nodes,
        shards: case.shards,
    }
}

fn workload(case: &Case) -> Workload {
    Workload {
        kind: "mix".to_owned(),
        schedule: if case.rate.is_some() { "poisson" } else { "closed" }.to_owned(),
        rate: case.rate,
        clients: case.clients,
        connections: case.nodes,
        sessions: case.clients,
        names: 1000,
        distribution: "uniform".to_owned(),
        reads: case.reads,
        shared: 0.0,
        hold: "next".to_owned(),
        wait_s: 0.0,
        lease_s: None,
        session_ttl_s: 30.0,
        consistency: "linearizable".to_owned(),
        values: 0,
        value_bytes: 0,
    }
}
