//! Bad input at the ports of a live cluster: floods, unfinished handshakes, slow requests, oversized requests and
//! invalid frames, from clients with and without a certificate. No process crashes, memory stays under a limit, and the
//! cluster serves other clients as before.
//!
//! # Method
//! Two well-behaved clients work all the time, one over QUIC, one over HTTP with a connection for each request.
//! Quiet phases alternate with each kind of attack, up to [`ROUNDS`] times. The cluster passes an attack if in one of
//! its phases no request fails and the clients' 99th percentile is at most three times the quiet one. A percentile
//! below [`ENOUGH`] counts as [`ENOUGH`]. The reason is that attackers, nodes and clients share a machine that may be
//! busy, and one scheduler slice is longer than a quiet request.

mod attacks;
mod bystanders;
mod frames;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::support::{Dev, all_places, runs};
use bystanders::Bystanders;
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
fn bad_input_stops_no_node_and_no_other_client() {
    let _places = all_places();
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(dir.path(), &["--processes", "--shards", "4"]);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let certs = dir.path().join("certs");
    let client = runtime.block_on(Client::builder().cluster("dev").certs(&certs).connect(dev.seeds())).unwrap();
    let bystanders = Bystanders::start(&runtime, client.clone(), dev.port);
    bystanders.phase("warming up", PHASE);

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
    let mut passed = [false; 3];
    for round in 0..ROUNDS {
        if passed == [true; 3] {
            break;
        }
        let quiet = bystanders.phase("quiet", PHASE);
        if !quiet.failures.is_empty() {
            println!("round {round} says nothing, without any attack: {:?}", quiet.failures);
            assert!(round + 1 < ROUNDS, "{passed:?}");
            continue;
        }
        for (at, (what, attack)) in all.iter().enumerate() {
            if passed[at] {
                continue;
            }
            let stop = Arc::new(AtomicBool::new(false));
            let (during, made) = std::thread::scope(|scope| {
                let attacking = scope.spawn(|| attack(&stop));
                let during = bystanders.phase(what, PHASE);
                stop.store(true, Ordering::Relaxed);
                (during, attacking.join().unwrap())
            });
            let worse = during.worse_than(&quiet, ENOUGH);
            println!("round {round}, {what}: {made} attacks; {during}, quiet {quiet}");
            passed[at] |= during.failures.is_empty() && worse.is_none();
            assert!(round + 1 < ROUNDS || passed[at], "{what}: {worse:?}, failures: {:?}", during.failures);
            check(&mut dev, dir.path(), what);
        }
    }
    // The cluster serves new clients while handshakes hang.
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let attacking = scope.spawn(|| flood.run(&stop));
        let anew = async {
            let connecting = Client::builder().cluster("dev").certs(&certs).connect(&seeds);
            tokio::time::timeout(Duration::from_secs(10), connecting).await.map(|connected| connected.map(drop))
        };
        let anew = runtime.block_on(anew);
        stop.store(true, Ordering::Relaxed);
        attacking.join().unwrap();
        anew.expect("in time").expect("a new client connects");
    });
    bystanders.stop();

    // Every shard still works.
    let session = dev.open("after", 60.0);
    for n in 0..16 {
        let granted = dev.post(&format!("/locks/after/{n}/acquire"), &json!({"sessionId": session}));
        assert_eq!(granted.status, 200, "{granted:?}");
    }
    check(&mut dev, dir.path(), "all");
    assert!(dev.stop().success());
}
