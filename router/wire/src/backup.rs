//! The calls by which a client saves a backup.
//!
//! Shards share no clock, so the client stops the configuration in all of them for a moment. It sends each of these
//! calls to the leaders of all shards, and the next one only after all have answered:
//!
//! | call | the leader, in memory only |
//! |---|---|
//! | [`Hold`](BackupCall::Hold) | holds back new changes of the configuration, and answers when earlier ones are applied and it has no record of a transaction |
//! | [`Cut`](BackupCall::Cut) | notes its revision, and from then on keeps a copy of each path before it changes |
//! | [`Release`](BackupCall::Release) | ends the hold, and confirms after a read round that the hold was unbroken |
//!
//! A committed transaction keeps its record until all its shards have applied it. So when all shards have answered
//! `Hold`, every transaction is applied everywhere or nowhere, and that stays true until the first hold ends. The hold
//! outlasts `Cut`, because a new transaction could otherwise reach a shard that is not cut yet.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wardlock_placement::WholeMap;
use wardlock_protocol::{Blob, WallMs};

use crate::policy::Policy;

/// The time after which a hold expires, so that a client that dies does not block the configuration.
pub const HOLD: Duration = Duration::from_secs(1);

/// One attempt to save a backup. The client draws it at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupId(pub u64);

/// One hold of one leader. A delayed retry of [`BackupCall::Hold`] can start a second hold for the same backup after
/// the first has expired; it has another id, so it is not mistaken for the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldId(pub u64);

/// A step of a backup. Each can be retried, and needs the right `administer cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCall {
    /// Asks the leader of the placement group for the [`Description`].
    Describe,
    /// Starts the hold. The answer is [`BackupAnswer::Held`].
    Hold(BackupId),
    /// Fixes the content of the backup. The answer is [`BackupAnswer::Cut`].
    Cut(BackupId, HoldId),
    /// Ends the hold. The answer is [`Response::Done`](crate::Response::Done).
    Release(BackupId),
    /// Reads the page with this number: the next one, or the last one again. The first page has the number 0.
    Read(BackupId, u32),
    /// Forgets the backup, if the leader knows it. The answer is [`Response::Done`](crate::Response::Done).
    Discard(BackupId),
}

/// The answer to a [`BackupCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupAnswer {
    /// The parts of a backup that belong to no shard.
    Described(Box<Description>),
    /// The shard's configuration is at rest.
    Held(HoldId),
    /// The content is fixed.
    Cut {
        /// The number of paths with a value.
        values: u64,
        /// The highest fencing token, version or revision that the shard has issued.
        highest: u64,
    },
    /// An encoded page of the state machine's backup records.
    Page(Blob),
    /// The hold has expired, or the shard has another leader. The client must start again, with a new id.
    Interrupted,
}

/// The cluster, as the leader of the placement group knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The cluster's name.
    pub cluster: String,
    /// The shard map.
    pub map: WholeMap,
    /// The policy of access control with its secrets, if the cluster has one.
    pub policy: Option<Policy>,
    /// The leader's wall time.
    pub now: WallMs,
}
