//! `sweep`: measures the same load on clusters of many sizes.
//!
//! Each number of nodes and shards gets a new cluster, which is measured with every number of clients and every share
//! of reads. If a combination is measured several times, the run with the median throughput counts. A short
//! [reference load](crate::capacity::reference) runs between any two combinations.
//!
//! # Promises
//! 1. The file is complete after every combination: an interrupted sweep is useful, and `--resume` continues it.
//! 2. An existing file is continued or left alone, never overwritten.
//! 3. A file holds one workload. Measurements with another one are not added.
//! 4. A safety violation ends the sweep, and that run is not written.

mod gateway;
mod grid;
mod text;

use std::{path::Path, process::ExitCode, time::Duration};

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use tokio::time::Instant;

use self::{
    gateway::GatewayLoad,
    grid::{Combination, Shape, left, median, of, shapes},
};
use crate::{
    args,
    bench::{Bench, run, workload::Kind},
    capacity::{
        reference::Reference,
        sweep_file::{self, Cell},
    },
    cluster::{Cluster, Local, interrupt::interruptible},
    drivers::Protocol,
    report::{Report, files, page},
};

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest sweep --shards 1,4,16,64 --clients 64,256,1000 --reads 80,0 --duration 10s
  wardlock-loadtest sweep --shards 3,8 --clients 256,1000,4000 --reads 0,80,100 --gateways
  wardlock-loadtest sweep --nodes 3,5 --shards 16 --repeat 3 --json nodes.json
  wardlock-loadtest sweep --nodes 3,5 --shards 16 --repeat 3 --json nodes.json --resume";

/// Measure a load for all combinations of shards, nodes, clients and shares of reads.
///
/// Starts a new cluster on this machine for each number of nodes and shards. Runs a closed loop unless a rate is
/// given. Between the measurements a reference load shows how the speed of the machine drifts.
///
/// Exit status: 0, or 1 if a measurement failed or a guarantee was broken.
#[derive(Args, Clone, Debug)]
#[group(id = "sweep")]
#[command(
    after_help = EXAMPLES,
    // These options take several values here.
    mut_arg("clients", |arg| arg.long("each-clients").hide(true)),
    mut_arg("reads", |arg| arg.long("each-reads").hide(true)),
    mut_arg("target", |arg| arg.hide(true)),
    mut_arg("certs", |arg| arg.hide(true)),
    mut_arg("token_file", |arg| arg.hide(true)),
    mut_arg("server_pid", |arg| arg.hide(true)),
    mut_arg("closed_loop", |arg| arg.hide(true)),
    mut_arg("rate", |arg| arg.help("Operations per second, answered or not [default: a closed loop]")),
    mut_arg("json", |arg| arg.default_value("sweep.json").help("The file to write")),
)]
pub(crate) struct SweepArgs {
    /// Numbers of nodes.
    #[arg(long, value_name = "COUNT,…", default_value = "3", value_delimiter = ',', help_heading = "Sweep", value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: Vec<u32>,
    /// Numbers of shards.
    #[arg(long, value_name = "COUNT,…", default_value = "1,4,16,64", value_delimiter = ',', help_heading = "Sweep", value_parser = clap::value_parser!(u32).range(1..=256))]
    shards: Vec<u32>,
    /// Numbers of clients.
    #[arg(id = "all_clients", long = "clients", value_name = "COUNT,…", default_value = "64,256,1000", value_delimiter = ',', help_heading = "Sweep", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: Vec<u32>,
    /// Percentages of reads.
    #[arg(id = "all_reads", long = "reads", value_name = "PERCENT,…", default_value = "80,0", value_delimiter = ',', help_heading = "Sweep", value_parser = args::percent)]
    reads: Vec<f64>,
    /// Number of measurements of each combination. The run with the median throughput counts.
    #[arg(long, value_name = "COUNT", default_value_t = 1, help_heading = "Sweep", value_parser = clap::value_parser!(u32).range(1..=99))]
    repeat: u32,
    /// Also measure a gateway: over HTTP with a connection for each client, and over
    /// sockets.
    #[arg(long, help_heading = "Sweep")]
    gateways: bool,
    /// Continue the file: measure the missing combinations.
    #[arg(long, help_heading = "Sweep")]
    resume: bool,
    #[command(flatten, next_help_heading = "Cluster")]
    local: Local,

    #[command(flatten)]
    load: run::RunArgs,
}

/// A running sweep.
struct Sweep<'a> {
    options: &'a SweepArgs,
    path: &'a Path,
    file: sweep_file::Sweep,
    /// The combinations that are still to be measured.
    todo: Vec<(Shape, Vec<Combination>)>,
    /// The last time that a combination took, and that a start of a cluster took.
    each: Duration,
    start: Duration,
}

pub(crate) async fn command(options: &SweepArgs) -> anyhow::Result<ExitCode> {
    let Some(path) = options.load.json.as_deref() else { bail!("--json names the file to write") };
    ensure!(
        !options.gateways || options.load.target_args.protocol == Protocol::Quic,
        "--gateways compares HTTP and sockets with the Rust client: leave out --protocol"
    );
    let file = match (path.exists(), options.resume) {
        // A file without a combination is left by a sweep that could not begin.
        (true, false) if files::sweep(path).is_ok_and(|file| file.cells.is_empty()) => sweep_file::Sweep::new(),
        (true, false) => {
            bail!("{} already exists: continue it with --resume, or choose another file with --json", path.display())
        }
        (true, true) => files::sweep(path)?,
        (false, true) => bail!("{} does not exist, so there is nothing to resume", path.display()),
        (false, false) => {
            // Find out now whether the file can be written, not after the first measurement.
            let file = sweep_file::Sweep::new();
            file.write(path)?;
            file
        }
    };
    let mixed = options.load.workload.unwrap_or_default() == Kind::Mix;
    let reads: &[f64] = if mixed { &options.reads } else { &[0.0] };
    let of_each = of(&options.clients, reads);
    let through_gateway = gateway::missing(if options.gateways { reads } else { &[] }, &file.gateways);
    let mut todo = Vec::new();
    for shape in shapes(&options.nodes, &options.shards) {
        let missing = |each: &&Combination| file.cell(shape.nodes, shape.shards, each.clients, each.reads).is_none();
        let missing: Vec<Combination> = of_each.iter().filter(missing).copied().collect();
        if !missing.is_empty() {
            todo.push((shape, missing));
        }
    }
    let each = (options.load.duration + options.load.warmup) * options.repeat;
    if let Some(html) = &options.load.html {
        run::writable(html)?;
    }
    let mut sweep = Sweep { options, path, file, todo, each, start: Duration::from_secs(4) };
    print!("{}", text::head());
    sweep.file.cells.iter().for_each(|cell| print!("{}", text::row(cell)));
    if !sweep.todo.is_empty() || !through_gateway.is_empty() {
        let mut reference = Reference::start(&options.local).await?;
        let done = async {
            sweep.run(&mut reference).await?;
            sweep.run_through_gateway(&mut reference, through_gateway).await
        };
        let done = done.await;
        reference.end().await;
        done?;
    }
    print!("{}", text::gateways(&sweep.file.gateways));
    if let Some(html) = &options.load.html {
        let reports: Vec<Report> = sweep.file.cells.iter().map(|cell| cell.report.clone()).collect();
        run::write(html, &page::html(&reports))?;
    }
    println!("\n{} combinations in {}", sweep.file.cells.len(), path.display());
    Ok(ExitCode::SUCCESS)
}

impl Sweep<'_> {
    async fn run(&mut self, reference: &mut Reference) -> anyhow::Result<()> {
        while !self.todo.is_empty() {
            let (shape, combinations) = self.todo.remove(0);
            let began = Instant::now();
            let mut cluster = Cluster::start(&self.options.local, shape.nodes, shape.shards).await?;
            self.start = began.elapsed();
            let done = interruptible(self.measure(&mut cluster, reference, shape, combinations)).await;
            cluster.end().await;
            done.map_err(|error| self.resumable(&error))?;
        }
        Ok(())
    }

    /// Measures loads through the gateway, on a cluster of the first size.
    async fn run_through_gateway(&mut self, reference: &mut Reference, loads: Vec<GatewayLoad>) -> anyhow::Result<()> {
        if loads.is_empty() {
            return Ok(());
        }
        let shape = Shape { nodes: self.options.nodes[0], shards: self.options.shards[0] };
        let mut cluster = Cluster::start(&self.options.local, shape.nodes, shape.shards).await?;
        let done = interruptible(async {
            for (n, load) in loads.iter().enumerate() {
                eprintln!("gateway, {} of {}: {shape}, {} % reads", n + 1, loads.len(), load.reads);
                self.file.gateways.push(gateway::measure(self.options, (&mut cluster, shape), reference, *load).await?);
                self.file.write(self.path)?;
            }
            Ok(())
        })
        .await;
        cluster.end().await;
        done.map_err(|error| self.resumable(&error))
    }

    /// Adds to an error how the sweep can be continued.
    fn resumable(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!("{error}\n{} combinations are in {}; --resume continues it", self.file.cells.len(), self.path.display())
    }

    /// Measures combinations on one cluster.
    async fn measure(
        &mut self,
        cluster: &mut Cluster,
        reference: &mut Reference,
        shape: Shape,
        all: Vec<Combination>,
    ) -> anyhow::Result<()> {
        let mut load = self.options.load.clone();
        load.closed_loop = load.rate.is_none();
        load.clients = self.options.clients.iter().copied().max();
        cluster.set_target(&mut load.target_args);
        let bench = Bench::connect(&load).await?;
        for (n, one) in all.iter().enumerate() {
            let began = Instant::now();
            let mut reports = Vec::new();
            for run in 1..=self.options.repeat {
                self.print_next(shape, *one, run, all.len() - n);
                let report = bench.measure(load.rate, one.clients, one.reads, load.duration).await?;
                if let Some(failed) = cluster.failed_process() {
                    bail!("{failed}");
                }
                if report.safety_violations > 0 {
                    bail!("with {shape}, {one} guarantees were broken: {}", report.safety_examples.join("; "));
                }
                self.check_workload(&report)?;
                reports.push(report);
            }
            let reference_us = reference.since_last().await?;
            if let Some(report) = median(reports) {
                let Shape { nodes, shards } = shape;
                let cell = Cell { nodes, shards, clients: one.clients, reads: one.reads, report, reference_us };
                print!("{}", text::row(&cell));
                self.file.cells.push(cell);
                self.file.write(self.path)?;
            }
            self.each = began.elapsed();
        }
        bench.close().await;
        Ok(())
    }

    /// Checks that a report has the workload of the file (promise 3).
    fn check_workload(&self, report: &Report) -> anyhow::Result<()> {
        let Some(first) = self.file.cells.first() else { return Ok(()) };
        let (before, now) = (grid::unswept(&first.report.workload), grid::unswept(&report.workload));
        ensure!(before == now, "{} has another workload: {before:?}, not {now:?}", self.path.display());
        if let Some(changed) = grid::moved(&first.report.env, &report.env) {
            eprintln!("note: the measurements in {} are from another machine: {changed}", self.path.display());
        }
        Ok(())
    }

    /// Prints the next combination and the remaining time to stderr.
    fn print_next(&self, shape: Shape, one: Combination, run: u32, here: usize) {
        let elsewhere: usize = self.todo.iter().map(|(_, combinations)| combinations.len()).sum();
        let time = left(here + elsewhere, self.each, self.todo.len(), self.start);
        let run =
            if self.options.repeat > 1 { format!(", run {run} of {}", self.options.repeat) } else { String::new() };
        let (done, left) = (self.file.cells.len(), here + elsewhere);
        eprintln!("{} of {}: {shape}, {one}{run}; about {time} left", done + 1, done + left);
    }
}
