//! Single commands and queries, for gateways and tools that manage sessions and request ids themselves.
//!
//! [`Client::raw`] returns these calls. They are routed and retried like all others, but return the shard's answer as it
//! is: a grant has no guard, and nothing keeps a session alive.

mod fan_out;
mod stale;

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, ready},
};
#[doc(no_inline)]
pub use wardlock_link as link;
use wardlock_link::random;
pub use wardlock_placement::ShardMap;
use wardlock_placement::{GroupId, NodeId};
#[doc(no_inline)]
pub use wardlock_protocol as protocol;
pub use wardlock_protocol::{Acquire, Answer, Command, Convert, Member, Outcome, Query, RequestId, Txn};
use wardlock_protocol::{Incarnation, SessionId};
#[doc(no_inline)]
pub use wardlock_wire as wire;
pub use wardlock_wire::{KeptAlive, Pulse as KeepAliveStats, access::Credential};
use wardlock_wire::{Op, Response};

use crate::{
    BootTime, Client, Error,
    routing::{
        ShardRouter,
        credentials::Credentials,
        request::{FOREVER, ShardReply, ShardRequest},
        unpack::{unexpected, unpack},
    },
    session::cleanup::CleanupJob,
};
pub use crate::{
    lock_set::{AcquireSetError, AcquiredLock, AcquiredSet, LockSetRequest, SetId},
    routing::{Dialer, DirectDialer},
};

/// The low-level calls of a [`Client`]. See the [module](self).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Raw<'a> {
    pub(crate) client: &'a Client,
}

impl Client {
    /// Returns the low-level calls: single commands and queries, and the shard map.
    pub fn raw(&self) -> Raw<'_> {
        Raw { client: self }
    }
}

impl<'a> Raw<'a> {
    /// Sends a command to the shard of its key, or to its session's home if it has no key. Every command is retried
    /// until its outcome is known, except [`Command::Break`] and [`Command::BreakGrant`], which must not run twice.
    pub fn write(
        self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + 'a {
        self.router().write(command, timeout)
    }

    /// Like [`Raw::write`], for a command that finishes earlier work: it cancels, releases, deregisters or closes.
    /// The nodes accept it for ten minutes after the caller's bearer token has expired.
    pub fn finish(
        self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + 'a {
        self.router().finish(command, timeout)
    }

    /// Sends a command to the given group, as one shard does to another. The caller handles [`Outcome::StaleEpoch`].
    pub async fn write_to(self, group: GroupId, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        unpack!(Response::Outcome, self.call(group, Op::Write(command), timeout).await?)
    }

    /// Sends any operation to the leader of a group, with the usual retries, and returns its response.
    pub async fn call(self, group: GroupId, op: Op, timeout: Duration) -> Result<Response, Error> {
        Ok(self.router().run(ShardRequest::op_for(group, op), timeout).await?.response)
    }

    /// Reads linearizably: one object, one session, the fencing tokens of one shard, or a page over all shards.
    pub fn read(self, query: Query, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send + 'a {
        match query {
            Query::Sessions { .. }
            | Query::List { .. }
            | Query::Configs { .. }
            | Query::Services { .. }
            | Query::Hooks { .. } => Either::Right(self.read_page(query, timeout)),
            Query::Fence { ref checks } if checks.is_empty() => {
                Either::Right(ready(Ok(Answer::Fence(Vec::new()))).boxed())
            }
            Query::Events { .. } => {
                let detail = "events belong to one shard: use `Client::watch`";
                Either::Right(ready(Err(Error::Malformed(detail.into()))).boxed())
            }
            query if !query.is_within_bounds() => {
                let detail = "the query is larger than its limits allow";
                Either::Right(ready(Err(Error::Malformed(detail.into()))).boxed())
            }
            query => Either::Left(self.router().read(query, timeout)),
        }
    }

    /// Boxed, so that the future of every other read stays small.
    fn read_page(self, query: Query, timeout: Duration) -> BoxFuture<'a, Result<Answer, Error>> {
        self.page(query, timeout).boxed()
    }

    /// Returns a session, and the keep-alives that its home's leader has received.
    pub async fn session_view(self, session: SessionId, timeout: Duration) -> Result<(Answer, KeepAliveStats), Error> {
        let request = ShardRequest::op(Op::Read(Query::Session { session }));
        match self.router().run(request, timeout).await?.response {
            Response::Session { answer, pulse } => Ok((answer, pulse)),
            Response::Answer(answer) => Ok((answer, KeepAliveStats::default())),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a keep-alive for a session. Sessions opened by [`Client::session`] send their own.
    pub async fn keep_alive(self, session: SessionId, timeout: Duration) -> Result<KeptAlive, Error> {
        self.router().keep_alive(session, timeout).await.map(|(kept, _)| kept)
    }

    /// Cancels an acquire in the background: removes it from the queue, or releases its grant. For callers of
    /// [`Raw::write`] whose own caller has disconnected and will not retry.
    pub fn cancel_acquire(self, acquire: Acquire) {
        self.client.inner.cleanup.push(CleanupJob::CancelAcquire { acquire: Box::new(acquire), open: None });
    }

    /// Like [`Raw::cancel_acquire`], but returns when the request neither waits nor holds the lock. Once the cluster
    /// has accepted the cancel, the client completes it in the background even if this call fails or is dropped.
    ///
    /// Returns the outcome that a retry of the request gets, such as [`Outcome::Cancelled`]. A grant in it is released.
    pub async fn cancel_acquire_now(self, acquire: Acquire, timeout: Duration) -> Result<Outcome, Error> {
        let (session, request, key) = (acquire.session, acquire.request, acquire.key.clone());
        let deadline = tokio::time::Instant::now() + timeout.min(FOREVER);
        self.write(Command::Cancel { session, request, key }, timeout).await?;
        let done = self.client.inner.cleanup.run(CleanupJob::CancelAcquire { acquire: Box::new(acquire), open: None });
        tokio::time::timeout_at(deadline, done).await.unwrap_or(Err(Error::OutcomeUnknown))
    }

    /// Cancels a waiting upgrade in the background. Its session keeps the lock in the old mode.
    pub fn cancel_convert(self, convert: Convert) {
        let Convert { request, key, lock_id, .. } = convert;
        let command = Box::new(Command::Cancel { session: lock_id.session, request, key });
        self.client.inner.cleanup.push(CleanupJob::Write { command });
    }

    /// Creates a random id for a new session of this cluster.
    pub fn new_session_id(self) -> SessionId {
        SessionId::new(Incarnation(self.shard_map().incarnation), random::any())
    }

    /// Creates a random request id, for callers without a session in this client.
    pub fn new_request_id(self) -> RequestId {
        RequestId::Keyed { key: random::any() }
    }

    /// Returns a client that makes its calls for another caller, over the same connections. The nodes check the
    /// credential. It starts no task until it opens a session or a watch.
    pub fn on_behalf_of(self, credential: Credential) -> Client {
        self.client.with_credentials(Credentials::Fixed(Arc::new(credential)))
    }

    /// Returns the newest known shard map, or one of version 0 if none is known.
    pub fn shard_map(self) -> Arc<ShardMap> {
        self.router().routes().map().clone()
    }

    /// Requests a newer map from a node now.
    pub async fn refresh_map(self) -> Result<(), Error> {
        self.router().refresh().await
    }

    /// Installs a map from elsewhere, unless the client already has one of the same cluster that is as new.
    pub fn update_map(self, map: Arc<ShardMap>) {
        self.router().update_map(map);
    }

    /// Tells a client inside a node that other nodes reach this node at `address`, a `host:port`. A map with another
    /// address for this node was made before the node moved, perhaps with all others, so the client does not take
    /// addresses from it. Must be called before the client has any map.
    pub fn set_local_node(self, node: NodeId, address: String) {
        self.router().set_local_node(node, address);
    }

    /// Returns the result of the last request for a newer map: an error if no node answers. The client always has one
    /// such request open.
    pub fn connectivity(self) -> Result<(), Error> {
        self.router().connectivity()
    }

    pub(crate) fn router(self) -> &'a Arc<ShardRouter> {
        self.client.router()
    }
}

// These are not `async fn`s: such a future would store its inner future twice.
impl ShardRouter {
    pub(crate) fn write(
        &self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + '_ {
        self.run(ShardRequest::op(Op::Write(command)), timeout).map(outcome)
    }

    pub(crate) fn finish(
        &self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + '_ {
        self.run(ShardRequest::finishing(command), timeout).map(outcome)
    }

    pub(crate) fn read(
        &self,
        query: Query,
        timeout: Duration,
    ) -> impl Future<Output = Result<Answer, Error>> + Send + '_ {
        self.run(ShardRequest::op(Op::Read(query)), timeout).map(|replied| match replied?.response {
            Response::Answer(answer) | Response::Session { answer, .. } => Ok(answer),
            other => Err(unexpected(&other)),
        })
    }

    /// Sends a keep-alive. Returns when the answered attempt was sent, because the TTL counts from then.
    pub(crate) async fn keep_alive(
        &self,
        session: SessionId,
        timeout: Duration,
    ) -> Result<(KeptAlive, BootTime), Error> {
        let replied = self.run(ShardRequest::op(Op::KeepAlive { session }), timeout).await?;
        match (replied.response, replied.sent) {
            (Response::KeptAlive(kept), Some(sent)) => Ok((kept, sent)),
            (other, _) => Err(unexpected(&other)),
        }
    }
}

fn outcome(replied: Result<ShardReply, Error>) -> Result<Outcome, Error> {
    unpack!(Response::Outcome, replied?.response)
}
