//! Locks: acquire, renew, release, break, show and list; and the status of each outcome and error.

use std::time::Duration;

use serde_json::{Value, json};
use wardlock_client::Error;
use wardlock_protocol::*;

use crate::support::*;

#[tokio::test]
async fn acquire_sends_one_command_and_returns_the_grant() {
    let fake = Fake::new();
    fake.will(Outcome::Granted(grant(1042)));
    let ask = body(json!({"timeout": 30, "sessionId": SID}));
    let (status, answer) = send(&fake.gateway(), "POST", "/api/v1/locks/orders/42/acquire", ask).await;
    assert_eq!(status, 200);
    assert_eq!(
        answer,
        json!({
            "success": true, "lockId": format!("{SID}-1042-00000007"), "expiresAt": "2025-12-15T10:00:30.000Z",
            "fencingToken": 1042, "queuePosition": 0, "waitedMs": 12, "sessionTtl": 10, "revision": 5,
        })
    );
    let (command, timeout) = fake.commands.lock().unwrap()[0].clone();
    assert_eq!(timeout, Duration::from_secs(5));
    assert_eq!(
        command,
        Command::Acquire(Acquire {
            lease: Some(Millis(30_000)),
            ..Acquire::new(SESSION, RequestId::Keyed { key: 42 }, Key::lock(name("orders/42")))
        })
    );
}

#[tokio::test]
async fn acquire_takes_all_its_fields() {
    let fake = Fake::new();
    fake.will(Outcome::Granted(Grant { expires: None, ..grant(1) }));
    let ask = body(json!({
        "sessionId": SID, "timeout": null, "permits": 3, "wait": 1.5, "priority": -2, "lockDelay": 0.25,
        "metadata": {"host": "h"},
    }));
    let (status, answer) = send(&fake.gateway(), "POST", "/api/v1/locks/a/acquire", ask).await;
    assert_eq!((status, &answer["expiresAt"]), (200, &Value::Null));
    let (command, timeout) = fake.commands.lock().unwrap()[0].clone();
    let Command::Acquire(acquire) = command else { panic!("{command:?}") };
    assert_eq!(timeout, Duration::from_millis(6_500));
    assert_eq!(acquire.mode, Mode::Semaphore { permits: 3 });
    assert_eq!((acquire.lease, acquire.wait, acquire.lock_delay), (None, Millis(1_500), Millis(250)));
    assert_eq!((acquire.priority, acquire.metadata["host"].as_str()), (-2, "h"));
}

#[tokio::test]
async fn every_outcome_of_an_acquire_has_its_status() {
    for (outcome, status, code) in [
        (Outcome::Held(blocked()), 409, "held"),
        (Outcome::WaitTimeout(blocked()), 409, "wait-timeout"),
        (Outcome::AlreadyHeld(grant(3)), 409, "already-held"),
        (Outcome::Mismatch { mode: Mode::Semaphore { permits: 2 } }, 409, "mode-mismatch"),
        (Outcome::Cancelled, 409, "cancelled"),
        (Outcome::Deadlock(DeadlockCycle::default()), 409, "deadlock"),
        (Outcome::TooOld, 409, "request-too-old"),
        (Outcome::Foreign, 409, "foreign-lock-id"),
        (Outcome::IdTaken, 409, "id-taken"),
        (Outcome::Expired, 410, "expired"),
        (Outcome::Closing, 410, "session-ended"),
        (Outcome::Ended, 410, "session-ended"),
        (Outcome::UnknownSession, 404, "unknown-session"),
        (Outcome::Limit(Limit::Waiters), 429, "quota"),
        (Outcome::Limit(Limit::Holders), 429, "quota"),
        (Outcome::Limit(Limit::GrantsPerSession), 429, "quota"),
        (Outcome::Limit(Limit::Sessions), 429, "quota"),
        (Outcome::Limit(Limit::Tokens), 429, "quota"),
        (Outcome::Limit(Limit::Field), 422, "invalid-field"),
        (Outcome::NotAttached, 503, "unavailable"),
        (Outcome::StaleEpoch { current: RangeEpoch(2) }, 503, "unavailable"),
        (Outcome::StaleTerm, 503, "unavailable"),
        (Outcome::Queued { position: 4 }, 504, "outcome-unknown"),
        (Outcome::Done, 500, "internal"),
        (Outcome::Released, 500, "internal"),
        (Outcome::Renewed(grant(1)), 500, "internal"),
        (Outcome::Broken(vec![]), 500, "internal"),
        (Outcome::Opened { created: WallMs(0) }, 500, "internal"),
        (Outcome::Pending { nonce: Nonce(1) }, 500, "internal"),
        (Outcome::Dropped { more: false }, 500, "internal"),
    ] {
        let fake = Fake::new();
        fake.will(outcome.clone());
        let ask = body(json!({"sessionId": SID}));
        let (got, problem) = send(&fake.gateway(), "POST", "/api/v1/locks/a/acquire", ask).await;
        assert_eq!((got, problem["code"].as_str()), (status, Some(code)), "{outcome:?}");
        assert_eq!(problem["status"], status);
        assert_eq!(problem["type"], format!("urn:wardlock:problem:{code}"));
        if matches!(status, 409 | 410) {
            assert_eq!(problem["success"], false, "{outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_refused_acquire_says_who_holds_it() {
    let fake = Fake::new();
    fake.will(Outcome::Held(blocked())).will(Outcome::AlreadyHeld(grant(3)));
    let gateway = fake.gateway();
    let response = gateway.handle(request("POST", "/api/v1/locks/a/acquire", body(json!({"sessionId": SID})))).await;
    assert_eq!(response.headers()["content-type"], "application/problem+json");
    let (_, problem) = document(response).await;
    assert_eq!((&problem["holder"], &problem["waiters"]), (&json!("worker-7"), &json!(2)));
    assert_eq!(problem["holders"][0]["fencingToken"], 9);
    let (_, problem) = send(&gateway, "POST", "/api/v1/locks/a/acquire", body(json!({"sessionId": SID}))).await;
    assert_eq!(problem["lockId"], format!("{SID}-3-00000007"));
}

#[tokio::test]
async fn every_error_has_its_status() {
    let why = || "no quorum".to_owned();
    for (error, status, code, retry) in [
        (Error::Unavailable { retry_after: Duration::from_millis(1_200), why: why() }, 503, "unavailable", Some("2")),
        (Error::Unreachable { why: why() }, 503, "unavailable", Some("1")),
        (Error::DiskFull, 503, "disk-full", Some("10")),
        (Error::Overloaded, 503, "overloaded", Some("1")),
        (Error::OutcomeUnknown, 504, "outcome-unknown", None),
        (Error::NotAllowed(why()), 403, "not-allowed", None),
        (Error::Malformed(why()), 422, "invalid", None),
    ] {
        let fake = Fake::new();
        fake.fails(error.clone());
        let ask = body(json!({"lockId": lock_id(1).to_string()}));
        let response = fake.gateway().handle(request("POST", "/api/v1/locks/a/release", ask)).await;
        let after = response.headers().get("retry-after").map(|v| v.to_str().unwrap().to_owned());
        assert_eq!(after.as_deref(), retry, "{error:?}");
        let (got, problem) = document(response).await;
        assert_eq!((got, problem["code"].as_str()), (status, Some(code)), "{error:?}");
        assert_eq!(problem.get("outcome").is_some(), status == 504);
    }
}

#[tokio::test]
async fn release_renew_break() {
    let fake = Fake::new();
    let gateway = fake.gateway();
    let ask = || body(json!({"lockId": lock_id(7).to_string()}));
    fake.will(Outcome::Released);
    assert_eq!(send(&gateway, "POST", "/api/v1/locks/a/release", ask()).await, (200, json!({"success": true})));
    fake.will(Outcome::Expired);
    let (status, problem) = send(&gateway, "POST", "/api/v1/locks/a/release", ask()).await;
    assert_eq!((status, &problem["code"], &problem["success"]), (410, &json!("expired"), &json!(false)));
    fake.will(Outcome::Renewed(grant(7)));
    let renew = body(json!({"lockId": lock_id(7).to_string(), "timeout": 0.5}));
    let (status, answer) = send(&gateway, "POST", "/api/v1/locks/a/renew", renew).await;
    assert_eq!((status, &answer["fencingToken"]), (200, &json!(7)));
    fake.will(Outcome::Broken(vec![grant(7)])).will(Outcome::Broken(vec![]));
    let why = || body(json!({"reason": "stuck"}));
    let (status, answer) = send(&gateway, "POST", "/api/v1/locks/a/break", why()).await;
    assert_eq!((status, &answer["broken"][0]["holder"]), (200, &json!("worker-7")));
    let (status, problem) = send(&gateway, "POST", "/api/v1/locks/a/break", why()).await;
    assert_eq!((status, &problem["code"]), (404, &json!("lock-free")));
    let asked = fake.asked();
    let key = Key::lock(name("a"));
    assert_eq!(asked[4], Command::Break { key: key.clone(), reason: "stuck".into() });
    let request = RequestId::Keyed { key: 42 };
    assert_eq!(asked[2], Command::Renew { request, key, lock_id: lock_id(7), lease: Some(Millis(500)) });
}

#[tokio::test]
async fn locks_are_shown_and_listed() {
    let fake = Fake::new();
    let gateway = fake.gateway();
    let waiting = Waiting {
        session: SESSION,
        holder: "w2".into(),
        mode: Mode::Shared,
        priority: 1,
        since: WallMs(0),
        metadata: Metadata::new(),
        value: None,
        reserved: false,
    };
    let held = Object { queue: vec![waiting], queue_count: 1, ..object(Key::lock(name("a/b")), grant(7), 5) };
    fake.answers(Answer::Object(Some(held.clone())));
    let (status, doc) = send(&gateway, "GET", "/api/v1/locks/a/b", "").await;
    assert_eq!(status, 200);
    for (field, value) in [
        ("lockName", json!("a/b")),
        ("lockId", json!(format!("{SID}-7-00000007"))),
        ("holder", json!("worker-7")),
        ("acquiredAt", json!("2025-12-15T10:00:00.000Z")),
        ("expiresAt", json!("2025-12-15T10:00:30.000Z")),
        ("sessionId", json!(SID)),
        ("holderCount", json!(1)),
        ("queueLength", json!(1)),
        ("lockDelayUntil", Value::Null),
        ("revision", json!(5)),
    ] {
        assert_eq!(doc[field], value, "{field}");
    }
    assert_eq!(doc["queue"][0]["mode"], "shared");
    fake.answers(Answer::Object(None));
    let (status, problem) = send(&gateway, "GET", "/api/v1/locks/a", "").await;
    assert_eq!((status, &problem["code"]), (404, &json!("lock-free")));

    fake.answers(Answer::List(vec![held.clone()])).answers(Answer::List(vec![held]));
    let path = format!("/api/v1/locks?prefix=a%2F&held=true&session={SID}&after=a&limit=1");
    let (status, page) = send(&gateway, "GET", &path, "").await;
    assert_eq!((status, &page["next"], &page["locks"][0]["holder"]), (200, &json!("a/b"), &json!("worker-7")));
    assert_eq!(send(&gateway, "GET", "/api/v1/locks", "").await.1["next"], Value::Null);
    assert_eq!(
        fake.queries.lock().unwrap()[2],
        Query::List {
            kind: Kind::Lock,
            prefix: "a/".into(),
            held: Some(true),
            session: Some(SESSION),
            after: Some("a".into()),
            limit: 1
        }
    );
    for query in ["held=yes", "limit=0", "limit=1001", "limit=x", "session=me", "color=red", "a=%zz", "limit=1&limit=2"]
    {
        assert_eq!(send(&gateway, "GET", &format!("/api/v1/locks?{query}"), "").await.0, 422, "{query}");
    }
}

#[tokio::test]
async fn a_client_that_disconnects_leaves_no_waiter() {
    let fake = Fake::new();
    let gateway = fake.gateway();
    let acquire = || request("POST", "/api/v1/locks/a/acquire", body(json!({"sessionId": SID, "wait": 60})));
    let disconnected = tokio::time::timeout(Duration::from_millis(10), gateway.handle(acquire())).await;
    assert!(disconnected.is_err());
    let cancelled = (SESSION, RequestId::Keyed { key: 42 }, Key::lock(name("a")));
    assert_eq!(*fake.cancelled.lock().unwrap(), [cancelled]);
    // An acquire with an unknown outcome is cancelled, too.
    fake.fails(Error::OutcomeUnknown);
    assert_eq!(gateway.handle(acquire()).await.status(), 504);
    assert_eq!(fake.cancelled.lock().unwrap().len(), 2);
    // An acquire that was answered is not cancelled. Neither is one with a key, because its client may retry it.
    fake.will(Outcome::Granted(grant(1)));
    assert_eq!(gateway.handle(acquire()).await.status(), 200);
    let mut keyed = acquire();
    keyed.headers_mut().insert("idempotency-key", "k".parse().unwrap());
    assert!(tokio::time::timeout(Duration::from_millis(10), gateway.handle(keyed)).await.is_err());
    assert_eq!(fake.cancelled.lock().unwrap().len(), 2);
}

/// `held` takes any form of a flag, and the parameter `_` against caches is ignored.
#[tokio::test]
async fn the_list_of_locks_takes_a_flag() {
    let fake = Fake::new();
    fake.answers(Answer::List(Vec::new()));
    assert_eq!(send(&fake.gateway(), "GET", "/api/v1/locks?held=1&_=123", "").await.0, 200);
    assert!(matches!(fake.queries.lock().unwrap()[0], Query::List { held: Some(true), .. }));
}

#[tokio::test]
async fn the_list_of_locks_selects_those_with_waiters() {
    let fake = Fake::new();
    let gateway = fake.gateway();
    let held = Object { queue_count: 1, ..object(Key::lock(name("a")), grant(7), 5) };
    let delayed = Object { key: Key::lock(name("b")), holders: Vec::new(), holder_count: 0, ..held.clone() };
    for (query, expected) in [("contended=true", vec!["a", "b"]), ("contended=true&held=true", vec!["a"])] {
        fake.answers(Answer::List(vec![held.clone(), delayed.clone()]));
        let (status, page) = send(&gateway, "GET", &format!("/api/v1/locks?{query}&limit=2"), "").await;
        let names: Vec<_> = page["locks"].as_array().unwrap().iter().map(|lock| lock["lockName"].clone()).collect();
        assert_eq!((status, json!(names), &page["next"]), (200, json!(expected), &json!("b")), "{query}");
        assert!(matches!(fake.queries.lock().unwrap().last(), Some(Query::List { held: Some(false), .. })));
    }
}

#[tokio::test]
async fn a_filter_of_locks_cannot_be_false() {
    let gateway = Fake::new().gateway();
    for filter in ["held", "contended"] {
        let (status, problem) = send(&gateway, "GET", &format!("/api/v1/locks?{filter}=false"), "").await;
        assert_eq!((status, &problem["code"], &problem["field"]), (422, &json!("invalid-field"), &json!(filter)));
        assert!(problem["detail"].as_str().unwrap().contains("contended=true"), "{problem}");
    }
}
