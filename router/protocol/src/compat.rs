//! The commands and queries of version 0.4.0, for the programs that use them. They are frozen. Wardlock itself uses
//! their successors in [`internal`], whose fields have the documentation.

#![allow(missing_docs)]

use std::convert::Infallible;

use serde::{Deserialize, Serialize};

use crate::{
    __released_enum as released_enum,
    facts::{CLIENT, LEADER},
    internal, *,
};

/// The commands of a shard and their outcomes, and the parts that they are made of.
pub mod command {
    pub use super::{Acquire, Batch, Command, Outcome};
    pub use crate::commands::{config::*, convert::*, hooks::*, outcome_parts::*, services::*, sets::*, txn::*};
}

/// The queries of a shard and their answers, and the views that answers are made of.
pub mod query {
    pub use super::{Answer, Query};
    pub use crate::queries::{size::ENTRY_FIXED_BYTES, views::*};
}

/// A value that version 0.4.0 has no type for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotReleased;

impl From<Infallible> for NotReleased {
    fn from(never: Infallible) -> NotReleased {
        match never {}
    }
}

/// Declares a frozen enum, and the conversions to and from its successor `internal::NAME`. The fields of tuple variants
/// get names for these conversions.
#[doc(hidden)]
#[macro_export]
macro_rules! __released_enum {
    ($(#[$attribute:meta])* pub enum $name:ident {$(
        $(#[$own:meta])*
        $variant:ident $(($($item:ident: $item_type:ty),*))? $({$($field:ident: $field_type:ty),*})?,
    )*}) => {
        $(#[$attribute])*
        pub enum $name {$(
            $(#[$own])*
            $variant $(($($item_type),*))? $({$($field: $field_type),*})?,
        )*}

        impl From<$name> for internal::$name {
            fn from(released: $name) -> Self {
                match released {$(
                    $name::$variant $(($($item),*))? $({$($field),*})? => {
                        Self::$variant $(($($item.into()),*))? $({$($field: $field.into()),*})?
                    }
                )*}
            }
        }

        #[doc(hidden)]
        impl TryFrom<internal::$name> for $name {
            type Error = $crate::internal::NotReleased;

            fn try_from(successor: internal::$name) -> Result<Self, Self::Error> {
                match successor {
                    $(internal::$name::$variant $(($($item),*))? $({$($field),*})? => {
                        Ok(Self::$variant $(($($item.try_into()?),*))? $({$($field: $field.try_into()?),*})?)
                    })*
                    #[allow(unreachable_patterns, reason = "not every successor has grown")]
                    _ => Err($crate::internal::NotReleased),
                }
            }
        }
    };
}

/// One log entry of a shard: commands that one leader proposed together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The shard's clock when the leader proposed the batch.
    pub at: Stamp,
    /// Wall time, for fields that people read.
    pub wall: WallMs,
    /// The range epoch in which the leader checked that the names belong to this shard. If the shard's range has
    /// changed since, every command with a key or a new session gets [`Outcome::StaleEpoch`].
    pub epoch: RangeEpoch,
    /// The commands, in order.
    pub commands: Vec<Command>,
}

/// Requests a lock, or campaigns in an election.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Acquire {
    /// The session that requests the lock. It must be attached to this shard.
    pub session: SessionId,
    /// Makes a retry harmless.
    pub request: RequestId,
    /// The lock or election.
    pub key: Key,
    /// The requested mode. Elections are exclusive.
    pub mode: Mode,
    /// The grant's own lease. Without one the grant lasts as long as its session.
    pub lease: Option<Millis>,
    /// The longest wait in the queue; zero tries once.
    pub wait: Millis,
    /// Waiters with a higher priority go first; equal ones are first come, first served.
    pub priority: i32,
    /// The time that the lock stays closed if its lease or its session expires. A release starts no delay.
    pub lock_delay: Millis,
    /// Metadata of the request, shown with the session's. It replaces entries of the same name.
    pub metadata: Metadata,
    /// For elections: the candidate's id, which is the election's value while the candidate leads.
    pub value: Option<String>,
}

released_enum! {
    /// Every change of a shard's state.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Command {
        /// Sets the shard's range of the hash space, inclusive at both ends.
        SetRange { first: u64, last: u64, epoch: RangeEpoch, incarnation: Incarnation },
        /// Advances the clock and ends everything that is due: leases, waits, lock-delays, stored outcomes.
        Tick,
        /// Opens a session. A retry with the same id and client gets the same outcome.
        OpenSession { session: SessionId, holder: ClientInfo },
        /// Starts to close a session, at its client's request.
        CloseSession { session: SessionId },
        /// Ends sessions whose deadlines the leader saw pass in `term`. If the entry's own log term is another, nothing
        /// changes, because a new leader owes each session a full TTL.
        ExpireSessions { sessions: Vec<SessionId>, term: Term },
        /// Records the rest of the TTL of silent sessions, so that a series of failovers cannot keep a dead client alive.
        /// `None` clears the record of a session that sent a keep-alive.
        Checkpoint { sessions: Vec<(SessionId, Option<Millis>)> },
        /// Attaches a shard to a session at home, which remembers it. The shard sends this before it lets the session in.
        Attach { session: SessionId, shard: ShardId },
        /// A shard has dropped everything of a closing session.
        Detached { session: SessionId, shard: ShardId },
        /// Records that the session's home is asked whether the session may attach. Logs of wire version 4 have this and the
        /// next command where later ones have [`Command::AdmitSession`].
        BeginAttach { session: SessionId },
        /// Attaches the session: its home has confirmed the attempt `nonce`.
        FinishAttach { session: SessionId, nonce: Nonce, holder: ClientInfo },
        /// Forgets the attempt `nonce`, because the home has refused it.
        AbortAttach { session: SessionId, nonce: Nonce },
        /// Drops the session's grants, waits, instances and attachment after its end at home. It drops one page at a time;
        /// with `Outcome::Dropped { more: true }` the sender must repeat the command.
        DropSession { session: SessionId, reason: EndReason },
        /// Requests a lock, or campaigns.
        Acquire(a: Acquire),
        /// Releases a grant.
        Release { request: RequestId, key: Key, lock_id: LockId },
        /// Extends a grant's lease to `lease` from now. The token stays.
        Renew { request: RequestId, key: Key, lock_id: LockId, lease: Option<Millis> },
        /// Ends all grants of a lock, at an operator's request.
        Break { key: Key, reason: String },
        /// Removes a waiter, or ends the grant that it got if its client has not fetched the grant.
        Cancel { session: SessionId, request: RequestId, key: Key },
        /// Changes a path of the configuration.
        Configure(a: Configure),
        /// Replaces the value of an election. The leader, its grant and its token stay.
        Proclaim { request: RequestId, key: Key, lock_id: LockId, value: String },
        /// Registers an instance of a service.
        Register(a: Register),
        /// Removes an instance of a service.
        Deregister { request: u128, key: Key, instance: Name, session: Option<SessionId> },
        /// Reports the health of an instance.
        ReportHealth { request: u128, key: Key, instance: Name, session: SessionId, health: Health },
        /// Creates or replaces a webhook.
        SetHook(a: SetHook),
        /// Deletes a webhook and its dead letters.
        DropHook { request: u128, key: Key },
        /// Records the progress of a webhook's deliveries. Only the leader of its shard proposes this.
        Advance(a: Advance),
        /// Queues a webhook's dead letters for another delivery, or deletes them.
        SettleDead(a: SettleDead),
        /// Ends a wait that is part of a deadlock. The leader of the placement group sends it, since it sees the waits of
        /// all shards.
        BreakDeadlock(a: BreakDeadlock),
        /// Reserves one shard's part of a set. [`Command::Cancel`] with the key of any member gives the part back, reserved
        /// or claimed.
        Reserve(a: Reserve),
        /// Turns the reserved locks of a part into grants, all in one apply.
        Claim { session: SessionId, request: RequestId, key: Key },
        /// Gives back a part of a set unless it is claimed. After [`Outcome::Cancelled`] it cannot be claimed.
        Withdraw { session: SessionId, request: RequestId, key: Key },
        /// Changes the mode of a grant.
        Convert(a: Convert),
        /// Runs a transaction whose keys share this shard.
        Transact(a: Transact),
        /// Begins a transaction over several shards.
        BeginTxn(a: BeginTxn),
        /// Prepares one part of a transaction.
        PrepareTxn(a: PrepareTxn),
        /// Decides a transaction.
        DecideTxn(a: DecideTxn),
        /// Asks for the decision on a transaction, if a shard has not received it. It changes nothing, but only a logged
        /// question gets an answer that stays true.
        CheckTxnStatus(a: CheckTxnStatus),
        /// Ends the parts of a transaction as decided. The leader of its record sends it, or this shard's leader after
        /// [`Command::CheckTxnStatus`].
        FinishTxn(a: FinishTxn),
        /// Records that another shard has received the decision. The leader of the transaction's record proposes it.
        AckTxn(a: AckTxn),
        /// Ends one grant, at an operator's request. If the grant has ended and other sessions hold the lock, the outcome
        /// is [`Outcome::Held`] and nothing changes.
        BreakGrant { key: Key, lock_id: LockId, reason: String },
        /// Attaches a session whose home has answered [`Command::Attach`]. The leader must not propose this behind the
        /// session's [`Command::DropSession`]: the shard does not remember the sessions that it has dropped.
        AdmitSession { session: SessionId, holder: ClientInfo },
        /// [`Command::OpenSession`] for an identity. The id of another identity's session is taken.
        OpenOwnedSession { session: SessionId, holder: ClientInfo, owner: Name },
        /// [`Command::AdmitSession`] after [`Outcome::AttachedOwned`].
        AdmitOwnedSession { session: SessionId, holder: ClientInfo, owner: Name },
        /// [`Command::SetHook`] for an identity. A webhook that has an owner keeps it.
        SetOwnedHook { hook: Box<SetHook>, owner: Name },
    }
}

released_enum! {
    /// The result of a command, identical on every replica. An answer, not an error.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Outcome {
        /// The command is done.
        Done,
        /// The session holds the lock.
        Granted(a: Grant),
        /// The session already holds the lock through another request; this is that grant. Locks are not re-entrant.
        AlreadyHeld(a: Grant),
        /// The request waits; a later apply answers it.
        Queued { position: u32 },
        /// Another session holds the lock, and the request did not ask to wait.
        Held(a: Blocked),
        /// The wait ended without a grant.
        WaitTimeout(a: Blocked),
        /// The client cancelled the request, or another request of the same session replaced it.
        Cancelled,
        /// The lock is in use as a semaphore with another number of permits, or one of the two uses is a semaphore or in a
        /// hierarchy and the other is not.
        Mismatch { mode: Mode },
        /// The grant is released.
        Released,
        /// The grant continues, with the new lease or value.
        Renewed(a: Grant),
        /// The grant has ended: its lease ran out, it was broken, or its session ended. Nothing changed. A retried acquire
        /// or renewal gets this too if its grant has ended since, even by release.
        Expired,
        /// The lock id belongs to another lock, or to no grant of this shard.
        Foreign,
        /// The ended grants, at most a page and [`limits::ANSWER_BYTES`](crate::limits::ANSWER_BYTES) of them; empty if the
        /// lock was free.
        Broken(a: Vec<Grant>),
        /// The session is open.
        Opened { created: WallMs },
        /// Another client uses the session id.
        IdTaken,
        /// The session is closing: its shards drop its grants.
        Closing,
        /// The session has ended.
        Ended,
        /// This shard does not know the session.
        UnknownSession,
        /// The session is not attached to this shard. The shard must ask its home first.
        NotAttached,
        /// The shard is attached to the session.
        Attached(a: ClientInfo),
        /// The attempt to attach is recorded.
        Pending { nonce: Nonce },
        /// The session's grants, waits and instances here are dropped, or a page of them.
        Dropped { more: bool },
        /// The range changed after the leader's check; nothing changed.
        StaleEpoch { current: RangeEpoch },
        /// The entry's log term is not the one in which the deadlines passed; nothing changed.
        StaleTerm,
        /// The request is older than the stored outcomes; nothing changed.
        TooOld,
        /// The command exceeds a bound of the shard; nothing changed.
        Limit(a: Limit),
        /// The path has a new version.
        Configured(a: Configured),
        /// The path has another version than expected; nothing changed.
        VersionMismatch { current: Version },
        /// The path has no value to delete, or the version to roll back to is forgotten or a deletion.
        NoConfig,
        /// The instance is registered.
        Registered(a: Registered),
        /// The instance is removed.
        Deregistered(a: Deregistered),
        /// The instance's health is recorded.
        HealthReported { revision: Revision },
        /// The service has no instance with this id; nothing changed.
        NoInstance,
        /// Another session registered the instance; nothing changed.
        ForeignInstance,
        /// The webhook is changed.
        HookChanged { epoch: HookEpoch, letters: u32 },
        /// The webhook was changed since; nothing changed.
        StaleHook { current: HookEpoch },
        /// The shard has no such webhook.
        NoHook,
        /// The wait was part of a deadlock and ended so that the other sessions can continue. A retry gets this without the
        /// circle.
        Deadlock(a: Circle),
        /// All locks of the part are reserved.
        Reserved,
        /// All locks of the part are held: the grants, in the order of the members.
        Claimed(a: Vec<Grant>),
        /// No lock of the part is reserved.
        Hindered(a: FailedMember),
        /// The reservation has ended without a claim: its time ran out, or an operator broke one of its locks.
        Lapsed,
        /// The command must wait for the end of this undecided transaction; nothing changed.
        Locked(a: TxnId),
        /// The transaction must abort, because this older one is in its way; nothing changed here.
        Conflict(a: TxnId),
        /// The transaction is done.
        Transacted { ran: Ran, found: Option<Vec<Option<Content>>> },
        /// The part is prepared, and stays so until the decision.
        Prepared(a: Prepared),
        /// The transaction is committed.
        Committed { success: bool },
        /// The transaction is aborted, or has ended here; nothing changed.
        TxnOver,
        /// The transaction is undecided.
        TxnPending,
        /// The request's key belongs to another request; nothing changed.
        KeyReused,
        /// The shard is attached to the session, which this identity has opened.
        AttachedOwned(a: ClientInfo, b: Name),
    }
}

released_enum! {
    /// A query to one shard.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Query {
        /// One lock or election, with its holders and its queue.
        Object { key: Key },
        /// A page of this shard's objects, in the order of their names.
        List { kind: Kind, prefix: String, held: Option<bool>, session: Option<SessionId>, after: Option<String>, limit: u32 },
        /// One session, at its home.
        Session { session: SessionId },
        /// A page of the sessions at home here, in the order of their ids.
        Sessions { after: Option<SessionId>, limit: u32 },
        /// Checks whether tokens belong to present grants.
        Fence { checks: Vec<(Key, Token)> },
        /// One path of the configuration.
        Config { key: Key, version: Option<Version> },
        /// The stored versions of a path.
        Versions { key: Key },
        /// A page of the paths with a value, in order.
        Configs { prefix: String, after: Option<String>, limit: u32 },
        /// A page of events, in order.
        Events { after: Revision, patterns: Vec<Pattern>, limit: u32 },
        /// A page of a service's instances, in the order of their ids.
        Service { key: Key, healthy: bool, tag: Option<String>, after: Option<String>, limit: u32 },
        /// One instance of a service.
        Instance { key: Key, instance: Name },
        /// A page of the services, in the order of their names.
        Services { prefix: String, after: Option<String>, limit: u32 },
        /// Some healthy instances of a service, drawn by weight.
        Sample { key: Key, count: u32, seed: u64 },
        /// One webhook.
        Hook { key: Key },
        /// A page of this shard's webhooks, in the order of their ids.
        Hooks { after: Option<String>, limit: u32 },
        /// The dead letters of a webhook.
        DeadLetters { key: Key },
        /// A page of the waiters for locks for which a serial session waits, from which deadlocks are found.
        Waits { after: Option<Key> },
        /// A node of a hierarchy and the nodes below it.
        Tree { key: Key },
        /// Whether a transaction has ended here. A leader answers when it has.
        TxnEnded { key: Key, id: TxnId },
        /// One lock or election with its history.
        Trail { key: Key, limit: u32 },
    }
}

released_enum! {
    /// The answer to a [`Query`] of the same name.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Answer {
        /// `None` if it has neither holders nor waiters nor a lock-delay.
        Object(a: Option<Object>),
        /// In the order of names.
        List(a: Vec<Object>),
        /// `Err` if the session is not open or closing.
        Session(a: Result<SessionView, SessionGone>),
        /// In the order of ids.
        Sessions(a: Vec<SessionView>),
        /// One result for each check, in order.
        Fence(a: Vec<bool>),
        /// With its value. `None` if the path has no value, or the version is not stored.
        Config(a: Option<ConfigView>),
        /// Newest first, without values.
        Versions(a: Vec<ConfigView>),
        /// In the order of paths, without values.
        Configs(a: Vec<ConfigView>),
        /// In the order of revisions.
        Events(a: Result<EventPage, NoEvents>),
        /// In the order of ids; empty for an unknown service.
        Service(a: ServicePage),
        /// `None` if it is not registered.
        Instance(a: Option<InstanceView>),
        /// In the order of names.
        Services(a: Vec<ServiceView>),
        /// In the order of the draw, each once.
        Sample(a: Vec<InstanceView>),
        /// `None` if it does not exist.
        Hook(a: Option<HookView>),
        /// In the order of ids.
        Hooks(a: Vec<HookView>),
        /// Those that wait for another delivery, then the others, oldest first, as far as they fit. `None` if the webhook
        /// does not exist.
        DeadLetters(a: Option<Vec<DeadLetter>>),
        /// In the order of the locks' names, each queue from its front.
        Waits { waits: Vec<Wait>, more: bool },
        /// Whether the transaction has ended here, or never was here.
        TxnEnded(a: bool),
        /// The node, and the nodes below it that are in use.
        Tree(a: TreeView),
        /// Empty for an unknown lock.
        Trail(a: Box<Trail>),
    }
}

impl From<Batch> for internal::Batch {
    fn from(Batch { at, wall, epoch, commands }: Batch) -> Self {
        Self { at, wall, epoch, commands: commands.into_iter().map(Into::into).collect() }
    }
}

impl From<Acquire> for internal::Acquire {
    fn from(released: Acquire) -> Self {
        let Acquire { session, request, key, mode, lease, wait, priority, lock_delay, metadata, value } = released;
        Self { mode, lease, wait, priority, lock_delay, metadata, value, ..Self::new(session, request, key) }
    }
}

#[doc(hidden)]
impl TryFrom<internal::Acquire> for Acquire {
    type Error = NotReleased;

    fn try_from(successor: internal::Acquire) -> Result<Self, NotReleased> {
        if !successor.added_fields().is_empty() {
            return Err(NotReleased);
        }
        let internal::Acquire {
            session, request, key, mode, lease, wait, priority, lock_delay, metadata, value, ..
        } = successor;
        Ok(Self { session, request, key, mode, lease, wait, priority, lock_delay, metadata, value })
    }
}

impl Acquire {
    /// An exclusive request that does not wait, for as long as the session lives.
    pub fn new(session: SessionId, request: RequestId, key: Key) -> Acquire {
        internal::Acquire::new(session, request, key).try_into().expect("added fields start with their defaults")
    }
}

/// Whether every field of an acquire is within its bounds.
pub fn acquire(acquire: &Acquire) -> bool {
    internal::Acquire::from(acquire.clone()).is_within_bounds()
}

impl Txn {
    /// Whether a query must wait for its end.
    pub fn hides(&self, query: &Query) -> bool {
        self.blocks(&query.clone().into())
    }
}

// The functions that borrow from their argument cannot go through a conversion.
impl Command {
    /// The facts that decide where a command goes and whether a shard takes it.
    pub fn facts(&self) -> CommandFacts<'_> {
        match self {
            Command::SetRange { .. } | Command::Tick | Command::ExpireSessions { .. } | Command::Checkpoint { .. } => {
                LEADER
            }

            Command::OpenSession { session, .. } => CLIENT.session(*session).grows(),
            Command::CloseSession { session } => CLIENT.session(*session),
            Command::Attach { session, .. } | Command::BeginAttach { session } => LEADER.session(*session).grows(),
            Command::OpenOwnedSession { session, .. } => LEADER.session(*session).grows(),
            Command::Detached { session, .. }
            | Command::FinishAttach { session, .. }
            | Command::AdmitOwnedSession { session, .. }
            | Command::AdmitSession { session, .. }
            | Command::AbortAttach { session, .. }
            | Command::DropSession { session, .. } => LEADER.session(*session),

            Command::Acquire(ask) => CLIENT.key(&ask.key).session(ask.session).grows(),
            Command::Release { key, lock_id, .. }
            | Command::Renew { key, lock_id, .. }
            | Command::Proclaim { key, lock_id, .. } => CLIENT.key(key).session(lock_id.session),
            Command::Convert(ask) => CLIENT.key(&ask.key).session(ask.lock_id.session),
            Command::Cancel { key, session, .. }
            | Command::Claim { key, session, .. }
            | Command::Withdraw { key, session, .. } => CLIENT.key(key).session(*session),
            Command::Break { key, .. } | Command::BreakGrant { key, .. } => CLIENT.key(key),
            Command::BreakDeadlock(ask) => LEADER.key(&ask.key).session(ask.session),
            Command::Reserve(ask) => CommandFacts {
                key: ask.members.first().map(|member| &member.key),
                members: &ask.members,
                ..CLIENT.session(ask.session).grows()
            },

            Command::Configure(ask) => CommandFacts { grows: ask.change != Change::Delete, ..CLIENT.key(&ask.key) },

            Command::Register(ask) => CLIENT.key(&ask.key).session(ask.session).grows(),
            Command::Deregister { key, session, .. } => CommandFacts { session: *session, ..CLIENT.key(key) },
            Command::ReportHealth { key, session, .. } => CLIENT.key(key).session(*session),

            Command::SetHook(ask) => CLIENT.key(&ask.key).grows(),
            Command::SetOwnedHook { hook, .. } => LEADER.key(&hook.key).grows(),
            Command::DropHook { key, .. } => CLIENT.key(key),
            Command::SettleDead(ask) => CLIENT.key(&ask.key),
            Command::Advance(ask) => LEADER.key(&ask.key),

            Command::Transact(ask) => CommandFacts { key: ask.txn.first(), ..CLIENT.txn(&ask.txn).grows() },
            Command::BeginTxn(ask) => CLIENT.key(&ask.prepare.key).txn(&ask.prepare.txn).grows(),
            Command::PrepareTxn(ask) => CLIENT.key(&ask.key).txn(&ask.txn).grows(),
            Command::DecideTxn(ask) => CLIENT.key(&ask.record),
            Command::CheckTxnStatus(ask) => LEADER.key(&ask.record),
            Command::FinishTxn(ask) => LEADER.key(&ask.key),
            Command::AckTxn(ask) => LEADER.key(&ask.record),
        }
    }

    /// The key whose shard applies the command.
    pub fn key(&self) -> Option<&Key> {
        self.facts().key
    }

    /// The session that the command is about.
    pub fn session(&self) -> Option<SessionId> {
        self.facts().session
    }

    /// Whether clients may send it.
    pub fn is_public(&self) -> bool {
        self.facts().is_public
    }

    /// Whether the state grows by it.
    pub fn grows(&self) -> bool {
        self.facts().grows
    }

    /// The keys that must belong to the same shard as [`Command::key`].
    pub fn further_keys(&self) -> impl Iterator<Item = &Key> {
        self.facts().further_keys()
    }

    /// About the bytes that the command takes in memory and in a log entry.
    pub fn size(&self) -> usize {
        internal::Command::from(self.clone()).size()
    }

    /// Whether every field is within its bounds.
    pub fn is_within_bounds(&self) -> bool {
        internal::Command::from(self.clone()).is_within_bounds()
    }

    /// The id that identifies a retry. Native clients have numbers instead.
    pub fn keyed_mut(&mut self) -> Option<&mut u128> {
        let request = match self {
            Command::Configure(Configure { request, .. })
            | Command::Register(Register { request, .. })
            | Command::Deregister { request, .. }
            | Command::ReportHealth { request, .. }
            | Command::SetHook(SetHook { request, .. })
            | Command::DropHook { request, .. }
            | Command::SettleDead(SettleDead { request, .. }) => return Some(request),
            Command::Acquire(Acquire { request, .. })
            | Command::Convert(Convert { request, .. })
            | Command::Release { request, .. }
            | Command::Renew { request, .. }
            | Command::Proclaim { request, .. } => request,
            _ => return None,
        };
        match request {
            RequestId::Keyed { key } => Some(key),
            RequestId::Native { .. } => None,
        }
    }
}

impl Outcome {
    /// Removes the session's own grant from the holders in the way, for the outcome of a conversion.
    pub fn of_others(self, own: SessionId) -> Outcome {
        internal::Outcome::from(self).of_others(own).try_into().expect("the variant stays")
    }
}

impl From<MemberFailure> for Outcome {
    fn from(why: MemberFailure) -> Outcome {
        internal::Outcome::from(why).try_into().expect("the failures are frozen, too")
    }
}

impl Query {
    /// The shards that can answer the query.
    pub fn target(&self) -> QueryTarget<'_> {
        match self {
            Query::Object { key }
            | Query::Config { key, .. }
            | Query::Versions { key }
            | Query::Service { key, .. }
            | Query::Instance { key, .. }
            | Query::Sample { key, .. }
            | Query::Hook { key }
            | Query::DeadLetters { key }
            | Query::Tree { key }
            | Query::TxnEnded { key, .. }
            | Query::Trail { key, .. } => QueryTarget::Key(key),
            Query::Fence { checks } => QueryTarget::Fence(checks),
            Query::Session { session } => QueryTarget::Home(*session),
            Query::List { .. }
            | Query::Sessions { .. }
            | Query::Configs { .. }
            | Query::Events { .. }
            | Query::Services { .. }
            | Query::Hooks { .. }
            | Query::Waits { .. } => QueryTarget::Each,
        }
    }

    /// Whether it asks for a page of objects whose changes a watch can deliver.
    pub fn is_list(&self) -> bool {
        internal::Query::from(self.clone()).is_list()
    }

    /// About the bytes that the query takes in memory.
    pub fn size(&self) -> usize {
        internal::Query::from(self.clone()).size()
    }

    /// Whether it asks for no more than one query may.
    pub fn is_within_bounds(&self) -> bool {
        internal::Query::from(self.clone()).is_within_bounds()
    }
}
