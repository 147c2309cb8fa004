//! The fate of each message between a client and the cluster. This module owns no socket.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::item::Item;

/// The id of a call that the proxy repeats. No client counts this far.
const REPEATED_ID: u64 = 1 << 62;
/// A gateway's close frame with the code 1001.
const GOING_AWAY: [u8; 4] = [0x88, 2, 0x03, 0xe9];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Direction {
    Requests,
    Responses,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Message {
    /// The calls or the answers of one WebSocket message.
    Items(Vec<Item>),
    /// A handshake, a control frame or a datagram.
    Bytes(Vec<u8>),
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Keeps the message until [`Network::pass`].
    Hold,
    Delay(Duration),
    /// Answers with this error. A request is not forwarded; a response is replaced.
    Fail {
        status: u64,
        code: String,
    },
}

#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) direction: Direction,
    /// The kind of call, as [`kind_of`] names it. Without one, the fault hits every message. Datagrams are encrypted, so
    /// every fault hits them.
    pub(crate) kind: Option<String>,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(u64);

struct Connection {
    to_cluster: UnboundedSender<Message>,
    to_client: UnboundedSender<Message>,
    /// The kinds of the calls in flight, by their ids.
    kinds: HashMap<u64, &'static str>,
    is_silent: bool,
    route: Route,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Route {
    /// A TCP connection to the client's address with this index.
    Tcp(usize),
    Udp,
}

/// The messages that leave the network on one connection. Both queues end when the connection is to be closed.
pub(crate) struct Outlets {
    pub(crate) to_cluster: UnboundedReceiver<Message>,
    pub(crate) to_client: UnboundedReceiver<Message>,
}

#[derive(Default)]
pub(crate) struct Network {
    faults: Vec<Fault>,
    held: Vec<(ConnectionId, Direction, Message)>,
    connections: BTreeMap<ConnectionId, Connection>,
    opened: u64,
    /// Whether new connections get a 404, as from a proxy without a gateway behind it.
    pub(crate) is_unrouted: bool,
    /// The first call of each kind, for [`Network::repeat`].
    first_calls: HashMap<&'static str, Item>,
    sent: BTreeMap<&'static str, u64>,
    answered: BTreeMap<&'static str, u64>,
    /// The number of calls with a `timeout`.
    timed: u64,
    /// The number of acquires that the client has reported as failed.
    failed: u64,
    /// The number of acquires that it has abandoned as late.
    late: u64,
}

impl Network {
    pub(crate) fn open(&mut self, route: Route) -> (ConnectionId, Outlets) {
        let ((to_cluster, requests), (to_client, responses)) = (unbounded_channel(), unbounded_channel());
        self.opened += 1;
        let id = ConnectionId(self.opened);
        let connection = Connection { to_cluster, to_client, kinds: HashMap::new(), is_silent: false, route };
        self.connections.insert(id, connection);
        (id, Outlets { to_cluster: requests, to_client: responses })
    }

    pub(crate) fn close(&mut self, id: ConnectionId) {
        self.connections.remove(&id);
    }

    pub(crate) fn receive(&mut self, id: ConnectionId, direction: Direction, message: Message) {
        let Some(&Connection { is_silent: false, route, .. }) = self.connections.get(&id) else { return };
        let Message::Items(items) = message else {
            let action = self.action_for(direction, |fault| route == Route::Udp || fault.kind.is_none());
            return self.apply(action, id, direction, message);
        };
        let mut passing = Vec::new();
        for item in items {
            let kind = self.count(id, direction, &item);
            match self.action_for(direction, |fault| fault.kind.as_ref().is_none_or(|hit| hit == kind)) {
                _ if direction == Direction::Responses && item.json["id"] == REPEATED_ID => {}
                None if kind == "drain" => self.dismiss_one(id),
                None => passing.push(item),
                action => self.apply(action, id, direction, Message::Items(vec![item])),
            }
        }
        if !passing.is_empty() {
            self.deliver(id, direction, Message::Items(passing));
        }
    }

    /// Counts a call or an answer, and returns the kind of the call.
    fn count(&mut self, id: ConnectionId, direction: Direction, item: &Item) -> &'static str {
        let (Some(connection), Some(call)) = (self.connections.get_mut(&id), item.json["id"].as_u64()) else {
            return "other";
        };
        let (kind, counts) = match direction {
            Direction::Requests if item.json["abandon"] == true => {
                self.late += u64::from(item.json["late"] == true);
                ("abandon", &mut self.sent)
            }
            Direction::Requests if item.json["drain"] == true => ("drain", &mut self.sent),
            Direction::Requests if item.json["failed"].is_u64() => {
                self.failed += item.json["failed"].as_u64().unwrap_or_default();
                ("failed", &mut self.sent)
            }
            Direction::Requests => {
                self.timed += u64::from(!item.json["timeout"].is_null());
                let kind = *connection.kinds.entry(call).insert_entry(kind_of(&item.json)).get();
                self.first_calls.entry(kind).or_insert_with(|| item.clone());
                (kind, &mut self.sent)
            }
            Direction::Responses if item.json["more"] == true => {
                (connection.kinds.get(&call).copied().unwrap_or("other"), &mut self.answered)
            }
            Direction::Responses => (connection.kinds.remove(&call).unwrap_or("other"), &mut self.answered),
        };
        *counts.entry(kind).or_default() += 1;
        kind
    }

    /// Returns the action of the newest fault that hits a message.
    fn action_for(&self, direction: Direction, hits: impl Fn(&Fault) -> bool) -> Option<Action> {
        self.faults.iter().rev().find(|fault| fault.direction == direction && hits(fault)).map(|it| it.action.clone())
    }

    fn apply(&mut self, action: Option<Action>, id: ConnectionId, direction: Direction, message: Message) {
        match (action, message) {
            (Some(Action::Hold), message) => self.held.push((id, direction, message)),
            (Some(Action::Delay(delay)), message) => {
                let outlet = self.outlet(id, direction).map(UnboundedSender::downgrade);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    outlet?.upgrade()?.send(message).ok()
                });
            }
            (Some(Action::Fail { status, code }), Message::Items(items)) => {
                let body = json!({"type": format!("urn:wardlock:problem:{code}"), "title": code, "status": status,
                    "detail": "the proxy has injected this error", "code": code});
                let answer = |item: &Item| json!({"id": item.json["id"], "status": status, "body": body}).into();
                self.deliver(id, Direction::Responses, Message::Items(items.iter().map(answer).collect()));
            }
            (_, message) => self.deliver(id, direction, message),
        }
    }

    fn outlet(&self, id: ConnectionId, direction: Direction) -> Option<&UnboundedSender<Message>> {
        self.connections.get(&id).map(|connection| match direction {
            Direction::Requests => &connection.to_cluster,
            Direction::Responses => &connection.to_client,
        })
    }

    /// Sends a message on. It is lost if its connection has ended.
    fn deliver(&self, id: ConnectionId, direction: Direction, message: Message) {
        if let Some(outlet) = self.outlet(id, direction) {
            let _ = outlet.send(message);
        }
    }

    /// Adds a fault. It takes precedence over earlier ones.
    pub(crate) fn inject(&mut self, fault: Fault) {
        self.faults.push(fault);
    }

    /// Ends all faults, and delivers the held messages in their order.
    pub(crate) fn pass(&mut self) {
        self.faults.clear();
        self.is_unrouted = false;
        for (id, direction, message) in std::mem::take(&mut self.held) {
            self.deliver(id, direction, message);
        }
    }

    /// Drops all messages of the present connections from now on, and the held ones. New connections work.
    pub(crate) fn silence(&mut self) {
        self.held.clear();
        self.connections.values_mut().for_each(|connection| connection.is_silent = true);
    }

    /// Closes the present connections. A proxy cannot close a QUIC connection, so that falls silent instead.
    pub(crate) fn disconnect(&mut self) {
        self.silence();
        self.connections.retain(|_, connection| connection.route == Route::Udp);
    }

    /// Asks the client to move, as a gateway does when a socket reaches its maximum age.
    pub(crate) fn ask_to_move(&self) {
        for id in self.connections.keys() {
            self.deliver(*id, Direction::Responses, Message::Items(vec![json!({"id": null, "move": true}).into()]));
        }
    }

    /// Closes a socket at once, so that the client must send its open calls again.
    fn dismiss_one(&mut self, id: ConnectionId) {
        self.deliver(id, Direction::Responses, Message::Bytes(GOING_AWAY.to_vec()));
        self.close(id);
    }

    /// Closes the present sockets as a gateway does when it shuts down.
    pub(crate) fn dismiss(&mut self) {
        for id in self.connections.keys() {
            self.deliver(*id, Direction::Responses, Message::Bytes(GOING_AWAY.to_vec()));
        }
        self.disconnect();
    }

    /// Lets a silent flow of datagrams work again, because a new QUIC connection begins in it.
    pub(crate) fn revive(&mut self, id: ConnectionId) {
        self.connections.entry(id).and_modify(|connection| connection.is_silent = false);
    }

    /// Sends the first call of a kind to the cluster again. The client does not get the answer.
    pub(crate) fn repeat(&mut self, kind: &str) -> Result<()> {
        let mut call = self.first_calls.get(kind).context("the client has sent no such call")?.clone();
        call.json["id"] = REPEATED_ID.into();
        let mut newest = self.connections.last_entry().context("the client has no connection")?;
        newest.get_mut().kinds.insert(REPEATED_ID, "repeated");
        Ok(newest.get().to_cluster.send(Message::Items(vec![call]))?)
    }

    pub(crate) fn stats(&self) -> Value {
        let mut open = BTreeMap::<usize, u64>::new();
        for connection in self.connections.values() {
            if let Route::Tcp(address) = connection.route {
                *open.entry(address).or_default() += 1;
            }
        }
        json!({"connections": self.opened, "open": open, "held": self.held.len(), "sent": self.sent,
            "answered": self.answered, "timed": self.timed, "failed": self.failed, "late": self.late})
    }
}

/// Returns the name by which scripts refer to a call.
fn kind_of(call: &Value) -> &'static str {
    let path = call["path"].as_str().unwrap_or_default().trim_start_matches("/api/v1");
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let segments: Vec<_> = path.split(['/', ':']).skip(1).collect();
    match (call["method"].as_str().unwrap_or_default(), segments.as_slice()) {
        _ if call["body"]["cancel"] == true => "cancel",
        ("POST", ["sessions"]) => "open",
        ("POST", ["sessions", _, "keepalive"]) => "keepalive",
        ("DELETE", ["sessions", _]) => "close",
        ("POST", ["locks", .., "acquire"]) => "acquire",
        ("POST", ["locks", .., "release"]) => "release",
        ("POST", ["jobs", .., "acquire"]) => "claim",
        ("POST", ["jobs", .., "start"]) => "start",
        ("POST", ["jobs", .., "confirm"]) => "confirm",
        ("POST", ["jobs", .., "finish"]) => "finish",
        ("PUT", ["config", ..]) => "put",
        ("POST", ["txn"]) => "txn",
        ("GET", ["services", _]) => "list",
        ("GET", ["readyz"]) => "ready",
        ("GET", ["watch"]) => "watch",
        ("GET", ["config", "snapshot"]) => "snapshot",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(id: u64, path: &str) -> Item {
        json!({"id": id, "method": "POST", "path": path}).into()
    }

    #[test]
    fn a_fault_hits_only_its_kind_of_call() {
        let mut network = Network::default();
        let (id, mut outlets) = network.open(Route::Tcp(0));
        let (acquire, release) = (call(1, "/locks/a/b/acquire"), call(2, "/api/v1/locks:release"));
        network.inject(Fault { direction: Direction::Requests, kind: Some("acquire".into()), action: Action::Hold });
        network.receive(id, Direction::Requests, Message::Items(vec![acquire.clone(), release.clone()]));
        assert_eq!(outlets.to_cluster.try_recv(), Ok(Message::Items(vec![release])));
        assert!(outlets.to_cluster.is_empty());
        network.pass();
        assert_eq!(outlets.to_cluster.try_recv(), Ok(Message::Items(vec![acquire])));
    }

    #[test]
    fn a_fault_for_one_kind_hits_all_datagrams_but_no_control_frames() {
        let mut network = Network::default();
        network.inject(Fault { direction: Direction::Responses, kind: Some("put".into()), action: Action::Hold });
        for (route, delivered) in [(Route::Udp, 0), (Route::Tcp(0), 1)] {
            let (id, outlets) = network.open(route);
            network.receive(id, Direction::Responses, Message::Bytes(vec![1]));
            assert_eq!(outlets.to_client.len(), delivered);
        }
    }

    #[test]
    fn the_client_never_sees_the_answer_to_a_repeated_call() {
        let mut network = Network::default();
        let (id, outlets) = network.open(Route::Tcp(0));
        network.receive(id, Direction::Requests, Message::Items(vec![call(1, "/locks/a/acquire")]));
        network.repeat("acquire").unwrap();
        let answer = json!({"id": REPEATED_ID, "status": 200}).into();
        network.receive(id, Direction::Responses, Message::Items(vec![answer]));
        assert_eq!((outlets.to_cluster.len(), outlets.to_client.len()), (2, 0));
        assert_eq!(network.stats()["answered"]["repeated"], 1);
    }
}
