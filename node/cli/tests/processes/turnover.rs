//! A gateway that stops gives its load balancer time to notice.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use crate::support::{Signal, TIMEOUT, exchange, fleet::Fleet, wait_until};

const ROUTER: u16 = 4;

fn start_router(fleet: &mut Fleet, flags: &str) {
    let (join, listen) = (fleet.address(1), fleet.address(ROUTER));
    fleet.spawn(ROUTER, format!("router --join {join} --certs certs --listen-http {listen} {flags}").trim_end());
    wait_until("the router is ready", TIMEOUT, || readiness(fleet, ROUTER) == Some(200));
}

fn readiness(fleet: &Fleet, process: u16) -> Option<u16> {
    exchange(fleet.base + process, "GET", "/readyz", b"", &[]).ok().map(|answer| answer.status)
}

/// Returns all that a gateway sends until it closes a connection that the client would keep open.
fn keep_alive_response(port: u16) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Stops a process, checks that it serves while it is unready, and returns how long it took to exit.
fn stop_while_writing(fleet: &mut Fleet, process: u16) -> Duration {
    let began = Instant::now();
    fleet.signal(process, Signal::TERM);
    wait_until("the gateway is unready", TIMEOUT, || readiness(fleet, process) == Some(503));
    let written = exchange(fleet.base + process, "PUT", "/api/v1/config/a?raw", b"1", &[]).unwrap();
    assert!((200..300).contains(&written.status), "{written:?}");
    let response = keep_alive_response(fleet.base + process);
    assert!(response.contains("connection: close"), "{response}");
    assert!(fleet.nodes.remove(&process).unwrap().wait().unwrap().success());
    began.elapsed()
}

#[test]
fn a_gateway_is_unready_but_serves_for_the_delay_before_it_stops() {
    let mut fleet = Fleet::unstarted();
    fleet.start(1, "--bootstrap --data-dir d1 --shutdown-delay 4s");
    fleet.settle(1, 1);

    // Nothing polls this router, so nothing needs time to notice.
    start_router(&mut fleet, "");
    fleet.signal(ROUTER, Signal::TERM);
    assert!(fleet.nodes.remove(&ROUTER).unwrap().wait().unwrap().success());
    assert!(!std::fs::read_to_string(fleet.log(ROUTER)).unwrap().contains("load balancers"));

    start_router(&mut fleet, "");
    assert_eq!(readiness(&fleet, ROUTER), Some(200));
    assert!(stop_while_writing(&mut fleet, ROUTER) >= Duration::from_secs(7));

    assert!(stop_while_writing(&mut fleet, 1) >= Duration::from_secs(4));
}

#[test]
fn doctor_knows_the_nodes_that_avoid_leadership() {
    let mut fleet = Fleet::unstarted();
    fleet.start(1, "--bootstrap --data-dir d1 --avoid-leadership");
    fleet.start(2, &format!("--join {} --data-dir d2", fleet.address(1)));
    fleet.start(3, &format!("--join {} --data-dir d3 --avoid-leadership", fleet.address(1)));
    fleet.settle(1, 3);
    wait_until("node 2 leads all groups", TIMEOUT, || {
        let shards = fleet.ok(&format!("cluster shards --output json {}", fleet.at(1)));
        let shards: serde_json::Value = serde_json::from_str(&shards).unwrap();
        shards["shards"].as_array().unwrap().iter().all(|shard| shard["leader"] == 2)
    });
    wait_until("doctor accepts that", TIMEOUT, || {
        let report = fleet.command(&format!("doctor --output json {}", fleet.at(1))).output().unwrap();
        String::from_utf8(report.stdout).unwrap().contains(r#""healthy":true"#)
    });
}
