//! The cluster as the gateway uses it.
//!
//! The gateway keeps nothing between two requests: all its answers come through this trait. The native client
//! implements it; tests put a fake cluster in its place. The trait has no logic of its own: its methods stand for those
//! of the same names in [`Raw`](wardlock_client::Raw), [`Admin`](wardlock_client::Admin) and [`Client`].
//!
//! # Promises of an implementation
//! 1. A call ends within its timeout, or soon after.
//! 2. A write is retried only with its own request id. If its outcome stays unknown, the call returns that error.

use std::{sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use wardlock_client::{
    AdminError, Client, Committed, Error, Snapshot, TxnError, Watch, WatchError, WatchToken,
    admin::{Deadlock, WaitSnapshot},
    internal::{ElectionSource, EventSource, Subscription, Update},
    raw::{AcquireSetError, AcquiredSet, LockSetRequest, SetId},
};
use wardlock_placement::{GroupId, NodeId, Order, Progress, ShardMap};
use wardlock_protocol::{
    Acquire, Answer, Blob, Command, Convert, Key, Name, Object, Outcome, Pattern, Query, Revision, ScanDetail,
    SessionId, Token, Txn, Version,
};
use wardlock_wire::{
    Heat, Hottest, KeepAliveStats, KeptAlive, Outstanding, SessionNearExpiry, Status,
    access::{Credential, Introduction},
};

/// The cluster behind a gateway.
pub trait Backend: Send + Sync + 'static {
    /// The watch that [`Backend::watch`] opens.
    type Watch: EventSource;

    /// Logs a command on its shard. A queued acquire returns when it is granted or refused.
    fn write(&self, command: Command, timeout: Duration) -> impl Future<Output = Result<Outcome, Error>> + Send;

    /// Cancels an acquire in the background, because its client has disconnected. A grant that it got is released.
    fn cancel_acquire(&self, acquire: Acquire);

    /// Like [`Backend::write`], for a step that follows an accepted one: the caller's credential may have expired since.
    fn finish(&self, command: Command, timeout: Duration) -> impl Future<Output = Result<Outcome, Error>> + Send;

    /// Cancels an acquire, and returns when it neither waits nor holds the lock. The outcome is the acquire's.
    fn cancel_acquire_now(
        &self,
        acquire: Acquire,
        timeout: Duration,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send;

    /// Acquires all locks of a set, or none, for a caller that gives up `timeout` after the set's wait. A retry with the
    /// same id gets the result of the first call.
    fn acquire_set_within(
        &self,
        set: LockSetRequest,
        id: Option<SetId>,
        timeout: Duration,
    ) -> impl Future<Output = Result<AcquiredSet, AcquireSetError>> + Send;

    /// Cancels the set with this id, and returns when it neither waits nor holds a lock.
    fn cancel_set(&self, set: LockSetRequest, id: SetId) -> impl Future<Output = Result<(), AcquireSetError>> + Send;

    /// Cancels a waiting conversion in the background, because its client has disconnected. The old grant stays.
    fn cancel_convert(&self, convert: Convert);

    /// Reads linearizably. A page of sessions is merged from all shards and cut to its limit.
    fn read(&self, query: Query, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send;

    /// Reads from any replica whose data is at most `max_age` old. Returns the maximum age, if it is known.
    fn read_stale(
        &self,
        query: Query,
        max_age: Option<Duration>,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Answer, Option<Duration>), Error>> + Send;

    /// Reads a page of a list ([`Query::is_list`]): merged from all shards, sorted by name, and cut to its limit. Also
    /// returns the token from which a watch gets all later events.
    fn page_with_token(
        &self,
        query: Query,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Answer, WatchToken), Error>> + Send;

    /// Reads a lock or an election as a list shows it, and the token from which a watch gets its later events.
    fn object_with_token(
        &self,
        key: Key,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Option<Object>, WatchToken), Error>> + Send;

    /// For each token, whether it belongs to a current grant of its lock or election.
    fn fence(
        &self,
        checks: Vec<(Key, Token)>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<bool>, Error>> + Send;

    /// Reads a session from its home shard, with the times of its keep-alives.
    fn session_view(
        &self,
        session: SessionId,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Answer, KeepAliveStats), Error>> + Send;

    /// Sends a session's keep-alive.
    fn keep_alive(
        &self,
        session: SessionId,
        timeout: Duration,
    ) -> impl Future<Output = Result<KeptAlive, Error>> + Send;

    /// Watches the objects that fit the patterns, from a token or from now on.
    fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Self::Watch, WatchError>> + Send;

    /// Reads the paths with a prefix in one step. The timeout applies to each request to a shard.
    fn snapshot(
        &self,
        prefix: &str,
        detail: ScanDetail,
        timeout: Duration,
    ) -> impl Future<Output = Result<Snapshot, WatchError>> + Send;

    /// The endless updates for a cache of the values with a prefix: an empty one, or one that has reached a token.
    fn subscribe(&self, prefix: String, since: Option<WatchToken>) -> BoxStream<'static, Result<Update, WatchError>>;

    /// Reads the value that an event has left out, if it is still stored.
    fn value_of(
        &self,
        path: &Name,
        version: Version,
        revision: Revision,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Blob>, Error>> + Send;

    /// The current deadlocks.
    fn deadlocks(&self, timeout: Duration)
    -> impl Future<Output = Result<(Vec<Deadlock>, WaitSnapshot), Error>> + Send;

    /// Runs a transaction: compares, then reads and writes, all or nothing.
    fn transact(
        &self,
        txn: Txn,
        request: Option<u128>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Committed, TxnError>> + Send;

    /// The most contended locks, worst first.
    fn hot_locks(&self, by: Heat, limit: u32, timeout: Duration)
    -> impl Future<Output = Result<Hottest, Error>> + Send;

    /// The sessions that recently came closest to expiry, closest first.
    fn sessions_near_expiry(
        &self,
        limit: u32,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<SessionNearExpiry>, Error>> + Send;

    /// The events that a webhook has not delivered yet, if they are known.
    fn webhook_backlog(
        &self,
        webhook: &Name,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Outstanding>, Error>> + Send;

    /// The shard map that this process knows.
    fn shard_map(&self) -> Arc<ShardMap>;

    /// A node's report of its own state.
    fn node_status(&self, node: NodeId, timeout: Duration) -> impl Future<Output = Result<Status, Error>> + Send;

    /// Moves the leadership of a group to a node.
    fn transfer_leadership(
        &self,
        group: GroupId,
        to: NodeId,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Starts a membership change, and returns the progress of all such changes.
    fn change_membership(
        &self,
        change: Order,
        timeout: Duration,
    ) -> impl Future<Output = Result<Progress, AdminError>> + Send;

    /// The progress of all membership changes.
    fn membership(&self, timeout: Duration) -> impl Future<Output = Result<Progress, Error>> + Send;

    /// The same cluster for the caller with this credential.
    fn on_behalf_of(&self, credential: Credential) -> Self;

    /// The caller, as the nodes see it.
    fn whoami(&self, timeout: Duration) -> impl Future<Output = Result<Introduction, Error>> + Send;

    /// A new session id.
    fn new_session_id(&self) -> SessionId;

    /// A key for a new request.
    fn random_key(&self) -> u128;
}

impl Backend for Client {
    type Watch = Watch;

    // The frequent calls are not `async fn`s, whose futures would store the request twice.
    fn write(&self, command: Command, timeout: Duration) -> impl Future<Output = Result<Outcome, Error>> + Send {
        self.raw().write(command, timeout)
    }

    fn cancel_acquire(&self, acquire: Acquire) {
        self.raw().cancel_acquire(acquire);
    }

    async fn finish(&self, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        self.raw().finish(command, timeout).await
    }

    async fn cancel_acquire_now(&self, acquire: Acquire, timeout: Duration) -> Result<Outcome, Error> {
        self.raw().cancel_acquire_now(acquire, timeout).await
    }

    async fn acquire_set_within(
        &self,
        set: LockSetRequest,
        id: Option<SetId>,
        timeout: Duration,
    ) -> Result<AcquiredSet, AcquireSetError> {
        self.raw().acquire_set_within(set, id, timeout).await
    }

    async fn cancel_set(&self, set: LockSetRequest, id: SetId) -> Result<(), AcquireSetError> {
        self.raw().cancel_set(set, id).await
    }

    fn cancel_convert(&self, convert: Convert) {
        self.raw().cancel_convert(convert);
    }

    async fn transact(&self, txn: Txn, request: Option<u128>, timeout: Duration) -> Result<Committed, TxnError> {
        self.raw().transact(txn, request, timeout).await
    }

    fn read(&self, query: Query, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send {
        self.raw().read(query, timeout)
    }

    async fn read_stale(
        &self,
        query: Query,
        max_age: Option<Duration>,
        timeout: Duration,
    ) -> Result<(Answer, Option<Duration>), Error> {
        self.raw().read_stale(query, max_age, timeout).await
    }

    async fn page_with_token(&self, query: Query, timeout: Duration) -> Result<(Answer, WatchToken), Error> {
        self.raw().page_with_token(query, timeout).await
    }

    async fn object_with_token(&self, key: Key, timeout: Duration) -> Result<(Option<Object>, WatchToken), Error> {
        self.raw().object_with_token(key, timeout).await
    }

    async fn fence(&self, checks: Vec<(Key, Token)>, timeout: Duration) -> Result<Vec<bool>, Error> {
        self.raw().fence_keys(checks, timeout).await
    }

    async fn session_view(&self, session: SessionId, timeout: Duration) -> Result<(Answer, KeepAliveStats), Error> {
        self.raw().session_view(session, timeout).await
    }

    fn keep_alive(
        &self,
        session: SessionId,
        timeout: Duration,
    ) -> impl Future<Output = Result<KeptAlive, Error>> + Send {
        self.raw().keep_alive(session, timeout)
    }

    async fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        timeout: Duration,
    ) -> Result<Watch, WatchError> {
        ElectionSource::watch(self, patterns, since, timeout).await
    }

    async fn snapshot(&self, prefix: &str, detail: ScanDetail, timeout: Duration) -> Result<Snapshot, WatchError> {
        self.raw().snapshot(prefix, detail, timeout).await
    }

    fn subscribe(&self, prefix: String, since: Option<WatchToken>) -> BoxStream<'static, Result<Update, WatchError>> {
        let next = |mut subscription: Subscription| async move { Some((subscription.next().await, subscription)) };
        stream::unfold(Subscription::new(self, prefix, since), next).boxed()
    }

    async fn value_of(
        &self,
        path: &Name,
        version: Version,
        revision: Revision,
        timeout: Duration,
    ) -> Result<Option<Blob>, Error> {
        self.raw().value_of(path, version, revision, timeout).await
    }

    async fn deadlocks(&self, timeout: Duration) -> Result<(Vec<Deadlock>, WaitSnapshot), Error> {
        self.admin().deadlocks(timeout).await
    }

    async fn hot_locks(&self, by: Heat, limit: u32, timeout: Duration) -> Result<Hottest, Error> {
        self.admin().hot_locks(by, limit, timeout).await
    }

    async fn sessions_near_expiry(&self, limit: u32, timeout: Duration) -> Result<Vec<SessionNearExpiry>, Error> {
        self.admin().sessions_near_expiry(limit, timeout).await
    }

    async fn webhook_backlog(&self, webhook: &Name, timeout: Duration) -> Result<Option<Outstanding>, Error> {
        self.admin().webhook_backlog(webhook, timeout).await
    }

    fn shard_map(&self) -> Arc<ShardMap> {
        self.raw().shard_map()
    }

    async fn node_status(&self, node: NodeId, timeout: Duration) -> Result<Status, Error> {
        self.admin().node_status(node, timeout).await
    }

    async fn transfer_leadership(&self, group: GroupId, to: NodeId, timeout: Duration) -> Result<(), Error> {
        self.admin().transfer_leadership(group, to, timeout).await
    }

    async fn change_membership(&self, change: Order, timeout: Duration) -> Result<Progress, AdminError> {
        self.admin().change_membership(change, timeout).await
    }

    async fn membership(&self, timeout: Duration) -> Result<Progress, Error> {
        self.admin().membership(timeout).await
    }

    fn on_behalf_of(&self, credential: Credential) -> Client {
        self.raw().on_behalf_of(credential)
    }

    async fn whoami(&self, timeout: Duration) -> Result<Introduction, Error> {
        self.admin().whoami(timeout).await
    }

    fn new_session_id(&self) -> SessionId {
        self.raw().new_session_id()
    }

    fn random_key(&self) -> u128 {
        wardlock_link::random::any()
    }
}

/// A backend as the place where a leader is followed.
pub(super) struct Elections<'a, B>(pub(super) &'a B);

impl<B: Backend> ElectionSource for Elections<'_, B> {
    type Watch = B::Watch;

    async fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        timeout: Duration,
    ) -> Result<B::Watch, WatchError> {
        self.0.watch(patterns, since, timeout).await
    }

    async fn object_with_token(&self, key: Key, timeout: Duration) -> Result<(Option<Object>, WatchToken), Error> {
        self.0.object_with_token(key, timeout).await
    }
}
