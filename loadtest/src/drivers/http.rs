//! Wardlock over HTTP and JSON, through a gateway: with a request for each call, like applications without a client
//! library, or over WebSockets, like the clients for other languages.

mod connections;
pub(crate) mod response;
pub(crate) mod socket;

use std::time::Duration;

use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use wardlock_protocol::SessionId;

use self::{connections::Connections, socket::Sockets};
use super::{
    AcquireOptions, Acquired, Failure, Grant, Protocol, TIMEOUT, TargetArgs, TargetInfo,
    keys::{NAME_BYTES, held, name_of},
    session_table::SessionTable,
};
use crate::proc;

/// The defaults of `--connections`.
const CONNECTIONS: u32 = 256;
const SOCKETS: u32 = 1;

/// A gateway under load.
pub(crate) struct Http {
    connections: Channel,
    sessions: SessionTable,
    gateway: String,
    /// The QUIC addresses of the nodes.
    nodes: Vec<String>,
    shards: u32,
}

/// The connections that carry the calls.
enum Channel {
    Requests(Connections),
    Sockets(Sockets),
}

impl Channel {
    async fn send<T>(
        &self,
        method: Method,
        path: &str,
        body: &str,
        timeout: Duration,
        decode: fn(&[u8]) -> T,
    ) -> Result<(StatusCode, T), Failure> {
        match self {
            Channel::Requests(connections) => connections.send(method, path, body, timeout, decode).await,
            Channel::Sockets(sockets) => sockets.send(method, path, body, timeout, decode).await,
        }
    }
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
#[derive(Deserialize)]
struct Cluster {
    shards: u32,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    quic: String,
}

impl Http {
    /// Connects to the gateway in `args`.
    pub(crate) async fn connect(args: &TargetArgs, sessions: u32) -> anyhow::Result<Http> {
        let address = args.target.strip_prefix("http://").map(|rest| rest.trim_end_matches('/'));
        let gateway = address.filter(|address| wardlock_client::internal::split_host_port(address).is_ok());
        let gateway = gateway.ok_or_else(|| {
            anyhow::anyhow!(
                "{:?} is no gateway's address: --protocol http and socket need http://HOST:PORT",
                args.target
            )
        })?;
        let connections = match args.protocol {
            Protocol::Socket => Channel::Sockets(Sockets::new(gateway, args.connections.unwrap_or(SOCKETS))),
            _ => Channel::Requests(Connections::new(gateway, args.connections.unwrap_or(CONNECTIONS))),
        };
        let unreachable = |why: String| {
            anyhow::anyhow!("cannot reach {}: {why} (is it running? `wardlock dev` starts a cluster)", args.target)
        };
        let (status, cluster) = connections
            .send(Method::GET, "/api/v1/cluster", "", TIMEOUT, |body| serde_json::from_slice(body))
            .await
            .map_err(|failure| unreachable(failure.0))?;
        let Cluster { shards, nodes } =
            cluster.map_err(|_| unreachable(format!("it answers {status}, and no cluster")))?;
        let nodes = nodes.into_iter().map(|node| node.quic).collect();
        Ok(Http { connections, sessions: SessionTable::new(sessions), gateway: gateway.to_owned(), nodes, shards })
    }

    pub(crate) async fn open(&self, session: u32, ttl: Duration) -> Result<(), Failure> {
        let body = json!({"clientId": format!("load-{session}"), "ttl": ttl.as_secs_f64()});
        let (status, answer) = self.call(Method::POST, "/api/v1/sessions", body.to_string(), TIMEOUT).await?;
        let id = answer.session_id.as_deref().and_then(|id| id.parse::<SessionId>().ok());
        match id.filter(|_| status.is_success()) {
            Some(id) => self.sessions.set(session, id),
            None => Err(unexpected_refusal(status, answer)),
        }
    }

    pub(crate) async fn close(&self, session: u32) -> Result<(), Failure> {
        let path = format!("/api/v1/sessions/{}", self.sessions.id(session)?);
        let (status, answer) = self.call(Method::DELETE, &path, String::new(), TIMEOUT).await?;
        if status.is_success() { Ok(()) } else { Err(unexpected_refusal(status, answer)) }
    }

    pub(crate) async fn keep_alive(&self, session: u32) -> Result<bool, Failure> {
        let path = format!("/api/v1/sessions/{}/keepalive", self.sessions.id(session)?);
        self.still_exists(&path, String::new()).await
    }

    pub(crate) async fn acquire(&self, session: u32, name: u64, options: AcquireOptions) -> Result<Acquired, Failure> {
        let id = self.sessions.id(session)?;
        let mode = if options.shared { "shared" } else { "exclusive" };
        let lease = options.lease.map(|lease| format!(r#","timeout":{}"#, lease.as_secs_f64())).unwrap_or_default();
        let body = format!(r#"{{"sessionId":"{id}","mode":"{mode}","wait":{}{lease}}}"#, options.wait.as_secs_f64());
        let timeout = TIMEOUT.saturating_add(options.wait);
        let (status, answer) = self.call(Method::POST, &lock(name, "/acquire"), body, timeout).await?;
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

    pub(crate) async fn renew(&self, _session: u32, name: u64, grant: Grant, lease: Duration) -> Result<bool, Failure> {
        let body = format!(r#"{{"lockId":"{}","timeout":{}}}"#, held(name, grant).1, lease.as_secs_f64());
        self.still_exists(&lock(name, "/renew"), body).await
    }

    pub(crate) async fn release(&self, _session: u32, name: u64, grant: Grant) -> Result<bool, Failure> {
        let body = format!(r#"{{"lockId":"{}"}}"#, held(name, grant).1);
        self.still_exists(&lock(name, "/release"), body).await
    }

    pub(crate) async fn read(&self, name: u64) -> Result<Option<u64>, Failure> {
        let (status, answer) = self.call(Method::GET, &lock(name, ""), String::new(), TIMEOUT).await?;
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

    /// Returns the processes of the nodes and of the gateway.
    pub(crate) fn server_pids(&self) -> Vec<u32> {
        let mut pids = proc::listeners(proc::Transport::Udp, self.nodes.iter().map(String::as_str));
        pids.extend(proc::listeners(proc::Transport::Tcp, std::iter::once(self.gateway.as_str())));
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    pub(crate) fn about(&self) -> TargetInfo {
        let (protocol, connections) = match &self.connections {
            Channel::Requests(connections) => ("http", connections.count()),
            Channel::Sockets(sockets) => ("socket", sockets.count()),
        };
        TargetInfo {
            system: "wardlock".to_owned(),
            protocol: protocol.to_owned(),
            nodes: u32::try_from(self.nodes.len()).unwrap_or(u32::MAX),
            shards: self.shards,
            connections,
            consistency: "linearizable".to_owned(),
        }
    }

    /// Sends a call, and returns whether its session or grant still exists.
    async fn still_exists(&self, path: &str, body: String) -> Result<bool, Failure> {
        let (status, answer) = self.call(Method::POST, path, body, TIMEOUT).await?;
        match status {
            status if status.is_success() => Ok(true),
            StatusCode::GONE => Ok(false),
            StatusCode::NOT_FOUND if answer.code.as_deref() == Some("unknown-session") => Ok(false),
            _ => Err(unexpected_refusal(status, answer)),
        }
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: String,
        timeout: Duration,
    ) -> Result<(StatusCode, Answer), Failure> {
        let (status, answer) =
            self.connections.send(method, path, &body, timeout, |body| serde_json::from_slice(body)).await?;
        Ok((status, answer.map_err(|_| Failure(format!("status {} without JSON", status.as_u16())))?))
    }
}

/// Returns the path of a call for a lock.
fn lock(name: u64, verb: &str) -> String {
    const LOCKS: &str = "/api/v1/locks/";
    let mut text = [0; NAME_BYTES];
    [LOCKS, name_of(name, &mut text), verb].concat()
}

/// Converts an unexpected refusal. Its code is stable.
fn unexpected_refusal(status: StatusCode, answer: Answer) -> Failure {
    Failure(answer.code.unwrap_or_else(|| format!("status {}", status.as_u16())))
}

#[cfg(test)]
mod tests;
