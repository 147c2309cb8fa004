//! The history and the forecast of locks, and contended locks.

use serde_json::{Value, json};
use wardlock_protocol::*;
use wardlock_wire::{Heat, HotLock, Hottest};

use crate::support::*;

fn past(token: u64, value: Option<&str>) -> PastGrant {
    let grant = led(token, "unused");
    PastGrant {
        lock_id: grant.lock_id,
        holder: grant.holder,
        mode: Mode::Semaphore { permits: 3 },
        acquired: WallMs(1_765_792_800_000),
        ended: WallMs(1_765_792_804_500),
        held: Millis(4_250),
        broken: None,
        waited: Millis(12),
        reason: EndReason::LeaseExpired,
        value: value.map(str::to_owned),
        metadata: Metadata::from([("host".to_owned(), "web3".to_owned())]),
    }
}

#[tokio::test]
async fn a_history_has_the_current_and_the_earlier_holders() {
    let fake = Fake::new();
    let held = object(Key::lock(name("a/b")), grant(7), 5);
    let history = History { object: Some(held), holds: Vec::new(), ends: vec![past(6, None)] };
    fake.answers(Answer::History(Box::new(history)));
    let (status, answer) = send(&fake.gateway(), "GET", "/api/v1/locks/a/b?history", "").await;
    assert_eq!((status, &answer["name"], &answer["holderCount"]), (200, &json!("a/b"), &json!(1)));
    assert_eq!(answer["holders"][0]["fencingToken"], json!(7));
    let expected = json!({
        "holder": "worker-7", "sessionId": SID, "lockId": format!("{SID}-6-00000007"), "fencingToken": 6,
        "mode": "semaphore", "permits": 3, "acquiredAt": "2025-12-15T10:00:00.000Z",
        "endedAt": "2025-12-15T10:00:04.500Z", "heldFor": 4.25, "waitedMs": 12, "reason": "lease-expired",
        "metadata": {"host": "web3"},
    });
    assert_eq!(answer["history"], json!([expected]));

    fake.answers(Answer::History(Box::new(History { ends: vec![past(3, Some("node-a"))], ..History::default() })));
    let (status, answer) = send(&fake.gateway(), "GET", "/api/v1/leader/e?history=true", "").await;
    assert_eq!((status, &answer["holders"]), (200, &json!([])));
    assert_eq!(answer["history"][0]["candidateId"], json!("node-a"));
    let most = limits::ENDS_PER_LOCK as u32;
    let asked = [Key::lock(name("a/b")), Key::election(name("e"))].map(|key| Query::History { key, limit: most });
    assert_eq!(*fake.queries.lock().unwrap(), asked);

    fake.answers(Answer::History(Box::default()));
    let (status, answer) = send(&fake.gateway(), "GET", "/api/v1/locks/never?history", "").await;
    assert_eq!((status, &answer["history"]), (200, &json!([])), "a lock without a history is no error");
    assert_eq!(send(&fake.gateway(), "GET", "/api/v1/locks/a?history=2", "").await.0, 422);
}

#[tokio::test]
async fn a_lock_has_a_forecast_of_its_release() {
    let fake = Fake::new();
    let waiting = |mode| Waiting {
        reserved: false,
        session: SessionId(1),
        holder: "w2".into(),
        mode,
        priority: 0,
        since: WallMs(0),
        metadata: Metadata::new(),
        value: None,
    };
    // The lock has been held for long, and earlier holds took a hundred years.
    let queue = vec![waiting(Mode::Exclusive), waiting(Mode::Exclusive)];
    let held = Object { queue, queue_count: 2, ..object(Key::lock(name("a")), grant(7), 5) };
    let year = 365 * 24 * 3_600_000;
    let history = |holds: usize| {
        let holds = vec![(Mode::Exclusive, Millis(100 * year)); holds];
        Answer::History(Box::new(History { object: Some(held.clone()), holds, ends: Vec::new() }))
    };
    fake.answers(history(5));
    let (status, answer) = send(&fake.gateway(), "GET", "/api/v1/locks/a", "").await;
    assert_eq!((status, &answer["lockName"], &answer["basedOn"]), (200, &json!("a"), &json!(5)));
    let free = json!("2125-11-21T10:00:00.000Z");
    assert_eq!((&answer["expectedFreeAt"], &answer["expectedFreeBy"]), (&free, &free));
    assert_eq!(answer["queue"][0]["expectedAt"], free);
    assert_eq!(answer["queue"][1]["expectedAt"], json!("2225-10-28T10:00:00.000Z"));

    fake.answers(history(2));
    let (_, answer) = send(&fake.gateway(), "GET", "/api/v1/locks/a", "").await;
    assert_eq!(
        (&answer["expectedFreeAt"], &answer["basedOn"]),
        (&Value::Null, &json!(0)),
        "two holds are too few for a forecast"
    );
    assert_eq!(answer["queue"][0].get("expectedAt"), None);
}

#[tokio::test]
async fn a_read_without_the_forecast_asks_for_no_history() {
    let (fake, key) = (Fake::new(), Key::lock(name("a")));
    for lock in [Some(object(key.clone(), grant(7), 5)), None] {
        fake.answers(Answer::Object(lock.clone()));
        let usual = send(&fake.gateway(), "GET", "/api/v1/locks/a", "").await;
        for path in ["/api/v1/locks/a?forecast=false", "/api/v1/locks/a?history=false&forecast=0"] {
            fake.answers(Answer::Object(lock.clone()));
            assert_eq!(send(&fake.gateway(), "GET", path, "").await, usual);
            assert_eq!(fake.queries.lock().unwrap().last(), Some(&Query::Object { key: key.clone() }));
        }
    }
}

#[tokio::test]
async fn contended_locks_are_listed() {
    let fake = Fake::new();
    let lock = HotLock { name: name("orders/42"), waits: 1_204, waited: Millis(87_500), waiters: 3 };
    *fake.hottest.lock().unwrap() = Hottest { locks: vec![lock], over: Millis(93_200) };
    let (status, answer) = send(&fake.gateway(), "GET", "/api/v1/locks:top?by=waited&limit=2", "").await;
    assert_eq!(*fake.rankings.lock().unwrap(), [(Heat::Waited, 2)]);
    let lock = json!({"lockName": "orders/42", "waits": 1_204, "waited": 87.5, "waiters": 3});
    assert_eq!((status, answer), (200, json!({"by": "waited", "seconds": 93.2, "locks": [lock]})));
    for wrong in ["?by=heat", "?limit=0", "?x=1"] {
        assert_eq!(
            send(&Fake::new().gateway(), "GET", &format!("/api/v1/locks:top{wrong}"), "").await.0,
            422,
            "{wrong}"
        );
    }
}

#[tokio::test]
async fn an_operator_ends_only_a_lock_delay() {
    let fake = Fake::new();
    let by = Blocked { holders: vec![grant(8)], holder_count: 1, waiters: 0, lock_delay_until: None };
    fake.will(Outcome::Cleared).will(Outcome::Held(by)).will(Outcome::Unsupported);
    let mut body = json!({"reason": "it is off", "lockDelayOnly": true});
    for expected in [200, 409, 422] {
        assert_eq!(send(&fake.gateway(), "POST", "/api/v1/locks/a/break", body.to_string()).await.0, expected);
    }
    body["lockId"] = json!(grant(7).lock_id.to_string());
    assert_eq!(send(&fake.gateway(), "POST", "/api/v1/locks/a/break", body.to_string()).await.0, 422);
    let command = Command::EndLockDelay { key: Key::lock(name("a")), reason: "it is off".to_owned() };
    assert_eq!(fake.asked(), vec![command; 3]);
}

/// The next holder keeps the lock.
#[tokio::test]
async fn an_operator_breaks_one_grant() {
    let fake = Fake::new();
    let (first, second) = (grant(7), grant(8));
    let by = Blocked { holders: vec![second], holder_count: 1, waiters: 0, lock_delay_until: None };
    fake.will(Outcome::Broken(vec![first.clone()])).will(Outcome::Held(by)).will(Outcome::Foreign);
    let lock_id = first.lock_id;
    let mut results = Vec::new();
    for _ in 0..3 {
        let body = json!({"reason": "it hangs", "lockId": lock_id.to_string()}).to_string();
        let (status, answer) = send(&fake.gateway(), "POST", "/api/v1/locks/a/break", body).await;
        let what = answer["code"].as_str().or(answer["broken"][0]["holder"].as_str());
        results.push((status, what.unwrap_or_else(|| panic!("{answer}")).to_owned()));
    }
    let expected = [(200, "worker-7"), (409, "held"), (409, "foreign-lock-id")];
    assert_eq!(results, expected.map(|(status, what)| (status, what.to_owned())));
    let command = Command::BreakGrant { key: Key::lock(name("a")), lock_id, reason: "it hangs".to_owned() };
    assert_eq!(fake.asked(), vec![command; 3]);

    let broken = PastGrant { reason: EndReason::Broken, broken: Some("it hangs".to_owned()), ..past(6, None) };
    fake.answers(Answer::History(Box::new(History { ends: vec![broken], ..History::default() })));
    let (_, answer) = send(&fake.gateway(), "GET", "/api/v1/locks/a?history", "").await;
    let past = &answer["history"][0];
    assert_eq!((&past["reason"], &past["breakReason"]), (&json!("broken"), &json!("it hangs")));
}
