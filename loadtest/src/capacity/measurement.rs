//! Picks from a saved file the highest rate that a cluster has held within an objective.

use std::{cmp::Ordering, fmt, path::Path};

use anyhow::{Context, bail, ensure};
use wardlock_placement::limits::{NODES, SHARDS};

use super::{
    layout::Shape,
    ramp::{Limit, Ramp, SOAK_SHARE, judge::judge},
    setup::Setup,
};
use crate::{
    drivers::Protocol,
    monitor::usage::{Part, Usage},
    report::{
        Report,
        files::{self, Saved},
        slo::Slo,
    },
};

/// The objective of a file that names none.
const DEFAULT_SLO: &str = "p99<10ms,errors<0.1%";

/// The objective and the load by which a run is chosen. A field that is `None` keeps the file's own setting.
#[derive(Default)]
pub(super) struct Question {
    pub(super) p99_ms: Option<f64>,
    /// The part of the objective that further delays take.
    pub(super) delay_ms: f64,
    pub(super) reads: Option<f64>,
    pub(super) protocol: Option<Protocol>,
}

/// A rate that a cluster has held.
pub(super) struct Measurement {
    pub(super) slo: Slo,
    pub(super) report: Report,
    pub(super) protocol: Protocol,
    pub(super) shape: Shape,
    pub(super) setup: Setup,
    pub(super) usage: Usage,
    /// The rate to count on, and the highest one.
    pub(super) low: f64,
    pub(super) high: f64,
    /// The highest rate that needs no reserve to be believed: `high`, unless a soak has failed or the loop was closed.
    pub(super) held: f64,
    /// How `low` follows from `high`.
    pub(super) why: &'static str,
    /// Whether a disk or the network was the limit, which no further core removes.
    pub(super) is_limited_by_delay: bool,
    pub(super) lower_bound: Option<LowerBound>,
}

/// The reason why a measurement has not reached the cluster's own limit.
#[derive(Debug, PartialEq)]
pub(super) enum LowerBound {
    /// With the evidence.
    Generator(String),
    NotTried,
}

impl LowerBound {
    /// `failure` is the run with the lowest rate above that of `best` that has missed the objective.
    fn of(best: &Report, failure: Option<&Report>, slo: &Slo, ramp: Option<&Ramp>) -> Option<LowerBound> {
        let ramp = ramp.filter(|ramp| ramp.found_ops_per_s == best.workload.rate);
        match (ramp.map(|ramp| ramp.limit), failure) {
            (Some(Limit::Generator), _) => {
                let why = ramp.and_then(|ramp| Some(ramp.bottleneck.as_ref()?.why.clone()));
                Some(LowerBound::Generator(why.unwrap_or_else(|| "it could not send more".to_owned())))
            }
            (Some(Limit::Most | Limit::Stopped), _) => Some(LowerBound::NotTried),
            (Some(Limit::Objective), None) => None,
            (_, Some(failure)) => judge(slo, failure).generator.map(LowerBound::Generator),
            (None, None) => {
                let limited = best.generator.limited.clone().map(LowerBound::Generator);
                // A closed loop takes all that the cluster gives.
                limited.or(best.workload.rate.map(|_| LowerBound::NotTried))
            }
        }
    }
}

impl fmt::Display for LowerBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LowerBound::Generator(why) => write!(f, "the load generator was the limit: {why}"),
            LowerBound::NotTried => f.write_str("no higher rate was tried"),
        }
    }
}

impl Measurement {
    pub(super) fn read(path: &Path, question: &Question) -> anyhow::Result<Measurement> {
        Measurement::of(files::read(path)?, question).with_context(|| path.display().to_string())
    }

    pub(super) fn of(Saved { reports, ramp, gateways }: Saved, question: &Question) -> anyhow::Result<Measurement> {
        let of_file = ramp.as_ref().map(|ramp| &ramp.slo).or(reports.iter().find_map(|report| report.slo.as_ref()));
        let of_file = of_file.map_or(DEFAULT_SLO, String::as_str).to_owned();
        let slo = question.p99_ms.map_or(of_file, |ms| format!("p99<{ms}ms,errors<0.1%"));
        let slo: Slo = slo.parse().map_err(anyhow::Error::msg)?;
        let left = slo.less(question.delay_ms);
        let holds = |report: &Report| judge(&left, report).met && report.safety_violations == 0;
        let distance = |reads: f64| question.reads.map_or(0.0, |asked| (reads - asked).abs());
        let rank = |it: &Report| (-distance(it.workload.reads), it.workload.rate.is_some(), it.throughput_ops_per_s);
        let held = reports.iter().enumerate().filter(|(_, report)| holds(report) && report.throughput_ops_per_s > 0.0);
        let Some((index, report)) = held.max_by(|a, b| rank(a.1).partial_cmp(&rank(b.1)).unwrap_or(Ordering::Equal))
        else {
            let delays = if question.delay_ms > 0.0 {
                format!(" with {} ms of further delays", question.delay_ms)
            } else {
                String::new()
            };
            bail!("no run met {slo}{delays}, so there is nothing to scale: measure at a lower rate, or use `ramp`");
        };
        let is_above = |other: &&Report| report.workload.rate.is_some() && other.workload.rate > report.workload.rate;
        let above = reports.iter().rev().filter(is_above);
        let failure = above.min_by(|a, b| a.workload.rate.partial_cmp(&b.workload.rate).unwrap_or(Ordering::Equal));
        let lower_bound = LowerBound::of(report, failure, &left, ramp.as_ref());
        let mut report = report.clone();
        let mut setup = ramp.as_ref().map_or(report.setup, |ramp| ramp.setup);
        // The report names the generator's cores. They are the nodes' only if it has found the servers on its machine.
        setup.cores_per_node = setup.cores_per_node.or(report.server_cpu_cores.map(|_| report.env.cores.into()));
        let mut high = report.workload.rate.unwrap_or(report.throughput_ops_per_s);
        let measured: Protocol =
            serde_json::from_value(report.env.protocol.clone().into()).context("it is not of Wardlock")?;
        let protocol = question.protocol.unwrap_or(measured);
        if protocol != measured {
            let through = gateways.iter().filter(|cell| cell.protocol == protocol);
            let Some(cell) = through.min_by(|a, b| distance(a.reads).total_cmp(&distance(b.reads))) else {
                bail!("it was measured over {}: run `ramp` with the --protocol of your clients", report.env.protocol);
            };
            high = high.min(cell.throughput_ops_per_s);
            report.workload.connections =
                if protocol == Protocol::Http { cell.clients } else { cell.clients.div_ceil(100) };
            setup.routers = 1;
        }
        let soak = ramp.as_ref().and_then(|ramp| ramp.soak.as_ref());
        let (share, why) = match soak {
            _ if report.workload.rate.is_none() => {
                (SOAK_SHARE / 2.0, "35 % of a closed loop, which hides stalls; use `ramp`")
            }
            Some(soak) if soak.rate_ops_per_s <= high && !holds(&soak.report) => {
                (SOAK_SHARE / 2.0, "35 % of the highest rate, because the soak at 70 % missed the objective")
            }
            _ => (SOAK_SHARE, "70 % of the highest rate, and that rate"),
        };
        let (nodes, shards) = (report.env.nodes, report.env.shards);
        let shape = setup.shape.unwrap_or(Shape { nodes, shards, ..Shape::default() });
        ensure!(
            (1..=NODES).contains(&(shape.nodes as usize)) && (1..=SHARDS).contains(&(shape.shards as usize)),
            "no cluster has {shape}"
        );
        let part = ramp.as_ref().and_then(|ramp| Some(ramp.bottleneck.as_ref()?.part));
        Ok(Measurement {
            shape,
            usage: ramp.as_ref().and_then(|ramp| Some(ramp.steps.get(index)?.usage.clone())).unwrap_or_default(),
            is_limited_by_delay: matches!(part, Some(Part::Disk | Part::Network)),
            lower_bound,
            low: share * high,
            held: if share < SOAK_SHARE { share * high } else { high },
            slo,
            report,
            protocol,
            setup,
            high,
            why,
        })
    }
}
