//! The work of one call of each feature, on an idle cluster with four shards. `features.txt` records it exactly, and
//! `WARDLOCK_WRITE_COSTS=1` writes that file.
//!
//! The calls go through a gateway with an idempotency key, as the client libraries send them. *Requests* and *round
//! trips* are those between the gateway and the shards. *Log entries* and requests include those that follow the answer.

use std::{
    fmt::Write,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    io::{BufReader, DuplexStream},
    time::{Instant, sleep},
};
use wardlock_client::Client;
use wardlock_link::{PendingReply, Transport, memory::LinkConditions};
use wardlock_placement::{ClusterVersion, GroupId, NodeId, hash_name};
use wardlock_sim::environment;
use wardlock_wire::{Body, Lane, operation};

use crate::{
    gateway::{connect, exchange, gateway},
    support::{Cluster, SHARDS, TIMEOUT, paused},
};

/// Notes when each request to a shard is sent.
struct Recorder {
    inner: Arc<dyn Transport>,
    sent: Mutex<Vec<Instant>>,
}

impl Transport for Recorder {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        if operation(&body).is_some() {
            self.sent.lock().unwrap().push(Instant::now());
        }
        self.inner.call(to, lane, body)
    }

    fn cluster_version(&self, node: NodeId) -> Option<ClusterVersion> {
        self.inner.cluster_version(node)
    }
}

struct Meter {
    cluster: Cluster,
    recorder: Arc<Recorder>,
    connection: BufReader<DuplexStream>,
    calls: u64,
    table: String,
}

impl Meter {
    async fn call(&mut self, method: &str, path: &str, body: Value) -> Value {
        self.calls += 1;
        let key = format!("idempotency-key: key-{}\r\n", self.calls);
        let (status, body) = exchange(&mut self.connection, &format!("{method} /api/v1{path}"), &key, &body).await;
        assert!(status < 300, "{method} {path}: {status} {body}");
        body
    }

    /// Makes a call, and adds its counts to the table.
    async fn count(&mut self, feature: &str, method: &str, path: &str, body: Value) -> Value {
        self.count_series(feature, 1, method, path, body).await
    }

    /// The same for calls that follow each other at once.
    async fn count_series(&mut self, feature: &str, calls: usize, method: &str, path: &str, body: Value) -> Value {
        let before = self.settled_entries().await;
        self.recorder.sent.lock().unwrap().clear();
        let mut answer = Value::Null;
        for _ in 0..calls {
            answer = self.call(method, path, body.clone()).await;
        }
        let answered = Instant::now();
        let entries = self.settled_entries().await - before;
        let mut sent = self.recorder.sent.lock().unwrap().clone();
        let requests = sent.len();
        sent.retain(|at| *at < answered);
        sent.dedup();
        writeln!(self.table, "{feature:<52}{entries:>12}{requests:>10}{:>13}", sent.len()).unwrap();
        answer
    }

    /// The entries of one node's logs, once the work that follows the last call is done.
    async fn settled_entries(&self) -> u64 {
        sleep(Duration::from_millis(80)).await;
        self.cluster.hosts[&NodeId(1)].1.stats().entries
    }
}

/// A name in each shard, so that the counts do not depend on the cluster's hash key.
fn one_in_each_shard(client: &Client, prefix: &str) -> Vec<String> {
    let map = client.raw().shard_map();
    let in_shard = |shard| {
        let mut names = (0..1_000).map(|number| format!("{prefix}/{number}"));
        names.find(|name| map.owner(hash_name(&map.hash_key, name)) == Some(GroupId(shard))).expect("a name")
    };
    (1..=SHARDS).map(in_shard).collect()
}

async fn configuration(meter: &mut Meter, paths: &[String]) {
    let url = format!("/config/{}", paths[0]);
    meter.count("put a new value", "PUT", &url, json!({"value": "a", "keepType": true})).await;
    meter.count("put over a value", "PUT", &url, json!({"value": "b", "keepType": true})).await;
    meter.count("get", "GET", &url, Value::Null).await;
    meter.count("put 500 KB", "PUT", "/config/large", json!({"value": "a".repeat(500_000)})).await;
    let tagged = ["{tag}/a".to_owned(), "{tag}/b".to_owned()];
    for (paths, place) in [(&tagged[..], "in one shard"), (&paths[..3], "in three shards")] {
        let txn =
            |step: fn(&String) -> Value| json!({"success": Vec::from_iter(paths.iter().map(step)), "uniqueKey": true});
        let puts = txn(|path| json!({"op": "put", "path": path, "value": "c"}));
        meter.count(&format!("a gateway's first transaction {place}"), "POST", "/txn", puts.clone()).await;
        meter.count(&format!("a transaction that writes {place}"), "POST", "/txn", puts.clone()).await;
        meter.count_series("the same, ten in a row", 10, "POST", "/txn", puts.clone()).await;
        let keyed = json!({"success": puts["success"]});
        meter.count("the same, with a key that may be reused", "POST", "/txn", keyed).await;
        let puts = txn(|path| json!({"op": "put", "path": path, "value": "d", "keepType": true}));
        meter.count("the same, keeping the types", "POST", "/txn", puts).await;
        let gets = txn(|path| json!({"op": "get", "path": path}));
        meter.count(&format!("a transaction that reads {place}"), "POST", "/txn", gets.clone()).await;
        meter.count("the same, if nothing has changed since", "POST", "/txn", gets).await;
    }
    meter.count("list paths", "GET", "/config?prefix=app/", Value::Null).await;
    meter.count("read a prefix", "GET", "/config:snapshot?prefix=app/", Value::Null).await;
    meter.count("read its paths", "GET", "/config:snapshot?prefix=app/&values=false", Value::Null).await;
    meter.count("delete", "DELETE", &url, Value::Null).await;
}

async fn sessions(meter: &mut Meter, names: &[String]) {
    let opened = meter.count("open a session", "POST", "/sessions", json!({"clientId": "c", "ttl": 600})).await;
    let session = opened["sessionId"].as_str().expect("a session");
    // The first lock in each shard attaches the session to it.
    for name in names {
        meter.call("POST", &format!("/locks/{name}/acquire"), json!({"sessionId": session, "mode": "shared"})).await;
    }
    let granted = meter.count("acquire", "POST", "/locks/one/acquire", json!({"sessionId": session})).await;
    meter.count("release", "POST", "/locks/one/release", json!({"lockId": granted["lockId"]})).await;
    let (candidate, resigner) = (json!({"sessionId": session, "candidateId": "c"}), json!({"sessionId": session}));
    meter.count("campaign", "POST", "/leader/election/boss", candidate).await;
    meter.count("resign by the session", "POST", "/leader/boss/resign", resigner).await;
    let members: Vec<_> = names.iter().map(|name| json!({"lockName": format!("{{{name}}}/set")})).collect();
    let set = json!({"sessionId": session, "locks": members, "seq": 1});
    let held = meter.count("acquire locks in four shards", "POST", "/locks:acquire", set).await;
    let held = held["locks"].as_array().expect("the grants").iter();
    let held: Vec<_> = held.map(|lock| json!({"lockName": lock["lockName"], "lockId": lock["lockId"]})).collect();
    meter.count("release them", "POST", "/locks:release", json!({"locks": held})).await;
    let (url, instance) =
        ("/services/web/instances/a", json!({"address": "10.0.0.1", "port": 80, "sessionId": session}));
    meter.count("register a service's first instance", "PUT", url, instance.clone()).await;
    meter.count("register a further one", "PUT", "/services/web/instances/b", instance).await;
    meter.count("look up a service", "GET", "/services/web", Value::Null).await;
    meter.count("deregister", "DELETE", url, Value::Null).await;
    meter.count("close a session of four shards", "DELETE", &format!("/sessions/{session}"), Value::Null).await;
}

#[test]
fn the_work_of_each_feature_is_as_recorded() {
    let table = paused(async {
        let cluster = Cluster::start().await;
        cluster.network.set_conditions(LinkConditions { delay: Duration::from_millis(1), ..LinkConditions::default() });
        let recorder = Arc::new(Recorder { inner: cluster.network.attach_client(1), sent: Mutex::default() });
        let client = environment::client(Arc::clone(&recorder) as _, cluster.seeds(), Arc::clone(&cluster.clock));
        client.ready(TIMEOUT).await.expect("a map");
        let (paths, connection) = (one_in_each_shard(&client, "app"), BufReader::new(connect(&gateway(&client))));
        let table = format!("{:<52}{:>12}{:>10}{:>13}\n", "", "log entries", "requests", "round trips");
        let mut meter = Meter { cluster, recorder, connection, calls: 0, table };
        // This finds the leaders.
        meter.call("GET", "/config", Value::Null).await;
        configuration(&mut meter, &paths).await;
        sessions(&mut meter, &paths).await;
        meter.table
    });
    let record = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs/features.txt");
    if std::env::var_os("WARDLOCK_WRITE_COSTS").is_some() {
        return std::fs::write(record, table).unwrap();
    }
    assert!(table == std::fs::read_to_string(record).unwrap(), "the counts differ from features.txt:\n{table}");
}
