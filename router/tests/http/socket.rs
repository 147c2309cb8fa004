//! The WebSocket: its handshake, calls, errors, limits and end. The clock is paused unless a test uses a real listener.

mod moves;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{
        self, Message,
        client::IntoClientRequest,
        protocol::frame::{
            Frame,
            coding::{Data, OpCode},
        },
    },
};
use wardlock_client::Error;
use wardlock_protocol::*;
use wardlock_router::{
    api::GatewayInfo,
    http::{Gateway, serve, serve_stream},
    listener::ServerConfig,
    memory::GatewayMemory,
    webhook::Targets,
};

use crate::{
    support::*,
    watch::{granted, opens},
};

const URL: &str = "ws://localhost/api/v1/socket";

pub(crate) struct Socket<S = DuplexStream>(pub(crate) WebSocketStream<S>);

fn connect(gateway: Gateway<Fake>) -> (DuplexStream, JoinHandle<()>) {
    let (client, server) = tokio::io::duplex(64 << 10);
    (client, tokio::spawn(async move { serve_stream(server, gateway, &ServerConfig::default()).await }))
}

pub(crate) async fn open(fake: &Fake) -> Socket {
    Socket(client_async(URL, connect(fake.gateway()).0).await.unwrap().0)
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    async fn send(&mut self, message: impl ToString) {
        self.0.send(Message::text(message.to_string())).await.unwrap();
    }

    /// The answers of the next message.
    async fn answers(&mut self) -> Vec<Value> {
        loop {
            match self.0.next().await.unwrap().unwrap() {
                Message::Text(text) => return serde_json::from_str(&text).unwrap(),
                other => assert!(other.is_ping() || other.is_pong(), "{other:?}"),
            }
        }
    }

    async fn call(&mut self, call: Value) -> Value {
        self.send(json!([call])).await;
        let [answer] = self.answers().await.try_into().unwrap();
        answer
    }

    async fn close_code(&mut self) -> u16 {
        loop {
            if let Message::Close(frame) = self.0.next().await.unwrap().unwrap() {
                return frame.unwrap().code.into();
            }
        }
    }
}

fn livez(id: u64) -> Value {
    json!({"id": id, "method": "GET", "path": "/livez"})
}

/// A call that the fake cluster never answers, unless the test has prepared an outcome.
fn wait(id: u64) -> Value {
    json!({"id": id, "method": "POST", "path": format!("/locks/{id}/acquire"), "body": {"sessionId": SID, "wait": 3600}})
}

fn keep_alive(id: u64) -> Value {
    json!({"id": id, "method": "POST", "path": format!("/sessions/{SID}/keepalive")})
}

/// The id, the status and the code of an answer.
pub(crate) fn brief(answer: &Value) -> (Option<u64>, u64, &str) {
    (answer["id"].as_u64(), answer["status"].as_u64().unwrap(), answer["body"]["code"].as_str().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn calls_are_answered_as_over_http_in_one_message_while_another_waits() {
    let fake = Fake::new();
    let mut socket = open(&fake).await;
    fake.will(Outcome::Granted(grant(1))).fails(Error::Overloaded).answers(Answer::Object(None));
    fake.ages.lock().unwrap().push_back(Some(Duration::from_millis(250)));
    let stale = json!({"id": u64::MAX, "method": "GET", "path": "/api/v1/locks/a?consistency=stale", "body": {}});
    socket.send(json!([wait(1), wait(2), wait(3), stale])).await;
    let answers = socket.answers().await;
    let expected = [(Some(1), 200, ""), (Some(2), 503, "overloaded"), (Some(u64::MAX), 404, "lock-free")];
    assert_eq!(answers.iter().map(brief).collect::<Vec<_>>(), expected);
    assert_eq!((&answers[1]["retryAfterMs"], &answers[2]["ageMs"]), (&json!(1_000), &json!(250)));

    fake.will(Outcome::Granted(grant(1)));
    let over_http = send(&fake.gateway(), "POST", "/api/v1/locks/1/acquire", wait(1)["body"].to_string()).await;
    assert_eq!(over_http.1, answers[0]["body"]);
    assert_eq!(brief(&socket.call(livez(1)).await), (Some(1), 200, ""), "an id is free again after its answer");
}

#[tokio::test(start_paused = true)]
async fn key_and_timeout_stand_for_their_headers() {
    let fake = Fake::new();
    fake.will(Outcome::Granted(grant(1))).will(Outcome::Granted(grant(1)));
    let body = json!({"sessionId": SID});
    let call =
        json!({"id": 1, "method": "POST", "path": "/locks/a/acquire", "body": body, "key": "k", "timeout": "2s"});
    open(&fake).await.call(call).await;
    let mut request = request("POST", "/api/v1/locks/a/acquire", body.to_string());
    request.headers_mut().insert("idempotency-key", "k".parse().unwrap());
    request.headers_mut().insert("x-wardlock-timeout", "2".parse().unwrap());
    fake.gateway().handle(request).await;
    let commands = fake.commands.lock().unwrap();
    assert_eq!(commands[0], commands[1]);
}

#[tokio::test(start_paused = true)]
async fn a_handshake_is_checked_like_any_request() {
    for (name, value, status) in [
        ("origin", "http://localhost", 101),
        ("origin", "https://elsewhere.example", 403),
        ("connection", "keep-alive, upgrade", 101),
        ("connection", "keep-alive", 426),
        ("upgrade", "h2c", 426),
        ("sec-websocket-version", "8", 426),
        ("sec-websocket-key", "c2hvcnQ=", 426),
    ] {
        let mut request = URL.into_client_request().unwrap();
        request.headers_mut().insert(name, value.parse().unwrap());
        let answered = match client_async(request, connect(Fake::new().gateway()).0).await {
            Ok((_, response)) => response.status(),
            Err(tungstenite::Error::Http(response)) => response.status(),
            Err(error) => panic!("{name}: {error}"),
        };
        assert_eq!(answered, status, "{name}: {value}");
    }
    let (status, problem) = send(&Fake::new().gateway(), "GET", "/api/v1/socket", "").await;
    assert_eq!((status, &problem["code"]), (426, &json!("upgrade-required")));
}

#[tokio::test(start_paused = true)]
async fn a_mistake_gets_a_clear_error_and_harms_no_other_call() {
    let fake = Fake::new();
    let mut socket = open(&fake).await;
    socket.send(json!([wait(9)])).await;
    let get = |path: &str| json!({"id": 1, "method": "GET", "path": path});
    let post = |path: &str, body: Value| json!({"id": 1, "method": "POST", "path": path, "body": body});
    let with = |field: &str, value: Value| {
        let mut call = livez(1);
        call[field] = value;
        call
    };
    for (call, id, status, code, field) in [
        (json!(7), None, 422, "invalid-field", Some("id")),
        (with("id", json!("1")), None, 422, "invalid-field", Some("id")),
        (with("id", json!(-1)), None, 422, "invalid-field", Some("id")),
        (livez(9), None, 422, "invalid-field", Some("id")),
        (with("method", json!("PATCH")), Some(1), 422, "invalid-field", Some("method")),
        (with("path", Value::Null), Some(1), 422, "missing-field", Some("path")),
        (with("seq", json!(1)), Some(1), 422, "unknown-field", Some("seq")),
        (with("key", json!("")), Some(1), 422, "invalid-field", Some("key")),
        (with("timeout", json!(61)), Some(1), 422, "invalid-field", Some("timeout")),
        (with("body", json!({"expectedVersion": 1})), Some(1), 422, "invalid-field", Some("body")),
        (json!({"id": 1, "abandon": false}), Some(1), 422, "invalid-field", Some("abandon")),
        (post("/sessions", json!([])), Some(1), 422, "invalid-field", Some("body")),
        (post("/sessions", json!({"clientId": "x".repeat(70_000)})), Some(1), 413, "too-large", None),
        (get(&format!("/locks?prefix={}", "x".repeat(20_000))), Some(1), 413, "too-large", None),
        (get("/nothing"), Some(1), 404, "unknown-path", None),
        (get("/watch?lock=a&wait=1&confirm=true"), Some(1), 422, "invalid-field", Some("confirm")),
        (get("/config/a?raw"), Some(1), 422, "invalid-field", Some("raw")),
        (get("/leader/a/observe"), Some(1), 422, "invalid-field", Some("path")),
        (get("/metrics"), Some(1), 422, "invalid-field", Some("path")),
        (get("/socket"), Some(1), 422, "invalid-field", Some("path")),
        (post("/batch", json!({"requests": []})), Some(1), 422, "invalid-field", Some("path")),
    ] {
        socket.send(json!([call, livez(2)])).await;
        let answers = socket.answers().await;
        assert_eq!(answers.iter().map(brief).collect::<Vec<_>>(), [(id, status, code), (Some(2), 200, "")]);
        assert_eq!(answers[0]["body"]["field"].as_str(), field, "{}", answers[0]);
    }
    let too_many = Value::from_iter((10..1_011).map(wait)).to_string();
    for (message, status) in [("[{", 400), ("", 400), ("[] x", 400), (&livez(1).to_string(), 422), (&too_many, 422)] {
        socket.send(message).await;
        assert_eq!(socket.answers().await.iter().map(brief).collect::<Vec<_>>(), [(None, status, "invalid-json")]);
    }
    assert_eq!((fake.asked().len(), fake.cancelled.lock().unwrap().len()), (1, 0), "only the first call has run");
}

#[tokio::test(start_paused = true)]
async fn abandoning_and_closing_withdraw_waits_unless_they_can_be_retried() {
    let fake = Fake::new();
    let (client, served) = connect(fake.gateway());
    let mut socket = Socket(client_async(URL, client).await.unwrap().0);
    let (mut numbered, mut keyed) = (wait(3), wait(4));
    (numbered["body"]["seq"], keyed["key"]) = (json!(1), json!("k"));
    socket.send(json!([wait(1), wait(2), numbered, keyed, livez(5)])).await;
    socket.answers().await;
    socket.send(json!([{"id": 1, "abandon": true}, {"id": 77, "abandon": true}, livez(6)])).await;
    assert_eq!(socket.answers().await.iter().map(brief).collect::<Vec<_>>(), [(Some(6), 200, "")]);
    let cancelled = || fake.cancelled.lock().unwrap().iter().map(|(.., key)| key.name.to_string()).collect::<Vec<_>>();
    assert_eq!(cancelled(), ["1"]);
    socket.0.close(None).await.unwrap();
    assert!(socket.0.next().await.unwrap().unwrap().is_close());
    served.await.unwrap();
    assert_eq!(cancelled(), ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_socket_refuses_new_work_but_no_keep_alive_release_or_cancellation() {
    let fake = Fake::new();
    let mut socket = open(&fake).await;
    let mut sent = 0;
    let refusal = loop {
        socket.send(Value::from_iter((sent..sent + 999).map(wait).chain([keep_alive(u64::MAX)]))).await;
        sent += 999;
        let mut answers = socket.answers().await;
        assert_eq!(brief(&answers.pop().unwrap()), (Some(u64::MAX), 200, ""));
        if let Some(refusal) = answers.pop() {
            break refusal;
        }
    };
    assert_eq!((brief(&refusal).2, &refusal["retryAfterMs"]), ("overloaded", &json!(1_000)));
    assert!((15_000..16_384).contains(&fake.asked().len()), "{}", fake.asked().len());

    // These use up the rest, which is smaller than a call.
    socket.send(json!([wait(sent), wait(sent + 1)])).await;
    socket.answers().await;
    fake.will(Outcome::Released);
    let body = json!({"lockId": LockId::new(SESSION, Token(1), &Key::lock(name("a"))).to_string()});
    let released =
        socket.call(json!({"id": sent + 2, "method": "POST", "path": "/locks/a/release", "body": body})).await;
    assert_eq!(brief(&released).1, 200, "{released}");
    let mut cancel = wait(sent + 2);
    (cancel["body"]["seq"], cancel["body"]["cancel"]) = (json!(1), json!(true));
    assert_ne!(brief(&socket.call(cancel).await).2, "overloaded");

    socket.send(json!([{"id": 0, "abandon": true}, {"id": 1, "abandon": true}, livez(sent + 2)])).await;
    assert_eq!(brief(&socket.answers().await[0]).1, 200);
}

/// A gateway whose `/readyz` has an answer of 900 KB.
fn with_large_answers(fake: &Fake) -> Gateway<Fake> {
    let (ready, metrics) = (Arc::new(|| Err("x".repeat(900_000))), Arc::new(|_| String::new()));
    Gateway::new(
        fake.clone(),
        GatewayInfo { cluster: "test".into(), certs_hint: None, ready, metrics },
        Targets::default(),
        GatewayMemory::default(),
    )
}

#[tokio::test(start_paused = true)]
async fn unread_answers_are_limited_and_a_client_that_does_not_read_is_disconnected() {
    let fake = Fake::new();
    let (client, served) = connect(with_large_answers(&fake));
    let mut socket = Socket(client_async(URL, client).await.unwrap().0);
    let large = |id| json!({"id": id, "method": "GET", "path": "/readyz"});
    socket.send(Value::from_iter((0..80).map(large))).await;
    let mut codes = BTreeMap::<String, usize>::new();
    while codes.values().sum::<usize>() < 80 {
        let answers = socket.answers().await;
        assert!(answers.iter().filter(|answer| brief(answer).2 == "not-ready").count() <= 1, "at most 1 MiB");
        answers.iter().for_each(|answer| *codes.entry(brief(answer).2.to_owned()).or_default() += 1);
    }
    assert_eq!((codes["not-ready"], codes["overloaded"]), (74, 6));

    socket.send(json!([large(0), wait(1)])).await;
    let began = Instant::now();
    while !served.is_finished() {
        // The client is not silent. The last messages may find the connection closed.
        let _ = socket.0.send(Message::text("[]")).await;
        sleep(Duration::from_secs(1)).await;
    }
    assert!((60..63).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    assert_eq!(fake.cancelled.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn large_messages_arrive_whole_or_in_fragments_with_pings_between_them() {
    let mut socket = open(&Fake::new()).await;
    let message = format!("[{}{}]", " ".repeat(3 << 20), livez(1));
    socket.0.feed(Message::binary(message.clone())).await.unwrap();
    socket.send(json!([livez(2)])).await;
    let (first, second) = message.split_at(100_000);
    let fragment = |text: &str, kind, last| Message::Frame(Frame::message(text.to_owned(), OpCode::Data(kind), last));
    socket.0.send(fragment(first, Data::Text, false)).await.unwrap();
    socket.0.send(Message::Ping("?".into())).await.unwrap();
    let mut answered = 0;
    loop {
        match socket.0.next().await.unwrap().unwrap() {
            Message::Pong(data) => break assert_eq!(data, "?"),
            answers => answered += answers.to_text().unwrap().matches(r#""status":200"#).count(),
        }
    }
    socket.0.send(fragment(&second.replace(":1", ":3"), Data::Continue, true)).await.unwrap();
    while answered < 3 {
        answered += socket.answers().await.iter().filter(|answer| brief(answer).1 == 200).count();
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_frame_closes_the_socket_with_its_code() {
    let header = |first: u8, length: u64| [&[first, 0xff][..], &length.to_be_bytes(), &[0; 4]].concat();
    for (what, bytes, code) in [
        ("too large, and not sent", header(0x81, (5 << 20) + 1), 1009),
        ("the largest length", header(0x81, u64::MAX), 1009),
        ("too large in fragments", [header(0x01, 2), b"[ ".to_vec(), header(0x80, 5 << 20)].concat(), 1009),
        ("large and slow", header(0x81, 1 << 20), 1008),
        ("a large ping", header(0x89, 1 << 20), 1002),
        ("without a mask", b"\x81\x02[]".to_vec(), 1002),
        ("compressed", b"\xc1\x82\0\0\0\0[]".to_vec(), 1002),
        ("an unknown opcode", b"\x83\x80\0\0\0\0".to_vec(), 1002),
        ("not UTF-8", b"\x81\x81\0\0\0\0\xff".to_vec(), 1007),
    ] {
        let (mut socket, began) = (open(&Fake::new()).await, Instant::now());
        socket.0.get_mut().write_all(&bytes).await.unwrap();
        assert_eq!(socket.close_code().await, code, "{what}");
        assert!(began.elapsed() <= Duration::from_secs(11), "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_socket_stays_open_as_long_as_it_answers_pings() {
    let mut socket = open(&Fake::new()).await;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(600) {
        assert!(socket.0.next().await.unwrap().unwrap().is_ping());
    }
    assert_eq!(brief(&socket.call(livez(1)).await).1, 200);

    let (mut rest, began) = (Vec::new(), Instant::now());
    socket.0.get_mut().read_to_end(&mut rest).await.unwrap();
    assert!((60..=70).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    assert!(rest.starts_with(b"\x89\0\x88") && rest[4..6] == 1008_u16.to_be_bytes(), "{rest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_with_an_ended_credential_is_answered_and_then_the_socket_closes() {
    let fake = Fake::new();
    let mut socket = open(fake.fails(Error::CredentialExpired)).await;
    assert_eq!(brief(&socket.call(wait(1)).await), (Some(1), 401, "credential-expired"));
    assert_eq!(socket.close_code().await, 1008);
}

#[tokio::test]
async fn sockets_keep_their_slots_and_close_at_shutdown() {
    let (fake, listener) = (Fake::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (address, stop) = (listener.local_addr().unwrap(), tokio_util::sync::CancellationToken::new());
    let config = ServerConfig { connections: 4, drain: Duration::from_secs(600), ..ServerConfig::default() };
    let served = tokio::spawn(serve(listener, fake.gateway(), stop.clone().cancelled_owned(), config));
    let connect = async || client_async(URL, TcpStream::connect(address).await.unwrap()).await;
    let mut sockets = Vec::new();
    for id in 0..3 {
        let mut socket = Socket(connect().await.unwrap().0);
        socket.send(json!([wait(id), livez(9)])).await;
        socket.answers().await;
        sockets.push(socket);
    }
    assert!(matches!(connect().await, Err(tungstenite::Error::Http(response)) if response.status() == 503));
    let readiness = sockets[2].call(json!({"id": 9, "method": "GET", "path": "/readyz"})).await;
    assert_eq!(readiness["status"], 200, "a socket that has the last slot can be used");

    stop.cancel();
    for mut socket in sockets {
        assert_eq!(socket.close_code().await, 1001);
    }
    served.await.unwrap().unwrap();
    assert_eq!(fake.cancelled.lock().unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn calls_that_arrive_with_the_end_of_the_socket_are_run() {
    const CALLS: usize = 1_500;
    for end in ["close frame", "half-close", "drop", "bad frame"] {
        let fake = Fake::new();
        let (client, server) = tokio::io::duplex(1 << 20);
        let gateway = fake.gateway();
        let served = tokio::spawn(async move { serve_stream(server, gateway, &ServerConfig::default()).await });
        let mut socket = Socket(client_async(URL, client).await.unwrap().0);
        let body = json!({"lockId": LockId::new(SESSION, Token(1), &Key::lock(name("a"))).to_string()});
        for id in 0..CALLS {
            fake.will(Outcome::Released);
            let release = json!([{"id": id, "method": "POST", "path": "/locks/a/release", "body": body}]);
            socket.0.feed(Message::text(release.to_string())).await.unwrap();
        }
        socket.0.flush().await.unwrap();
        match end {
            "close frame" => socket.0.close(None).await.unwrap(),
            "half-close" => {
                socket.0.get_mut().shutdown().await.unwrap();
                let mut answered = 0;
                while answered < CALLS {
                    answered += socket.answers().await.len();
                }
            }
            "drop" => drop(socket),
            _ => socket.0.get_mut().write_all(&[0xff; 16]).await.unwrap(),
        }
        served.await.unwrap();
        assert_eq!(fake.asked().len(), CALLS, "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_outlives_its_socket() {
    let fake = Fake::new();
    let (client, served) = connect(fake.gateway());
    let mut socket = Socket(client_async(URL, client).await.unwrap().0);
    socket.send(json!([{"id": 1, "method": "DELETE", "path": format!("/sessions/{SID}")}])).await;
    drop(socket);
    let began = Instant::now();
    served.await.unwrap();
    assert_eq!((fake.asked().len(), began.elapsed().as_secs()), (1, 11), "the fake cluster never answers");
}

#[tokio::test(start_paused = true)]
async fn a_program_that_sends_an_origin_is_told_to_leave_it_out() {
    for url in [URL, "ws://locks.example/api/v1/socket"] {
        let mut request = url.into_client_request().unwrap();
        request.headers_mut().insert("origin", "http://locks.example".parse().unwrap());
        let refused = client_async(request, connect(Fake::new().gateway()).0).await;
        let Err(tungstenite::Error::Http(response)) = refused else { panic!("{url} is not refused") };
        let body = String::from_utf8(response.into_body().unwrap()).unwrap();
        assert!(body.contains("suppress_origin=True") && body.contains("http_origins"), "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_reads_wait_until_their_client_has_read_earlier_answers() {
    const READS: usize = 100;
    let (fake, value) = (Fake::new(), crate::config::view("text/plain", &vec![b'x'; 200_000]));
    fake.answers.lock().unwrap().extend(vec![Ok(Answer::Config(Some(value))); READS]);
    let mut socket = open(&fake).await;
    socket.send(Value::from_iter((0..READS).map(|id| json!({"id": id, "method": "GET", "path": "/config/a"})))).await;
    sleep(Duration::from_secs(1)).await;
    assert!((1..60).contains(&fake.queries.lock().unwrap().len()));
    let mut statuses = Vec::new();
    while statuses.len() < READS {
        statuses.extend(socket.answers().await.iter().map(|answer| brief(answer).1));
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(statuses, [200; READS]);
}

#[tokio::test(start_paused = true)]
async fn a_client_reports_the_failures_that_a_gateway_cannot_see() {
    let failed = || {
        let series = r#"wardlock_requests_total{protocol="socket",kind="acquire",outcome="failed"} "#;
        wardlock_link::requests::render().lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok())
    };
    let mut socket = open(&Fake::new()).await;
    socket.send(json!([{"id": 1, "failed": 1_000_000}, livez(2)])).await;
    assert_eq!(socket.answers().await.iter().map(brief).collect::<Vec<_>>(), [(Some(2), 200, "")]);
    for wrong in [json!(0), json!(1_000_001), json!("many")] {
        assert_eq!(brief(&socket.call(json!({"id": 3, "failed": wrong})).await), (Some(3), 422, "invalid-field"));
    }
    // Other tests of this process fail a few acquires.
    assert_eq!(failed().unwrap() / 1_000_000, 1);

    let abandon = |id, late| json!({"id": id, "abandon": true, "late": late});
    let mut hundreds_after = async |items: Vec<Value>| {
        let before = failed().unwrap();
        socket.send(Value::from_iter(items.into_iter().chain([livez(0)]))).await;
        while socket.answers().await.iter().all(|answer| answer["id"] != 0) {}
        (failed().unwrap() - before) / 100
    };
    // The gateway reads these calls together with their ends.
    assert_eq!(hundreds_after((100..200).flat_map(|id| [wait(id), abandon(id, true)]).collect()).await, 1);
    assert_eq!(hundreds_after((200..300).flat_map(|id| [wait(id), abandon(id, false)]).collect()).await, 0);
    // A refusal is no failure of the cluster, even if it comes late. A grant that comes too late is.
    let refused = |id| json!({"id": id, "method": "POST", "path": "/locks/a/acquire", "body": {}});
    assert_eq!(hundreds_after((300..400).map(refused).collect()).await, 0);
    assert_eq!(hundreds_after((300..400).map(|id| abandon(id, true)).collect()).await, 0);
    assert_eq!(hundreds_after((400..500).map(|id| abandon(id, true)).collect()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_watch_stays_open_until_its_gap_or_until_it_is_given_up() {
    let fake = Fake::new();
    let (mut socket, events, abandoned) = (open(&fake).await, opens(&fake), opens(&fake));
    let watch = |id: u64| json!({"id": id, "method": "GET", "path": "/watch?lock=orders/42"});
    let page = |answer: &Value| (answer["more"] == true, answer["body"]["events"].as_array().map(Vec::len));
    assert_eq!(page(&socket.call(watch(1)).await), (true, Some(0)));
    (0..300).for_each(|_| events.send(granted()).unwrap());
    for count in [256, 44, 0] {
        assert_eq!(page(&socket.answers().await[0]), (true, Some(count)));
    }
    events.send(granted()).unwrap();
    events.send(Err(wardlock_client::WatchError::Compacted { resume: TOKEN.parse().unwrap() })).unwrap();
    assert_eq!(page(&socket.answers().await[0]), (true, Some(1)));
    let last = socket.answers().await.remove(0);
    assert_eq!((&last["status"], last.get("more"), fake.watched.lock().unwrap().len()), (&json!(410), None, 1));

    socket.call(watch(2)).await;
    socket.send(json!([{"id": 2, "abandon": true}])).await;
    abandoned.closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_takes_no_events_while_its_client_does_not_read() {
    let fake = Fake::new();
    let taken = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counter = Arc::clone(&taken);
    let endless = futures_util::stream::repeat_with(move || {
        counter.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        granted()
    });
    fake.watches.lock().unwrap().push_back(Ok(FakeWatch { events: endless.boxed(), token: TOKEN.parse().unwrap() }));
    let mut socket = open(&fake).await;
    socket.send(json!([{"id": 1, "method": "GET", "path": "/watch?lock=orders/42"}])).await;
    sleep(Duration::from_secs(10)).await;
    let taken = taken.load(std::sync::atomic::Ordering::Relaxed);
    assert!((256..=4 * 256).contains(&taken), "{taken}");
}

#[tokio::test(start_paused = true)]
async fn each_confirmation_of_a_watch_follows_a_new_read() {
    let fake = Fake::new();
    let (mut socket, _events) = (open(&fake).await, [opens(&fake), opens(&fake)]);
    let first = socket.call(json!({"id": 1, "method": "GET", "path": "/watch?lock=a&confirm=true"})).await;
    let second = socket.answers().await.remove(0);
    assert_eq!([&first["body"]["completeAfterMs"], &second["body"]["completeAfterMs"]], [0, 4_000]);
    fake.watches.lock().unwrap().push_back(Err(Error::Overloaded.into()));
    assert_eq!(socket.answers().await[0]["status"], 503);
}
