//! The low-level calls with the frozen commands and queries. Each converts, and calls [`Shards`](crate::shards::Shards).

use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use wardlock_placement::{GroupId, NodeId};
use wardlock_protocol::{Acquire, Answer, Command, Object, Outcome, Query, SessionId, internal};
use wardlock_wire::{
    Op, Pulse, Response,
    access::Credential,
    internal::{command_from_released, legacy, outcome_into_released},
};

use crate::{Client, Error, Raw, WatchToken, admin::cluster::delays};

impl<'a> Raw<'a> {
    /// Sends a command to the shard of its key, or to its session's home if it has no key. Every command is retried
    /// until its outcome is known, except [`Command::Break`] and [`Command::BreakGrant`], which must not run twice.
    pub fn write(
        self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + 'a {
        self.client.shards().write(command_from_released(command), timeout).map(outcome)
    }

    /// Like [`Raw::write`], for a command that finishes earlier work: it cancels, releases, deregisters or closes.
    /// The nodes accept it for ten minutes after the caller's bearer token has expired.
    pub fn finish(
        self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + 'a {
        self.client.shards().finish(command_from_released(command), timeout).map(outcome)
    }

    /// Sends a command to the given group, as one shard does to another. The caller handles [`Outcome::StaleEpoch`].
    pub async fn write_to(self, group: GroupId, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        outcome(self.client.shards().write_to(group, command_from_released(command), timeout).await)
    }

    /// Sends any operation to the leader of a group, with the usual retries, and returns its response.
    pub async fn call(self, group: GroupId, op: Op, timeout: Duration) -> Result<Response, Error> {
        let response = self.client.shards().call(group, op.into(), timeout).await;
        Ok(response.map_err(Error::into_released)?.into_released())
    }

    /// Reads linearizably: one object, one session, the fencing tokens of one shard, or a page over all shards.
    pub fn read(self, query: Query, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send + 'a {
        self.client.shards().read(query.into(), timeout).map(|answered| answer(answered?))
    }

    /// Reads from any replica. The result has every write that was acknowledged up to the returned age before the call;
    /// `None` means that the age is unknown. If no replica can prove in time that it is within `max_age`, the call
    /// fails with [`Error::TooStale`]. Zero makes the read linearizable. A page over all shards is as old as its oldest
    /// part.
    ///
    /// ```no_run
    /// # async fn example(client: wardlock_client::Client) -> Result<(), wardlock_client::Error> {
    /// use std::time::Duration;
    /// use wardlock_client::{Key, Name, raw::Query};
    ///
    /// let query = Query::Object { key: Key::lock(Name::new("orders/42").expect("a name")) };
    /// let (answer, age) = client.raw().read_stale(query, Some(Duration::from_millis(500)), Duration::from_secs(2)).await?;
    /// println!("{answer:?}, at most {age:?} old");
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_stale(
        self,
        query: Query,
        max_age: Option<Duration>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(Answer, Option<Duration>), Error>> {
        let reading = self.client.shards().read_stale(query.into(), max_age, timeout);
        reading.and_then(async |answered| answer_with(answered)).boxed()
    }

    /// Returns a page of the cluster's objects in the order of their names, by a [`Query::List`] to every shard. At
    /// most [`limits::PAGE`](crate::limits::PAGE) objects.
    pub async fn list(self, query: Query, timeout: Duration) -> Result<Vec<Object>, Error> {
        self.client.shards().list(query.into(), timeout).await
    }

    /// Returns a page of a list ([`Query::is_list`]) as [`Raw::read`] does, and a token. A watch since that token
    /// delivers every event after the read of its shard's part, and none before. To list several pages, watch since the
    /// token of the first: a change between two pages is delivered, even if the later page already shows it.
    pub async fn page_with_token(self, query: Query, timeout: Duration) -> Result<(Answer, WatchToken), Error> {
        answer_with(self.client.shards().page_with_token(query.into(), timeout).await?)
    }

    /// Returns a session, and the keep-alives that its home's leader has received.
    pub async fn session_view(self, session: SessionId, timeout: Duration) -> Result<(Answer, Pulse), Error> {
        answer_with(self.client.shards().session_view(session, timeout).await?)
    }

    /// Cancels an acquire in the background: removes it from the queue, or releases its grant. For callers of
    /// [`Raw::write`] whose own caller has disconnected and will not retry.
    pub fn cancel_acquire(self, acquire: Acquire) {
        self.client.shards().cancel_acquire(acquire.into());
    }

    /// Like [`Raw::cancel_acquire`], but returns when the request neither waits nor holds the lock. Once the cluster
    /// has accepted the cancel, the client completes it in the background even if this call fails or is dropped.
    ///
    /// Returns the outcome that a retry of the request gets, such as [`Outcome::Cancelled`]. A grant in it is released.
    pub async fn cancel_acquire_now(self, acquire: Acquire, timeout: Duration) -> Result<Outcome, Error> {
        outcome(self.client.shards().cancel_acquire_now(acquire.into(), timeout).await)
    }
}

fn outcome(result: Result<internal::Outcome, Error>) -> Result<Outcome, Error> {
    result.map(outcome_into_released).map_err(Error::into_released)
}

fn answer(answer: internal::Answer) -> Result<Answer, Error> {
    answer
        .try_into()
        .map_err(|_| Error::Malformed("unexpected response from a node: the answer to another query".into()))
}

fn answer_with<T>((answered, rest): (internal::Answer, T)) -> Result<(Answer, T), Error> {
    Ok((answer(answered)?, rest))
}

impl Error {
    /// The error as programs know it.
    pub(crate) fn into_released(self) -> Error {
        match self {
            Error::TtlTooLong { max } => Error::Malformed(legacy::write_ttl_cap(max)),
            other => other,
        }
    }
}

/// Returns the credential marked as one that only finishes earlier work, which it may do after it has expired.
pub fn finishing(credential: &Credential) -> Credential {
    legacy::mark_finishing(credential)
}

/// Returns the bearer token of a credential, and whether it is marked by [`finishing`].
pub fn split_bearer(credential: &Credential) -> Option<(&str, bool)> {
    legacy::split_bearer(credential)
}

/// Returns the round trips and fsync times that a node sees, as JSON.
pub async fn node_delays(client: &Client, node: NodeId, timeout: Duration) -> Option<String> {
    serde_json::to_string(&delays(client, node, timeout).await.ok()?).ok()
}
