//! `sweep --gateways`: measures the cost of an operation that comes through a gateway.
//!
//! `wardlock dev` runs its gateway in a process apart from the nodes, like a router, so the two costs can be told
//! apart. The loads are closed loops: a busy gateway shows the lowest cost, which decides how much it can carry.

use anyhow::{Context, bail, ensure};

use super::{SweepArgs, grid::Shape};
use crate::{
    bench::{Bench, run::RunArgs},
    capacity::{reference::Reference, sweep_file::GatewayCell},
    cluster::Cluster,
    drivers::{ConnectionCount, Protocol},
    report::ThreadCpu,
};

/// The number of clients that share a socket.
const CLIENTS_PER_SOCKET: u32 = 100;

/// A load through the gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayLoad {
    pub(super) protocol: Protocol,
    /// The percentage of reads.
    pub(super) reads: f64,
}

/// Returns the loads with these percentages of reads that are not among `measured`.
pub(super) fn missing(reads: &[f64], measured: &[GatewayCell]) -> Vec<GatewayLoad> {
    let all = [Protocol::Http, Protocol::Socket].into_iter();
    let all = all.flat_map(|protocol| reads.iter().map(move |reads| GatewayLoad { protocol, reads: *reads }));
    all.filter(|load| !measured.iter().any(|cell| (cell.protocol, cell.reads) == (load.protocol, load.reads))).collect()
}

/// Measures one load, with the most clients of the sweep.
pub(super) async fn measure(
    options: &SweepArgs,
    (cluster, Shape { nodes, shards }): (&mut Cluster, Shape),
    reference: &mut Reference,
    GatewayLoad { protocol, reads }: GatewayLoad,
) -> anyhow::Result<GatewayCell> {
    let clients = options.clients.iter().copied().max().unwrap_or(1);
    let mut load = RunArgs { closed_loop: true, rate: None, clients: Some(clients), ..options.load.clone() };
    load.target_args.protocol = protocol;
    load.target_args.connections = Some(match protocol {
        Protocol::Socket => ConnectionCount::Shared(clients.div_ceil(CLIENTS_PER_SOCKET)),
        _ => ConnectionCount::PerClient,
    });
    cluster.set_target(&mut load.target_args);
    let bench = Bench::connect(&load).await?;
    let report = bench.measure(None, clients, reads, load.duration).await;
    bench.close().await;
    let report = report?;
    if let Some(failed) = cluster.failed_process() {
        bail!("{failed}");
    }
    ensure!(report.safety_violations == 0, "guarantees were broken: {}", report.safety_examples.join("; "));
    ensure!(report.errors == 0, "operations through the gateway failed: {:?}", report.errors_by_kind);
    let node_pids: Vec<u32> = (1..=nodes).filter_map(|node| cluster.pid(node)).collect();
    let (of_nodes, of_gateway): (Vec<_>, Vec<_>) =
        report.server_threads.iter().partition(|thread| node_pids.contains(&thread.process));
    let sum = |threads: &[&ThreadCpu]| threads.iter().map(|thread| thread.cpu_us_per_op).sum::<f64>();
    let busiest = of_gateway.first().context("the gateway's CPU time is unknown; try a longer --duration")?;
    Ok(GatewayCell {
        protocol,
        nodes,
        shards,
        clients,
        reads,
        throughput_ops_per_s: report.throughput_ops_per_s,
        nodes_us: sum(&of_nodes),
        gateway_us: sum(&of_gateway),
        busiest_thread_us: busiest.cpu_us_per_op,
        reference_us: reference.since_last().await?,
    })
}
