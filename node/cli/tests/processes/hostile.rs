//! Bad input at the ports of a live cluster: floods, unfinished handshakes, slow requests, oversized requests and
//! invalid frames, from clients with and without a certificate. No process crashes, memory stays under a limit, and the
//! cluster serves two well-behaved clients all the time: one over QUIC, one over HTTP with a connection for each request.
//!
//! # The benchmark
//! A benchmark, which `.ci/night` runs, also compares the clients' latencies. Quiet phases alternate with each kind of
//! attack, up to [`ROUNDS`] times. The cluster passes an attack if in one of its phases the clients' 99th percentile is at
//! most three times the quiet one. A percentile below [`ENOUGH`] counts as [`ENOUGH`], because attackers, nodes and clients
//! share a machine, and one scheduler slice is longer than a quiet request.

mod attacks;
mod bystanders;
mod frames;

use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use crate::support::{Dev, TIMEOUT, all_places, half_of_the_places, runs};
use bystanders::{Bystanders, Seen};
use serde_json::json;
use wardlock_client::Client;

/// The minimum length of a phase.
const PHASE: Duration = Duration::from_millis(2_500);
/// The most rounds of an attack that disturbs other clients. Noise from the machine does not recur in each round.
const ROUNDS: usize = 8;
/// A lower percentile counts as this value. A flooding connection gets fair turns of its node, and in an unoptimized
/// build on a slow CPU those add up to about twice as much.
const ENOUGH: Duration = Duration::from_millis(100);
/// The limit on the peak memory of a node or the gateway. Each needs about 60 MiB when idle, and its queues hold much
/// less than this test sends.
const RSS_MIB: u64 = 384;

/// The peak resident memory of a process.
fn peak_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
}

/// Checks that every process runs, has not panicked, and has stayed under the memory limit.
fn check(dev: &mut Dev, dir: &Path, what: &str) {
    for (node, (pid, _)) in &dev.nodes {
        assert!(runs(*pid), "{what}: node {node} has ended");
        let log = std::fs::read_to_string(dir.join(format!("node-{node}.log"))).unwrap();
        assert!(!log.contains("panicked"), "{what}: node {node} panicked:\n{log}");
        let peak = peak_mib(*pid);
        assert!(peak <= RSS_MIB, "{what}: node {node} had {peak} MiB in memory");
    }
    assert!(!dev.wait_for("panicked", Duration::from_millis(10)), "{what}: {:?}", dev.said);
    let gateway = dev.child.id();
    assert!(runs(gateway), "{what}: the gateway has ended");
    let peak = peak_mib(gateway);
    assert!(peak <= RSS_MIB, "{what}: the gateway had {peak} MiB in memory");
    let all: Vec<u64> = dev.nodes.values().map(|(pid, _)| peak_mib(*pid)).collect();
    println!("after {what}: the nodes had at most {all:?} MiB, the gateway {peak}");
}

#[test]
#[ignore = "slow: .ci/night runs it"]
fn bad_input_stops_no_node_and_no_other_client() {
    let _places = half_of_the_places();
    attack_cluster(|_, attack| drop(attack()));
}

#[test]
#[ignore = "a benchmark, which needs an idle machine"]
fn bad_input_does_not_slow_other_clients_down() {
    let _places = all_places();
    attack_cluster(|bystanders, attack| {
        let passes = |round: usize| {
            let quiet = bystanders.phase("quiet", PHASE);
            let during = attack();
            println!("round {round}: {during}, quiet {quiet}");
            during.worse_than(&quiet, ENOUGH).inspect(|worse| println!("{worse}")).is_none()
        };
        assert!((0..ROUNDS).any(passes), "the clients were slower in each round");
    });
}

/// Calls `run` for each kind of attack, with a function that runs one phase of it and checks the cluster.
fn attack_cluster(run: impl Fn(&Bystanders, &mut dyn FnMut() -> Seen)) {
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(dir.path(), &["--processes", "--shards", "4"]);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let certs = dir.path().join("certs");
    let client = runtime.block_on(dev.client(&certs));
    let bystanders = Bystanders::start(&runtime, client.clone(), dev.port);

    let flood = attacks::Flood::prepare(&runtime, &dev.seeds());
    type Attack<'a> = (&'static str, Box<dyn Fn(&AtomicBool) -> u64 + Sync + 'a>);
    let (port, seeds) = (dev.port, dev.seeds());
    let places = runtime.block_on(frames::places(&dev, &client));
    let contents = frames::contents(&places);
    let all: [Attack<'_>; 3] = [
        ("floods and half-open handshakes", Box::new(|stop| flood.run(stop))),
        ("slow, idle and oversized HTTP", Box::new(|stop| attacks::http(port, stop))),
        ("bad frames", Box::new(|stop| frames::attack(&runtime, &certs, (&places, &contents), stop))),
    ];
    for (what, attack) in &all {
        run(&bystanders, &mut || {
            let stop = AtomicBool::new(false);
            let (during, made) = std::thread::scope(|scope| {
                let attacking = scope.spawn(|| attack(&stop));
                let during = bystanders.phase(what, PHASE);
                stop.store(true, Ordering::Relaxed);
                (during, attacking.join().unwrap())
            });
            println!("{what}: {made} attacks");
            assert!(during.failures.is_empty(), "{:?}", during.failures);
            check(&mut dev, dir.path(), what);
            during
        });
    }
    // The cluster serves new clients while handshakes hang.
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let attacking = scope.spawn(|| flood.run(&stop));
        let connecting = Client::builder().cluster("dev").certs(&certs).timeout(TIMEOUT).connect(&seeds);
        let anew = runtime.block_on(connecting).map(drop);
        stop.store(true, Ordering::Relaxed);
        attacking.join().unwrap();
        anew.expect("a new client connects");
    });
    bystanders.stop();

    // Every shard still works.
    let session = dev.open("after", 600.0);
    for n in 0..16 {
        let granted = dev.post(&format!("/locks/after/{n}/acquire"), &json!({"sessionId": session}));
        assert_eq!(granted.status, 200, "{granted:?}");
    }
    check(&mut dev, dir.path(), "all");
    assert!(dev.stop().success());
}
