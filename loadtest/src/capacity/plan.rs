//! `plan`: finds how many nodes, shards and gateways a load needs, from a measured sweep.
//!
//! A small model ([`model`]) is fitted to the cells of the sweep: the CPU time of an operation and of a round,
//! and the growth of latency towards saturation. The result is the smallest cluster that meets the objective after the
//! loss of one node. The output also has the model's error on cells that it had not seen, its assumptions, and the
//! values that lie outside the measured range. Clients that use HTTP or sockets also need [`gateways`].
//!
//! # Promises
//! 1. A sweep is refused if it is too small, varies too little or comes from different machines.
//! 2. The exit status is 0 if a cluster was found, 1 if none is large enough or it fails its check, and 2 if the sweep
//!    cannot be used.
//! 3. A share of reads is refused if the sweep measured only another one.
//!
//! The model does not cover other machines than the measured one, packet loss, or a load that concentrates on a
//! few names.

mod against;
mod check;
mod choose;
mod gateways;
mod least_squares;
mod model;
mod sweep;
mod text;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use wardlock_placement::limits::SHARDS;

use self::{
    choose::{Candidate, Demand},
    gateways::Gateways,
    sweep::Fitted,
};
use crate::{
    args::nonzero_duration,
    capacity::{state::StateSize, sweep_file::Sweep},
    cluster::Local,
    drivers::Protocol,
    report::files,
};

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest sweep --shards 3,8 --clients 256,1000,4000 --reads 0,80,100 \\
    --gateways --json sweep.json
  wardlock-loadtest plan --sweep sweep.json --rate 100000 --reads 80 --p99 10ms \\
      --round-trip 1ms --fsync 2ms
  wardlock-loadtest plan --sweep sweep.json --rate 100K --reads 80 --p99 20ms \\
    --protocol http --connections 10000
  wardlock-loadtest plan --sweep sweep.json --rate 100K --reads 80 --p99 20ms \\
    --values 10000 --held-locks 1000000 --memory-per-node 512
  wardlock-loadtest plan --sweep sweep.json --rate 30K --reads 80 --p99 50ms \\
    --cores-per-node 0.4 --check

Exit status: 0, 1 if no cluster within --nodes-max suffices or the check fails, or 2 if the sweep cannot be used.";

/// Plan a cluster for a load, from a measured sweep.
///
/// Prints the nodes and shards that carry the load within the objective even after the loss of one node, with the
/// model's error and its assumptions. For clients that use HTTP or sockets it also prints the number of gateways.
///
/// --round-trip and --fsync are added to the delays of the sweep. `wardlock doctor` shows those of a running cluster.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PlanArgs {
    /// File from `sweep --json`.
    #[arg(long, value_name = "FILE")]
    sweep: PathBuf,
    /// Operations per second: 100000, 100K, 1.5M.
    #[arg(long = "rate", alias = "load", value_name = "RATE", value_parser = rate)]
    load: f64,
    /// Percentage of reads.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    reads: f64,
    /// Objective for the p99 latency: 10ms, 0.5s, or seconds.
    #[arg(long, value_name = "DURATION", value_parser = nonzero_duration)]
    p99: Duration,
    /// How the clients connect: with the shared Rust client, with an HTTP connection each, or over shared sockets. The
    /// last two need a sweep with --gateways.
    #[arg(long, value_enum, default_value_t)]
    protocol: Protocol,
    /// Number of connections or sockets that the gateways must hold. [default: too few to matter]
    #[arg(long, value_name = "COUNT")]
    connections: Option<u32>,
    /// Cores of each node and gateway, or a part of one: 0.5. The plan counts on one core for a node's shards, and
    /// on another for its log.
    #[arg(long, value_name = "CORES", default_value = "2", value_parser = cores)]
    cores_per_node: f64,
    /// Largest number of nodes to consider.
    #[arg(long, value_name = "COUNT", default_value_t = 15, value_parser = clap::value_parser!(u32).range(3..=1000))]
    nodes_max: u32,
    /// Memory of each node, in megabytes. [default: as much as the state needs]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    memory_per_node: Option<u32>,
    #[command(flatten)]
    size: StateSize,
    /// Compare the model with reports of `run --closed-loop --json`, such as those of larger clusters.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "protocol", help_heading = "Check")]
    against: Vec<PathBuf>,
    /// Start the planned cluster on this machine, each node with a quota of its cores, and measure it. Needs root.
    #[arg(long, conflicts_with = "held_locks", help_heading = "Check")]
    check: bool,
    #[command(flatten, next_help_heading = "Cluster")]
    local: Local,
}

fn cores(text: &str) -> Result<f64, String> {
    let cores: f64 = text.parse().map_err(|_| format!("{text:?} is not a number of cores; for example 2 or 0.5"))?;
    if (0.05..=1024.0).contains(&cores) { Ok(cores) } else { Err("must be from 0.05 to 1024".to_owned()) }
}

/// A demand, and the clusters that were considered for it.
struct Plan {
    fitted: Fitted,
    demand: Demand,
    candidates: Vec<Candidate>,
    /// `None` for the Rust client, which needs none.
    gateways: Option<Gateways>,
    /// The table of `--against`.
    compared: String,
}

impl Plan {
    fn chosen(&self) -> Option<&Candidate> {
        self.candidates.last().filter(|candidate| candidate.suffices)
    }

    fn text(&self) -> String {
        text::plan(&self.fitted, &self.demand, &self.candidates, self.gateways.as_ref()) + &self.compared
    }
}

fn rate(text: &str) -> Result<f64, String> {
    let (number, factor) = match text.strip_suffix(['K', 'k']) {
        Some(number) => (number, 1e3),
        None => text.strip_suffix('M').map_or((text, 1.0), |number| (number, 1e6)),
    };
    let rate =
        number.parse::<f64>().map_err(|_| format!("{text:?} is not a rate; for example 100000, 100K or 1.5M"))?
            * factor;
    if (1.0..=1e9).contains(&rate) { Ok(rate) } else { Err("must be from 1 to 1000M operations per second".to_owned()) }
}

fn percent(text: &str) -> Result<f64, String> {
    let share: f64 =
        text.trim_end_matches('%').parse().map_err(|_| format!("{text:?} is not a percentage; for example 80"))?;
    if (0.0..=100.0).contains(&share) { Ok(share) } else { Err("must be from 0 to 100".to_owned()) }
}

pub(crate) async fn command(options: &PlanArgs) -> anyhow::Result<ExitCode> {
    let planned =
        files::sweep(&options.sweep).map_err(|error| format!("{error:#}")).and_then(|sweep| plan(&sweep, options));
    let plan = match planned {
        Ok(plan) => plan,
        Err(reason) => {
            eprintln!("wardlock-loadtest: {reason}");
            return Ok(ExitCode::from(2));
        }
    };
    print!("{}", plan.text());
    let Some(chosen) = plan.chosen() else { return Ok(ExitCode::FAILURE) };
    if !options.check {
        return Ok(ExitCode::SUCCESS);
    }
    let checked = check::check(&options.local, &plan.fitted, &plan.demand, chosen).await?;
    print!("{}", text::checked(&plan.demand, &checked));
    Ok(ExitCode::from(u8::from(checked.measured < plan.demand.load)))
}

/// Returns the plan, or the reason why there is none.
fn plan(sweep: &Sweep, options: &PlanArgs) -> Result<Plan, String> {
    if options.local.delays.packet_loss.is_some() && !options.check {
        return Err("the model does not cover --packet-loss: add --check to measure with it".to_owned());
    }
    let mut fitted = sweep::fit(sweep)?;
    let (least, most) = fitted.ranges.reads;
    if most - least < 1.0 && (options.reads - least).abs() > 1.0 {
        return Err(format!(
            "all cells were measured at {least} % reads: the separate costs of reads and writes are unknown, so there \
             is no plan for {} %; sweep with --reads 0,80,100",
            options.reads
        ));
    }
    let demand = Demand {
        load: options.load,
        reads: options.reads,
        p99_ms: options.p99.as_secs_f64() * 1e3,
        cores_per_node: options.cores_per_node,
        nodes_max: options.nodes_max,
        size: options.size,
        memory_per_node: options.memory_per_node.map(|mb| f64::from(mb) * 1e6),
        round_trip_ms: options.local.delays.round_trip.unwrap_or_default().as_secs_f64() * 1e3,
        fsync_ms: options.local.delays.fsync.unwrap_or_default().as_secs_f64() * 1e3,
    };
    if demand.least_shards() as usize > SHARDS {
        return Err(format!("the values need {} shards, and a cluster has at most {SHARDS}", demand.least_shards()));
    }
    let compared = against::table(&fitted.model, &options.against).map_err(|error| format!("{error:#}"))?;
    let gateways = match (options.protocol, options.connections) {
        (Protocol::Quic, None) => None,
        (Protocol::Quic, Some(_)) => {
            return Err("--connections sizes gateways: add --protocol http or socket".to_owned());
        }
        _ if options.check => return Err("--check measures nodes without gateways: leave out --protocol".to_owned()),
        (protocol, count) => Some(Gateways::size(&sweep.gateways, &fitted, &demand, (protocol, count.unwrap_or(0)))?),
    };
    if let Some(gateways) = &gateways {
        gateways.add_to(&mut fitted.model);
    }
    let candidates = choose::candidates(&fitted, &demand);
    Ok(Plan { fitted, demand, candidates, gateways, compared })
}

#[cfg(test)]
mod tests;
