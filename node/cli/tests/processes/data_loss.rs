//! The test kills a node, removes its data directory and restarts it with the printed command. Writes continue, the logs
//! stay short, and the node gets new replicas by itself. `node/tests/cluster/nodes.rs` checks on a simulated clock that the
//! leaders stay, and how long the writes take.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{Dev, TIMEOUT, place, wait_until, wardlock};

/// The lines that a node may log after the kill, and further ones each second, for the elections on a busy machine. It calls
/// the dead node about fifty times a second.
const LINES: u64 = 100;
const LINES_PER_SECOND: u64 = 3;

#[test]
#[ignore = "slow: .ci/night runs it"]
fn a_node_that_lost_its_data_stops_no_shard_and_gets_new_replicas() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(dir.path(), &["--processes", "--shards", "8"]);
    let session = dev.open("writer", 3_600.0);
    let mut names = (0..64).cycle().map(|n| format!("light/{n}"));
    let mut write = |dev: &Dev| {
        let name = names.next().unwrap();
        let released = dev.release(&name, &dev.acquire(&name, &session).text("lockId"));
        assert_eq!(released.status, 200, "{released:?}");
    };
    // The node has entries of every shard to lose.
    (0..64).for_each(|_| write(&dev));
    let log = |node: u32| std::fs::read_to_string(dir.path().join(format!("node-{node}.log"))).unwrap();
    let logged = [1, 2].map(|node| log(node).lines().count());

    let killed = Instant::now();
    dev.kill(3);
    for _ in 0..64 {
        write(&dev);
        std::thread::sleep(Duration::from_millis(20));
    }
    std::fs::remove_dir_all(dir.path().join("node-3")).unwrap();
    dev.restart(3);
    wait_until("`doctor` names the node", TIMEOUT, || {
        write(&dev);
        lost_log(&dev).is_some_and(|what| what.starts_with("node 3 has"))
    });
    wait_until("node 3 leads again", TIMEOUT, || {
        write(&dev);
        let shards = dev.get("/cluster/shards").json();
        shards["shards"].as_array().is_some_and(|all| all.iter().filter(|shard| shard["leader"] == 3).count() >= 2)
    });
    wait_until("`doctor` reports no lost log", TIMEOUT, || lost_log(&dev).is_none());

    for (node, before) in [1, 2].into_iter().zip(logged) {
        let more = (log(node).lines().count() - before) as u64;
        println!("node {node} logged {more} lines in {:?}", killed.elapsed());
        assert!(more < LINES + LINES_PER_SECOND * killed.elapsed().as_secs(), "{}", log(node));
    }
    assert!(dev.stop().success());
}

/// The doctor's finding of a lost log.
fn lost_log(dev: &Dev) -> Option<String> {
    let output = wardlock().args(["doctor", "--server", &dev.server(), "-o", "json"]).output().unwrap();
    let told: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let lost = told["findings"].as_array()?.iter().find(|finding| finding["code"] == "log-lost")?;
    Some(lost["what"].as_str()?.to_owned())
}
