//! Calls with `seq` and `low`, whose retries are safe at any rate, and the cancel of calls with a `seq` or a key.

mod overtaken;
mod replayed;

use tokio::{task::JoinHandle, time::sleep};

use super::*;

/// Enough names that some share a shard and others do not.
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// A call whose retries and cancel are recognized by a key, or by the `seq` in its body.
#[derive(Clone)]
struct Call {
    path: String,
    body: Value,
    key: Option<String>,
}

impl Call {
    fn new(path: &str, body: Value) -> Call {
        Call { path: path.to_owned(), body, key: None }
    }

    fn with(mut self, field: &str, value: impl Into<Value>) -> Call {
        self.body[field] = value.into();
        self
    }

    async fn send(&self, caller: &Caller) -> (u16, Value) {
        let mut request = Request::post(format!("/api/v1{}", self.path)).header("content-type", "application/json");
        if let Some(key) = &self.key {
            request = request.header("idempotency-key", key);
        }
        let request = request.body(Full::new(Bytes::from(self.body.to_string()))).expect("a request");
        let response = caller.gateway.handle(request).await;
        let status = response.status().as_u16();
        (status, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap())
    }

    async fn ok(&self, caller: &Caller) -> Value {
        let (status, body) = self.send(caller).await;
        assert_eq!(status, 200, "{} {}: {body}", self.path, self.body);
        body
    }

    async fn code(&self, caller: &Caller) -> Value {
        self.send(caller).await.1["code"].take()
    }

    async fn cancel(&self, caller: &Caller) {
        let cancelled = self.clone().with("cancel", true).ok(caller).await;
        assert_eq!(cancelled, json!({"success": true, "cancelled": true}), "{} {}", self.path, self.body);
    }

    /// Sends the call, and gives it the time to queue.
    async fn begin(&self, caller: &Arc<Caller>) -> JoinHandle<(u16, Value)> {
        let (call, caller) = (self.clone(), Arc::clone(caller));
        let waiting = tokio::spawn(async move { call.send(&caller).await });
        sleep(Duration::from_secs(1)).await;
        waiting
    }
}

fn acquire(name: &str, session: &str) -> Call {
    Call::new(&format!("/locks/{name}/acquire"), json!({"sessionId": session}))
}

fn release(name: &str, grant: &Value) -> Call {
    Call::new(&format!("/locks/{name}/release"), json!({"lockId": grant["lockId"]}))
}

fn acquire_set(names: &[&str], session: &str) -> Call {
    let locks: Vec<Value> = names.iter().map(|name| json!({"lockName": name})).collect();
    Call::new("/locks:acquire", json!({"sessionId": session, "locks": locks}))
}

fn release_set(set: &Value) -> Call {
    let held = |lock: &Value| json!({"lockName": lock["lockName"], "lockId": lock["lockId"]});
    Call::new("/locks:release", json!({"locks": set["locks"].as_array().unwrap().iter().map(held).collect::<Vec<_>>()}))
}

fn campaign(session: &str) -> Call {
    Call::new("/leader/election/e", json!({"sessionId": session, "candidateId": session}))
}

/// The locks that a session holds or waits for.
async fn locks_of(caller: &Caller, session: &str) -> Value {
    caller.call("-", "GET", &format!("/locks?session={session}"), "").await.1["locks"].take()
}

#[test]
fn a_late_retry_with_a_seq_never_takes_a_lock_again() {
    paused(async {
        let cluster = Cluster::start().await;
        let caller = Caller::new(&cluster).await;
        for sends_low in [false, true] {
            let session = caller.session(&format!("low {sends_low}")).await;
            let mut seq = 0;
            let mut next = |call: Call| {
                seq += 1;
                call.with("seq", seq).with("low", sends_low.then_some(seq))
            };
            let (single, set, elect) =
                (next(acquire("a", &session)), next(acquire_set(&NAMES[1..], &session)), next(campaign(&session)));
            let grant = single.ok(&caller).await;
            assert_eq!(single.ok(&caller).await, grant, "a retry gets the first response");
            let (grants, leader) = (set.ok(&caller).await, elect.ok(&caller).await);
            next(release("a", &grant)).ok(&caller).await;
            next(release_set(&grants)).ok(&caller).await;
            next(Call::new("/leader/e/resign", json!({"lockId": leader["lockId"]}))).ok(&caller).await;
            // More calls in each shard than it keeps keys for.
            for _ in 0..130 {
                let grants = next(acquire_set(&NAMES, &session)).ok(&caller).await;
                next(release_set(&grants)).ok(&caller).await;
            }
            for late in [single, set, elect] {
                let expected = if sends_low { "request-too-old" } else { "expired" };
                assert_eq!(late.code(&caller).await, expected, "{}", late.path);
            }
            sleep(Duration::from_secs(1)).await;
            assert_eq!(locks_of(&caller, &session).await, json!([]));
            assert_eq!(caller.call("-", "GET", "/leader/e", "").await.0, 404);
        }
    });
}

#[test]
fn calls_in_a_batch_have_their_own_seq_and_one_that_is_used_twice_gets_no_other_grant() {
    paused(async {
        let cluster = Cluster::start().await;
        let caller = Caller::new(&cluster).await;
        let session = caller.session("batch").await;
        let item = |name: &&str| {
            let call = acquire(name, &session).with("seq", 7);
            json!({"method": "POST", "path": call.path, "body": call.body})
        };
        let batch = Call::new("/batch", json!({"requests": NAMES.iter().map(item).collect::<Vec<_>>()}));
        let responses = batch.ok(&caller).await["responses"].take();
        assert_eq!(locks_of(&caller, &session).await.as_array().unwrap().len(), NAMES.len());
        assert_eq!(acquire("c", &session).with("seq", 7).ok(&caller).await, responses[2]["body"]);

        let wrong = async |call: Call| call.send(&caller).await.1["field"].take();
        assert_eq!(wrong(acquire("x", &session).with("low", 1)).await, "seq");
        assert_eq!(wrong(acquire("x", &session).with("seq", -1)).await, "seq");
        assert_eq!(wrong(acquire("x", &session).with("seq", 1u64 << 48)).await, "seq");
        assert_eq!(wrong(acquire("x", &session).with("seq", 8).with("low", 9)).await, "low");
        assert_eq!(wrong(acquire("x", &session).with("cancel", true)).await, "cancel");
    });
}

#[test]
fn a_cancel_before_during_or_after_the_grant_leaves_nothing_behind() {
    paused(async {
        let cluster = Cluster::start().await;
        // The cancel goes to another gateway than the request.
        let (caller, other) = (Arc::new(Caller::new(&cluster).await), Caller::new(&cluster).await);
        let kinds: [fn(&str) -> Call; 4] =
            [|own| acquire("d", own), |own| acquire_set(&["d"], own), |own| acquire_set(&NAMES, own), campaign];
        let cases = (0..kinds.len()).flat_map(|kind| [(kind, false), (kind, true)]);
        for ((kind, has_key), when) in cases.flat_map(|case| ["before", "during", "after"].map(|when| (case, when))) {
            let case = format!("kind {kind}, key {has_key}, {when}");
            let (own, rival) = (caller.session(&case).await, caller.session(&format!("rival {case}")).await);
            let call = kinds[kind](&own).with("wait", 600);
            let call = if has_key { Call { key: Some("k".to_owned()), ..call } } else { call.with("seq", 1) };
            match when {
                "before" => call.cancel(&other).await,
                "during" => {
                    acquire("d", &rival).ok(&caller).await;
                    campaign(&rival).ok(&caller).await;
                    let waiting = call.begin(&caller).await;
                    assert!(!waiting.is_finished(), "{case}");
                    if has_key {
                        let changed = call.clone().with("wait", 5).with("cancel", true);
                        assert_eq!(changed.code(&other).await, "key-reused", "{case}");
                    }
                    call.cancel(&other).await;
                    assert_eq!(waiting.await.unwrap().1["code"], "cancelled", "{case}");
                    caller.call("-", "DELETE", &format!("/sessions/{rival}"), "").await;
                }
                _ => {
                    call.ok(&caller).await;
                    call.cancel(&other).await;
                }
            }
            assert_eq!(locks_of(&other, &own).await, json!([]), "{case}");
            let late = call.code(&caller).await;
            assert!(late == "cancelled" || late == "expired", "{case}: {late}");
            call.cancel(&other).await;
            assert_eq!(locks_of(&other, &own).await, json!([]), "{case}");
            assert_eq!(caller.call("-", "GET", "/leader/e", "").await.0, 404, "{case}");
        }
    });
}

#[test]
fn a_cancel_finds_a_set_that_has_begun_again() {
    paused(async {
        let cluster = Cluster::start().await;
        let (caller, other) = (Arc::new(Caller::new(&cluster).await), Caller::new(&cluster).await);
        let (own, rival) = (caller.session("own").await, caller.session("rival").await);
        acquire("d", &rival).ok(&caller).await;
        let set = acquire_set(&NAMES, &own).with("wait", 600).with("seq", 1);
        let waiting = set.begin(&caller).await;
        // A newer request of the session for the same lock ends the set's round.
        for seq in [2, 3] {
            assert_eq!(acquire("d", &own).with("seq", seq).code(&caller).await, "held");
            sleep(Duration::from_secs(1)).await;
        }
        assert!(!waiting.is_finished());
        set.cancel(&other).await;
        assert_eq!(locks_of(&other, &own).await, json!([]));
        assert_eq!(waiting.await.unwrap().1["code"], "cancelled");
    });
}

#[test]
fn a_cancelled_conversion_keeps_its_grant_and_a_granted_one_is_returned() {
    paused(async {
        let cluster = Cluster::start().await;
        let caller = Arc::new(Caller::new(&cluster).await);
        let (own, rival) = (caller.session("own").await, caller.session("rival").await);
        let grant = acquire("a", &own).with("mode", "shared").ok(&caller).await;
        let rivals = acquire("a", &rival).with("mode", "shared").ok(&caller).await;
        let upgrade =
            Call::new("/locks/a/convert", json!({"lockId": grant["lockId"], "mode": "exclusive", "wait": 600}));
        let first = upgrade.clone().with("seq", 1);
        let waiting = first.begin(&caller).await;
        first.cancel(&caller).await;
        assert_eq!(waiting.await.unwrap().1["code"], "cancelled");

        let second = upgrade.with("seq", 2);
        second.begin(&caller).await.abort();
        release("a", &rivals).ok(&caller).await;
        let converted = second.with("cancel", true).ok(&caller).await;
        release("a", &converted).ok(&caller).await;
    });
}
