//! Picks from a saved file the highest rate that a cluster has held within an objective.

use std::{cmp::Ordering, path::Path};

use anyhow::{Context, bail, ensure};
use wardlock_placement::limits::{NODES, SHARDS};

use super::{
    layout::Shape,
    ramp::{Limit, SOAK_SHARE, Setup, judge::judge},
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
    /// How `low` follows from `high`.
    pub(super) why: &'static str,
    /// Whether a disk or the network was the limit, which no further core removes.
    pub(super) is_limited_by_delay: bool,
    /// Whether the cluster's own limit was not reached.
    pub(super) is_lower_bound: bool,
}

impl Measurement {
    pub(super) fn read(path: &Path, question: &Question) -> anyhow::Result<Measurement> {
        Measurement::of(files::read(path)?, question).with_context(|| path.display().to_string())
    }

    pub(super) fn of(Saved { reports, ramp, gateways }: Saved, question: &Question) -> anyhow::Result<Measurement> {
        let of_file = ramp.as_ref().map_or(DEFAULT_SLO, |ramp| &ramp.slo).to_owned();
        let slo = question.p99_ms.map_or(of_file, |ms| format!("p99<{ms}ms,errors<0.1%"));
        let slo: Slo = slo.parse().map_err(anyhow::Error::msg)?;
        let holds = |report: &Report| judge(&slo.less(question.delay_ms), report).met && report.safety_violations == 0;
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
            bail!("no run met {slo}{delays}, so there is nothing to scale; `ramp` shows what limits the cluster");
        };
        let mut report = report.clone();
        let mut setup = ramp.as_ref().map(|ramp| ramp.setup).unwrap_or_default();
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
            is_lower_bound: ramp.is_none_or(|ramp| ramp.limit != Limit::Objective),
            low: share * high,
            slo,
            report,
            protocol,
            setup,
            high,
            why,
        })
    }
}
