//! The outcomes of commands.

use serde::{Deserialize, Serialize};

use super::JobRecord;
use crate::{waits::DeadlockCycle, *};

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
    /// The lock is in use, and one of the two uses is a semaphore or in a hierarchy and the other is not. In a hierarchy,
    /// the other use can be of a lock above or below, or of the same session.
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
    WebhookChanged {
        /// The number of the change.
        epoch: WebhookEpoch,
        /// The number of dead letters that the change concerned.
        letters: u32,
    },
    /// The webhook was changed since; nothing changed.
    StaleWebhook {
        /// The webhook's last change.
        current: WebhookEpoch,
    },
    /// The shard has no such webhook.
    NoWebhook,
    /// The wait was part of a deadlock and ended so that the other sessions can continue. A retry gets this without the
    /// cycle.
    Deadlock(DeadlockCycle),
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
    /// The waiter has a number, which is its create revision for etcd clients.
    Numbered {
        /// The number. No grant has it as its fencing token.
        number: u64,
    },
    /// The shard remembers the idempotency key.
    KeyRecorded,
    /// The cluster version is too low for the command, and cannot rise now; nothing changed.
    Unsupported,
    /// The broken lock had no holder, but a lock-delay or the record of a job, which is gone now.
    Cleared,
    /// No run of the job is due.
    Skipped {
        /// The time at which one is.
        until: WallMs,
        /// The job. Without one, the last run has left only a lock-delay, as in old data.
        job: Option<Box<JobRecord>>,
    },
    /// The shard has [`JOBS`](super::jobs::JOBS) records, and can forget none of them; nothing changed.
    TooManyJobs,
    /// The job is due, and another host may be about to run it. The caller claims it again after a pause.
    JobStarting,
    /// A [`Change::Store`](crate::Change::Store) has set a path that had no value.
    Created(Configured),
    /// The shard has prepared its part of the transaction.
    Promised(crate::Promise),
    /// The instance is registered, and its id is new.
    InstanceCreated(Registered),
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

impl From<MemberFailure> for Outcome {
    /// The outcome that a request for this lock alone would get.
    fn from(why: MemberFailure) -> Outcome {
        match why {
            MemberFailure::Held(by) => Outcome::Held(by),
            MemberFailure::WaitTimeout(by) => Outcome::WaitTimeout(by),
            MemberFailure::AlreadyHeld(grant) => Outcome::AlreadyHeld(*grant),
            MemberFailure::Mismatch { mode } => Outcome::Mismatch { mode },
            MemberFailure::Limit(limit) => Outcome::Limit(limit),
        }
    }
}
