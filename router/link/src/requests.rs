//! Measures the clients' requests, on every protocol.
//!
//! # Invariant
//! Each request is counted once, by the first process that can see how it ends:
//!
//! | request | measured by | counted by |
//! |---|---|---|
//! | through a gateway | that gateway, with a [`Measurement`] | that gateway |
//! | of a Rust client, answered at its first attempt | the node, with a `Stopwatch` | that node |
//! | of a Rust client, retried or given up | the client, with a [`Measurement`] | a node, to which the client sends the result |
//!
//! A cancel belongs to the request that it takes back, and is not counted.
//!
//! A sender marks the calls of a request that it measures, and nodes count neither those nor the calls of other nodes.

mod counts;
mod stopwatch;
pub mod trace;

use std::{fmt::Display, time::Duration};

use wardlock_wire::{FinishedRequest, RequestKind, RequestOutcome};

pub(crate) use self::stopwatch::Stopwatch;
pub use self::{counts::render, trace::Measurement};
use crate::{LogThrottle, log_queue};

/// The latency from which a request is logged, and from which a caller that gives up has waited long enough.
const SLOW: Duration = Duration::from_millis(100);

/// The way by which a request has entered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The Rust client's.
    Quic,
    /// An HTTP request, or a call in its batch.
    Http,
    /// A call on a WebSocket.
    Socket,
    /// A Redis command.
    Redis,
    /// An etcd call.
    Etcd,
    /// A DNS query.
    Dns,
}

impl Protocol {
    const ALL: [Protocol; 6] =
        [Protocol::Quic, Protocol::Http, Protocol::Socket, Protocol::Redis, Protocol::Etcd, Protocol::Dns];

    fn name(self) -> &'static str {
        match self {
            Protocol::Quic => "quic",
            Protocol::Http => "http",
            Protocol::Socket => "socket",
            Protocol::Redis => "redis",
            Protocol::Etcd => "etcd",
            Protocol::Dns => "dns",
        }
    }
}

/// The sender of a request, for the log.
#[derive(Debug, Default)]
pub struct Sender {
    /// Its identity and address.
    pub client: Option<String>,
    /// The W3C trace context of its request.
    pub traceparent: Option<String>,
}

impl Sender {
    /// A sender without a trace context.
    pub fn named(client: impl Display) -> Sender {
        Sender { client: Some(client.to_string()), traceparent: None }
    }
}

/// The outcome of a request whose caller has given up after this time outside any queue. A retry shows that the cluster was
/// in trouble, however impatient the caller was.
pub fn abandoned_after(time: Duration, retries: u32) -> RequestOutcome {
    if time < SLOW && retries == 0 { RequestOutcome::ClientError } else { RequestOutcome::Failed }
}

/// Counts a request that a Rust client has measured. The client reports a failure however short its timeout was.
pub(crate) fn record_reported(mut request: FinishedRequest, sender: impl FnOnce() -> Sender) {
    if request.outcome == RequestOutcome::Failed {
        request.outcome = abandoned_after(request.latency, request.trace.retries);
    }
    record(Protocol::Quic, request, sender);
}

/// Counts the acquires that have failed in a client of a socket, without any gateway seeing that.
pub fn record_unseen_failures(count: u32) {
    counts::add(Protocol::Socket, RequestKind::Acquire, RequestOutcome::Failed, SLOW, count.into());
}

/// Counts a request, and logs it if it was slow.
#[inline]
pub fn record(protocol: Protocol, request: FinishedRequest, sender: impl FnOnce() -> Sender) {
    counts::add(protocol, request.kind, request.outcome, request.latency, 1);
    if request.latency >= SLOW {
        report_slow(protocol, request, sender);
    }
}

#[cold]
fn report_slow(protocol: Protocol, request: FinishedRequest, sender: impl FnOnce() -> Sender) {
    // Another shard or outcome may have another cause, so it gets a line sooner than a repeat does.
    static THROTTLE: LogThrottle = LogThrottle::new();
    let cause = format!("{:?} {:?}", request.trace.destination, request.outcome);
    if let Some(suppressed) = THROTTLE.allow(&cause) {
        let sender = sender();
        log_queue::emit(move || log(protocol, &request, &sender, suppressed));
    }
}

fn log(protocol: Protocol, request: &FinishedRequest, sender: &Sender, suppressed: u64) {
    let FinishedRequest { kind, outcome, latency, trace } = request;
    let took_ms = latency.as_millis() as u64;
    let retry_ms = took_ms.min(trace.retry_ms.into());
    let commit_ms = trace.commit.map_or(0, |commit| u64::from(commit.disk_ms) + u64::from(commit.replication_ms));
    tracing::warn!(
        took_ms,
        protocol = protocol.name(),
        kind = kind.name(),
        outcome = outcome.name(),
        client = sender.client.as_deref(),
        name = trace.name.as_ref().map(|name| name.as_str()),
        shard = trace.destination.map(|(shard, _)| shard.0),
        node = trace.destination.map(|(_, node)| node.0),
        queue_ms = (took_ms - retry_ms).saturating_sub(commit_ms),
        disk_ms = trace.commit.map(|commit| commit.disk_ms),
        replication_ms = trace.commit.map(|commit| commit.replication_ms),
        retries = trace.retries,
        retry_ms,
        traceparent = sender.traceparent.as_deref(),
        suppressed,
        "slow request"
    );
}
