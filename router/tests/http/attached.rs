//! Values that travel as bytes behind the JSON of a socket's messages, and the other short forms for clients.

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;
use wardlock_protocol::*;

use crate::{
    config::view,
    socket::{Socket, brief, open},
    support::*,
};

/// Sends calls with their bytes. Returns the answers of the next message, and its bytes.
async fn exchange(socket: &mut Socket, calls: Value, attached: &[u8]) -> (Vec<Value>, Vec<u8>) {
    socket.0.send(Message::binary([calls.to_string().as_bytes(), b"\0", attached].concat())).await.unwrap();
    let message = socket.0.next().await.unwrap().unwrap().into_data();
    let mut parts = message.splitn(2, |byte| *byte == 0);
    (serde_json::from_slice(parts.next().unwrap()).unwrap(), parts.next().unwrap_or_default().to_vec())
}

fn txn(id: u64, place: Value, attached: Value) -> Value {
    let body = json!({"success": [{"op": "put", "path": "a", "value": place, "encoding": "attached"}]});
    json!({"id": id, "method": "POST", "path": "/txn", "body": body, "attached": attached})
}

fn committed() -> Outcome {
    Outcome::Transacted { ran: Ran { success: true, versions: vec![Version(1)] }, found: None }
}

#[tokio::test(start_paused = true)]
async fn each_call_gets_its_own_bytes_even_beside_a_wrong_call() {
    let fake = Fake::new();
    fake.will(committed()).will(committed());
    let wrong = json!({"id": 2, "method": "PUT", "path": "/config/a", "attached": 2, "other": 1});
    let calls = json!([txn(1, json!([1, 2]), json!(3)), wrong, txn(3, json!([0, 2]), json!(2))]);
    exchange(&mut open(&fake).await, calls, b"a\0\xffxy\0z").await;
    let value = |command: &Command| command.txn().unwrap().success[0].act.content().unwrap().value.to_vec();
    assert_eq!(fake.asked().iter().map(value).collect::<Vec<_>>(), [b"\0\xff", b"\0z"]);
}

#[tokio::test(start_paused = true)]
async fn bytes_that_do_not_fit_their_calls_are_refused() {
    let fake = Fake::new();
    let mut socket = open(&fake).await;
    let no_values = json!({"id": 1, "method": "GET", "path": "/livez", "attached": 3});
    for (call, attached, id, field) in [
        (txn(1, json!([0, 2]), json!(2)), &b"abc"[..], None, "attached"),
        (txn(1, json!([0, 2]), json!(4)), b"abc", None, "attached"),
        (txn(1, json!([0, 0]), json!(-1)), b"", Some(1), "attached"),
        (txn(1, json!([2, 2]), json!(3)), b"abc", Some(1), "success[0].value"),
        (txn(1, json!([u64::MAX, 2]), json!(3)), b"abc", Some(1), "success[0].value"),
        (txn(1, json!("abc"), json!(3)), b"abc", Some(1), "success[0].value"),
        (txn(1, json!([0, 0]), Value::Null), b"", Some(1), "success[0].encoding"),
        (no_values, b"abc", Some(1), "attached"),
    ] {
        let (answers, _) = exchange(&mut socket, json!([call]), attached).await;
        assert_eq!(
            (brief(&answers[0]), &answers[0]["body"]["field"]),
            ((id, 422, "invalid-field"), &json!(field)),
            "{call}"
        );
    }
    assert_eq!(fake.asked(), []);
}

#[tokio::test(start_paused = true)]
async fn the_values_of_answers_follow_them_in_order() {
    let fake = Fake::new();
    let other = ConfigView { path: name("app/x"), ..view("a/b", b"") };
    fake.answers(Answer::Config(Some(view("a/b", b"\0\xff"))));
    fake.answers(Answer::Config(Some(view("a/b", b"plain"))));
    fake.answers(Answer::Configs(vec![view("c/d", b"abc"), other]));
    let get = |id, path, attached| json!({"id": id, "method": "GET", "path": path, "attached": attached});
    let calls = [get(1, "/config/a", Some(0)), get(2, "/config/a", None), get(3, "/config:snapshot", Some(0))];
    let (answers, attached) = exchange(&mut open(&fake).await, json!(calls), b"").await;
    assert_eq!(attached, b"\0\xffabc");
    assert_eq!(json!(answers.iter().map(|answer| &answer["attached"]).collect::<Vec<_>>()), json!([2, null, 3]));
    assert_eq!((&answers[0]["body"]["value"], &answers[1]["body"]["value"]), (&json!([0, 2]), &json!("plain")));
    let lists = ["paths", "versions", "sizes", "contentTypes"].map(|list| &answers[2]["body"][list]);
    assert_eq!(json!(lists), json!([["app/db", "app/x"], [3, 3], [3, 0], ["c/d", "a/b"]]));
}

#[tokio::test(start_paused = true)]
async fn a_key_covers_the_attached_bytes_and_is_recorded_unless_it_is_unique() {
    let fake = Fake::new();
    let mut socket = open(&fake).await;
    let mut call = txn(1, json!([0, 1]), json!(1));
    (call["key"], call["body"]["uniqueKey"]) = (json!("k"), json!(true));
    for value in [b"a", b"a", b"b"] {
        fake.will(committed());
        exchange(&mut socket, json!([call]), value).await;
    }
    let requests: Vec<_> =
        fake.asked().iter().map(|command| command.txn_request().expect("no key is recorded")).collect();
    assert!(requests[0] == requests[1] && requests[1] != requests[2], "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_list_of_paths_is_one_document_over_http() {
    let fake = Fake::new();
    let paths: Vec<_> = (0..1_000).map(|number| format!("[{number:0>500}]")).collect();
    fake.answers(Answer::Configs(paths.iter().map(|path| ConfigView { path: name(path), ..view("", b"") }).collect()));
    let listed = send(&fake.gateway(), "GET", "/api/v1/config:snapshot?values=false", "").await;
    assert_eq!(listed.1["paths"], json!(paths));
}
