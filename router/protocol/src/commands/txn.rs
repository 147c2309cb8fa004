//! The commands of transactions: compare, then read and write, all or nothing.
//!
//! A transaction whose keys share a shard is one command, [`Transact`]. A transaction over several shards commits in
//! two phases. Its *record* is in the shard of its first key. Each participating shard, the record's too, *prepares*
//! its part: it evaluates the comparisons and the reads, and locks the paths and grants of the transaction until it
//! receives the decision. The record alone holds the decision; without a record, the transaction is aborted.
//! A [staged](super::staged) transaction saves the coordinator two of its three rounds.
//!
//! | | sent by | to | effect |
//! |---|---|---|---|
//! | [`BeginTxn`] | the coordinator, a client | the record's shard | creates the record, *pending*, and prepares that shard's part |
//! | [`PrepareTxn`] | the coordinator | each other shard | prepares a part |
//! | [`DecideTxn`] | the coordinator | the record's shard | pending → committed or aborted |
//! | [`FinishTxn`] | the record's leader | each other shard | applies the decision and forgets the part |
//! | [`AckTxn`] | the record's leader | the record's shard | notes that a shard has the decision; the last one removes the record |
//! | [`CheckTxnStatus`] | a leader without the decision | the record's shard | returns the decision |

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Content, blob::Blob, ids::*};

/// The id of one attempt of a transaction: 48 bits of wall time at the transaction's start, 64 random bits, and 16 bits
/// that count its attempts. The time is the transaction's age, which decides the winner of a conflict and nothing else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TxnId(pub u128);

impl TxnId {
    /// The first attempt of a transaction that starts now.
    pub fn new(began: WallMs, random: u64) -> TxnId {
        TxnId((u128::from(began.0) << 80) | (u128::from(random) << 16))
    }

    /// The next attempt. Its age is the same.
    pub fn again(self) -> TxnId {
        TxnId((self.0 & !0xffff) | ((self.0 + 1) & 0xffff))
    }

    /// Whether no earlier attempt of the transaction has been made.
    pub fn is_first_attempt(self) -> bool {
        self.0 & 0xffff == 0
    }

    /// Stands for all transactions of this one's age. The whole id is enough to read a prepared part and to decide, so
    /// other callers learn only this.
    pub fn age_only(self) -> TxnId {
        TxnId(self.0 | ((1 << 80) - 1))
    }

    /// Whether this transaction started before the other.
    pub fn is_older(self, other: TxnId) -> bool {
        self.0 >> 16 < other.0 >> 16
    }
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A condition on a path or a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// The path has this version; 0 means that it has no value.
    Version(Version),
    /// The path has a value, or has none.
    Exists(bool),
    /// The path has this value.
    Value(Blob),
    /// This grant holds the lock or election.
    Grant(LockId),
    /// The grant with this fencing token holds the lock or election. A token that is granted only after the comparison
    /// does not count.
    Token(Token),
}

/// A condition and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The path, lock or election.
    pub key: Key,
    /// The condition.
    pub test: Test,
}

/// An operation on a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Reads the value.
    Get,
    /// Sets the value.
    Put(Content),
    /// Deletes the value, if there is one.
    Delete,
    /// Sets the value, with the type of the one that it replaces if that [is kept](Content::is_kept). A shard turns it
    /// into a `Put` before anything else. It needs cluster version 8.
    PutKeepingType(Content),
}

impl Act {
    /// The value that the operation carries.
    pub fn content(&self) -> Option<&Content> {
        match self {
            Act::Put(content) | Act::PutKeepingType(content) => Some(content),
            Act::Get | Act::Delete => None,
        }
    }
}

/// An operation and its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The path. It is at most once in a branch.
    pub key: Key,
    /// The operation.
    pub act: Act,
}

/// A transaction, or one shard's part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// If all of these hold, `success` runs, otherwise `failure`.
    pub compare: Vec<Compare>,
    /// The operations if all comparisons hold.
    pub success: Vec<Step>,
    /// The operations if one does not hold.
    pub failure: Vec<Step>,
}

impl Txn {
    /// All of its keys, those of the comparisons first.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let steps = self.success.iter().chain(&self.failure).map(|step| &step.key);
        self.compare.iter().map(|compare| &compare.key).chain(steps)
    }

    /// Its first key, whose shard has the record.
    pub fn first(&self) -> Option<&Key> {
        self.keys().next()
    }

    /// Whether an operation is an [`Act::PutKeepingType`].
    pub fn keeps_types(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|step| matches!(step.act, Act::PutKeepingType(_)))
    }

    /// Whether it neither writes a path nor compares a grant, so that it needs no lock and no log entry.
    pub fn only_reads_paths(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|step| step.act == Act::Get)
            && self.keys().all(|key| key.kind == Kind::Config)
    }

    /// The number of comparisons and operations.
    pub fn count(&self) -> usize {
        self.compare.len() + self.success.len() + self.failure.len()
    }
}

/// A transaction whose keys share this shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transact {
    /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
    pub request: u128,
    /// The transaction.
    pub txn: Txn,
}

/// Prepares one part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareTxn {
    /// The transaction.
    pub id: TxnId,
    /// The number of the part: a shard gets several parts if one message is too short.
    pub part: u8,
    /// A key of this shard, by which it gets the decision.
    pub key: Key,
    /// The key of the record.
    pub record: Key,
    /// The shard's part.
    pub txn: Txn,
}

/// Creates the record of a transaction and prepares the part of its shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginTxn {
    /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
    pub request: u128,
    /// The other participating shards, each by one of its keys.
    pub others: Vec<Key>,
    /// The bytes of the whole transaction. A large one has more time for its decision.
    pub bytes: u32,
    /// The part of the record's shard. Its `key` and `record` are the same.
    pub prepare: PrepareTxn,
}

/// Decides a pending transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecideTxn {
    /// The transaction.
    pub id: TxnId,
    /// The request that began it.
    pub request: u128,
    /// The key of the record.
    pub record: Key,
    /// The time of its start, as in [`Prepared::since`].
    pub begun: Stamp,
    /// The branch that runs, with its versions; `None` aborts.
    pub commit: Option<Ran>,
}

/// Asks for the decision on a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTxnStatus {
    /// The transaction.
    pub id: TxnId,
    /// The key of the record.
    pub record: Key,
    /// The key of the shard that asks.
    pub by: Key,
}

/// Sends the decision to a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishTxn {
    /// The transaction.
    pub id: TxnId,
    /// The key of the shard.
    pub key: Key,
    /// Whether the branch `success` runs or `failure`; `None` aborts.
    pub success: Option<bool>,
}

/// Records that a shard has the decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckTxn {
    /// The transaction.
    pub id: TxnId,
    /// The key of the record.
    pub record: Key,
    /// The key of that shard.
    pub by: Key,
}

/// The branch that ran, as it is stored: without the values that it read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ran {
    /// Whether the branch was `success`.
    pub success: bool,
    /// For each step the version that it read (0: no value) or wrote (0: nothing to delete).
    pub versions: Vec<Version>,
}

/// The results of the steps of a branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steps {
    /// As in [`Ran::versions`].
    pub versions: Vec<Version>,
    /// For each step the value that it read, if it read one.
    pub found: Vec<Option<Content>>,
}

/// The answer of a shard that has prepared a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    /// The time of the preparation, by the shard's clock.
    pub since: Stamp,
    /// Whether all of its comparisons hold.
    pub holds: bool,
    /// The results of the branch `success`.
    pub success: Steps,
    /// The results of the branch `failure`.
    pub failure: Steps,
}

/// The decision that a record's leader sends to another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionNotice {
    /// The operation.
    pub finish: FinishTxn,
    /// The key of the record.
    pub record: Key,
}
