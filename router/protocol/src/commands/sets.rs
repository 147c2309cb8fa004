//! Sets: several locks that are taken together or not at all. One shard's part of the work.

use serde::{Deserialize, Serialize};

use super::{Blocked, Grant, Limit, Metadata, Mode};
use crate::ids::*;

/// Reserves one shard's part of a set. A reserved lock is kept free for the set until the set claims it
/// ([`Command::Claim`](crate::Command::Claim)), gives it back ([`Command::Cancel`](crate::Command::Cancel)) or runs out
/// of time. So a set over many shards is taken only if all of its locks are free for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reserve {
    /// The session that requests the locks. It must be attached to this shard.
    pub session: SessionId,
    /// Names the part when it is claimed or given back. A retry extends the reservation.
    pub request: RequestId,
    /// The locks, in the order of their names, each once; at most [`limits::SET`](crate::limits::SET). They are
    /// requested one after the other in this order.
    pub members: Vec<Member>,
    /// The grants' own lease. Without one the grants last as long as their session.
    pub lease: Option<Millis>,
    /// The longest wait for all of the locks together. Zero tries once: then the part reserves all of its locks or
    /// none.
    pub wait: Millis,
    /// Waiters with a higher priority go first. None of them overtakes a reservation.
    pub priority: i32,
    /// The time that each lock stays closed if its lease or its session expires.
    pub lock_delay: Millis,
    /// Metadata of the request, shown with the session's.
    pub metadata: Metadata,
    /// The time in which the set must be claimed, counted from its last reservation; at most
    /// [`limits::HOLD_MAX`](crate::limits::HOLD_MAX). Zero if all locks of the set are in this shard: then the same
    /// apply claims them.
    pub hold: Millis,
}

impl Reserve {
    /// Marks a part as a further message of a call that another part has begun, so that a set counts as one request for
    /// quotas. The mark is an odd `hold`, which nodes of every version accept.
    pub fn continue_call(&mut self) {
        self.hold.0 |= 1;
    }

    /// Whether [`Reserve::continue_call`] has marked the part.
    pub fn continues_call(&self) -> bool {
        self.hold.0 % 2 == 1
    }
}

/// One lock of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The lock.
    pub key: Key,
    /// The requested mode.
    pub mode: Mode,
}

/// The lock that made a part of a set fail. None of the part's locks is reserved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMember {
    /// The lock.
    pub key: Key,
    /// The reason.
    pub why: MemberFailure,
}

/// The reason why a lock cannot be reserved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberFailure {
    /// Other sessions hold or reserve it, and the request did not ask to wait.
    Held(Blocked),
    /// The wait ended, or the time to claim the reservation.
    WaitTimeout(Blocked),
    /// The session already holds it through another request; this is that grant.
    AlreadyHeld(Box<Grant>),
    /// It is in use in an incompatible mode.
    Mismatch {
        /// The mode in use.
        mode: Mode,
    },
    /// The request exceeds a bound of the shard.
    Limit(Limit),
}
