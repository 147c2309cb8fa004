//! Plans from a made-up measurement: three nodes with six shards and one down hold 10,000 operations/s.

use super::*;
use crate::{
    monitor::usage::Thread,
    report::{Report, files::Saved, fixture::sample},
};

fn run(rate: f64, p99_ms: f64) -> Report {
    let mut report = sample(rate, p99_ms);
    (report.env.nodes, report.env.shards, report.env.protocol) = (3, 6, "socket".to_owned());
    (report.workload.rate, report.workload.reads, report.workload.connections) = (Some(rate), 80.0, 10);
    report
}

fn ask(reports: Vec<Report>, question: &Question) -> anyhow::Result<Measurement> {
    Measurement::of(Saved { reports, ..Saved::default() }, question)
}

fn plan(rate: f64, change: impl FnOnce(&mut Demand)) -> Plan {
    let mut measured = ask(vec![run(10e3, 9.0)], &Question::default()).unwrap();
    (measured.shape.down, measured.setup.cores_per_node, measured.usage.node_cores) = (1, Some(2.0), Some(1.8));
    measured.usage.node_thread = Some(Thread { name: String::new(), running: 0.5, waiting: 0.2 });
    let wanted = Wanted { shape: Shape { down: 1, ..Shape::default() }, ..Wanted::default() };
    let mut demand = Demand { rate, wanted, sessions: 1_000, memory: None, nodes_max: 30 };
    change(&mut demand);
    Plan::smallest(&measured, &demand).unwrap()
}

#[test]
fn the_highest_open_loop_within_the_objective_counts() {
    let runs = || vec![run(5e3, 4.0), run(10e3, 9.0), run(20e3, 15.0)];
    let high = |question| ask(runs(), &question).map(|measured| measured.high).map_err(|error| error.to_string());
    assert_eq!(high(Question::default()), Ok(10e3));
    assert_eq!(high(Question { p99_ms: Some(20.0), ..Question::default() }), Ok(20e3));
    assert_eq!(high(Question { delay_ms: 4.0, ..Question::default() }), Ok(5e3));
    assert!(high(Question { delay_ms: 7.0, ..Question::default() }).unwrap_err().contains("no run met"));
    assert!(
        high(Question { protocol: Some(Protocol::Http), ..Question::default() }).unwrap_err().contains("over socket")
    );
    let mut closed = run(10e3, 9.0);
    closed.workload.rate = None;
    assert_eq!(ask(vec![closed], &Question::default()).unwrap().low, 3_500.0);
}

#[test]
fn the_measured_cluster_needs_no_extrapolation_and_more_load_never_needs_fewer_nodes() {
    let same = plan(7e3, |_| {});
    assert_eq!((same.shape.nodes, same.estimate.low, same.estimate.high), (3, 7e3, 10e3));
    let plans = Vec::from_iter((7..30).map(|thousands| plan(f64::from(thousands) * 1e3, |_| {})));
    assert!(plans.is_sorted_by_key(|plan| plan.shape.nodes));
    assert!(plans.iter().all(|plan| plan.shortage.is_none() && plan.estimate.low <= plan.estimate.high));
    assert_eq!(plan(1e6, |_| {}).shortage, Some("capacity"));
}

#[test]
fn zones_cores_and_connections_change_the_plan() {
    let nodes = |change: fn(&mut Demand)| plan(11e3, change).shape.nodes;
    assert_eq!(nodes(|_| {}), 6);
    assert!(nodes(|demand| demand.wanted.shape.zones = 3) > 6);
    assert!(nodes(|demand| demand.wanted.cores = Some(64.0)) < 6);
    assert!(nodes(|demand| demand.wanted.cores = Some(1.0)) > 9);
    assert!(nodes(|demand| demand.wanted.connections = Some(10_000)) > 6);
    // A router with 512 MiB lets 9,728 connections stay, and a plan uses 80 % of them.
    assert_eq!(plan(100.0, |demand| demand.wanted.connections = Some(40_000)).routers, 6 + 1);
}

#[test]
fn the_state_must_fit_the_budget_and_not_just_the_memory() {
    let size = StateSize { values: 10_000, value_size: 10_000, held_locks: 0 };
    assert_eq!(plan(100.0, |demand| demand.wanted.size = size).memory, 1_280 << 20);
    let small =
        plan(100.0, |demand| (demand.wanted.size, demand.memory, demand.nodes_max) = (size, Some(512_000_000), 9));
    assert_eq!(small.shortage, Some("memory"));
}
