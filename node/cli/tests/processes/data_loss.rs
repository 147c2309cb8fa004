//! The test kills a node, removes its data directory and restarts it with the printed command. The other nodes keep
//! stable leaders, writes continue and the logs stay short. The node gets new replicas by itself.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use crate::support::{Dev, place, wait_until, wardlock};
use serde_json::Value;
use wardlock_client::Client;

const SHARDS: usize = 8;
/// The time for which no term may change, for the leaders to count as stable.
const STILL: Duration = Duration::from_secs(10);
/// The timeout for a busy machine. An idle one needs half a minute.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The most lines that a node may log after the kill. It calls the dead node about fifty times a second.
const LINES: usize = 150;

/// When each write began and how long it took.
type Writes = Arc<Mutex<Vec<(Instant, Duration)>>>;

#[test]
fn a_node_that_lost_its_data_disturbs_no_shard_and_gets_new_replicas() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(dir.path(), &["--processes", "--shards", &SHARDS.to_string()]);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (writes, stop) = (Writes::default(), Arc::new(AtomicBool::new(false)));
    let client = runtime.block_on(connect(&dev, dir.path()));
    let writing = runtime.spawn(write_on(client, Arc::clone(&writes), Arc::clone(&stop)));
    std::thread::sleep(Duration::from_secs(5));
    let lines =
        |node: u32| std::fs::read_to_string(dir.path().join(format!("node-{node}.log"))).unwrap().lines().count();
    let logged = [1, 2].map(lines);

    let killed = Instant::now();
    dev.kill(3);
    std::thread::sleep(Duration::from_secs(3));
    std::fs::remove_dir_all(dir.path().join("node-3")).unwrap();
    let returned = Instant::now();
    dev.restart(3);
    wait_until("`doctor` names the node", TIMEOUT, || {
        lost_log(&dev).is_some_and(|what| what.starts_with("node 3 has"))
    });
    let (mut terms, mut since) = (BTreeMap::new(), Instant::now());
    wait_until("the terms are stable", TIMEOUT, || {
        let now = shards(&dev);
        if now != terms || now.len() < SHARDS {
            (terms, since) = (now, Instant::now());
        }
        std::thread::sleep(Duration::from_millis(200));
        since.elapsed() > STILL
    });
    println!("leaders are stable {:?} after the node's return", since.saturating_duration_since(returned));
    let all = writes.lock().unwrap().clone();
    for (when, from, to) in [
        ("before", killed - Duration::from_secs(5), killed),
        ("without the node", killed, returned),
        ("from its return until the terms are stable", returned, since),
        ("after", since, Instant::now()),
    ] {
        let mut took: Vec<Duration> =
            all.iter().filter(|(began, _)| (from..to).contains(began)).map(|(_, took)| *took).collect();
        took.sort();
        let part = |of: usize| took.get(took.len() * of / 100);
        println!("{when}: {} writes, median {:?}, p99 {:?}, slowest {:?}", took.len(), part(50), part(99), took.last());
    }
    let after = all.iter().filter(|(began, _)| *began > since).count();
    assert!(after > 20, "writes go on: {after} in the last {STILL:?}");
    for (node, before) in [1, 2].into_iter().zip(logged) {
        let more = lines(node) - before;
        println!("node {node} logged {more} lines in {:?}", killed.elapsed());
        assert!(more < LINES, "node {node} logged {more} lines");
    }

    wait_until("`doctor` reports no lost log", TIMEOUT, || lost_log(&dev).is_none());
    wait_until("node 3 leads again", TIMEOUT, || {
        let shards = dev.get("/cluster/shards").json();
        shards["shards"].as_array().is_some_and(|all| all.iter().filter(|shard| shard["leader"] == 3).count() >= 2)
    });

    stop.store(true, Ordering::Relaxed);
    runtime.block_on(writing).unwrap();
    assert!(dev.stop().success());
}

/// The doctor's finding of a lost log.
fn lost_log(dev: &Dev) -> Option<String> {
    let output = wardlock().args(["doctor", "--server", &dev.server(), "-o", "json"]).output().unwrap();
    let told: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let lost = told["findings"].as_array()?.iter().find(|finding| finding["code"] == "log-lost")?;
    Some(lost["what"].as_str()?.to_owned())
}

/// The leader and the term of each shard that has one.
fn shards(dev: &Dev) -> BTreeMap<u64, (u64, u64)> {
    let answer = dev.get("/cluster/shards").json();
    let of = |shard: &Value| Some((shard["id"].as_u64()?, (shard["leader"].as_u64()?, shard["term"].as_u64()?)));
    answer["shards"].as_array().into_iter().flatten().filter_map(of).collect()
}

async fn connect(dev: &Dev, dir: &Path) -> Client {
    Client::builder().cluster("dev").certs(dir.join("certs")).connect(dev.seeds()).await.unwrap()
}

/// Acquires and releases locks on all shards, at about forty writes a second.
async fn write_on(client: Client, writes: Writes, stop: Arc<AtomicBool>) {
    let session = client.session("writer").ttl(Duration::from_secs(300)).open().await.unwrap();
    for n in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let began = Instant::now();
        let name = format!("light/{}", n % 64);
        if let Ok(guard) = session.lock(&name).acquire().await {
            writes.lock().unwrap().push((began, began.elapsed()));
            // If the release is lost, the grant ends with its session.
            let _ = guard.release().await;
        }
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
}
