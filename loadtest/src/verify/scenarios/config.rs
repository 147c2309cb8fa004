//! `config`: measures reads and writes of configuration values, and the cost of storing many of them.
//!
//! First, clients read and write in a closed loop on a cluster on this machine. With `--fill`, many paths then get
//! several large values each, so that the shards also store their history. The run reports each node's memory and
//! files, and how long a killed node takes to recover. At the end that node becomes the leader of every shard, and all
//! values and histories are read from it, to check what it has recovered ([`fill`]).

pub(crate) mod fill;

use std::{
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use serde::Serialize;
use tokio::task::JoinSet;
use wardlock_client::Client;

use crate::{
    args::nonzero_duration,
    bench::{histogram, workload::FastRng},
    cluster::Cluster,
    drivers::TIMEOUT,
    report::stats::Latency,
    verify::scenarios::{ScenarioArgs, ScenarioResult},
};

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest config --clients 64 --size 200
  wardlock-loadtest config --fill 10000 --fill-size 10000 --versions 8 --json config.json";

/// Measure reads and writes of configuration values, and the cost of storing many of them.
///
/// Starts a cluster on this machine. Exit status: 0, or 1 if a value or a history was wrong.
#[derive(Args, Clone, Debug)]
#[group(id = "config")]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConfigArgs {
    /// Number of clients, each with one operation at a time.
    #[arg(long, value_name = "COUNT", default_value_t = 64, help_heading = "Rates", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Number of paths that they read and write.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, help_heading = "Rates", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    paths: u32,
    /// Size of the values, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 200, help_heading = "Rates", value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    size: u32,
    /// How long to write, and then how long to read.
    #[arg(long, value_name = "DURATION", default_value = "10s", help_heading = "Rates", value_parser = nonzero_duration)]
    duration: Duration,

    /// Number of paths to fill. [default: none]
    #[arg(long, value_name = "COUNT", default_value_t = 0, help_heading = "Filling", value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    fill: u32,
    /// Size of the values, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 10_000, help_heading = "Filling", value_parser = clap::value_parser!(u32).range(16..=1_048_576))]
    fill_size: u32,
    /// Number of versions to write to each path.
    #[arg(long, value_name = "COUNT", default_value_t = 8, help_heading = "Filling", value_parser = clap::value_parser!(u32).range(1..=100))]
    versions: u32,

    #[command(flatten)]
    scenario: ScenarioArgs,
}

/// The figures of a run.
#[derive(Debug, Serialize)]
struct Outcome {
    clients: u32,
    paths: u32,
    size: u32,
    shards: u32,
    writes: Rate,
    reads: Rate,
    filled: Option<fill::Filled>,
    failures: Vec<String>,
}

/// The rate and the latency of one kind of operation.
#[derive(Clone, Copy, Debug, Serialize)]
struct Rate {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    failed: u64,
}

pub(crate) async fn command(options: &ConfigArgs) -> anyhow::Result<ExitCode> {
    let scenario = options.scenario.run(async |cluster, client| {
        let outcome = measure(options, cluster, client).await?;
        let (text, figures) = (text(&outcome), serde_json::to_string(&outcome)?);
        Ok(ScenarioResult { text, figures, failures: outcome.failures })
    });
    scenario.await
}

async fn measure(options: &ConfigArgs, cluster: &mut Cluster, client: Client) -> anyhow::Result<Outcome> {
    let clients = vec![client, cluster.client().await?];
    // Reads need a value in every path.
    fill::put_all(&clients, options.paths, 64, |path| (rate_path(path), vec![b'0'; options.size as usize])).await?;
    let writes = rate(options, &clients, Operation::Write).await?;
    let reads = rate(options, &clients, Operation::Read).await?;
    let (filled, failures) = match options.fill {
        0 => (None, Vec::new()),
        _ => fill::fill(options, cluster, &clients).await.map(|(filled, failures)| (Some(filled), failures))?,
    };
    let ConfigArgs { clients, paths, size, scenario: ScenarioArgs { shards, .. }, .. } = *options;
    Ok(Outcome { clients, paths, size, shards, writes, reads, filled, failures })
}

#[derive(Clone, Copy)]
enum Operation {
    Read,
    Write,
}

fn rate_path(number: u32) -> String {
    format!("rate/{number}")
}

/// Reads or writes in a closed loop, and measures it.
async fn rate(options: &ConfigArgs, clients: &[Client], operation: Operation) -> anyhow::Result<Rate> {
    let end = Instant::now() + options.duration;
    let began = Instant::now();
    let value: Arc<[u8]> = vec![b'1'; options.size as usize].into();
    let mut running = JoinSet::new();
    for number in 0..options.clients {
        let client = clients[number as usize % clients.len()].clone();
        let (paths, value, mut rng) = (options.paths, Arc::clone(&value), FastRng::new(number.into()));
        running.spawn(async move {
            let (mut took, mut failed) = (Vec::new(), 0_u64);
            while Instant::now() < end {
                let path = rate_path(rng.below(paths.into()) as u32);
                let config = client.config(path).timeout(TIMEOUT);
                let sent = Instant::now();
                let done = match operation {
                    Operation::Read => config.get().await.is_ok_and(|found| found.is_some()),
                    Operation::Write => config.put("text/plain", &value).await.is_ok(),
                };
                match done {
                    true => took.push(sent.elapsed().as_micros() as u64),
                    false => failed += 1,
                }
            }
            (took, failed)
        });
    }
    let mut latency = histogram(3);
    let mut failures = 0;
    while let Some(done) = running.join_next().await {
        let (took, failed) = done?;
        took.into_iter().for_each(|micros| latency.saturating_record(micros.max(1)));
        failures += failed;
    }
    let per_second = latency.len() as f64 / began.elapsed().as_secs_f64();
    let Latency { p50_ms, p99_ms, .. } = Latency::of(&latency);
    Ok(Rate { per_second, p50_ms, p99_ms, failed: failures })
}

fn text(outcome: &Outcome) -> String {
    let Outcome { clients, paths, size, shards, .. } = outcome;
    let mut text = format!("{clients} clients, {paths} paths of {size} bytes, {shards} shards\n");
    for (what, Rate { per_second, p50_ms, p99_ms, failed }) in [("writes", &outcome.writes), ("reads", &outcome.reads)]
    {
        text += &format!("{what:>7} {per_second:>8.0}/s  p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, {failed} failed\n");
    }
    if let Some(filled) = &outcome.filled {
        text += &fill::text(filled);
    }
    text
}
