use std::path::PathBuf;

use super::{
    model::{Load, Model, REPLICAS},
    *,
};
use crate::{
    capacity::sweep_file::{Cell, GatewayCell},
    report::{
        ThreadCpu,
        fixture::{Case, report},
    },
};

/// A system with known costs.
const TRUTH: Model = Model {
    server: [1.1, 0.9, 150.0, 110.0, 1.5],
    generator: [1.2, 4.0, 0.0, 0.0, 0.0],
    mean: [0.6, 1.3, 0.0, 0.0, 0.0],
    p99: [2.0, 2.4, 0.0, 0.0, 0.0],
};

/// Makes a cell as the known system would measure it, with this relative noise, on a machine of this speed.
fn cell(shards: u32, clients: u32, reads: f64, noise: f64, speed: f64) -> Cell {
    let load = Load {
        nodes: 3.0,
        replicas: REPLICAS,
        shards: f64::from(shards),
        reads: reads / 100.0,
        in_flight: f64::from(clients),
    };
    let (throughput, p99) = TRUTH.closed_loop(&load, 2.0 * speed);
    let mut report =
        report(&Case { shards, clients, reads, seconds: 1, throughput: throughput * (1.0 + noise), ..Case::default() });
    report.server_cpu_us_per_op = Some(TRUTH.server_us(&load) * (1.0 - noise) / speed);
    report.generator_cpu_us_per_op = Some(least_squares::dot(&TRUTH.generator, &load.generator_features()) / speed);
    report.latency_ms.all.mean = Some(1e3 * f64::from(clients) / throughput * (1.0 - noise));
    report.latency_ms.all.p99 = Some(p99 * (1.0 + noise));
    Cell { nodes: 3, shards, clients, reads, report, reference_us: Some(10.0 / speed) }
}

fn sweep(noise: f64, reads: &[f64]) -> Sweep {
    let mut cells = Vec::new();
    for shards in [4, 16, 64] {
        for clients in [16, 64, 256, 1000, 4000] {
            for reads in reads {
                let sign = if cells.len() % 2 == 0 { 1.0 } else { -1.0 };
                cells.push(cell(shards, clients, *reads, sign * noise, 1.0));
            }
        }
    }
    Sweep { cells, ..Sweep::new() }
}

fn options(load: f64, reads: f64, p99: f64) -> PlanArgs {
    PlanArgs {
        sweep: PathBuf::new(),
        load,
        reads,
        p99: Duration::from_secs_f64(p99 / 1e3),
        protocol: Protocol::Quic,
        connections: None,
        cores_per_node: 2.0,
        nodes_max: 15,
        memory_per_node: None,
        size: StateSize::default(),
        against: Vec::new(),
        check: false,
        local: Local::default(),
    }
}

/// The output, and whether a cluster was found.
fn plan(sweep: &Sweep, options: &PlanArgs) -> Result<(String, bool), String> {
    super::plan(sweep, options).map(|plan| (plan.text(), plan.chosen().is_some()))
}

#[test]
fn a_machine_that_slows_down_during_the_sweep_changes_no_cost() {
    let mut drifting = sweep(0.0, &[0.0, 80.0, 100.0]);
    for one in &mut drifting.cells {
        *one = cell(one.shards, one.clients, one.reads, 0.0, (16.0 / f64::from(one.shards)).powf(0.25));
    }
    let off = |sweep: &Sweep| {
        let found = sweep::fit(sweep).expect("fitted").model.server;
        found.iter().zip(TRUTH.server).map(|(found, truth)| (found / truth - 1.0).abs()).fold(0.0, f64::max)
    };
    assert!(off(&drifting) < 0.01, "{}", off(&drifting));
    drifting.cells.iter_mut().for_each(|cell| cell.reference_us = None);
    assert!(off(&drifting) > 0.1, "without the reference load the drift counts as cost");
}

#[test]
fn shards_and_capacity_grow_with_the_nodes_beyond_the_sweep() {
    let mut small = sweep(0.0, &[0.0, 80.0, 100.0]);
    small.cells.retain(|cell| cell.shards <= 16);
    let demand =
        Demand { load: 1e9, reads: 80.0, p99_ms: 10.0, cores_per_node: 2.0, nodes_max: 45, ..Demand::default() };
    let all = choose::candidates(&sweep::fit(&small).expect("fitted"), &demand);
    let [five, fifteen, most] = [5, 15, 45].map(|nodes| all[nodes - 3]);
    assert!(fifteen.most > 2.5 * five.most && most.most > 2.5 * fifteen.most, "{five:?} {fifteen:?} {most:?}");
    assert!(most.shards >= 44, "{most:?}");
}

#[test]
fn known_costs_are_recovered() {
    for (noise, within) in [(0.0, 0.01), (0.03, 0.25)] {
        let fitted = sweep::fit(&sweep(noise, &[0.0, 50.0, 80.0, 100.0])).expect("fitted");
        let pairs =
            [(fitted.model.server, TRUTH.server), (fitted.model.mean, TRUTH.mean), (fitted.model.p99, TRUTH.p99)];
        for (found, truth) in pairs.iter().flat_map(|(found, truth)| found.iter().zip(truth)) {
            assert!((found - truth).abs() <= within * truth, "{noise}: {found} is not {truth}: {:?}", fitted.model);
        }
        assert!(fitted.throughput_error.worst < 0.01 + 5.0 * noise, "{:?}", fitted.throughput_error);
        assert!(fitted.p99_error.median < 0.01 + 2.0 * noise, "{:?}", fitted.p99_error);
    }
}

#[test]
fn a_plan_has_nodes_shards_its_error_and_its_assumptions() {
    let (text, found) = plan(&sweep(0.02, &[0.0, 80.0, 100.0]), &options(100e3, 80.0, 20.0)).expect("planned");
    assert!(found, "{text}");
    for part in [
        "Buy 3 nodes with 2 cores each",
        "even if the model is off by its worst",
        "one node lost",
        "headroom",
        "error       on cells it had not seen",
        "It assumes that",
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
}

#[test]
fn more_load_needs_more_nodes_and_the_others_carry_it() {
    let fitted = sweep::fit(&sweep(0.01, &[0.0, 80.0, 100.0])).expect("fitted");
    let mut before = 0;
    for load in [50e3, 400e3, 1600e3, 4000e3] {
        let demand =
            Demand { load, reads: 80.0, p99_ms: 8.0, cores_per_node: 2.0, nodes_max: 200, ..Demand::default() };
        let chosen = *choose::candidates(&fitted, &demand).last().expect("one");
        assert!(chosen.suffices && chosen.nodes >= before, "{load}: {chosen:?}");
        let degraded = chosen.degraded.expect("carried");
        assert!(degraded.p99_ms <= 8.0 && chosen.most >= load, "promise 1 of choose: {chosen:?}");
        assert!(chosen.whole.expect("carried").p99_ms <= degraded.p99_ms, "the loss of a node makes no request faster");
        before = chosen.nodes;
    }
    assert!(before > 3, "4M operations/s do not fit three small nodes");
}

/// A sweep whose gateway takes 40 µs over HTTP and 8 µs over sockets, evenly on so many threads. Over HTTP the nodes
/// take 15 µs more than from the Rust client.
fn with_gateways(threads: f64) -> Sweep {
    let mut sweep = sweep(0.0, &[0.0, 80.0, 100.0]);
    let direct = sweep.cell(3, 4, 1000, 80.0).and_then(|cell| cell.report.server_cpu_us_per_op).expect("measured");
    let cell = |protocol, reads, gateway_us: f64, extra_us: f64| GatewayCell {
        protocol,
        nodes: 3,
        shards: 4,
        clients: 1000,
        reads,
        throughput_ops_per_s: 2e4,
        nodes_us: direct + extra_us,
        gateway_us,
        busiest_thread_us: gateway_us / threads,
        reference_us: Some(10.0),
    };
    let (http, socket) = (Protocol::Http, Protocol::Socket);
    sweep.gateways = vec![cell(http, 0.0, 90.0, 50.0), cell(http, 80.0, 40.0, 15.0), cell(socket, 80.0, 8.0, 0.0)];
    sweep
}

#[test]
fn gateways_are_sized_for_the_way_in_which_clients_connect() {
    let count = |threads, protocol, connections| {
        let options = PlanArgs { protocol, connections, ..options(90e3, 80.0, 20.0) };
        super::plan(&with_gateways(threads), &options).expect("planned").gateways.map(|gateways| gateways.count)
    };
    assert_eq!(count(1.0, Protocol::Quic, None), None);
    assert_eq!(count(1.0, Protocol::Http, None), Some(6), "20,000 operations/s each, and one may be lost");
    assert_eq!(count(2.0, Protocol::Http, None), Some(4));
    assert_eq!(count(8.0, Protocol::Http, None), Some(4), "a gateway has two cores");
    assert_eq!(count(1.0, Protocol::Socket, None), Some(2));
    assert_eq!(count(1.0, Protocol::Http, Some(390_000)), Some(11), "40,000 connections each");
}

#[test]
fn clients_with_a_connection_each_need_more_nodes() {
    let planned = |protocol, reads| {
        super::plan(&with_gateways(1.0), &PlanArgs { protocol, ..options(100e3, reads, 20.0) }).expect("planned")
    };
    let nodes = |protocol| planned(protocol, 80.0).chosen().expect("found").nodes;
    assert!(nodes(Protocol::Quic) == 3 && nodes(Protocol::Socket) == 3 && nodes(Protocol::Http) > 3);
    let text = planned(Protocol::Http, 75.0).text();
    for part in ["gateways (`wardlock router`)", "the nodes 15.0 µs more", "the gateway was measured at 80 % reads"] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
}

#[test]
fn a_plan_for_gateways_needs_their_measurement() {
    let (sweep, plain) = (sweep(0.0, &[80.0]), || options(1e5, 80.0, 10.0));
    for (options, reason) in [
        (PlanArgs { protocol: Protocol::Http, ..plain() }, "--gateways --resume"),
        (PlanArgs { protocol: Protocol::Http, check: true, ..plain() }, "leave out --protocol"),
        (PlanArgs { connections: Some(5), ..plain() }, "add --protocol"),
    ] {
        assert!(plan(&sweep, &options).is_err_and(|refusal| refusal.contains(reason)), "{reason}");
    }
}

#[test]
fn an_objective_that_cannot_be_met_is_explained() {
    let sweep = sweep(0.01, &[0.0, 80.0, 100.0]);
    let (text, found) = plan(&sweep, &options(1e3, 80.0, 1.0)).expect("planned");
    assert!(!found && text.contains("More nodes do not help"), "{text}");
    let (text, found) = plan(&sweep, &options(9e8, 80.0, 20.0)).expect("planned");
    assert!(!found && text.contains("raise --nodes-max"), "{text}");
}

#[test]
fn values_outside_the_measured_range_are_named() {
    let (text, _) = plan(&sweep(0.01, &[70.0, 80.0]), &options(3e6, 95.0, 20.0)).expect("planned");
    assert!(text.contains("This extrapolates"), "{text}");
    assert!(text.contains("reads, percent: 95 lies outside the measured 70 to 80"), "{text}");
    assert!(text.contains("load, operations/s: 3000000 lies outside"), "{text}");
}

#[test]
fn delays_add_to_the_latency_and_an_objective_below_them_is_refused() {
    let (sweep, mut options) = (sweep(0.01, &[70.0, 80.0]), options(9e3, 80.0, 1_000.0));
    let p99 = |options: &PlanArgs| super::plan(&sweep, options).unwrap().chosen().unwrap().whole.unwrap().p99_ms;
    let without = p99(&options);
    options.local.delays.round_trip = Some(Duration::from_millis(40));
    options.local.delays.fsync = Some(Duration::from_millis(2));
    assert!((p99(&options) - without - 82.0).abs() < 0.5);
    options.p99 = Duration::from_millis(80);
    let (text, is_found) = plan(&sweep, &options).unwrap();
    assert!(!is_found && text.contains("take 82.0 ms"), "{text}");
}

#[test]
fn the_headroom_of_a_plan_leaves_the_busiest_node_a_reserve() {
    let fitted = sweep::fit(&sweep(0.0, &[0.0, 80.0, 100.0])).expect("fitted");
    let demand = Demand { load: 1e3, reads: 0.0, p99_ms: 1e3, cores_per_node: 2.0, nodes_max: 3, ..Demand::default() };
    let most = choose::candidates(&fitted, &demand)[0].most;
    let suffices = |load| choose::candidates(&fitted, &Demand { load, ..demand })[0].suffices;
    assert!(suffices(0.99 * most) && !suffices(1.01 * most), "{most}");
}

#[test]
fn an_insufficient_sweep_is_refused() {
    let refused = |sweep: &Sweep, reads: f64| plan(sweep, &options(1e5, reads, 10.0)).expect_err("refused");
    let whole = sweep(0.0, &[80.0]);
    let few = Sweep { cells: whole.cells[..5].to_vec(), ..whole.clone() };
    assert!(refused(&few, 80.0).contains("5 usable cells are too few"), "promise 1");
    let flat = Sweep { cells: vec![whole.cells[3].clone(); 12], ..whole.clone() };
    assert!(refused(&flat, 80.0).contains("varies too little"), "promise 1");
    assert!(refused(&whole, 20.0).contains("all cells were measured at 80 % reads"), "promise 3");
    let mut mixed = whole.clone();
    mixed.cells[2].report.env.cpu = "another".to_owned();
    assert!(refused(&mixed, 80.0).contains("different machines"), "promise 1");
    let mut broken = whole.clone();
    broken.cells.iter_mut().take(9).for_each(|cell| cell.report.safety_violations = 1);
    let reason = refused(&broken, 80.0);
    assert!(reason.contains("6 usable cells") && reason.contains("9 with safety violations"), "{reason}");
    let mut blind = whole;
    blind.cells.iter_mut().for_each(|cell| cell.report.server_cpu_us_per_op = None);
    assert!(refused(&blind, 80.0).contains("without the servers’ CPU"));
}

#[test]
fn arguments_are_parsed_with_their_units() {
    assert_eq!((rate("100000"), rate("100K"), rate("1.5M")), (Ok(1e5), Ok(1e5), Ok(1.5e6)));
    assert_eq!((percent("80"), percent("80%")), (Ok(80.0), Ok(80.0)));
    for wrong in ["", "ten", "-1", "0", "1e99", "NaN"] {
        assert!(rate(wrong).is_err(), "{wrong}");
    }
    assert!(percent("101").is_err() && percent("x").is_err());
    assert!(cores("0.5") == Ok(0.5) && ["0", "NaN", "two"].into_iter().all(|wrong| cores(wrong).is_err()));
}

#[test]
fn a_large_state_needs_more_shards_memory_and_cpu() {
    let sweep = sweep(0.0, &[0.0, 80.0, 100.0]);
    let planned = |values, held_locks, memory_per_node| {
        let size = StateSize { values, value_size: 10_000, held_locks };
        super::plan(&sweep, &PlanArgs { size, memory_per_node, cores_per_node: 1.0, ..options(50e3, 80.0, 50.0) })
    };
    let chosen = |plan: Result<Plan, String>| *plan.expect("planned").chosen().expect("found");
    let (empty, locks) = (chosen(planned(0, 0, None)), chosen(planned(0, 2_000_000, None)));
    assert!(locks.nodes == empty.nodes && locks.most < 0.95 * empty.most, "{empty:?} {locks:?}");
    assert!(empty.shards < 20 && chosen(planned(100_000, 0, None)).shards >= 20, "a shard holds 64 MiB");
    assert!(chosen(planned(0, 2_000_000, Some(512))).nodes >= 6, "three copies take more than 2 GB");
    assert!(planned(0, 2_000_000, Some(100)).is_ok_and(|plan| plan.text().contains("raise --memory-per-node")));
    assert!(planned(u32::MAX, 0, None).is_err_and(|reason| reason.contains("a cluster has at most")));
}

#[test]
fn the_model_is_compared_with_the_busiest_node_of_a_larger_cluster() {
    let mut run = report(&Case { nodes: 9, shards: 9, clients: 9_000, reads: 80.0, seconds: 1, ..Case::default() });
    let mean = TRUTH.server_us(&Load { nodes: 9.0, replicas: 3.0, shards: 9.0, reads: 0.8, in_flight: 9e3 }) / 9.0;
    let thread = |process| ThreadCpu { process, name: String::new(), cpu_us_per_op: mean };
    // Node 4 has a second thread, and so twice the predicted cost.
    run.server_threads = (1..=9).chain([4]).map(thread).collect();
    let row = against::row(&TRUTH, &run).expect("compared");
    assert!(row.ends_with(" -50 %\n"), "{row}");
    run.server_threads.truncate(1);
    assert!(against::row(&TRUTH, &run).is_err_and(|error| error.to_string().contains("--processes")));
}
