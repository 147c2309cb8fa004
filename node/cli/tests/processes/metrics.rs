//! The metrics of a real cluster say what its clients did. `deploy/tests/monitoring` tests them under faults.

use std::{path::Path, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};
use wardlock_protocol::{Key, Name};

use crate::support::{Dev, Socket, TIMEOUT, exchange, http::begin, place, wait_until, wardlock};

/// The sum of the series that begin with `series`, over the listeners at these ports.
fn sum(ports: &[u16], series: &str) -> f64 {
    let text: String = ports.iter().map(|port| exchange(*port, "GET", "/metrics", b"", &[]).unwrap().body).collect();
    assert!(!text.contains("secret"), "a name of a client is in the metrics: {text}");
    let values = text.lines().filter(|line| line.starts_with(series));
    let values = values.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    values.reduce(|a, b| a + b).unwrap_or_else(|| panic!("no {series}: {text}"))
}

fn counts_everything_once(dev: &Dev, ports: &[u16]) {
    let reaches = |series: &str, value: f64| wait_until(series, TIMEOUT, || sum(ports, series) == value);
    for rare in ["wardlock_deadlocks_total", "wardlock_webhook_deliveries_total", "wardlock_watch_resets_total"] {
        assert_eq!(sum(ports, rare), 0.0);
    }
    let (holder, waiter) = (dev.open("secret-1", 600.0), dev.open("secret-2", 600.0));
    let held: Vec<_> = (0..42).map(|n| dev.acquire(&format!("secret/{n}"), &holder).text("lockId")).collect();
    reaches("wardlock_locks_held", 42.0);
    reaches("wardlock_sessions", 2.0);
    reaches("wardlock_node_info", 3.0);
    reaches("wardlock_server_is_leader", 4.0);
    reaches(r#"wardlock_shard_replicas{shard="1",state="present"}"#, 3.0);
    assert!(sum(ports, r#"wardlock_leader_changes_total{shard="0"}"#) >= 1.0);
    assert!(sum(ports, "wardlock_commit_duration_seconds_sum") > 0.0);

    let wait = |seconds: f64| dev.post("/locks/secret/0/acquire", &json!({"sessionId": waiter, "wait": seconds}));
    let oldest = r#"wardlock_oldest_seconds{what="waiter"}"#;
    std::thread::scope(|scope| {
        scope.spawn(|| wait(120.0));
        wait_until("the wait grows old", TIMEOUT, || sum(ports, oldest) > 0.5);
        dev.release("secret/0", &held[0]);
    });
    reaches(oldest, 0.0);
    // An event during a change of leaders may go uncounted, so these are repeated.
    wait_until("a wait in vain and a hold count", TIMEOUT, || {
        dev.post("/locks/secret/1/acquire", &json!({"sessionId": waiter, "wait": 0.3}));
        dev.post("/locks/secret/lease/acquire", &json!({"sessionId": waiter, "timeout": 0.2}));
        sum(ports, r#"wardlock_lock_wait_seconds_sum{outcome="timeout"}"#) > 0.2
            && sum(ports, "wardlock_lock_hold_seconds_sum") >= 0.2
    });
}

#[test]
fn nodes_in_one_process_add_up() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    counts_everything_once(&dev, &[dev.port]);
}

#[test]
fn nodes_in_processes_serve_their_own() {
    let _place = place();
    let dev = Dev::anywhere(&["--processes"]);
    counts_everything_once(&dev, &probes(&dev));
}

fn probes(dev: &Dev) -> Vec<u16> {
    let port = |node: &Value| node["probes"].as_str()?.rsplit(':').next()?.parse().ok();
    let ports: Vec<u16> = dev.ready["nodes"].as_array().unwrap().iter().filter_map(port).collect();
    assert_eq!(ports.len(), 3);
    ports
}

fn requests(ports: &[u16], protocol: &str, kind: &str, outcome: &str) -> f64 {
    sum(ports, &format!(r#"wardlock_requests_total{{protocol="{protocol}",kind="{kind}",outcome="{outcome}"}}"#))
}

#[test]
fn a_request_counts_once_where_it_enters_and_without_its_wait() {
    let _place = place();
    let dev = Dev::anywhere(&["--processes"]);
    let everywhere = [probes(&dev), vec![dev.port]].concat();
    assert_eq!(sum(&everywhere, "wardlock_requests_total"), 0.0);

    let (holder, waiter) = (dev.open("busy", 600.0), dev.open("patient", 600.0));
    (0..20).for_each(|n| assert_eq!(dev.acquire(&format!("a/{n}"), &holder).status, 200));
    let waited = || sum(&everywhere, r#"wardlock_request_latency_seconds_sum{protocol="http",kind="acquire"}"#);
    let before = waited();
    assert_eq!(dev.post("/locks/a/0/acquire", &json!({"sessionId": waiter, "wait": 3})).status, 409);
    assert!(waited() - before < 2.0, "the wait counts as latency");
    assert_eq!(dev.post("/locks/a/0/acquire", &json!({})).status, 422);
    assert_eq!(Socket::open(dev.port, None).unwrap().call("GET /locks/a/0", &Value::Null).0, 200);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(dev.client(Path::new(dev.ready["certs"].as_str().unwrap())));
    let read =
        |n: u32, timeout| runtime.block_on(client.object(Key::lock(Name::new(&format!("a/{n}")).unwrap()), timeout));
    (0..10).for_each(|n| drop(read(n, TIMEOUT).unwrap()));

    wait_until("the reads count", TIMEOUT, || requests(&everywhere, "quic", "read", "served") >= 10.0);
    assert_eq!(requests(&everywhere, "http", "acquire", "served"), 21.0);
    assert_eq!(requests(&everywhere, "http", "acquire", "client_error"), 1.0);
    assert_eq!(requests(&everywhere, "socket", "read", "served"), 1.0);
    assert_eq!(requests(&everywhere, "quic", "acquire", "served"), 0.0, "the router's calls count again");
    let at_the_shards = || sum(&everywhere, "wardlock_shard_requests_total");
    wait_until("the shards count the requests of all protocols", TIMEOUT, || at_the_shards() >= 34.0);
    let summary = runtime
        .block_on(wardlock_client::internal::node_metrics(&client, wardlock_placement::NodeId(1), TIMEOUT))
        .unwrap();
    assert!(summary.contains(r#"{thread="main",state="running"}"#) && !summary.contains("_bucket"), "{summary}");

    let listed = wardlock().args(["cluster", "clients", "-o", "json", "--server", &dev.server()]).output().unwrap();
    let listed: Value = serde_json::from_slice(&listed.stdout).unwrap();
    assert_eq!(listed["clients"][0]["client"], "busy", "{listed}");
    assert!(listed["clients"][0]["acquiresPerSecond"].as_f64().unwrap() > 0.0, "{listed}");

    // However often the client retries, each call is one failure.
    let mut dev = dev;
    dev.kill(2);
    dev.kill(3);
    let survivor = &everywhere[..1];
    wait_until("node 1 has no quorum", TIMEOUT, || sum(survivor, "wardlock_shards_without_leader") == 4.0);
    (0..2).for_each(|n| drop(read(n, Duration::from_secs(3)).unwrap_err()));
    wait_until("the failures count", TIMEOUT, || requests(survivor, "quic", "read", "failed") == 2.0);
    // A timeout that no cluster could meet is the caller's own error.
    wait_until("a hasty call counts", TIMEOUT, || {
        drop(read(0, Duration::from_millis(1)).unwrap_err());
        requests(survivor, "quic", "read", "client_error") > 0.0
    });
}

#[test]
fn an_acquire_whose_caller_gives_up_counts_as_failed_unless_it_has_queued() {
    let _place = place();
    let dev = Dev::anywhere(&["--processes"]);
    let (port, everywhere) = (dev.port, [probes(&dev), vec![dev.port]].concat());
    let counts = || ["served", "client_error", "failed"].map(|outcome| requests(&[port], "http", "acquire", outcome));
    let (holder, waiter) = (dev.open("busy", 600.0), dev.open("hasty", 600.0));
    assert_eq!(dev.acquire("held", &holder).status, 200);
    let ask = |path: &str, body: &Value| {
        let headers = [("content-type", "application/json")];
        begin(port, "POST", &format!("/api/v1{path}"), body.to_string().as_bytes(), &headers).unwrap()
    };

    let mut body = json!({"sessionId": waiter, "wait": 600, "seq": 1});
    let queued = ask("/locks/held/acquire", &body);
    wait_until("it waits", TIMEOUT, || sum(&everywhere, r#"wardlock_oldest_seconds{what="waiter"}"#) > 1.0);
    drop(queued);
    wait_until("the waiter counts", TIMEOUT, || counts().iter().sum::<f64>() == 2.0);
    body["cancel"] = json!(true);
    assert_eq!(dev.post("/locks/held/acquire", &body).status, 200);
    // On a busy machine the waiter may have taken so long to queue that it counts as failed.
    let [served, _, failed] = counts();
    assert_eq!((served, counts().iter().sum::<f64>()), (1.0, 2.0), "the cancel counts");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(dev.client(Path::new(dev.ready["certs"].as_str().unwrap())));
    let session = runtime.block_on(client.session("native").ttl(Duration::from_secs(600)).open()).unwrap();
    (1..=3).for_each(|node| dev.signal(node, Signal::STOP));
    let lock = ask("/locks/free/acquire", &json!({"sessionId": waiter, "wait": 600, "seq": 2}));
    let locks = json!([{"lockName": "a"}, {"lockName": "b"}]);
    let set = ask("/locks:acquire", &json!({"sessionId": waiter, "wait": 600, "seq": 3, "locks": locks}));
    let native =
        async { tokio::time::timeout(Duration::from_secs(1), session.lock("free").wait(TIMEOUT).acquire()).await };
    assert!(runtime.block_on(native).is_err());
    drop((lock, set));
    wait_until("the failures count", TIMEOUT, || counts()[2] == failed + 2.0);
    (1..=3).for_each(|node| dev.signal(node, Signal::CONT));
    wait_until("the client's failure counts", TIMEOUT, || requests(&everywhere, "quic", "acquire", "failed") >= 1.0);
}

#[test]
fn a_slow_request_is_logged_with_its_name_shard_and_trace() {
    let _place = place();
    let logging = || {
        let mut command = wardlock();
        command.env("WARDLOCK_LOG", "wardlock_link::requests=warn");
        command
    };
    let mut dev = Dev::anywhere_by(logging, &["--processes"]);
    let traceparent = format!("00-{}-{}-01", "ab".repeat(16), "cd".repeat(8));
    (1..=3).for_each(|node| dev.signal(node, Signal::STOP));
    let headers = [("x-wardlock-timeout", "0.3"), ("traceparent", &traceparent)];
    let answer = dev.call("GET", "/locks/orders/42", "", &headers);
    (1..=3).for_each(|node| dev.signal(node, Signal::CONT));
    assert_eq!(answer.status, 503);
    assert_eq!(requests(&[dev.port], "http", "read", "failed"), 1.0);
    assert!(dev.wait_for("slow request", TIMEOUT));
    let line = dev.said.last().unwrap();
    for part in ["127.0.0.1", "orders/42", "shard=", "retries=", &traceparent] {
        assert!(line.contains(part), "{part} is not in {line}");
    }
}
