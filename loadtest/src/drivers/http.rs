//! Wardlock over HTTP and JSON, through one or more gateways: with a request for each call, like applications without a
//! client library, or over WebSockets, like the clients for other languages.
//!
//! The nodes get the same work as from the Rust client: writes have a `seq`, and reads ask for no forecast. With a
//! gateway that is too old for one of these, the calls go without it.

pub(crate) mod response;
pub(crate) mod socket;

use std::{fmt, io::Write, time::Duration};

use anyhow::{Context, anyhow, ensure};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use wardlock_protocol::SessionId;

use self::socket::Sockets;
use super::{
    AcquireOptions, Acquired, Failure, Grant, Population, Protocol, TIMEOUT, TargetArgs, TargetInfo,
    connections::{Connections, Parsed},
    keys::{Keys, NAME_BYTES},
    server::Server,
    session_table::{Request, SessionTable},
};
use crate::proc;

/// The defaults of `--connections`.
const CONNECTIONS: u32 = 256;
const SOCKETS: u32 = 1;
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
/// The query of a read that needs only the holders.
const NO_FORECAST: &str = "?forecast=false";

/// Gateways under load.
pub(crate) struct Http {
    channel: Channel,
    sessions: SessionTable,
    keys: Keys,
    gateways: Vec<Server>,
    cluster: Cluster,
    /// [`NO_FORECAST`], or empty if a gateway refuses it.
    read_query: &'static str,
    has_seq: bool,
}

/// The connections that carry the calls.
enum Channel {
    Requests(Connections),
    Sockets(Sockets<Answer>),
}

/// The relevant fields of all answers.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Answer {
    /// The problem code of a refusal.
    code: Option<String>,
    session_id: Option<String>,
    fencing_token: Option<u64>,
    waited_ms: u64,
}

/// The gateway's description of its cluster.
#[derive(Deserialize, PartialEq)]
struct Cluster {
    shards: u32,
    nodes: Vec<Node>,
}

#[derive(Deserialize, PartialEq)]
struct Node {
    quic: String,
}

impl Http {
    /// Opens all connections to the gateways in `args`.
    pub(crate) async fn connect(args: &TargetArgs, population: Population, keys: Keys) -> anyhow::Result<Http> {
        let gateways = args.servers(&args.target).context("--protocol http and socket need a gateway")?;
        let has_token = |gateway: &Server| gateway.authorization.is_some();
        ensure!(args.token_file.is_none() || gateways.iter().all(has_token), "--token-file needs https://");
        let cluster = describe(&gateways[0]).await?;
        for other in &gateways[1..] {
            ensure!(
                describe(other).await? == cluster,
                "{} and {} are gateways of different clusters",
                gateways[0].url(),
                other.url()
            );
        }
        let read = statuses(&gateways, &lock(&keys, 0, NO_FORECAST)).await?;
        let read_query = if read.iter().any(|status| matches!(status.as_u16(), 400 | 422)) { "" } else { NO_FORECAST };
        // `seq` came with the socket, in 0.2.0.
        let has_seq = !statuses(&gateways, "/api/v1/socket").await?.contains(&StatusCode::NOT_FOUND);
        let is_socket = args.protocol == Protocol::Socket;
        let default = if is_socket { SOCKETS * gateways.len() as u32 } else { CONNECTIONS };
        let count = args.connections_or(population.clients, default);
        let channel = match is_socket {
            true => Sockets::open(&gateways, count).await.map(Channel::Sockets),
            false => open_connections(&gateways, count).await.map(Channel::Requests),
        };
        let channel = channel.map_err(|why| anyhow!("cannot open {count} connections to {}: {why}", args.target))?;
        let sessions = SessionTable::new(population.sessions);
        Ok(Http { channel, sessions, keys, gateways, cluster, read_query, has_seq })
    }

    pub(crate) async fn open(&self, session: u32, ttl: Duration) -> Result<(), Failure> {
        let body = json!({"clientId": format!("load-{session}"), "ttl": ttl.as_secs_f64()});
        let (status, answer) = self.call(session, Method::POST, "/api/v1/sessions", &body.to_string(), TIMEOUT).await?;
        let id = answer.session_id.as_deref().and_then(|id| id.parse::<SessionId>().ok());
        match id.filter(|_| status.is_success()) {
            Some(id) => self.sessions.set(session, id),
            None => Err(unexpected_refusal(status, answer)),
        }
    }

    pub(crate) async fn close(&self, session: u32) -> Result<(), Failure> {
        let path = format!("/api/v1/sessions/{}", self.sessions.id(session)?);
        let (status, answer) = self.call(session, Method::DELETE, &path, "", TIMEOUT).await?;
        if status.is_success() { Ok(()) } else { Err(unexpected_refusal(status, answer)) }
    }

    pub(crate) async fn keep_alive(&self, session: u32) -> Result<bool, Failure> {
        let path = format!("/api/v1/sessions/{}/keepalive", self.sessions.id(session)?);
        self.still_exists(session, &path, "").await
    }

    pub(crate) async fn acquire(&self, session: u32, name: u64, options: AcquireOptions) -> Result<Acquired, Failure> {
        let request = self.sessions.begin(session)?;
        let (id, wait) = (request.session, options.wait.as_secs_f64());
        let mode = if options.shared { "shared" } else { "exclusive" };
        let lease = options.lease.map(|lease| format!(r#","timeout":{}"#, lease.as_secs_f64())).unwrap_or_default();
        let body = self.body(&request, format_args!(r#""sessionId":"{id}","mode":"{mode}","wait":{wait}{lease}"#));
        let timeout = TIMEOUT.saturating_add(options.wait);
        let path = lock(&self.keys, name, "/acquire");
        let answered = self.call(session, Method::POST, &path, &body, timeout).await;
        // A gateway does not cancel a request with a `seq` by itself. If this fails too, the lock ends with its session.
        if self.has_seq && !matches!(answered, Ok((status, _)) if status != StatusCode::GATEWAY_TIMEOUT) {
            let cancel = body.replacen('{', r#"{"cancel":true,"#, 1);
            let _ = self.call(session, Method::POST, &path, &cancel, CANCEL_TIMEOUT).await;
        }
        let (status, answer) = answered?;
        match (answer.fencing_token, answer.code.as_deref()) {
            (Some(token), _) if status.is_success() => {
                let grant = Grant { token, id: id.0 };
                Ok(Acquired::Granted { grant, queued: answer.waited_ms > 0 })
            }
            (_, Some("held" | "already-held")) => Ok(Acquired::Held),
            (_, Some("wait-timeout")) => Ok(Acquired::TimedOut),
            _ => Err(unexpected_refusal(status, answer)),
        }
    }

    pub(crate) async fn renew(&self, session: u32, name: u64, grant: Grant, lease: Duration) -> Result<bool, Failure> {
        let (request, lock_id) = (self.sessions.begin(session)?, self.keys.held(name, grant).1);
        let body = self.body(&request, format_args!(r#""lockId":"{lock_id}","timeout":{}"#, lease.as_secs_f64()));
        self.still_exists(session, &lock(&self.keys, name, "/renew"), &body).await
    }

    pub(crate) async fn release(&self, session: u32, name: u64, grant: Grant) -> Result<bool, Failure> {
        let request = self.sessions.begin(session)?;
        let body = self.body(&request, format_args!(r#""lockId":"{}""#, self.keys.held(name, grant).1));
        self.still_exists(session, &lock(&self.keys, name, "/release"), &body).await
    }

    pub(crate) async fn read(&self, session: u32, name: u64) -> Result<Option<u64>, Failure> {
        let (status, answer) =
            self.call(session, Method::GET, &lock(&self.keys, name, self.read_query), "", TIMEOUT).await?;
        match (status, answer.code.as_deref()) {
            (StatusCode::OK, _) => Ok(answer.fencing_token),
            (StatusCode::NOT_FOUND, Some("lock-free")) => Ok(None),
            _ => Err(unexpected_refusal(status, answer)),
        }
    }

    /// Clients of a gateway do not know the shards of names.
    pub(crate) fn shard_of(&self, _name: u64) -> Option<(u32, Option<u32>)> {
        None
    }

    /// Returns the processes of the nodes and of the gateways.
    pub(crate) fn server_pids(&self) -> Vec<u32> {
        let mut pids = proc::listeners(proc::Transport::Udp, self.cluster.nodes.iter().map(|node| node.quic.as_str()));
        pids.extend(proc::listeners(proc::Transport::Tcp, self.gateways.iter().map(|it| it.address.as_str())));
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// The number of calls that can be in flight.
    pub(crate) fn concurrency(&self) -> u32 {
        match &self.channel {
            Channel::Requests(connections) => connections.count(),
            Channel::Sockets(_) => u32::MAX,
        }
    }

    pub(crate) fn about(&self) -> TargetInfo {
        let (protocol, connections) = match &self.channel {
            Channel::Requests(connections) => ("http", connections.count()),
            Channel::Sockets(sockets) => ("socket", sockets.count()),
        };
        TargetInfo {
            system: "wardlock".to_owned(),
            protocol: protocol.to_owned(),
            nodes: u32::try_from(self.cluster.nodes.len()).unwrap_or(u32::MAX),
            shards: self.cluster.shards,
            connections,
            consistency: "linearizable".to_owned(),
        }
    }

    /// The body of a write with these members.
    fn body(&self, request: &Request<'_>, members: fmt::Arguments<'_>) -> String {
        match self.has_seq {
            true => format!(r#"{{{members},"seq":{},"low":{}}}"#, request.seq, request.low),
            false => format!("{{{members}}}"),
        }
    }

    /// Sends a call, and returns whether its session or grant still exists.
    async fn still_exists(&self, session: u32, path: &str, body: &str) -> Result<bool, Failure> {
        let (status, answer) = self.call(session, Method::POST, path, body, TIMEOUT).await?;
        match status {
            status if status.is_success() => Ok(true),
            StatusCode::GONE => Ok(false),
            StatusCode::NOT_FOUND if answer.code.as_deref() == Some("unknown-session") => Ok(false),
            _ => Err(unexpected_refusal(status, answer)),
        }
    }

    async fn call(
        &self,
        session: u32,
        method: Method,
        path: &str,
        body: &str,
        timeout: Duration,
    ) -> Result<(StatusCode, Answer), Failure> {
        match &self.channel {
            Channel::Sockets(sockets) => sockets.call(session, &method, path, body, timeout).await,
            Channel::Requests(connections) => {
                let decode = |body: &[u8]| serde_json::from_slice(body);
                let (status, answer) = send(connections, method, path, body, timeout, decode).await?;
                Ok((status, answer.map_err(|_| Failure(format!("status {} without JSON", status.as_u16())))?))
            }
        }
    }
}

/// Asks a gateway for its cluster.
async fn describe(gateway: &Server) -> anyhow::Result<Cluster> {
    let unreachable = |why: String| {
        let advice = "beyond loopback a gateway needs https://, and `wardlock dev` starts a cluster";
        anyhow!("cannot reach {}: {why} (is it running? {advice})", gateway.url())
    };
    let connection = Connections::new(vec![gateway.clone()], 1);
    let sent = send(&connection, Method::GET, "/api/v1/cluster", "", TIMEOUT, |body| serde_json::from_slice(body));
    let (status, cluster) = sent.await.map_err(|failure| unreachable(failure.0))?;
    ensure!(
        status != StatusCode::UNAUTHORIZED,
        "{} answers {status}: it needs a valid client certificate (--certs) or bearer token (--token-file)",
        gateway.url()
    );
    cluster.map_err(|_| unreachable(format!("it answers {status}, and no cluster")))
}

/// The status with which each gateway answers a `GET`.
async fn statuses(gateways: &[Server], path: &str) -> anyhow::Result<Vec<StatusCode>> {
    let mut statuses = Vec::new();
    for gateway in gateways {
        let connection = Connections::new(vec![gateway.clone()], 1);
        let sent = send(&connection, Method::GET, path, "", TIMEOUT, |_| ()).await;
        statuses.push(sent.map_err(|why| anyhow!("cannot reach {}: {why}", gateway.url()))?.0);
    }
    Ok(statuses)
}

pub(crate) async fn open_connections(gateways: &[Server], count: u32) -> Result<Connections, Failure> {
    let connections = Connections::new(gateways.to_vec(), count);
    // A gateway soon closes a connection without a first request.
    let probe = || async { send(&connections, Method::GET, "/api/v1/livez", "", TIMEOUT, |_| ()).await.map(drop) };
    connections.open_all(probe).await?;
    Ok(connections)
}

/// Sends a request, and hands the body of the response to `decode`. The path needs no escapes.
pub(crate) async fn send<T>(
    connections: &Connections,
    method: Method,
    path: &str,
    body: &str,
    timeout: Duration,
    decode: fn(&[u8]) -> T,
) -> Result<(StatusCode, T), Failure> {
    let write = |server: &Server, buffer: &mut Vec<u8>| {
        write!(buffer, "{method} {path} HTTP/1.1\r\nhost: {}\r\n", server.address)
            .and_then(|()| server.authorization.iter().try_for_each(|it| write!(buffer, "authorization: {it}\r\n")))
            .and_then(|()| write!(buffer, "content-length: {}\r\n\r\n{body}", body.len()))
            .expect("a write to memory succeeds");
    };
    let parse = |bytes: &[u8], closed: bool| {
        let response = response::parse(bytes, closed).map_err(|_| Failure::new("the answer is not HTTP"))?;
        Ok(response.map(|it| Parsed { answer: (it.status, decode(&it.body)), is_reusable: it.is_reusable }))
    };
    connections.exchange(timeout, write, parse).await
}

/// Returns the path of a call for a lock.
fn lock(keys: &Keys, name: u64, verb: &str) -> String {
    const LOCKS: &str = "/api/v1/locks/";
    let mut text = [0; NAME_BYTES];
    [LOCKS, keys.name(name, &mut text), verb].concat()
}

/// Converts an unexpected refusal. Its code is stable.
fn unexpected_refusal(status: StatusCode, answer: Answer) -> Failure {
    Failure(answer.code.unwrap_or_else(|| format!("status {}", status.as_u16())))
}

#[cfg(test)]
mod tests;
