//! The calls that send one command or query to its shard.

use std::time::Duration;

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, ready},
};
use wardlock_placement::GroupId;
use wardlock_protocol::{Acquire, Answer, Command, Outcome, Query, SessionId};
use wardlock_wire::{KeepAliveStats, KeptAlive, Op, Response};

use crate::{
    BootTime, Error, Raw,
    lock_set::{AcquireSetError, AcquiredSet, LockSetRequest, SetId},
    routing::{
        ShardRouter,
        request::{FOREVER, ShardReply, ShardRequest},
        unpack::{unexpected, unpack},
    },
    session::cleanup::{CleanupJob, retraction},
};

impl<'a> Raw<'a> {
    /// Acquires a set like [`Raw::acquire_set_once`], or without an id, for a caller that
    /// gives up `timeout` after the set's wait.
    #[expect(clippy::result_large_err, reason = "a refusal is the outcome of the shard, like a grant")]
    pub async fn acquire_set_within(
        self,
        request: LockSetRequest,
        id: Option<SetId>,
        timeout: Duration,
    ) -> Result<AcquiredSet, AcquireSetError> {
        self.client.acquire_set_by_id(request, id, Some(timeout)).await
    }

    /// Sends a command to the shard of its key, or to its session's home if it has no key. Every command is retried
    /// until its outcome is known, except an operator's breaks, such as [`Command::Break`], which must not run twice.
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
            | Query::UnfilteredJobs { .. }
            | Query::Jobs { .. }
            | Query::Webhooks { .. } => Either::Right(self.read_page(query, timeout)),
            Query::Fence { ref checks } if checks.is_empty() => {
                Either::Right(ready(Ok(Answer::Fence(Vec::new()))).boxed())
            }
            Query::Events { .. } | Query::Changes { .. } => {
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
            Response::Session { answer, keep_alives } => Ok((answer, keep_alives)),
            Response::Answer(answer) => Ok((answer, KeepAliveStats::default())),
            other => Err(unexpected(&other)),
        }
    }

    /// Cancels an acquire in the background: removes it from the queue, or releases its grant. For callers of
    /// [`Raw::write`] whose own caller has disconnected and will not retry.
    pub fn cancel_acquire(self, acquire: Acquire) {
        self.client.inner.cleanup.push(CleanupJob::CancelAcquire { acquire: Box::new(acquire), open: None });
    }

    /// Like [`Raw::cancel_acquire`], but returns when the request neither waits nor holds the lock. Once the cluster
    /// has accepted the cancel, the client completes it in the background even if this call fails or is dropped.
    ///
    /// Returns [`Outcome::Cancelled`], or the outcome that a retry of the request gets. A grant in it is released.
    pub async fn cancel_acquire_now(self, acquire: Acquire, timeout: Duration) -> Result<Outcome, Error> {
        let (session, request, key) = (acquire.session, acquire.request, acquire.key.clone());
        let deadline = tokio::time::Instant::now() + timeout.min(FOREVER);
        if let Some(retract) = retraction(self.router(), &acquire)
            && let outcome = self.write(retract, timeout).await?
            && outcome != Outcome::NotAttached
        {
            return Ok(outcome);
        }
        self.write(Command::Cancel { session, request, key }, timeout).await?;
        let done = self.client.inner.cleanup.run(CleanupJob::CancelAcquire { acquire: Box::new(acquire), open: None });
        tokio::time::timeout_at(deadline, done).await.unwrap_or(Err(Error::OutcomeUnknown))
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
