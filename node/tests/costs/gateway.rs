//! The same load through a gateway: over a connection for each client, and over a few sockets.
//!
//! The connections are pipes in memory. The clients run outside of any task and their allocations do not count, so the
//! counts are those of the gateway and the nodes.

use std::{collections::BTreeMap, future::poll_fn, pin::pin, sync::Arc, task::Poll};

use futures_util::{SinkExt, StreamExt, future::join_all};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream},
    runtime::Runtime,
};
use tokio_tungstenite::{WebSocketStream, client_async, tungstenite::Message};
use wardlock_client::Client;
use wardlock_protocol::SessionId;
use wardlock_router::{
    api::GatewayInfo,
    http::{Gateway, serve_stream},
    listener::ServerConfig,
    memory::GatewayMemory,
    webhook::Targets,
};

use super::{CLIENTS, Picker};

const SOCKETS: usize = 4;
/// The operations of each client before and during a measurement.
const WARM_UP: u64 = 10;
const OPERATIONS: u64 = 40;

/// A client that has one call in flight.
struct Caller {
    picker: Picker,
    session: SessionId,
    /// The name and the id of its lock.
    held: Option<(String, Value)>,
    /// The name in its last call.
    name: String,
}

impl Caller {
    /// The method, the path and the body of the next call.
    fn next_call(&mut self) -> (&'static str, String, Value) {
        let (name, is_write) = self.picker.pick();
        self.name = name;
        match (is_write, self.held.take_if(|_| is_write)) {
            (_, Some((name, id))) => ("POST", format!("/locks/{name}/release"), json!({"lockId": id})),
            (true, None) => {
                ("POST", format!("/locks/{}/acquire", self.name), json!({"sessionId": self.session.to_string()}))
            }
            (false, None) => ("GET", format!("/locks/{}", self.name), Value::Null),
        }
    }

    fn take_answer(&mut self, status: u64, body: &Value) {
        assert!(matches!(status, 200 | 404 | 409), "{status} {body}");
        if body["success"] == true && body["lockId"].is_string() {
            self.held = Some((self.name.clone(), body["lockId"].clone()));
        }
    }
}

pub(super) fn gateway(client: &Client) -> Gateway<Client> {
    let (ready, metrics) = (Arc::new(|| Ok(())), Arc::new(|_| String::new()));
    let info = GatewayInfo { cluster: "test".to_owned(), certs_hint: None, ready, metrics };
    Gateway::new(client.clone(), info, Targets::default(), GatewayMemory::default())
}

pub(super) fn connect(gateway: &Gateway<Client>) -> DuplexStream {
    let ((near, far), gateway) = (tokio::io::duplex(1 << 20), gateway.clone());
    tokio::spawn(async move { serve_stream(far, gateway, &ServerConfig::default()).await });
    near
}

/// Runs both loads, and returns the counts by name.
pub(super) fn measure(runtime: &Runtime, client: &Client, sessions: &[SessionId]) -> BTreeMap<&'static str, f64> {
    let _entered = runtime.enter();
    let gateway = gateway(client);
    let connect = || connect(&gateway);
    let caller = |number: u64| {
        let session = sessions[number as usize % sessions.len()];
        Caller { picker: Picker::new(CLIENTS + number), session, held: None, name: String::new() }
    };
    let mut callers: Vec<Caller> = (1..=CLIENTS).map(caller).collect();

    let mut connections: Vec<_> = callers.iter().map(|_| BufReader::new(connect())).collect();
    let [_, http] = [WARM_UP, OPERATIONS].map(|operations| {
        let clients = connections.iter_mut().zip(&mut callers);
        count(runtime, join_all(clients.map(|(connection, caller)| over_http(connection, caller, operations))))
    });
    drop(connections);

    let open = |_| runtime.block_on(client_async("ws://localhost/api/v1/socket", connect())).expect("a socket").0;
    let mut sockets: Vec<_> = (0..SOCKETS).map(open).collect();
    let [_, socket] = [WARM_UP, OPERATIONS].map(|operations| {
        let clients = sockets.iter_mut().zip(callers.chunks_mut(CLIENTS as usize / SOCKETS));
        count(runtime, join_all(clients.map(|(socket, callers)| over_socket(socket, callers, operations))))
    });

    let counts = [
        ("HTTP: allocations per operation, gateway's and three nodes'", http.allocations),
        ("HTTP: allocated bytes per operation", http.bytes),
        ("HTTP: wake-ups of tasks per operation", http.polls),
        ("socket: allocations per operation, gateway's and three nodes'", socket.allocations),
        ("socket: allocated bytes per operation", socket.bytes),
        ("socket: wake-ups of tasks per operation", socket.polls),
    ];
    counts.map(|(what, count)| (what, count as f64 / (CLIENTS * OPERATIONS) as f64)).into()
}

pub(super) struct Counts {
    pub(super) allocations: u64,
    pub(super) bytes: u64,
    pub(super) polls: u64,
}

/// Counts the work of all tasks while the clients run.
pub(super) fn count(runtime: &Runtime, clients: impl Future) -> Counts {
    let mut clients = pin!(clients);
    let uncounted = poll_fn(|context| {
        let mut polled = Poll::Pending;
        allocation_counter::opt_out(|| polled = clients.as_mut().poll(context).map(drop));
        polled
    });
    let polls = || runtime.metrics().worker_poll_count(0);
    let before = polls();
    let allocated = allocation_counter::measure(|| runtime.block_on(uncounted));
    Counts { allocations: allocated.count_total, bytes: allocated.bytes_total, polls: polls() - before }
}

async fn over_http(connection: &mut BufReader<DuplexStream>, caller: &mut Caller, operations: u64) {
    for _ in 0..operations {
        let (method, path, body) = caller.next_call();
        let (status, body) = exchange(connection, &format!("{method} /api/v1{path}"), "", &body).await;
        caller.take_answer(status, &body);
    }
}

/// Sends a request with further lines of headers, and returns the status and the body of its response.
pub(super) async fn exchange(
    connection: &mut BufReader<DuplexStream>,
    method_and_path: &str,
    headers: &str,
    body: &Value,
) -> (u64, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let head = format!("{method_and_path} HTTP/1.1\r\n{headers}host: localhost\r\ncontent-length: {}", body.len());
    connection.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(connection.read_line(&mut head).await.unwrap() > 0, "the connection ends after {head:?}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).expect("a length");
    let mut body = vec![0; length.parse().unwrap()];
    connection.read_exact(&mut body).await.unwrap();
    (head.split(' ').nth(1).expect("a status").parse().unwrap(), serde_json::from_slice(&body).unwrap())
}

/// Sends the next calls of all callers that have an answer in one message.
async fn over_socket(socket: &mut WebSocketStream<DuplexStream>, callers: &mut [Caller], operations: u64) {
    let mut left = vec![operations; callers.len()];
    let mut ready: Vec<usize> = (0..callers.len()).collect();
    while left.iter().any(|left| *left > 0) {
        let call = |id: usize| {
            let (method, path, body) = callers[id].next_call();
            json!({"id": id, "method": method, "path": path, "body": body})
        };
        let calls: Vec<Value> = ready.drain(..).map(call).collect();
        if !calls.is_empty() {
            socket.send(Message::text(Value::from(calls).to_string())).await.unwrap();
        }
        let Message::Text(text) = socket.next().await.expect("an open socket").unwrap() else { continue };
        for answer in serde_json::from_str::<Vec<Value>>(&text).unwrap() {
            let id = answer["id"].as_u64().expect("an id") as usize;
            callers[id].take_answer(answer["status"].as_u64().expect("a status"), &answer["body"]);
            left[id] -= 1;
            ready.extend((left[id] > 0).then_some(id));
        }
    }
}
