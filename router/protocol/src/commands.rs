//! The commands of a shard.
//!
//! A leader packs many commands into one [`Batch`] with one stamp; the batch is one entry of the shard's log. The state
//! machine returns one [`Outcome`] for each command, in order. Both enums grow at their ends.

mod acquire;
pub(crate) mod config;
mod conflicts;
pub(crate) mod convert;
mod encoding;
pub(crate) mod jobs;
pub(crate) mod outcome_parts;
mod outcomes;
pub(crate) mod services;
pub(crate) mod sets;
pub(crate) mod staged;
pub(crate) mod txn;
pub(crate) mod webhooks;

use serde::{Deserialize, Serialize};

pub use self::{acquire::Acquire, outcomes::Outcome};
use self::{config::*, convert::*, jobs::*, outcome_parts::*, services::*, sets::*, staged::*, txn::*, webhooks::*};
use crate::{ids::*, instance::Health, terms::*, waits::BreakDeadlock};

/// The metadata with the create revision of an etcd key, if that is not its fencing token.
pub const CREATE_REVISION: &str = "etcd/created";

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

/// Every change of a shard's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Command {
    // The shard itself. Only its leader proposes these.
    /// Sets the shard's range of the hash space, inclusive at both ends.
    SetRange {
        /// The first hash of the range.
        first: u64,
        /// The last hash of the range.
        last: u64,
        /// The epoch of the range. Nothing changes unless it exceeds the present one.
        epoch: RangeEpoch,
        /// The cluster's incarnation.
        incarnation: Incarnation,
    },
    /// Advances the clock and ends everything that is due: leases, waits, lock-delays, stored outcomes.
    Tick,

    // Sessions, at their home.
    /// Opens a session. A retry with the same id and client gets the same outcome.
    OpenSession {
        /// The new session's id.
        session: SessionId,
        /// The client.
        holder: ClientInfo,
    },
    /// Starts to close a session, at its client's request.
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// Ends sessions whose deadlines the leader saw pass in `term`. If the entry's own log term is another, nothing
    /// changes, because a new leader owes each session a full TTL.
    ExpireSessions {
        /// The session.
        sessions: Vec<SessionId>,
        /// The leader's term when the deadlines passed.
        term: Term,
    },
    /// Records the rest of the TTL of silent sessions, so that a series of failovers cannot keep a dead client alive.
    /// `None` clears the record of a session that sent a keep-alive.
    Checkpoint {
        /// The sessions, each with the rest of its TTL.
        sessions: Vec<(SessionId, Option<Millis>)>,
    },
    /// Attaches a shard to a session at home, which remembers it. The shard sends this before it lets the session in.
    Attach {
        /// The session.
        session: SessionId,
        /// The shard.
        shard: ShardId,
    },
    /// A shard has dropped everything of a closing session.
    Detached {
        /// The session.
        session: SessionId,
        /// The shard.
        shard: ShardId,
    },

    // Sessions, at a shard that they use.
    /// Records that the session's home is asked whether the session may attach. Only old logs have this and the next
    /// command, in place of [`Command::AdmitSession`].
    BeginAttach {
        /// The session.
        session: SessionId,
    },
    /// Attaches the session: its home has confirmed the attempt `nonce`.
    FinishAttach {
        /// The session.
        session: SessionId,
        /// The attempt.
        nonce: Nonce,
        /// The client, as the home knows it.
        holder: ClientInfo,
    },
    /// Forgets the attempt `nonce`. A new leader proposes this for each attempt that an old log has left open.
    AbortAttach {
        /// The session.
        session: SessionId,
        /// The attempt.
        nonce: Nonce,
    },
    /// Drops the session's grants, waits, instances and attachment after its end at home. It drops one page at a time;
    /// with `Outcome::Dropped { more: true }` the sender must repeat the command.
    DropSession {
        /// The session.
        session: SessionId,
        /// The end of the session: expired or closed.
        reason: EndReason,
    },

    // Locks and elections.
    /// Requests a lock, or campaigns.
    Acquire(Acquire),
    /// Releases a grant.
    Release {
        /// Makes a retry harmless.
        request: RequestId,
        /// The lock.
        key: Key,
        /// The grant to change.
        lock_id: LockId,
    },
    /// Extends a grant's lease to `lease` from now. The token stays.
    Renew {
        /// Makes a retry harmless.
        request: RequestId,
        /// The lock.
        key: Key,
        /// The grant to change.
        lock_id: LockId,
        /// The new lease; `None` keeps its present length.
        lease: Option<Millis>,
    },
    /// Ends all grants of a lock and its lock-delay, at an operator's request. It also deletes the record of a job with
    /// this key.
    Break {
        /// The lock.
        key: Key,
        /// The operator's reason. The lock's history and the log of the shard's leader show it.
        reason: String,
    },
    /// Removes a waiter, or ends the grant that it got if its client has not fetched the grant.
    Cancel {
        /// The waiter's session.
        session: SessionId,
        /// The request that waits.
        request: RequestId,
        /// The lock.
        key: Key,
    },

    /// Changes a path of the configuration.
    Configure(Configure),

    /// Replaces the value of an election. The leader, its grant and its token stay.
    Proclaim {
        /// Makes a retry harmless.
        request: RequestId,
        /// The election.
        key: Key,
        /// The leader's grant.
        lock_id: LockId,
        /// The new value.
        value: String,
    },

    // Services.
    /// Registers an instance of a service.
    Register(Register),
    /// Removes an instance of a service.
    Deregister {
        /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
        request: u128,
        /// The service.
        key: Key,
        /// The instance's id.
        instance: Name,
        /// If set, only an instance of this session is removed.
        session: Option<SessionId>,
    },
    /// Reports the health of an instance.
    ReportHealth {
        /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
        request: u128,
        /// The service.
        key: Key,
        /// The instance's id.
        instance: Name,
        /// The session of the instance.
        session: SessionId,
        /// The instance's health.
        health: Health,
    },

    // Webhooks.
    /// Creates or replaces a webhook.
    SetWebhook(SetWebhook),
    /// Deletes a webhook and its dead letters.
    DropWebhook {
        /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
        request: u128,
        /// The webhook.
        key: Key,
    },
    /// Records the progress of a webhook's deliveries. Only the leader of its shard proposes this.
    Advance(Advance),
    /// Queues a webhook's dead letters for another delivery, or deletes them.
    SettleDead(SettleDead),

    /// Ends a wait that is part of a deadlock. The leader of the placement group sends it, since it sees the waits of
    /// all shards.
    BreakDeadlock(BreakDeadlock),

    // Sets: several locks at once.
    /// Reserves one shard's part of a set. [`Command::Cancel`] with the key of any member gives the part back, reserved
    /// or claimed.
    Reserve(Reserve),
    /// Turns the reserved locks of a part into grants, all in one apply.
    Claim {
        /// The waiter's session.
        session: SessionId,
        /// The request that reserved them. A retry gets the same grants.
        request: RequestId,
        /// The first lock of the part.
        key: Key,
    },
    /// Gives back a part of a set unless it is claimed. After [`Outcome::Cancelled`] it cannot be claimed.
    Withdraw {
        /// The waiter's session.
        session: SessionId,
        /// The request that reserves the part.
        request: RequestId,
        /// The first lock of the part.
        key: Key,
    },
    /// Changes the mode of a grant.
    Convert(Convert),

    // Transactions.
    /// Runs a transaction whose keys share this shard.
    Transact(Transact),
    /// Begins a transaction over several shards.
    BeginTxn(BeginTxn),
    /// Prepares one part of a transaction.
    PrepareTxn(PrepareTxn),
    /// Decides a transaction.
    DecideTxn(DecideTxn),
    /// Asks for the decision on a transaction, if a shard has not received it. It changes nothing, but only a logged
    /// question gets an answer that stays true.
    CheckTxnStatus(CheckTxnStatus),
    /// Ends the parts of a transaction as decided. The leader of its record sends it, or this shard's leader after
    /// [`Command::CheckTxnStatus`].
    FinishTxn(FinishTxn),
    /// Records that another shard has received the decision. The leader of the transaction's record proposes it.
    AckTxn(AckTxn),

    /// Ends one grant, at an operator's request. If the grant has ended and other sessions hold the lock, the outcome
    /// is [`Outcome::Held`] and nothing changes.
    BreakGrant {
        /// The lock.
        key: Key,
        /// The grant.
        lock_id: LockId,
        /// The operator's reason, as with [`Command::Break`].
        reason: String,
    },
    /// Attaches a session whose home has answered [`Command::Attach`]. The leader must not propose this behind the
    /// session's [`Command::DropSession`]: the shard does not remember the sessions that it has dropped.
    AdmitSession {
        /// The session.
        session: SessionId,
        /// The client, as the home knows it.
        holder: ClientInfo,
    },

    // Owners. A leader proposes these in place of a client's command. The machine stores owners and knows no rules.
    /// [`Command::OpenSession`] for an identity. The id of another identity's session is taken.
    OpenOwnedSession {
        /// The new session's id.
        session: SessionId,
        /// The client.
        holder: ClientInfo,
        /// The identity.
        owner: Name,
    },
    /// [`Command::AdmitSession`] after [`Outcome::AttachedOwned`].
    AdmitOwnedSession {
        /// The session.
        session: SessionId,
        /// The client, as the home knows it.
        holder: ClientInfo,
        /// The identity that opened the session.
        owner: Name,
    },
    /// [`Command::SetWebhook`] for an identity. A webhook that has an owner keeps it.
    SetOwnedWebhook {
        /// The webhook.
        webhook: Box<SetWebhook>,
        /// The identity.
        owner: Name,
    },

    // The etcd front. Both skip a few fencing tokens first, as [`Acquire::spaced`] does.
    /// Restarts a session's wait in an election. If all waiters ahead have a
    /// [`CREATE_REVISION`], it gets a skipped token as its own. The outcome is
    /// [`Outcome::Numbered`], or [`Outcome::Done`] if it has no number.
    NumberWaiter {
        /// The waiter's session.
        session: SessionId,
        /// The election.
        key: Key,
    },
    /// Ends an exclusive grant and takes its place, ahead of all waiters. The outcome is [`Outcome::Expired`] if that
    /// grant has already ended.
    ReplaceHolder {
        /// The fencing token of the grant that ends.
        token: Token,
        /// The request for the new grant. It never waits.
        #[serde(with = "encoding::whole_acquire")]
        by: Acquire,
    },

    /// Remembers an idempotency key for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE), and changes nothing else. It is
    /// for requests whose names lie in several shards, each of which would miss that the key was used for other names.
    RecordKey {
        /// The id that is [made from the key](crate::keyed_request).
        request: u128,
        /// Selects the shard. Its kind is [`Kind::Hook`], and its name starts with [`KEY_RECORD`](crate::KEY_RECORD).
        key: Key,
    },
    /// Drops the oldest versions, events and lock histories, to save memory. Only the shard's leader proposes this.
    TrimHistory {
        /// About the bytes that each kind of history keeps.
        keep: u64,
    },
    /// Attaches a session to its own home: [`Command::Attach`] and the admission in one step. Only the shard's leader
    /// proposes this.
    AdmitAtHome {
        /// The session.
        session: SessionId,
        /// This shard.
        shard: ShardId,
    },

    // Scheduled jobs.
    /// Starts a run. The outcome is [`Outcome::Done`], or [`Outcome::Skipped`] if none is due. A leader logs it as
    /// [`Command::RecordStart`], because it has another effect in old logs.
    StartRun(StartRun),
    /// Reports the end of a run. A leader logs it as [`Command::RecordFinish`], for the same reason.
    FinishRun(FinishRun),
    /// Marks a session that its client leaves to expire. Only nodes of 0.6.0 send this, and only their metrics show it.
    MarkAbandoned {
        /// The session.
        session: SessionId,
    },
    /// Claims a job. The outcome is [`Outcome::Done`], [`Outcome::Skipped`] or [`Outcome::JobStarting`].
    ClaimJob(ClaimJob),
    /// Gives a job back. The outcome is [`Outcome::JobStarting`] if the job's lock is held, but may be free soon.
    GiveBackJob(GiveBackJob),
    /// Reports that the function of a run begins, so that its rivals stop waiting.
    ConfirmRun {
        /// The [key of the record](jobs::job_key).
        key: Key,
        /// The grant with which the run was started.
        lock_id: LockId,
    },
    /// The log's form of [`Command::StartRun`].
    RecordStart(StartRun),
    /// The log's form of [`Command::FinishRun`]. It also corrects a run that the shard has taken for lost.
    RecordFinish(FinishRun),

    /// Switches the shard to the rules of a cluster version, at the same point of the log on all replicas. Only the
    /// shard's leader proposes this, once the shard map has that version.
    RaiseVersion {
        /// The cluster version. A lower one than the shard's changes nothing.
        cluster_version: u16,
    },
    /// [`Command::Release`] for the Redis and etcd fronts, which tell their clients whether *they* have deleted a key. The
    /// outcome is [`Outcome::Expired`] if another request has released the grant.
    ReleaseHeld {
        /// Makes a retry harmless.
        request: RequestId,
        /// The lock.
        key: Key,
        /// The grant to end.
        lock_id: LockId,
    },
    /// Makes all later fencing tokens exceed a floor. The leader of a new shard proposes this before the shard's range.
    RaiseTokens {
        /// The floor. A lower one than the last token changes nothing.
        floor: Token,
    },
    /// Bounds the time of day by the clocks of a majority of the nodes. The leader puts this in front of an entry's
    /// commands, if one of them [needs it](Command::needs_agreed_time).
    AgreeOnTime {
        /// A majority of the clocks has reached this time.
        earliest: WallMs,
        /// A majority of the clocks has not passed this time.
        latest: WallMs,
    },

    // Transactions that commit in one round.
    /// Creates the record of a staged transaction. The outcomes are those of [`Command::BeginTxn`].
    StageRecord(Box<StageRecord>),
    /// Prepares a part of a staged transaction. The outcomes are those of [`Command::PrepareTxn`].
    StagePart(StagePart),
    /// Runs a branch of a committed part and unlocks it, but keeps its [`Promise`]. Without a branch it drops the part,
    /// which a coordinator may ask for only if the record has refused or was never sent.
    ApplyTxn(FinishTxn),
    /// Asks for a part. The outcome is [`Outcome::Promised`], or [`Outcome::TxnOver`], after which the part is refused.
    ProbeTxn {
        /// The transaction.
        id: TxnId,
        /// The key of the shard.
        key: Key,
    },

    /// [`Command::Register`], but the outcome is [`Outcome::InstanceCreated`] if the service had no instance with the id.
    StoreInstance(Register),
    /// Takes back an acquire whose caller has given up: removes its waiter, releases its grant, or keeps it from running
    /// if it has not arrived yet. The outcome is [`Outcome::Cancelled`].
    Retract {
        /// The session of the acquire.
        session: SessionId,
        /// The id of the acquire.
        request: RequestId,
        /// The lock.
        key: Key,
    },
    /// Ends a lock delay at an operator's request, and no grant. The outcome is [`Outcome::Cleared`]. If no delay runs,
    /// nothing changes, and the outcome is that of [`Command::BreakGrant`] for a grant that has ended.
    EndLockDelay {
        /// The lock.
        key: Key,
        /// The operator's reason, for the node's log.
        reason: String,
    },
}
