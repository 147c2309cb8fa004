//! A node can be examined from its own host, which has no client certificate.

use std::{fs, os::unix::fs::PermissionsExt, process::Output};

use crate::support::{
    fleet::{Fleet, TIMEOUT},
    unwrapped, wait_until,
};

/// Starts a node without access rules, whose only HTTP listener requires a client certificate.
fn installed() -> Fleet {
    let mut fleet = Fleet::unstarted();
    let (quic, port) = (fleet.address(1), fleet.base + 1);
    let config = format!("data_dir = 'd1'\nshards = 1\nlisten_quic = '{quic}'\nlisten_http = '0.0.0.0:{port}'");
    fs::write(fleet.dir.path().join("node.toml"), config).unwrap();
    fleet.spawn(1, "node --config node.toml --certs certs --node 1 --bootstrap --exit-with-stdin");
    fleet.settle(1, 1);
    fleet
}

/// Runs a command on the node's host. The missing certificates keep it from any cluster at the default address.
fn on_host(fleet: &Fleet, words: &str) -> (Option<i32>, String) {
    let mut command = fleet.command(words);
    command.env("WARDLOCK_CONFIG", "node.toml").env("WARDLOCK_CERTS", "missing").env("PATH", fleet.dir.path());
    let Output { status, stdout, stderr } = command.output().unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

#[test]
#[ignore = "slow: .ci/night runs it"]
fn doctor_and_the_bundle_use_the_admin_socket_and_other_commands_only_on_request() {
    let mut fleet = installed();
    let socket = fs::metadata(fleet.dir.path().join("d1/console.sock")).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);

    for words in ["doctor", "doctor --cluster wardlock"] {
        wait_until("doctor reaches the node", TIMEOUT, || on_host(&fleet, words).1.contains("delays: "));
    }
    for other in ["--cluster other".to_owned(), format!("--server http://{}", fleet.address(2))] {
        let (status, said) = on_host(&fleet, &format!("doctor {other}"));
        assert_eq!(status, Some(2), "{other} is not the local node: {said}");
    }

    let (_, bundle) = on_host(&fleet, "support-bundle -");
    for part in ["===== findings =====", "===== metrics of node 1", "wardlock_node_info{node=\"1\"}"] {
        assert!(bundle.contains(part), "{part} is not in {bundle}");
    }
    assert!(!bundle.contains("not collected: metrics"), "{bundle}");

    let (status, said) = on_host(&fleet, "config set a 1");
    assert!(status != Some(0) && said.contains("--server unix:d1"), "{said}");
    assert_eq!(on_host(&fleet, "config set a 1 --server unix:d1"), (Some(0), "version 1: 1 bytes\n".to_owned()));

    fleet.kill(1);
    let (status, said) = on_host(&fleet, "doctor");
    assert!(status == Some(2) && said.contains("the node is not running"), "{said}");
}

#[test]
#[ignore = "slow: .ci/night runs it"]
fn doctor_names_the_node_that_a_bootstrap_waits_for() {
    let mut fleet = Fleet::unstarted();
    fs::write(fleet.dir.path().join("node.toml"), "data_dir = 'd1'").unwrap();
    fleet.start(1, &format!("--config node.toml --replicas 1 --peers 1={},2={}", fleet.address(1), fleet.address(2)));
    fleet.logs(1, "waiting for a cluster");
    let (status, said) = on_host(&fleet, "doctor");
    assert!(status != Some(0) && said.contains("no answer from node 2"), "{said}");
}

#[test]
fn doctor_says_that_the_local_node_cannot_reach_another() {
    let mut fleet = Fleet::of(3);
    fleet.kill(3);
    wait_until("doctor names the link", TIMEOUT, || {
        unwrapped(&on_host(&fleet, "doctor --server unix:d1").1).contains("on this host has no connection to node 3")
    });
}
