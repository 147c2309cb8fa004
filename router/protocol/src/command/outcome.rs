//! The outcomes of commands.

use serde::{Deserialize, Serialize};

use super::{
    ClientInfo, Configured, Content, Deregistered, FailedMember, Metadata, Mode, Prepared, Ran, Registered, TxnId,
};
use crate::{ids::*, waits::Circle};

/// A grant, as an outcome shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The grant's id.
    pub lock_id: LockId,
    /// The holder's client id.
    pub holder: String,
    /// The mode of the grant.
    pub mode: Mode,
    /// The grant's own lease, if it has one.
    pub lease: Option<Millis>,
    /// The session's TTL.
    pub session_ttl: Millis,
    /// The time of the grant, by the leader's wall clock.
    pub acquired: WallMs,
    /// The end of its lease, by the same clock; `None` if it lasts as long as its session.
    pub expires: Option<WallMs>,
    /// The time that it waited in the queue.
    pub waited: Millis,
    /// For elections: the candidate's id, or the last value that it proclaimed.
    pub value: Option<String>,
    /// The holder's metadata.
    pub metadata: Metadata,
    /// The shard's revision of the grant.
    pub revision: Revision,
}

/// The holders and waiters in the way of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The first holders.
    pub holders: Vec<Grant>,
    /// The number of all holders.
    pub holder_count: u32,
    /// The number of waiters.
    pub waiters: u32,
    /// The end of the lock-delay, by wall time.
    pub lock_delay_until: Option<WallMs>,
}

impl Outcome {
    /// Removes the session's own grant from the holders in the way, for the outcome of a conversion.
    pub fn of_others(self, own: SessionId) -> Outcome {
        let others = |mut by: Blocked| {
            let before = by.holders.len();
            by.holders.retain(|grant| grant.lock_id.session != own);
            by.holder_count = by.holder_count.saturating_sub((before - by.holders.len()).max(1) as u32);
            by
        };
        match self {
            Outcome::Held(by) => Outcome::Held(others(by)),
            Outcome::WaitTimeout(by) => Outcome::WaitTimeout(others(by)),
            other => other,
        }
    }
}

/// The result of a command, identical on every replica. An answer, not an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command is done.
    Done,
    /// The session holds the lock.
    Granted(Grant),
    /// The session already holds the lock through another request; this is that grant. Locks are not re-entrant.
    AlreadyHeld(Grant),
    /// The request waits; a later apply answers it.
    Queued {
        /// The position in the queue, from 1.
        position: u32,
    },
    /// Another session holds the lock, and the request did not ask to wait.
    Held(Blocked),
    /// The wait ended without a grant.
    WaitTimeout(Blocked),
    /// The client cancelled the request, or another request of the same session replaced it.
    Cancelled,
    /// The lock is in use as a semaphore with another number of permits, or one of the two uses is a semaphore or in a
    /// hierarchy and the other is not.
    Mismatch {
        /// The mode in use.
        mode: Mode,
    },
    /// The grant is released.
    Released,
    /// The grant continues, with the new lease or value.
    Renewed(Grant),
    /// The grant has ended: its lease ran out, it was broken, or its session ended. Nothing changed. A retried acquire
    /// or renewal gets this too if its grant has ended since, even by release.
    Expired,
    /// The lock id belongs to another lock, or to no grant of this shard.
    Foreign,
    /// The ended grants, at most a page and [`limits::ANSWER_BYTES`](crate::limits::ANSWER_BYTES) of them; empty if the
    /// lock was free.
    Broken(Vec<Grant>),
    /// The session is open.
    Opened {
        /// The time when it was opened, by wall clock.
        created: WallMs,
    },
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
    Attached(ClientInfo),
    /// The attempt to attach is recorded.
    Pending {
        /// The attempt.
        nonce: Nonce,
    },
    /// The session's grants, waits and instances here are dropped, or a page of them.
    Dropped {
        /// There is more to drop.
        more: bool,
    },
    /// The range changed after the leader's check; nothing changed.
    StaleEpoch {
        /// The present epoch.
        current: RangeEpoch,
    },
    /// The entry's log term is not the one in which the deadlines passed; nothing changed.
    StaleTerm,
    /// The request is older than the stored outcomes; nothing changed.
    TooOld,
    /// The command exceeds a bound of the shard; nothing changed.
    Limit(Limit),
    /// The path has a new version.
    Configured(Configured),
    /// The path has another version than expected; nothing changed.
    VersionMismatch {
        /// The present version; 0 if the path has no value.
        current: Version,
    },
    /// The path has no value to delete, or the version to roll back to is forgotten or a deletion.
    NoConfig,
    /// The instance is registered.
    Registered(Registered),
    /// The instance is removed.
    Deregistered(Deregistered),
    /// The instance's health is recorded.
    HealthReported {
        /// The shard's revision of the instance's last change.
        revision: Revision,
    },
    /// The service has no instance with this id; nothing changed.
    NoInstance,
    /// Another session registered the instance; nothing changed.
    ForeignInstance,
    /// The webhook is changed.
    HookChanged {
        /// The number of the change.
        epoch: HookEpoch,
        /// The number of dead letters that the change concerned.
        letters: u32,
    },
    /// The webhook was changed since; nothing changed.
    StaleHook {
        /// The webhook's last change.
        current: HookEpoch,
    },
    /// The shard has no such webhook.
    NoHook,
    /// The wait was part of a deadlock and ended so that the other sessions can continue. A retry gets this without the
    /// circle.
    Deadlock(Circle),
    /// All locks of the part are reserved.
    Reserved,
    /// All locks of the part are held: the grants, in the order of the members.
    Claimed(Vec<Grant>),
    /// No lock of the part is reserved.
    Hindered(FailedMember),
    /// The reservation has ended without a claim: its time ran out, or an operator broke one of its locks.
    Lapsed,
    /// The command must wait for the end of this undecided transaction; nothing changed.
    Locked(TxnId),
    /// The transaction must abort, because this older one is in its way; nothing changed here.
    Conflict(TxnId),
    /// The transaction is done.
    Transacted {
        /// The branch that ran, and the versions of its steps.
        ran: Ran,
        /// For each step, the value that it read. `None` for a retry: only versions are stored, and the paths have
        /// histories.
        found: Option<Vec<Option<Content>>>,
    },
    /// The part is prepared, and stays so until the decision.
    Prepared(Prepared),
    /// The transaction is committed.
    Committed {
        /// Whether the branch `success` runs, not `failure`.
        success: bool,
    },
    /// The transaction is aborted, or has ended here; nothing changed.
    TxnOver,
    /// The transaction is undecided.
    TxnPending,
    /// The request's key belongs to another request; nothing changed.
    KeyReused,
    /// The shard is attached to the session, which this identity has opened.
    AttachedOwned(ClientInfo, Name),
}

/// The bound that a command would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// Holders of one lock.
    Holders,
    /// Waiters of one lock.
    Waiters,
    /// Grants and waiters of one session in one shard.
    GrantsPerSession,
    /// Sessions of one home shard.
    Sessions,
    /// Fencing tokens below 2⁵³.
    Tokens,
    /// A field is out of its bounds.
    Field,
    /// Paths with a value in one shard.
    Configs,
    /// The bytes of one shard's configuration.
    ConfigBytes,
    /// Instances of one shard's services.
    Instances,
    /// The bytes of one shard's instances.
    InstanceBytes,
    /// Webhooks of one shard.
    Hooks,
    /// The bytes of one shard's webhooks.
    HookBytes,
    /// Undecided transactions of one shard.
    Txns,
    /// The bytes that a transaction reads.
    TxnBytes,
}
