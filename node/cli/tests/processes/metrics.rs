//! The metrics of a real cluster say what its clients did. `.ci/tests/monitoring` tests them under faults.

use serde_json::json;

use crate::support::{Dev, TIMEOUT, exchange, place, wait_until};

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
    let port = |node: &serde_json::Value| node["probes"].as_str()?.rsplit(':').next()?.parse().ok();
    let ports: Vec<u16> = dev.ready["nodes"].as_array().unwrap().iter().filter_map(port).collect();
    assert_eq!(ports.len(), 3);
    counts_everything_once(&dev, &ports);
}
