//! The WebSocket of a real gateway.

use serde_json::{Value, json};

use crate::support::{Dev, Socket, TIMEOUT, place};

#[test]
fn a_numbered_wait_outlives_its_socket_and_a_plain_one_does_not() {
    let (_place, dev) = (place(), Dev::anywhere(&["--nodes", "1", "--shards", "2"]));
    let [holder, plain, numbered, leaving] = ["holder", "plain", "numbered", "leaving"].map(|id| dev.open(id, 600.0));
    let held = dev.acquire("a", &holder).text("lockId");
    let queue_has = |count: usize| {
        dev.until("/locks/a", TIMEOUT, |lock| lock.json()["queue"].as_array().is_some_and(|all| all.len() == count))
    };
    let acquire = "POST /locks/a/acquire";
    let wait = |session: &str| json!({"sessionId": session, "wait": 600, "seq": 1, "low": 1});

    let mut first = Socket::open(dev.port, None).unwrap();
    first.start(acquire, &json!({"sessionId": plain, "wait": 600}));
    first.start(acquire, &wait(&numbered));
    first.start(acquire, &wait(&leaving));
    queue_has(3);
    drop(first);
    queue_has(2);

    let mut socket = Socket::open(dev.port, None).unwrap();
    let retry = socket.start(acquire, &wait(&numbered));
    let mut cancel = wait(&leaving);
    cancel["cancel"] = json!(true);
    assert_eq!(socket.call(acquire, &cancel).1["cancelled"], true);
    queue_has(1);
    let (_, empty) = socket.call("GET /watch?lock=a&wait=0", &Value::Null);
    let page =
        socket.start(&format!("GET /watch?lock=a&wait=60&since={}", empty["next"].as_str().unwrap()), &json!({}));
    assert_eq!(socket.call(&format!("POST /sessions/{numbered}/keepalive"), &Value::Null).0, 200);
    assert_eq!(socket.call("POST /locks/a/release", &json!({"lockId": held})).0, 200);
    assert_eq!(socket.answer(retry).0, 200);
    assert_eq!(socket.answer(page).1["events"][0]["event"], "ended");
    assert_eq!(dev.get("/locks/a").text("holder"), "numbered");

    let value = "x".repeat(1 << 20);
    assert_eq!(socket.call("PUT /config/large", &json!({"value": value})).0, 201);
    let zeros = json!({"value": "A".repeat((1 << 20) / 3 * 4) + "AA==", "encoding": "base64"});
    assert_eq!(socket.call("PUT /config/bytes", &zeros).0, 201);
    let (_, read) = socket.call("POST /txn", &json!({"success": [{"op": "get", "path": "large"}]}));
    assert!(read.to_string().contains(&value));
    let metrics = dev.get("/metrics").body;
    for line in ["wardlock_sockets 1\n", "wardlock_socket_closes_total{reason=\"client\"} 1\n"] {
        assert!(metrics.contains(line), "{line}");
    }
    assert!(dev.stop().success());
    assert_eq!(socket.close_code(), 1001);
}
