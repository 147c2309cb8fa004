//! The parts of outcomes.

use serde::{Deserialize, Serialize};

use super::{Metadata, Mode};
use crate::ids::*;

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
