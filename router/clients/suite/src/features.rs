//! Compares the rate of each [feature](rows) through each [interface](interfaces) with etcd's.
//!
//! [Wardlock](wardlock) and [etcd] are three processes each, which sync their writes to the same disk. A client's
//! [`bench`](program) makes the load. The two systems take turns in each row, so that a slow minute of the machine hits
//! both, and the one that begins alternates from round to round.
//!
//! Each round has new clusters. Every cluster of Wardlock hashes the names differently, and a row with few paths is
//! faster where they share a shard. The addresses stay the same, so the programs go on running.

mod etcd;
mod interfaces;
mod program;
mod report;
mod rows;
mod wardlock;

use std::{
    path::{Path, PathBuf},
    slice,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{builder::PossibleValuesParser, value_parser};
use tempfile::TempDir;

use self::{
    etcd::Etcd,
    interfaces::{INTERFACES, Interface},
    program::{Measurement, Program},
    report::{Cell, Column, Figures},
    rows::Row,
    wardlock::Wardlock,
};
use crate::{client::Client, process};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The interfaces to measure [default: all]
    #[arg(value_parser = PossibleValuesParser::new(INTERFACES.iter().map(|interface| interface.name)))]
    interfaces: Vec<String>,
    /// Measure only these features
    #[arg(long, value_name = "FEATURES", value_delimiter = ',', value_parser = PossibleValuesParser::new(rows::features()))]
    only: Vec<String>,
    /// Use a second set of inputs, which shows whether a gain holds beyond the usual ones
    #[arg(long)]
    other_inputs: bool,
    /// The seconds of one measurement, without its warm-up
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "0.5", value_parser = seconds)]
    duration: Duration,
    /// The number of measurements of which the tables have the median
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of Wardlock's shards
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u32).range(1..))]
    shards: u32,
    /// A directory with `etcd` and `etcdctl` [default: build them into target/etcd]
    #[arg(long, value_name = "DIR")]
    etcd: Option<PathBuf>,
}

fn seconds(text: &str) -> Result<Duration> {
    let duration = Duration::try_from_secs_f64(text.parse()?)?;
    ensure!(!duration.is_zero(), "the time must be above 0");
    Ok(duration)
}

pub(crate) async fn run(binary: &Path, options: &Options) -> Result<()> {
    let is_wanted = |wanted: &[String], name: &str| wanted.is_empty() || wanted.iter().any(|it| it == name);
    let mut rows: Vec<_> =
        rows::all(options.other_inputs).filter(|row| is_wanted(&options.only, row.feature)).collect();
    let mut interfaces: Vec<_> = INTERFACES.iter().filter(|it| is_wanted(&options.interfaces, it.name)).collect();
    rows.retain(|row| interfaces.iter().any(|interface| interface.has(row.feature)));
    interfaces.retain(|interface| rows.iter().any(|row| interface.has(row.feature)));
    ensure!(!rows.is_empty(), "none of these interfaces has one of these features");

    let (wardlock, etcd) = (Wardlock::new(binary, options.shards)?, Etcd::new(options.etcd.as_deref()).await?);
    let benchmark = Benchmark { wardlock, etcd, options };
    let heading = benchmark.heading().await?;
    let (mut columns, mut programs) = (Vec::new(), Vec::new());
    for interface in interfaces {
        let built = benchmark.build(interface).await.inspect_err(|error| eprintln!("{}: {error:#}", interface.name));
        let cells = rows.iter().filter(|row| interface.has(row.feature));
        let cells = cells.map(|&row| Cell { row, rounds: Vec::new(), has_failed: built.is_err() }).collect();
        columns.push(Column { interface: interface.name, cells });
        programs.push(built.ok());
    }
    for round in 1..=options.rounds {
        benchmark.round(round, &mut columns, &mut programs).await?;
    }

    print!("{heading}\n\n{}", report::ratios(&rows, &columns));
    columns.iter().for_each(|column| print!("\n{}", report::rates(column)));
    let failed = columns.iter().flat_map(|column| &column.cells).filter(|cell| cell.has_failed).count();
    ensure!(failed == 0, "{failed} of the rows have failed");
    Ok(())
}

struct Benchmark<'a> {
    wardlock: Wardlock,
    etcd: Etcd,
    options: &'a Options,
}

impl Benchmark<'_> {
    async fn heading(&self) -> Result<String> {
        let version = async |program: &Path| {
            let output = process::output(process::command(program).arg("--version")).await?;
            output.lines().next().and_then(|line| line.split(' ').next_back()).map(str::to_owned).context("no version")
        };
        let (ours, theirs) = (version(&self.wardlock.binary).await?, version(&self.etcd.programs.join("etcd")).await?);
        let Options { shards, rounds, duration, .. } = self.options;
        Ok(format!(
            "The rate of Wardlock {ours} with {shards} shards, divided by that of etcd {theirs}. Medians of {rounds} × {} s.\n\
             The tables below have the operations a second, and the client's CPU time for each.",
            duration.as_secs_f64()
        ))
    }

    /// Returns the programs for Wardlock and for etcd. They are built now, so that no build disturbs a measurement.
    async fn build(&self, interface: &Interface) -> Result<[Program; 2]> {
        eprintln!("building the program for {}", interface.name);
        let client = Client::select(&[interface.client.to_owned()])?.remove(0);
        let command = |system: &str, address: String| {
            let mut command = client.command("bench")?;
            command.args([system, &address]);
            command.env("WARDLOCK_BINARY", &self.wardlock.binary).env("ETCD_CLI", self.etcd.programs.join("etcdctl"));
            anyhow::Ok(command)
        };
        let ours = || command(interface.systems[0], self.wardlock.address(interface.listener));
        process::output(&mut ours()?).await?;
        Ok([ours()?, command(interface.systems[1], self.etcd.address())?].map(Program::new))
    }

    async fn round(&self, round: u32, columns: &mut [Column], programs: &mut [Option<[Program; 2]>]) -> Result<()> {
        let directory = TempDir::with_prefix("wardlock-features-")?;
        let (nodes, members) =
            tokio::try_join!(self.wardlock.start(directory.path()), self.etcd.start(directory.path()))?;
        for (column, programs) in columns.iter_mut().zip(programs) {
            let Some(programs) = programs else { continue };
            for cell in column.cells.iter_mut().filter(|cell| !cell.has_failed) {
                let place = format!("round {round}  {:<11}  {:<20}", column.interface, cell.row.to_string());
                match self.measure(programs, cell.row, round).await {
                    Ok(both) => {
                        eprintln!("{place} {}", Figures::of(slice::from_ref(&both)));
                        cell.rounds.push(both);
                    }
                    Err(error) => {
                        eprintln!("{place} FAILED: {error:#}");
                        cell.has_failed = true;
                    }
                }
            }
        }
        // The next round needs their ports.
        for mut server in nodes.into_iter().chain(members) {
            server.child.kill().await?;
        }
        Ok(())
    }

    async fn measure(&self, [ours, theirs]: &mut [Program; 2], row: Row, round: u32) -> Result<[Measurement; 2]> {
        let ours = async { ours.measure(row, self.options.duration).await.context("with Wardlock") };
        let theirs = async {
            self.etcd.place_leader().await?;
            theirs.measure(row, self.options.duration).await.context("with etcd")
        };
        if round % 2 == 1 {
            Ok([ours.await?, theirs.await?])
        } else {
            let theirs = theirs.await?;
            Ok([ours.await?, theirs])
        }
    }
}
