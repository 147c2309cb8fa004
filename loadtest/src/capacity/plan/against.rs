//! `plan --against`: compares the model with runs on other clusters than those of the sweep.
//!
//! Nodes that share a machine gain no throughput from their number. The CPU time of the busiest node still shows what
//! they would gain with a machine each.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Context, ensure};

use super::model::{Load, Model, REPLICAS};
use crate::report::{Report, files};

/// Returns a table with a row for each run in the files, or an empty string without files.
pub(super) fn table(model: &Model, paths: &[PathBuf]) -> anyhow::Result<String> {
    if paths.is_empty() {
        return Ok(String::new());
    }
    let mut text = "\nCPU time of the busiest node, in µs per operation of the cluster\n".to_owned();
    text += "  nodes  shards  clients  measured     model    error\n";
    for path in paths {
        for report in files::reports(path)? {
            text += &row(model, &report).with_context(|| path.display().to_string())?;
        }
    }
    Ok(text)
}

pub(super) fn row(model: &Model, report: &Report) -> anyhow::Result<String> {
    let (nodes, shards, clients) = (report.env.nodes, report.env.shards, report.workload.clients);
    ensure!(
        report.workload.rate.is_none() && report.env.protocol == "quic",
        "--against needs a run with --closed-loop and --protocol quic"
    );
    let mut by_node = BTreeMap::<u32, f64>::new();
    for thread in &report.server_threads {
        *by_node.entry(thread.process).or_default() += thread.cpu_us_per_op;
    }
    ensure!(
        by_node.len() >= nodes.min(shards).max(1) as usize,
        "the run lacks the CPU time of each node: start them on the generator's machine, with `wardlock dev --processes`"
    );
    let measured = by_node.into_values().fold(0.0, f64::max);
    let predicted = model.busiest_us(&Load {
        nodes: f64::from(nodes),
        replicas: REPLICAS.min(f64::from(nodes)),
        shards: f64::from(shards),
        reads: report.workload.reads / 100.0,
        in_flight: f64::from(clients),
    });
    let error = 100.0 * (predicted / measured - 1.0);
    Ok(format!("{nodes:>7}{shards:>8}{clients:>9}{measured:>10.2}{predicted:>10.2}{error:>+7.0} %\n"))
}
