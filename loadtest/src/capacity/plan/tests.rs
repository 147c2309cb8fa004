//! Plans from made-up measurements. In the simplest, three nodes with six shards and one down hold 10,000 operations/s.

use clap::Parser;
use proptest::prelude::*;
use serde_json::json;

use super::{choose::Verdict, *};
use crate::{
    capacity::{measurement::LowerBound, setup::Setup},
    monitor::usage::Thread,
    report::{Report, files::Saved, fixture::sample, merge::merge},
};

const THREE: Shape = Shape { nodes: 3, down: 1, shards: 6, zones: 3 };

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
    measured.lower_bound = None;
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
    assert!(plans.iter().all(|plan| plan.names_a_cluster() && plan.estimate.low <= plan.estimate.high));
    assert_eq!(plan(1e6, |_| {}).verdict, Verdict::Lacks("capacity"));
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
    assert_eq!(small.verdict, Verdict::Lacks("memory"));
}

/// A ramp that has held the rate of `best`, and has ended for this reason.
fn ramp(mut best: Report, setup: Setup, limit: &str) -> Measurement {
    best.env.cores = 64;
    let rate = best.workload.rate;
    let step = json!({"rate_ops_per_s": rate, "met": true, "why": [], "generator": null, "report": best});
    let ramp = json!({"schema": 1, "slo": "p99<10ms", "precision_percent": 5, "steps": [step], "found_ops_per_s": rate,
        "limit": limit, "setup": setup});
    let saved = Saved { reports: vec![best], ramp: Some(serde_json::from_value(ramp).unwrap()), gateways: Vec::new() };
    Measurement::of(saved, &Question::default()).unwrap()
}

fn on(shape: Shape) -> Setup {
    Setup { shape: Some(shape), cores_per_node: Some(8.0), ..Setup::default() }
}

/// The plan for a command line, and its text.
fn command(measured: &Measurement, arguments: &str) -> (Plan, String) {
    #[derive(Parser)]
    struct Wrapped {
        #[command(flatten)]
        options: PlanArgs,
    }
    let arguments = ["plan", "--ramp=file"].into_iter().chain(arguments.split_whitespace());
    let demand = Wrapped::parse_from(arguments).options.demand(measured);
    let plan = Plan::smallest(measured, &demand).unwrap();
    let text = text::write(&plan, measured, &demand);
    (plan, text)
}

const FLEET: &str = "--rate 100K --connections 10000 --values 10000";

/// A generator's part of that load.
fn part_of_fleet(rate: f64, connections: u32) -> Report {
    let mut report = run(rate, 5.0);
    (report.workload.connections, report.workload.sessions) = (connections, connections);
    (report.workload.values, report.workload.value_bytes, report.env.cores) = (10_000, 10_000, 64);
    report.histograms.insert("all".to_owned(), [(5_000, 5 * rate as u64)].into_iter().collect());
    report
}

#[test]
fn a_ramp_that_the_generator_limited_denies_nothing_and_names_the_way_out() {
    let measured = ramp(run(120e3, 5.0), on(THREE), "generator");
    for limit in ["", "--nodes-max 100"] {
        let (plan, text) = command(&measured, &format!("{FLEET} {limit}"));
        assert_eq!((plan.verdict, plan.shape), (Verdict::Unmeasured, THREE), "{text}");
        let parts =
            ["lower bound", "generator was the limit", "$(seq 4)", "--connections 2500", "--rate 35715", " merge "];
        assert!(parts.iter().all(|part| text.contains(part)) && !text.contains("No cluster"), "{text}");
    }
    let (plan, text) = command(&ramp(part_of_fleet(120e3, 10_000), on(THREE), "generator"), FLEET);
    assert_eq!((plan.verdict, plan.shape, plan.routers), (Verdict::WithoutReserve, THREE, 0), "{text}");
    assert_eq!(command(&measured, "--rate 125K --zones 0").0.verdict, Verdict::AtMost);
}

#[test]
fn merged_reports_describe_the_nodes_and_not_the_generators() {
    let mut parts = vec![part_of_fleet(35_715.0, 2_500); 4];
    let planned = |parts: &[Report]| command(&ask(vec![merge(parts)], &Question::default()).unwrap(), FLEET);
    let (_, text) = planned(&parts);
    assert!(text.contains("0 down as far as the file shows") && !text.contains("cpu:"), "{text}");
    parts[2].setup = on(THREE);
    let (plan, text) = planned(&parts);
    assert_eq!((plan.verdict, plan.shape, plan.cores, plan.routers), (Verdict::Holds, THREE, Some(8.0), 0), "{text}");
    assert!(text.contains(", 1 down;") && !text.contains("extrapolated"), "{text}");
}

#[test]
fn the_objective_of_the_question_decides_whether_the_limit_was_reached() {
    let runs = || vec![run(5e3, 4.0), run(10e3, 9.0)];
    let bound = |p99_ms| ask(runs(), &Question { p99_ms, ..Question::default() }).unwrap().lower_bound;
    assert_eq!((bound(None), bound(Some(5.0))), (Some(LowerBound::NotTried), None));
    let relaxed = Report { slo: Some("p99<50ms".to_owned()), ..run(5e3, 30.0) };
    assert_eq!(ask(vec![relaxed], &Question::default()).unwrap().high, 5e3);
}

#[test]
fn the_measured_shards_stay_unless_the_plan_marks_the_change() {
    let measured = ramp(run(100e3, 5.0), on(Shape { shards: 16, ..THREE }), "objective");
    let (plan, text) = command(&measured, "--rate 50K");
    assert!(plan.shape.shards == 16 && !text.contains("extrapolated"), "{text}");
    let (plan, text) = command(&measured, "--rate 10K --values 100000");
    let change = format!("{} shards, not 16", plan.shape.shards);
    assert!(text.lines().any(|line| line.contains("extrapolated") && line.contains(&change)), "{text}");
}

proptest! {
    #[test]
    fn a_load_that_a_ramp_has_held_needs_at_most_twice_its_cluster(
        (nodes, down, zones) in (3..=10_u32, 0..=1_u32, prop::sample::select(vec![0, 3, 3, 4_u32])),
        shards in prop::sample::select(vec![1, 3, 4, 6, 7, 12, 16, 64_u32]),
        (found, share) in (100.0..500e3_f64, prop::sample::select(vec![0.7, 0.85, 1.0_f64])),
        (reads, connections, values) in (0..=10_u32, 1..=10_000_u32, 0..=4_000_u32),
        (routers, protocol) in (0..=3_u32, prop::sample::select(vec!["quic", "http", "socket"])),
        limit in prop::sample::select(vec!["objective", "generator", "most"]),
    ) {
        let mut best = part_of_fleet(found, connections);
        (best.workload.reads, best.workload.values) = (f64::from(10 * reads), values);
        best.env.protocol = protocol.to_owned();
        let shape = Shape { nodes, down, shards, zones: zones.min(nodes) };
        let measured = ramp(best, Setup { routers, ..on(shape) }, limit);
        let load = format!("--rate {:.0} --reads {} --connections {connections} --values {values}", share * found, 10 * reads);
        let (plan, text) = command(&measured, &load);
        prop_assert!(plan.names_a_cluster() && plan.shape.nodes <= 2 * nodes, "{}", text);
        prop_assert!(plan.shape.nodes + plan.routers <= 2 * (nodes + routers) + u32::from(routers == 1), "{}", text);
        prop_assert!(plan.estimate.held + 1.0 >= share * found, "{}", text);
    }
}
