//! Nodes that an operator starts one by one: the mistakes at a join, a replacement over HTTP, and the recovery from a
//! lost majority. The walk-through in the manual has the growth to five nodes and back.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::support::{Answer, Place, exchange, free_port, place, wait_until, wardlock};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Node `n` has QUIC on the port `base + n` of UDP, and HTTP on the same port of TCP.
struct Fleet {
    nodes: BTreeMap<u16, Child>,
    base: u16,
    dir: tempfile::TempDir,
    _place: Place,
}

impl Fleet {
    fn of(nodes: u16) -> Fleet {
        let mut fleet =
            Fleet { _place: place(), nodes: BTreeMap::new(), base: free_port(), dir: tempfile::tempdir().unwrap() };
        let certs = "certs --client --node 1=localhost --node 2=localhost --node 3=localhost --node 4=localhost --dir";
        fleet.ok(&format!("{certs} certs"));
        fleet.ok(&format!("{certs} other-certs"));
        fleet.start(1, "--found --data-dir d1");
        for node in 2..=nodes {
            fleet.start(node, &format!("--join {} --data-dir d{node}", fleet.address(1)));
        }
        fleet.settle(1, nodes);
        fleet
    }

    fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.base + node)
    }

    fn command(&self, words: &str) -> Command {
        let mut command = wardlock();
        command.args(words.split(' ')).current_dir(self.dir.path());
        command
    }

    fn ok(&self, words: &str) -> String {
        let output = self.command(words).output().unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail, and returns its message.
    fn fails(&self, words: &str) -> String {
        let mut child = self.command(words).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let began = Instant::now();
        // A node that is not refused runs for good.
        while child.try_wait().unwrap().is_none() && began.elapsed() < TIMEOUT {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = child.kill();
        let Output { status, stderr, .. } = child.wait_with_output().unwrap();
        assert!(status.code().is_some_and(|code| code != 0), "{words}: {status}");
        String::from_utf8(stderr).unwrap()
    }

    fn log(&self, node: u16) -> PathBuf {
        self.dir.path().join(format!("{node}.log"))
    }

    fn start(&mut self, node: u16, flags: &str) {
        let at = self.address(node);
        let words =
            format!("node --node {node} --certs certs --shards 4 --listen-quic {at} --listen-http {at} {flags}");
        let log = fs::File::create(self.log(node)).unwrap();
        let child = self.command(&words).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        assert!(self.nodes.insert(node, child).is_none());
    }

    fn kill(&mut self, node: u16) {
        let mut child = self.nodes.remove(&node).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn logs(&self, node: u16, text: &str) {
        let has_logged = || fs::read_to_string(self.log(node)).unwrap().contains(text);
        wait_until(&format!("node {node} logs {text:?}"), TIMEOUT, has_logged);
    }

    fn at(&self, node: u16) -> String {
        format!("--server {} --certs certs", self.address(node))
    }

    fn settle(&self, via: u16, nodes: u16) {
        wait_until("the node has a cluster", TIMEOUT, || {
            self.command(&format!("cluster moves {}", self.at(via))).output().unwrap().status.success()
        });
        self.ok(&format!("cluster wait --nodes {nodes} --timeout 2m {}", self.at(via)));
    }

    /// Repeats a request while the cluster has no leader for it.
    fn http(&self, node: u16, method: &str, path: &str, body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (path, mut last) = (format!("/api/v1{path}"), None);
        wait_until(&format!("{method} {path} is answered"), TIMEOUT, || {
            let headers = [("content-type", "application/json")];
            last = exchange(self.base + node, method, &path, body.as_bytes(), &headers).ok();
            last.as_ref().is_some_and(|answer| answer.status != 503)
        });
        last.unwrap()
    }

    /// Acquires a lock with a new session, and returns its token.
    fn token(&self, node: u16, name: &str) -> u64 {
        let session = self.http(node, "POST", "/sessions", &json!({"clientId": "test", "ttl": 600})).text("sessionId");
        self.http(node, "POST", &format!("/locks/{name}/acquire"), &json!({"sessionId": session}))
            .number("fencingToken")
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        for child in self.nodes.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn a_mistake_at_a_join_gets_a_message_and_changes_nothing() {
    let mut fleet = Fleet::of(2);
    let (seed, free) = (fleet.address(1), fleet.address(9));
    let join = |flags: &str| fleet.fails(&format!("node --join {seed} --listen-quic {free} {flags}"));
    for (flags, message) in [
        ("--node 3 --certs other-certs --data-dir e1", "do not accept each other's certificates"),
        ("--node 1 --certs certs --data-dir e2", "node 1 runs already"),
        ("--node 2 --certs certs --data-dir e3", "node 2 runs already"),
        ("--node 3 --certs certs --data-dir e4 --cluster other", "other"),
        ("--node 3 --certs certs --data-dir d2", "d2"),
    ] {
        let said = join(flags);
        assert!(said.contains(message), "{flags}: {said}");
    }
    let said = fleet.fails("node --node 3 --certs certs --data-dir e5");
    assert!(said.contains("--join") && said.contains("--found"), "{said}");

    // The disk of another cluster with the same name and the same authority.
    fleet.start(3, "--found --data-dir foreign");
    fleet.settle(3, 1);
    fleet.kill(3);
    fleet.start(3, &format!("--join {seed} --data-dir foreign --peers 1={seed},3={}", fleet.address(3)));
    fleet.logs(3, "two different clusters");
    fleet.settle(1, 2);
}

#[test]
fn a_dead_node_is_replaced_over_http_and_stays_out_until_its_number_is_freed() {
    let mut fleet = Fleet::of(3);
    let token = fleet.token(1, "kept");
    let declined = fleet.http(1, "POST", "/cluster/nodes/2/drain", &json!({}));
    assert_eq!((declined.status, declined.text("code")), (409, "declined".to_owned()), "{declined:?}");
    assert_eq!(fleet.http(1, "POST", "/cluster/nodes/77/remove", &json!({})).status, 404);
    assert_eq!(fleet.http(1, "POST", "/cluster/shards/1/move", &json!({"from": 1})).status, 422);

    fleet.kill(3);
    let join = format!("--join {}", fleet.address(1));
    fleet.start(4, &format!("{join} --data-dir d4"));
    wait_until("the order is accepted", TIMEOUT, || {
        fleet.http(1, "POST", "/cluster/nodes/3/remove", &json!({"with": 4})).status == 200
    });
    fleet.settle(1, 3);
    assert_eq!(fleet.http(4, "GET", "/cluster/moves", &Value::Null).json()["moves"], json!([]));
    fleet.kill(2);
    assert_eq!(fleet.http(4, "GET", "/locks/kept", &Value::Null).number("fencingToken"), token);

    fleet.start(3, &format!("{join} --data-dir d3"));
    fleet.logs(3, "removed");
    wait_until("the removed node ends", TIMEOUT, || fleet.nodes.get_mut(&3).unwrap().try_wait().unwrap().is_some());
    fleet.nodes.remove(&3);
    let said =
        fleet.fails(&format!("node --node 3 --certs certs --data-dir e3 --listen-quic {} {join}", fleet.address(3)));
    assert!(said.contains("cluster activate 3"), "{said}");
    fleet.ok(&format!("cluster activate 3 {}", fleet.at(1)));
    fleet.start(2, &format!("{join} --data-dir d2"));
    fleet.start(3, &format!("{join} --data-dir e3"));
    fleet.settle(1, 4);
}

#[test]
fn a_lost_majority_is_recovered_with_higher_tokens_and_the_gaps_are_named() {
    let mut fleet = Fleet::of(3);
    let put = |fleet: &Fleet, node, path: &str| {
        let answer = fleet.http(node, "PUT", &format!("/config/{path}"), &json!({"value": path}));
        assert!(matches!(answer.status, 200 | 201), "{answer:?}");
    };
    let has = |fleet: &Fleet, path: &str| fleet.http(1, "GET", &format!("/config/{path}"), &Value::Null).status == 200;
    put(&fleet, 1, "early");
    // A majority has the write. This lets it reach the third replica, too.
    std::thread::sleep(Duration::from_secs(1));
    assert!(fleet.fails("cluster recover --data-dir d1").contains("d1"), "the node runs");
    fleet.kill(1);
    put(&fleet, 2, "late");
    let tokens: Vec<u64> = (0..8).map(|n| fleet.token(2, &format!("lost-{n}"))).collect();
    fleet.kill(2);
    fleet.kill(3);

    let wholes = |fleet: &Fleet, dirs: &str| -> Vec<Value> {
        let report: Value = serde_json::from_str(&fleet.ok(&format!("cluster recover -o json {dirs}"))).unwrap();
        report["shards"].as_array().unwrap().iter().map(|shard| shard["whole"].clone()).collect()
    };
    assert_eq!(wholes(&fleet, "--data-dir d1 --force-new alone"), [false; 4]);
    assert_eq!(wholes(&fleet, "--data-dir d1 --data-dir d2 --force-new both --incarnation 3"), [true; 4]);
    assert!(fleet.fails("cluster recover --data-dir d1 --force-new both").contains("not empty"));

    fleet.start(1, "--data-dir alone");
    assert!(has(&fleet, "early") && !has(&fleet, "late"));
    for (n, lost) in tokens.iter().enumerate() {
        assert!(fleet.token(1, &format!("lost-{n}")) > *lost, "a token of the lost entries is given again");
    }
    fleet.kill(1);

    fleet.start(1, "--data-dir both");
    assert!(has(&fleet, "early") && has(&fleet, "late"));
    let join = format!("--join {}", fleet.address(1));
    fleet.start(3, &format!("{join} --data-dir d3"));
    fleet.logs(3, "the cluster was recovered");
    fleet.kill(3);
    fleet.start(2, &format!("{join} --data-dir e2"));
    fleet.start(3, &format!("{join} --data-dir e3"));
    fleet.settle(1, 3);
    fleet.kill(1);
    assert!(fleet.token(2, "lost-0") > tokens[0], "the old session has ended");
}
