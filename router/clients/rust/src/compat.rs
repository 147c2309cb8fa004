//! Keeps programs of earlier releases compiling. [`raw`] has the calls with the frozen types, and this file the names of
//! version 0.1.0 that have changed. These are hidden from the documentation, and each deprecation warning gives the new name.

#![allow(clippy::disallowed_methods, reason = "the old names lead to the released calls")]

pub(crate) mod raw;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use wardlock_placement::{GroupId, NodeId, Order, Progress, ShardMap};
use wardlock_protocol::*;
use wardlock_wire::{
    ClientCertificate, Heat, Hottest, KeptAlive, Outstanding, Pulse, Status, Tight,
    access::{AuditPage, Credential, Introduction, PolicyState, SeenPage},
    policy::Edit,
};

use crate::{
    AdminError, Client, ClientBuilder, Committed, ConfigEntry, DiscoverError, Error, Leader, Lock, RegistrationBuilder,
    Service, Transaction, TxnError, TxnStepResult, WatchBuilder, WatchEvent, WatchToken,
    admin::{Deadlock, WaitSnapshot},
    raw::{AcquireSetError, AcquiredLock, AcquiredSet, Dialer, LockSetRequest},
};

// A type alias can neither construct a tuple struct nor be the prefix of a `use`, so these are re-exports. They cannot
// be marked as deprecated.
pub use wardlock_protocol::TreeMode;

pub use crate::{AdminError as OrderError, BootTime as Boot, raw::DirectDialer as Connected};

macro_rules! renamed_types {
    ($($old:ident $(<$life:lifetime>)? = $new:ident;)*) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($new), "`")]
        pub type $old $(<$life>)? = $new $(<$life>)?;
    )*};
}

renamed_types! {
    Builder = ClientBuilder;
    Config<'a> = ConfigEntry;
    Gathered = AcquiredSet;
    Registering<'a> = RegistrationBuilder;
    ServerError = DiscoverError;
    StepDone = TxnStepResult;
    Taken = AcquiredLock;
    Unmet = AcquireSetError;
    Wanted = LockSetRequest;
    Watched = WatchEvent;
}

/// Each line gives the new place of a method of [`Client`], then its old signature. `await` marks an `async fn`.
macro_rules! moved_methods {
    ($($handle:ident.$new:ident: $old:ident($($name:ident: $type:ty),*) $(-> $result:ty)? $(, $await:ident)?;)*) => {
        impl Client {$(
            moved_methods!(@one $handle $new $old ($($name: $type),*) ($($result)?) $($await)?);
        )*}
    };
    (@one $handle:ident $new:ident $old:ident ($($name:ident: $type:ty),*) ($($result:ty)?)) => {
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($handle), "().", stringify!($new), "`")]
        pub fn $old(&self, $($name: $type),*) $(-> $result)? {
            self.$handle().$new($($name),*)
        }
    };
    (@one $handle:ident $new:ident $old:ident ($($name:ident: $type:ty),*) ($result:ty) await) => {
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($handle), "().", stringify!($new), "`")]
        pub async fn $old(&self, $($name: $type),*) -> $result {
            self.$handle().$new($($name),*).await
        }
    };
}

moved_methods! {
    admin.node_status: status(node: NodeId, timeout: Duration) -> Result<Status, Error>, await;
    admin.connected_clients: clients(node: NodeId, timeout: Duration) -> Result<Vec<ClientCertificate>, Error>, await;
    admin.transfer_leadership: transfer(group: GroupId, to: NodeId, timeout: Duration) -> Result<(), Error>, await;
    admin.change_membership: order(order: Order, timeout: Duration) -> Result<Progress, AdminError>, await;
    admin.membership: progress(timeout: Duration) -> Result<Progress, Error>, await;
    admin.whoami: introduce(timeout: Duration) -> Result<Introduction, Error>, await;
    admin.policy: policy(timeout: Duration) -> Result<PolicyState, Error>, await;
    admin.edit_policy: edit_policy(edit: Edit, timeout: Duration) -> Result<PolicyState, AdminError>, await;
    admin.recent_requests: seen(node: NodeId, timeout: Duration) -> Result<SeenPage, Error>, await;
    admin.audit_log: audit(node: NodeId, from: u64, wait: Duration, timeout: Duration)
        -> Result<AuditPage, Error>, await;
    admin.hot_locks: hottest(by: Heat, limit: u32, timeout: Duration) -> Result<Hottest, Error>, await;
    admin.sessions: sessions(after: Option<SessionId>, limit: u32, timeout: Duration)
        -> Result<Vec<SessionView>, Error>, await;
    admin.sessions_near_expiry: sessions_near_expiry(limit: u32, timeout: Duration) -> Result<Vec<Tight>, Error>, await;
    admin.sessions_near_expiry: tightest(limit: u32, timeout: Duration) -> Result<Vec<Tight>, Error>, await;
    admin.webhooks: hooks(after: Option<&str>, limit: u32, timeout: Duration) -> Result<Vec<HookView>, Error>, await;
    admin.webhook_backlog: outstanding(hook: &Name, timeout: Duration) -> Result<Option<Outstanding>, Error>, await;
    admin.deadlocks: deadlocks(timeout: Duration) -> Result<(Vec<Deadlock>, WaitSnapshot), Error>, await;
    admin.shard_waiters: waits(shard: GroupId, timeout: Duration) -> Result<Vec<Wait>, Error>, await;
    raw.write_to: write_to(group: GroupId, command: Command, timeout: Duration) -> Result<Outcome, Error>, await;
    raw.read_index: read_index(group: GroupId, timeout: Duration) -> Result<u64, Error>, await;
    raw.list: list(query: Query, timeout: Duration) -> Result<Vec<Object>, Error>, await;
    raw.page_with_token: page_with_token(query: Query, timeout: Duration) -> Result<(Answer, WatchToken), Error>, await;
    raw.object_with_token: object_with_token(key: Key, timeout: Duration)
        -> Result<(Option<Object>, WatchToken), Error>, await;
    raw.fence_keys: fence_keys(checks: Vec<(Key, Token)>, timeout: Duration) -> Result<Vec<bool>, Error>, await;
    raw.transact: transact(txn: Txn, request: Option<u128>, timeout: Duration) -> Result<Committed, TxnError>, await;
    raw.session_view: session_view(session: SessionId, timeout: Duration) -> Result<(Answer, Pulse), Error>, await;
    raw.keep_alive: keep_alive(session: SessionId, timeout: Duration) -> Result<KeptAlive, Error>, await;
    raw.acquire_set: acquire_set(request: LockSetRequest, key: Option<u128>)
        -> Result<AcquiredSet, AcquireSetError>, await;
    raw.acquire_set: gather_for(request: LockSetRequest, key: Option<u128>)
        -> Result<AcquiredSet, AcquireSetError>, await;
    raw.refresh_map: refresh() -> Result<(), Error>, await;
    raw.write: write(command: Command, timeout: Duration) -> impl Future<Output = Result<Outcome, Error>> + Send + '_;
    raw.read: read(query: Query, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send + '_;
    raw.read_stale: read_stale(query: Query, max_age: Option<Duration>, timeout: Duration)
        -> BoxFuture<'_, Result<(Answer, Option<Duration>), Error>>;
    raw.cancel_acquire: cancel_acquire(acquire: Acquire);
    raw.cancel_acquire: withdraw(acquire: Acquire);
    raw.cancel_convert: cancel_convert(convert: Convert);
    raw.cancel_convert: give_up(convert: Convert);
    raw.new_session_id: new_session_id() -> SessionId;
    raw.new_request_id: random_request() -> RequestId;
    raw.on_behalf_of: acting_for(credential: Credential) -> Client;
    raw.shard_map: map() -> Arc<ShardMap>;
    raw.update_map: update_map(map: Arc<ShardMap>);
    raw.update_map: learn(map: Arc<ShardMap>);
    raw.set_local_node: within(node: NodeId, address: String);
    raw.connectivity: reached() -> Result<(), Error>;
}

#[doc(hidden)]
impl Client {
    #[deprecated = "use `with_dialer`"]
    pub fn over(dialer: Arc<dyn Dialer>, seeds: impl IntoIterator<Item = impl Into<String>>) -> Client {
        Client::with_dialer(dialer, seeds)
    }

    #[deprecated = "use `history`"]
    pub async fn trail(&self, key: Key, limit: u32, timeout: Duration) -> Result<Trail, Error> {
        self.history(key, limit, timeout).await
    }
}

#[doc(hidden)]
impl Lock<'_> {
    #[deprecated = "use `hierarchy_mode`"]
    pub fn tree(self, mode: TreeMode) -> Self {
        self.hierarchy_mode(mode)
    }
}

#[doc(hidden)]
impl Error {
    #[deprecated = "use `is_access_error`"]
    pub fn is_about_access(&self) -> bool {
        self.is_access_error()
    }
}

#[doc(hidden)]
impl Leader {
    #[deprecated = "use `from_grant`"]
    pub fn of(grant: &Grant, revision: Revision) -> Leader {
        Leader::from_grant(grant, revision)
    }
}

macro_rules! patience {
    ($($builder:ty),*) => {$(
        #[doc(hidden)]
        impl $builder {
            #[deprecated = "use `timeout`"]
            pub fn patience(self, timeout: Duration) -> Self {
                self.timeout(timeout)
            }
        }
    )*};
}

patience!(ClientBuilder, ConfigEntry<'_>, Service<'_>, Transaction<'_>, WatchBuilder);
