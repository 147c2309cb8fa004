//! The answer to a repeated `seq` never overstates the lease, and never carries another request's result.

use tokio::time::Instant;
use wardlock_placement::{GroupId, NodeId};

use super::{overtaken::spread, *};
use crate::support::{SHARDS, TIMEOUT};

/// Gives each shard a leader that remembers no request.
async fn move_leaders(cluster: &Cluster) {
    let client = cluster.client().await;
    for group in (1..=SHARDS).map(GroupId) {
        let next = NodeId(cluster.leader(group).0 % 3 + 1);
        client.admin().transfer_leadership(group, next, TIMEOUT).await.unwrap();
    }
}

#[test]
fn a_slow_retry_of_a_set_reports_the_first_wait() {
    for has_key in [false, true] {
        paused(async {
            let mut cluster = Cluster::start().await;
            let (caller, other) = (Arc::new(Caller::new(&cluster).await), Caller::new(&cluster).await);
            let [a, b, c] = spread(&cluster.client().await);
            let (own, rival) = (caller.session("own").await, caller.session("rival").await);
            let grant = acquire(&b, &rival).ok(&caller).await;
            let set = acquire_set(&[&a, &b, &c], &own).with("wait", 60).with("timeout", 60);
            let set = if has_key { Call { key: Some("k".to_owned()), ..set } } else { set.with("seq", 1) };
            let sent = Instant::now();
            let first = set.begin(&caller).await;
            release(&b, &grant).ok(&caller).await;
            let first = first.await.unwrap().1;
            let waited = Duration::from_millis(first["waitedMs"].as_u64().unwrap());
            assert!(Duration::from_millis(900) < waited && waited <= sent.elapsed(), "{waited:?}");
            cluster.stop_node(cluster.leader(GroupId(1))).await;
            assert_eq!(set.ok(&other).await, first);
        });
    }
}

#[test]
fn an_overtaken_renewal_neither_shortens_nor_overstates_the_lease() {
    paused(async {
        let cluster = Cluster::start().await;
        let caller = Caller::new(&cluster).await;
        let first = acquire("a", &caller.session("own").await).with("timeout", 30).with("seq", 1);
        let grant = first.ok(&caller).await;
        let renew = |seq: u64, lease: u64| {
            Call::new("/locks/a/renew", json!({"lockId": grant["lockId"], "seq": seq, "timeout": lease}))
        };
        renew(2, 600).ok(&caller).await;
        let latest = renew(4, 60).ok(&caller).await;
        for _ in 0..2 {
            assert_eq!(renew(2, 600).code(&caller).await, "request-too-old");
            assert_eq!(renew(3, 1).code(&caller).await, "request-too-old");
            assert_eq!(renew(4, 600).code(&caller).await, "key-reused");
            assert_eq!(renew(4, 60).ok(&caller).await, latest);
            assert_eq!(first.ok(&caller).await, latest);
            move_leaders(&cluster).await;
        }
    });
}

#[test]
fn a_seq_with_other_fields_is_refused_by_any_gateway_and_leader() {
    paused(async {
        let cluster = Cluster::start().await;
        let (caller, other) = (Arc::new(Caller::new(&cluster).await), Caller::new(&cluster).await);
        let (own, rival) = (caller.session("own").await, caller.session("rival").await);
        let refused = async |call: &Call, field: &str, value: Value| {
            for gateway in [&*caller, &other] {
                let (status, body) = call.clone().with(field, value.clone()).send(gateway).await;
                assert_eq!(
                    (status, &body["code"], &body["field"]),
                    (422, &json!("key-reused"), &json!("seq")),
                    "{} {field}",
                    call.path
                );
            }
        };
        acquire_set(&["d", "x", "y"], &rival).ok(&caller).await;
        let tried = acquire("y", &own).with("seq", 1);
        assert_eq!(tried.code(&caller).await, "held");
        refused(&tried, "mode", json!("shared")).await;

        let lock = acquire("x", &own).with("mode", "shared").with("wait", 600).with("seq", 2);
        let set = acquire_set(&NAMES, &own).with("wait", 600).with("seq", 3);
        let elect = campaign(&own).with("seq", 4);
        let waits = [lock.begin(&caller).await, set.begin(&caller).await, elect.begin(&caller).await];
        let change_each_field = async || {
            for _ in 0..2 {
                refused(&lock, "mode", json!("exclusive")).await;
                refused(&set, "locks", json!(NAMES.map(|name| json!({"lockName": name, "mode": "shared"})))).await;
                refused(&elect, "candidateId", json!("another")).await;
                for (field, value) in [("timeout", json!(9)), ("lockDelay", json!(1)), ("metadata", json!({"a": "b"}))]
                {
                    refused(&lock, field, value.clone()).await;
                    refused(&set, field, value).await;
                }
                move_leaders(&cluster).await;
            }
        };
        refused(&lock, "priority", json!(1)).await;
        change_each_field().await;
        caller.call("-", "DELETE", &format!("/sessions/{rival}"), "").await;
        let mut answers = Vec::new();
        for wait in waits {
            answers.push(wait.await.unwrap().1);
        }
        change_each_field().await;
        for (call, first) in [&lock, &set, &elect].into_iter().zip(&answers) {
            assert_eq!(call.clone().with("wait", 1).ok(&other).await, *first, "a retry may wait less");
        }

        let convert =
            Call::new("/locks/x/convert", json!({"lockId": answers[0]["lockId"], "mode": "exclusive", "seq": 5}));
        let released = release("x", &convert.ok(&caller).await).with("seq", 6);
        refused(&convert, "mode", json!("shared")).await;
        released.ok(&caller).await;
        let again = acquire("x", &own).with("seq", 7);
        refused(&released, "lockId", again.clone().with("timeout", 60).ok(&caller).await["lockId"].take()).await;
        again.cancel(&other).await;
        assert_eq!(caller.call("-", "GET", "/locks/x", "").await.0, 404, "a cancel needs only the seq");
    });
}
