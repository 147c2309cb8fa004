//! The costs of an operation, in counts that do not depend on the machine or its load: allocations, wake-ups of tasks,
//! messages between nodes, commits of the log, and bytes to the disk. The system calls, context switches and instructions
//! of real processes depend on timing. `loadtest/benchmarks/count-calls` records them in the same file, and this test
//! skips them.
//!
//! A cluster of three nodes on one thread, with a paused clock, gets a fixed load: 200 clients with one operation at a time,
//! four of five of them reads. They use the Rust client, then HTTP, then sockets. The test fails if a count differs from
//! `costs.json` by more than the tolerance, also if it is lower, because the record is then out of date.
//! `WARDLOCK_WRITE_COSTS=1` writes the record. Commit it with the change that explains it.

#[path = "costs/features.rs"]
mod features;
#[path = "costs/gateway.rs"]
mod gateway;
#[path = "log/support.rs"]
mod log_support;
#[path = "costs/scaling.rs"]
mod scaling;
#[path = "cluster/support.rs"]
mod support;

use std::{collections::BTreeMap, sync::atomic::Ordering};

use futures_util::future::join_all;
use support::{Cluster, TIMEOUT, key, open_session};
use wardlock_client::Client;
use wardlock_protocol::{Acquire, Command, Outcome, Query, RequestId, SessionId};

const CLIENTS: u64 = 200;
const SESSIONS: usize = 20;
const NAMES: u64 = 1_000;
const OPERATIONS: u64 = 100;
/// The counts vary with the order of hash maps.
const TOLERANCE: f64 = 0.10;
/// The prefix of the counts that `loadtest/benchmarks/count-calls` records.
const OF_PROCESSES: &str = "processes, ";

/// Picks the operations of one client.
struct Picker {
    random: u64,
    step: u64,
}

impl Picker {
    fn new(client: u64) -> Picker {
        Picker { random: client.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, step: client }
    }

    /// The name for the next operation, and whether that is a write, as every fifth is.
    fn pick(&mut self) -> (String, bool) {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        let is_write = self.step.is_multiple_of(5);
        self.step += 1;
        (format!("n/{}", self.random % NAMES), is_write)
    }
}

/// Runs one client's operations. Returns the number of writes.
async fn work(client: &Client, session: SessionId, number: u64, operations: u64) -> u64 {
    let mut picker = Picker::new(number);
    let mut held = None;
    let mut writes = 0;
    for _ in 0..operations {
        let (name, is_write) = picker.pick();
        if !is_write {
            client.raw().read(Query::Object { key: key(&name) }, TIMEOUT).await.expect("a read");
            continue;
        }
        writes += 1;
        let request = RequestId::Keyed { key: u128::from(picker.random) << 64 | u128::from(number) };
        let command = match held.take() {
            Some((key, lock_id)) => Command::Release { request, key, lock_id },
            None => Command::Acquire(Acquire::new(session, request, key(&name))),
        };
        let name = command.key().cloned();
        if let Outcome::Granted(grant) = client.raw().write(command, TIMEOUT).await.expect("a write") {
            held = name.map(|key| (key, grant.lock_id));
        }
    }
    writes
}

async fn all(client: &Client, sessions: &[SessionId], operations: u64) -> f64 {
    let clients = (0..CLIENTS).map(|n| work(client, sessions[n as usize % SESSIONS], n + 1, operations));
    join_all(clients).await.into_iter().sum::<u64>() as f64
}

/// Runs the load, and returns the counts by name.
fn measure() -> BTreeMap<&'static str, f64> {
    let runtime = support::runtime();
    let (cluster, client, sessions) = runtime.block_on(async {
        let cluster = Cluster::start().await;
        // Work takes no time here, but this load saturates real nodes.
        let began = tokio::time::Instant::now();
        cluster.hosts.values().for_each(|(host, _)| host.watch_thread(Box::new(move || began.elapsed())));
        let client = cluster.client().await;
        let mut sessions = Vec::new();
        for _ in 0..SESSIONS {
            sessions.push(open_session(&client, 3_600_000).await);
        }
        // The first locks attach the sessions to their shards.
        all(&client, &sessions, 40).await;
        (cluster, client, sessions)
    });
    let logs = || {
        cluster.hosts.values().fold((0, 0, 0), |sum, (_, log)| {
            let stats = log.stats();
            (sum.0 + stats.commits, sum.1 + stats.entries, sum.2 + stats.bytes_written)
        })
    };
    let calls = || {
        let calls = &cluster.calls;
        [&calls.appends, &calls.empty_appends, &calls.confirms].map(|count| count.load(Ordering::Relaxed) as f64)
    };
    let (logs_before, calls_before) = (logs(), calls());
    let mut writes = 0.0;
    let allocated = allocation_counter::measure(|| writes = runtime.block_on(all(&client, &sessions, OPERATIONS)));
    let (logs, calls) = (logs(), calls());
    let operations = (CLIENTS * OPERATIONS) as f64;
    let reads = operations - writes;
    let [appends, empty_appends, confirms] = std::array::from_fn(|n| calls[n] - calls_before[n]);
    let commits = (logs.0 - logs_before.0) as f64;
    let mut counts = BTreeMap::from([
        ("allocations per operation, client's and three nodes'", allocated.count_total as f64 / operations),
        ("allocated bytes per operation", allocated.bytes_total as f64 / operations),
        ("appends between nodes per write, with entries or without", (appends + empty_appends) / writes),
        ("barrier questions per read", confirms / reads),
        ("commits of all logs per write", commits / writes),
        ("entries per commit", (logs.1 - logs_before.1) as f64 / commits),
        ("bytes to all disks per write", (logs.2 - logs_before.2) as f64 / writes),
    ]);
    counts.extend(gateway::measure(&runtime, &client, &sessions));
    counts
}

#[test]
fn the_costs_of_an_operation_are_as_recorded() {
    let record = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs.json");
    let found = measure();
    let text = std::fs::read_to_string(record).unwrap();
    let all: BTreeMap<&str, f64> = serde_json::from_str(&text).unwrap();
    let (mut others, recorded): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.into_iter().partition(|(what, _)| what.starts_with(OF_PROCESSES));
    if std::env::var_os("WARDLOCK_WRITE_COSTS").is_some() {
        others.extend(found);
        std::fs::write(record, serde_json::to_string_pretty(&others).unwrap() + "\n").unwrap();
        return;
    }
    assert!(recorded.keys().eq(found.keys()), "costs.json records other counts: {:?}", recorded.keys());
    let mut off = Vec::new();
    for (what, now) in found {
        let then = recorded[what];
        println!("{what}: {now:.3} (recorded {then:.3})");
        if (now - then).abs() > TOLERANCE * then {
            off.push(format!("{what}: {now:.3}, recorded {then:.3}"));
        }
    }
    assert!(off.is_empty(), "off by more than {TOLERANCE}: {off:#?}; see the first lines of this file");
}
