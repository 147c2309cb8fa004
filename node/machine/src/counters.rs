//! The counters of a shard.

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Counters {
    pub(crate) now: Stamp,
    pub(crate) range: Option<(u64, u64)>,
    pub(crate) epoch: RangeEpoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) revision: Revision,
    /// The highest revision of an object that is forgotten. It decides nothing; snapshots contain it.
    pub(crate) vanished: Revision,
    /// The last granted token.
    pub(crate) token: Token,
    /// The last nonce.
    pub(crate) nonce: Nonce,
    /// The number of the last waiter.
    pub(crate) arrival: u64,
    pub(crate) grants_total: u64,
}
