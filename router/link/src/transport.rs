//! The two sides of a call: [`Transport`] sends it, and [`CallHandler`] answers it.
//!
//! A call costs its caller one slot in a table, which also holds its deadline. An answer costs the other side one
//! message in the connection's queue. Neither starts a task or a timer.

use std::{
    any::Any,
    fmt,
    future::{Future, poll_fn},
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_placement::{ClusterVersion, Lineage, NodeId};
use wardlock_protocol::Name;
use wardlock_wire::{Body, ClientCertificate, CommitTiming, FinishedRequest, Lane, Refusal, Response};

use crate::{pending, requests::Stopwatch};

/// The result of a call.
pub type CallResult = Result<Response, CallError>;

/// The reason why a call has no response. Each variant says what the caller can do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call was not sent: there is no connection to that node, or its queue is full. Retry at any node.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The call was sent, and the connection ended before the answer. A write may have been applied.
    #[error("the connection was lost before the answer")]
    Lost,
    /// The node refused the call.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// The reason why a connection failed although the node answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// One side does not accept the other's certificate.
    Certificate,
    /// The cluster's name or the version does not fit, or the node has too many connections.
    Refused,
}

/// Sends calls to nodes.
pub trait Transport: Send + Sync + 'static {
    /// Sends a call to a node. Returns at once; the future has the answer. Dropping the future cancels the wait for it.
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply;

    /// Like [`Transport::call`], for a caller that keeps the body for retries. A transport that only encodes the body
    /// need not copy it.
    fn call_borrowed(&self, to: NodeId, lane: Lane, body: &Body) -> PendingReply {
        self.call(to, lane, body.clone())
    }

    /// Like [`Transport::call_borrowed`], for a request that this side [measures](crate::requests).
    fn call_measured(&self, to: NodeId, lane: Lane, body: &Body) -> PendingReply {
        self.call_borrowed(to, lane, body)
    }

    /// Gives such a request to a node to count.
    fn report(&self, _: FinishedRequest) {}

    /// Returns the certificates of the connected clients, those that expire first at the front, as many as fit into an
    /// answer.
    fn clients(&self) -> Vec<ClientCertificate> {
        Vec::new()
    }

    /// Returns the highest cluster version that both this side and a node read, or `None` without a connection.
    /// Calls above it are refused.
    fn cluster_version(&self, _: NodeId) -> Option<ClusterVersion> {
        Some(ClusterVersion::LATEST)
    }

    /// Returns the other nodes that are connected, whichever side has dialed.
    fn connected(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Checks that a new connection to `address` reaches the connected process of `node`. The error says why not.
    fn probe(&self, _node: NodeId, _address: String) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Accepts from now on only nodes that read this cluster version and are not known to have another lineage.
    fn restrict(&self, _: Lineage, _: ClusterVersion) {}
}

/// The other end of a connection, as named by its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The node in the certificate; `None` for clients and routers.
    pub node: Option<NodeId>,
    /// The number of the connection within this process.
    pub connection: u64,
    /// The certificate and address of a client or a router.
    pub client: Option<Arc<ClientPeer>>,
}

/// A client at the other end of a connection.
pub struct ClientPeer {
    /// The identity in its certificate, or the reason why that has none.
    pub identity: Result<Name, String>,
    /// Its address.
    pub address: Option<IpAddr>,
    /// The handler keeps the client's rights here, so that a call needs no table of all connections.
    pub rights: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

impl ClientPeer {
    /// A client that has made no call yet.
    pub fn new(identity: Result<Name, String>, address: Option<IpAddr>) -> ClientPeer {
        ClientPeer { identity, address, rights: Mutex::default() }
    }
}

impl PartialEq for ClientPeer {
    fn eq(&self, other: &ClientPeer) -> bool {
        (&self.identity, self.address) == (&other.identity, other.address)
    }
}

impl Eq for ClientPeer {}

impl fmt::Display for ClientPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.identity.as_ref().map_or("unnamed", Name::as_str))?;
        self.address.map_or(Ok(()), |address| write!(f, " at {address}"))
    }
}

impl fmt::Debug for ClientPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:?}", self.identity, self.address)
    }
}

/// The caller that gets a reply, if it may not see everything.
pub trait Audience: Send + Sync + 'static {
    /// The handler's own record of the caller.
    fn caller(&self) -> &dyn Any;

    /// Removes the parts of a response that the caller may not see.
    fn redact(&self, response: &mut Response);
}

/// Answers calls. It must not block: it answers at once or passes the [`Replier`] on.
pub trait CallHandler: Send + Sync + 'static {
    /// Handles a call.
    fn call(&self, peer: &Peer, body: Body, reply: Replier);

    /// Handles the end of a connection. Calls that came over it can no longer be answered.
    fn closed(&self, peer: &Peer);
}

/// The destination of replies, such as a connection's queue.
pub trait ReplySink: Send + Sync + 'static {
    /// Queues the reply to the call `id`. Never blocks.
    fn reply(&self, id: u64, result: Result<Response, Refusal>);

    /// Tells the caller where the time of a slow call went, before its reply.
    fn explain(&self, _id: u64, _: CommitTiming) {}

    /// Tells the caller that the call waits in the queue of a lock, before its reply.
    fn announce_queued(&self, _id: u64) {}

    /// Whether the receiver is so far behind that it should get no further large reply.
    fn is_congested(&self) -> bool {
        false
    }
}

/// Decides when a response is sent.
pub trait ReplyPacer: Send + Sync + 'static {
    /// Sends the response now or later, or a refusal in its place. Never blocks.
    fn send(&self, reply: Replier, response: Response);

    /// Whether a large response for this connection would be refused now.
    fn is_full(&self, connection: u64) -> bool;
}

/// The obligation to answer one call. If it is dropped, it answers [`Refusal::OutcomeUnknown`], which is always true.
pub struct Replier {
    sink: Option<Arc<dyn ReplySink>>,
    id: u64,
    connection: u64,
    audience: Option<Arc<dyn Audience>>,
    pacer: Option<Arc<dyn ReplyPacer>>,
    stopwatch: Option<Stopwatch>,
}

impl Replier {
    /// Creates the obligation to answer the call `id` of `connection` through `sink`.
    pub fn new(sink: Arc<dyn ReplySink>, id: u64, connection: u64) -> Replier {
        Replier { sink: Some(sink), id, connection, audience: None, pacer: None, stopwatch: None }
    }

    pub(crate) fn timed(mut self, stopwatch: Option<Stopwatch>) -> Replier {
        self.stopwatch = stopwatch;
        self
    }

    /// Tells whoever measures the request that its log entry or read round was slow.
    pub fn explain(&mut self, timing: CommitTiming) {
        match (&mut self.stopwatch, &self.sink) {
            (Some(stopwatch), _) => stopwatch.commit = Some(timing),
            (None, Some(sink)) => sink.explain(self.id, timing),
            (None, None) => {}
        }
    }

    /// Tells the caller that the request waits in the queue of a lock.
    pub fn announce_queued(&self) {
        if let Some(sink) = &self.sink {
            sink.announce_queued(self.id);
        }
    }

    /// Sets the caller, by whose rights the answer is made.
    pub fn set_audience(&mut self, audience: Arc<dyn Audience>) {
        self.audience = Some(audience);
    }

    /// Returns the caller, if one is set.
    pub fn audience(&self) -> Option<&dyn Audience> {
        self.audience.as_deref()
    }

    /// Lets the pacer decide when the response is sent.
    pub fn set_pacer(&mut self, pacer: Arc<dyn ReplyPacer>) {
        self.pacer = Some(pacer);
    }

    /// Returns whether there is no room for a large response now.
    pub fn is_congested(&self) -> bool {
        self.sink.as_ref().is_some_and(|sink| sink.is_congested())
            || self.pacer.as_ref().is_some_and(|pacer| pacer.is_full(self.connection))
    }

    /// Returns the connection of the call.
    pub fn connection(&self) -> u64 {
        self.connection
    }

    /// Attributes the call to another connection, because a node has relayed it.
    pub fn set_connection(&mut self, connection: u64) {
        self.connection = connection;
    }

    /// Sends the answer.
    pub fn send(mut self, mut result: Result<Response, Refusal>) {
        if let (Some(audience), Ok(response)) = (self.audience.take(), &mut result) {
            audience.redact(response);
        }
        match (self.pacer.take(), result) {
            (Some(pacer), Ok(response)) => pacer.send(self, response),
            (_, result) => {
                if let Some(sink) = self.sink.take() {
                    if let Some(stopwatch) = &mut self.stopwatch {
                        stopwatch.stop(result.as_ref());
                    }
                    sink.reply(self.id, result);
                }
            }
        }
    }
}

impl Drop for Replier {
    fn drop(&mut self) {
        if let Some(sink) = self.sink.take() {
            sink.reply(self.id, Err(Refusal::OutcomeUnknown));
        }
    }
}

impl fmt::Debug for Replier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replier({} of connection {})", self.id, self.connection)
    }
}

/// The future reply to a call.
pub struct PendingReply(ReplyState);

enum ReplyState {
    Failed(Option<CallError>),
    Reply(pending::PendingCall),
}

impl PendingReply {
    /// Creates the reply of a call that failed at once.
    pub fn failed(error: CallError) -> PendingReply {
        PendingReply(ReplyState::Failed(Some(error)))
    }

    /// Creates the reply of a call that was sent.
    pub fn sent(waiting: pending::PendingCall) -> PendingReply {
        PendingReply(ReplyState::Reply(waiting))
    }

    /// Returns the error of a call that failed at once, and so was not sent.
    pub fn failure(&self) -> Option<&CallError> {
        match &self.0 {
            ReplyState::Failed(error) => error.as_ref(),
            ReplyState::Reply(_) => None,
        }
    }

    /// Returns whether a poll has found that the call has joined the queue of a lock.
    pub fn has_queued(&self) -> bool {
        matches!(&self.0, ReplyState::Reply(waiting) if waiting.has_queued)
    }

    /// Returns the answer, or `None` if there is none by the deadline. It can return 10 ms late, but is much cheaper
    /// than a timer of the runtime. Must be awaited within a tokio runtime.
    pub fn by(mut self, deadline: Instant) -> impl Future<Output = Option<CallResult>> + Send + Unpin {
        poll_fn(move |context| self.poll_by(context, Some(deadline)))
    }

    /// Polls [`PendingReply::by`]. The deadline may change between polls. After `None`, a further poll waits again.
    pub fn poll_by(&mut self, context: &Context<'_>, deadline: Option<Instant>) -> Poll<Option<CallResult>> {
        match &mut self.0 {
            ReplyState::Failed(error) => Poll::Ready(Some(Err(error.take().unwrap_or(CallError::Lost)))),
            ReplyState::Reply(waiting) => waiting.poll(context, deadline),
        }
    }
}

impl Future for PendingReply {
    type Output = CallResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<CallResult> {
        self.poll_by(context, None).map(|answered| answered.unwrap_or(Err(CallError::Lost)))
    }
}
