//! The work of a call grows no faster than its input, and not at all with what else the cluster stores.
//!
//! Each case runs on two new clusters, the second with ten times as much. The work is that of the gateway and all nodes,
//! in allocations, allocated bytes and wake-ups of tasks.

use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    runtime::Runtime,
    time::sleep,
};
use wardlock_client::Client;
use wardlock_router::http::Gateway;

use crate::{
    gateway::{Counts, connect, count, exchange, gateway},
    support::{Cluster, SHARDS, open_session, runtime},
};

/// Vectors double their size, and trees gain a level, so the counts are not exactly proportional.
const LINEAR: f64 = 12.0;
const CONSTANT: f64 = 1.5;
/// The time in which the followers apply a call, and a transaction is cleaned up.
const AFTERMATH: Duration = Duration::from_millis(80);

struct Bench {
    gateway: Gateway<Client>,
    session: String,
    _cluster: Cluster,
    runtime: Runtime,
}

impl Bench {
    fn start(shards: u32) -> Bench {
        let runtime = runtime();
        let (gateway, session, cluster) = runtime.block_on(async {
            let cluster = Cluster { shards, ..Cluster::unstarted(3) }.started().await;
            let client = cluster.client().await;
            let session = open_session(&client, 3_600_000).await.to_string();
            (gateway(&client), session, cluster)
        });
        Bench { gateway, session, _cluster: cluster, runtime }
    }

    async fn call(&self, request: &str, body: Value) -> Value {
        let request = request.replacen(' ', " /api/v1", 1);
        let (status, body) = exchange(&mut BufReader::new(connect(&self.gateway)), &request, "", &body).await;
        assert!(status < 300, "{request}: {status} {body}");
        body
    }

    /// Reads a response of any length, and checks how often it has a text.
    async fn read(&self, path: &str, text: &str, times: usize) {
        let (mut connection, mut response) = (connect(&self.gateway), String::new());
        let request = format!("GET /api/v1{path} HTTP/1.0\r\nhost: localhost\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        connection.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.matches(text).count(), times, "{path}: {response:.300}");
    }

    async fn store(&self, prefix: &str, paths: usize) {
        for numbers in Vec::from_iter(0..paths).chunks(100) {
            let put = |number| json!({"op": "put", "path": format!("{prefix}/{number}"), "value": "v".repeat(100)});
            self.call("POST /txn", json!({"success": Vec::from_iter(numbers.iter().map(put))})).await;
        }
    }

    async fn register(&self, service: &str, instances: usize) {
        let instance = json!({"address": "10.0.0.1", "port": 80, "sessionId": self.session});
        let register =
            async |number| self.call(&format!("PUT /services/{service}/instances/{number}"), instance.clone()).await;
        join_all((0..instances).map(register)).await;
    }

    /// The least work of several calls, because the first finds the leaders, and any may meet a round of heartbeats.
    fn work<T>(&self, call: impl AsyncFn(&Bench) -> T) -> Counts {
        let once = |_| {
            self.runtime.block_on(async { sleep(AFTERMATH).await });
            count(&self.runtime, async {
                call(self).await;
                sleep(AFTERMATH).await;
            })
        };
        (0..8).map(once).min_by_key(|counts| counts.polls).expect("a call")
    }
}

fn assert_growth(what: &str, small: &Counts, large: &Counts, limit: f64) {
    let growth = |count: fn(&Counts) -> u64| count(large) as f64 / count(small) as f64;
    let growths = [growth(|it| it.allocations), growth(|it| it.bytes), growth(|it| it.polls)];
    println!("{what}: allocations, bytes and wake-ups grow by {growths:.1?}");
    assert!(growths.iter().all(|growth| *growth <= limit), "{what}: {growths:.1?} exceeds {limit}");
}

/// Compares a call on a cluster that is prepared for `size` with one for ten times that.
fn assert_linear<T>(
    what: &str,
    size: usize,
    prepare: impl AsyncFn(&Bench, usize),
    call: impl AsyncFn(&Bench, usize) -> T,
) {
    let [small, large] = [size, 10 * size].map(|size| {
        let bench = Bench::start(SHARDS);
        bench.runtime.block_on(prepare(&bench, size));
        bench.work(async |bench| call(bench, size).await)
    });
    assert_growth(what, &small, &large, LINEAR);
}

#[test]
fn ten_times_the_paths_cost_at_most_about_ten_times_the_work() {
    let store = async |bench: &Bench, paths| bench.store("app", paths).await;
    for (what, query) in [("list paths", "&values=false"), ("read a prefix", "")] {
        let path = format!("/config:snapshot?prefix=app/{query}");
        assert_linear(what, 400, store, async |bench, paths| bench.read(&path, "app/", paths).await);
    }
    assert_linear("a transaction that writes", 10, store, store);
    assert_linear("a transaction that reads", 10, store, async |bench, paths| {
        let gets = Vec::from_iter((0..paths).map(|number| json!({"op": "get", "path": format!("app/{number}")})));
        bench.call("POST /txn", json!({"success": gets})).await
    });
    let register = async |bench: &Bench, instances| bench.register("web", instances).await;
    assert_linear("look up a service", 50, register, async |bench, instances| {
        bench.read("/services/web?limit=1000", "instanceId", instances).await;
    });
}

#[test]
fn ten_times_the_bytes_or_watchers_cost_at_most_about_ten_times_the_work() {
    let put = async |bench: &Bench, bytes| drop(bench.call("PUT /config/a", json!({"value": "~".repeat(bytes)})).await);
    assert_linear("put", 50_000, put, put);
    assert_linear("get", 50_000, put, async |bench, bytes| bench.read("/config/a?raw", "~", bytes).await);
    assert_linear("a put reaches its watchers", 30, put, async |bench, watchers| {
        let watch = |_| bench.read("/watch?kind=config&prefix=a&wait=10", "~", 1);
        let change = async {
            sleep(AFTERMATH).await;
            put(bench, 1).await;
        };
        join(join_all((0..watchers).map(watch)), change).await
    });
}

/// The work of calls that concern only a few names. The last two ask every shard.
fn small_calls(bench: &Bench) -> [(&'static str, Counts); 6] {
    bench.runtime.block_on(join(bench.store("app", 20), bench.register("web", 5)));
    let lock = async |bench: &Bench| {
        let grant = bench.call("POST /locks/a/acquire", json!({"sessionId": bench.session})).await;
        bench.call("POST /locks/a/release", json!({"lockId": grant["lockId"]})).await
    };
    [
        ("get", bench.work(async |bench| bench.call("GET /config/app/0", Value::Null).await)),
        ("put", bench.work(async |bench| bench.call("PUT /config/app/0", json!({"value": "v"})).await)),
        ("lock and unlock", bench.work(lock)),
        ("look up a service", bench.work(async |bench| bench.read("/services/web", "instanceId", 5).await)),
        ("list 20 paths", bench.work(async |bench| bench.read("/config?prefix=app/", "app/", 20).await)),
        ("write 20 paths", bench.work(async |bench| bench.store("app", 20).await)),
    ]
}

#[test]
fn a_small_call_costs_no_more_for_what_else_is_stored() {
    let [small, large] = [300, 3_000].map(|others| {
        let bench = Bench::start(SHARDS);
        bench.runtime.block_on(join(bench.store("other", others), bench.register("other", others / 10)));
        small_calls(&bench)
    });
    for ((what, small), (_, large)) in small.iter().zip(&large) {
        assert_growth(&format!("{what}, beside other data"), small, large, CONSTANT);
    }
}

#[test]
fn ten_times_the_shards_cost_at_most_about_ten_times_the_work() {
    let [few, many] = [3, 30].map(|shards| small_calls(&Bench::start(shards)));
    for ((what, few), (_, many)) in few.iter().zip(&many) {
        assert_growth(&format!("{what}, with more shards"), few, many, LINEAR);
    }
}
