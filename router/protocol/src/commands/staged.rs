//! The commands of a *staged* transaction, which commits in one round.
//!
//! The coordinator sends the record and all parts at once. The transaction has committed as soon as every part is
//! prepared, although no shard knows that yet, so the coordinator answers before it sends the decision. This follows the
//! parallel commits of CockroachDB (Taft and others, SIGMOD 2020).
//!
//! | | sent by | to | effect |
//! |---|---|---|---|
//! | [`StageRecord`] | the coordinator | the record's shard | as [`BeginTxn`], but the record never times out |
//! | [`StagePart`] | the coordinator | each other shard | as [`PrepareTxn`] |
//! | [`Command::ApplyTxn`] | the coordinator | each other shard | writes and unlocks a part ahead of the record's notice |
//! | [`Command::ProbeTxn`] | the record's leader, if no decision comes | each other shard | returns the part's [`Promise`], or refuses that part for good |
//!
//! The record still decides, by [`DecideTxn`], and then tells the other shards as for any transaction.
//!
//! # Why the record decides as the coordinator has answered
//! 1. A coordinator that has seen all parts prepared never aborts.
//! 2. The record's leader aborts only if a probe has found no part. That shard has then noted the end of the transaction.
//! 3. A part is dropped only after the record's shard has noted the end.
//! 4. A shard refuses a part or a record whose end it has noted. It forgets old ends, so each comes with a time of that
//!    shard which the coordinator knew before it sent any. Unless the shard has all ends since then, it refuses, too.
//!
//! So after 2 or 3, no coordinator sees all parts prepared. An applied part keeps its promise until the record's notice,
//! so the probes of a committed transaction find all parts, and give the same results.

use serde::{Deserialize, Serialize};

use crate::*;

/// Creates the record of a staged transaction, and prepares the part of its shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageRecord {
    /// A time of this shard that the coordinator knew before it sent any part.
    pub known: Stamp,
    /// The record. Each shard has one part: the record's own is number 0, and those of `others` follow in their order.
    pub begin: BeginTxn,
    /// The parts of the operations.
    pub order: StepOrder,
}

/// Prepares the part of another shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagePart {
    /// A time of this shard that the coordinator knew before it sent any part.
    pub known: Stamp,
    /// The part.
    pub prepare: PrepareTxn,
}

/// For each operation of a transaction, the number of the part that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepOrder {
    /// The branch `success`.
    pub success: Vec<u8>,
    /// The branch `failure`.
    pub failure: Vec<u8>,
}

/// The results to which a prepared part is bound, without the values that it has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Whether all of its comparisons hold.
    pub holds: bool,
    /// The version that each step reads or writes, those of `success` first.
    pub versions: Vec<Version>,
}

/// A staged transaction whose coordinator has not sent a decision, as the record's shard knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedTxn {
    /// The command that aborts it.
    pub abort: DecideTxn,
    /// The other shards, in the order of their parts.
    pub others: Vec<Key>,
    /// The parts of the operations.
    pub order: StepOrder,
    /// The promise of the record's own part.
    pub own: Promise,
}

impl UndecidedTxn {
    /// The probe for each of the other shards.
    pub fn probes(&self) -> impl Iterator<Item = Command> {
        self.others.iter().map(|key| Command::ProbeTxn { id: self.abort.id, key: key.clone() })
    }

    /// The decision, by the outcome of each probe. `None` if it depends on a shard that has not answered.
    pub fn decide(&self, outcomes: &[Option<Outcome>]) -> Option<DecideTxn> {
        if outcomes.contains(&Some(Outcome::TxnOver)) {
            return Some(self.abort.clone());
        }
        let mut promises = vec![&self.own];
        for outcome in outcomes {
            let Some(Outcome::Promised(promise)) = outcome else { return None };
            promises.push(promise);
        }
        Some(DecideTxn { commit: self.order.ran(&promises), ..self.abort.clone() })
    }
}

impl StepOrder {
    /// The number of operations.
    pub fn count(&self) -> usize {
        self.success.len() + self.failure.len()
    }

    /// Picks the branch that runs, and orders its versions. `None` if the parts lack an operation.
    fn ran(&self, promises: &[&Promise]) -> Option<Ran> {
        let mut parts: Vec<_> = promises.iter().map(|promise| promise.versions.iter()).collect();
        let mut next = |part: &u8| parts.get_mut(usize::from(*part))?.next().copied();
        let mut versions = |branch: &[u8]| branch.iter().map(&mut next).collect::<Option<Vec<_>>>();
        let (of_success, of_failure) = (versions(&self.success)?, versions(&self.failure)?);
        let success = promises.iter().all(|promise| promise.holds);
        Some(Ran { success, versions: if success { of_success } else { of_failure } })
    }
}

impl Command {
    /// The part of a transaction over several shards that the command prepares.
    pub fn txn_part(&self) -> Option<&PrepareTxn> {
        match self {
            Command::PrepareTxn(prepare) | Command::StagePart(StagePart { prepare, .. }) => Some(prepare),
            _ => self.txn_record().map(|begin| &begin.prepare),
        }
    }

    /// The record of a transaction that the command creates.
    pub fn txn_record(&self) -> Option<&BeginTxn> {
        match self {
            Command::BeginTxn(begin) => Some(begin),
            Command::StageRecord(stage) => Some(&stage.begin),
            _ => None,
        }
    }

    /// Whether the command ends a transaction or cleans up after it, and so is no request of its own.
    pub fn ends_txn(&self) -> bool {
        matches!(self, Command::DecideTxn(_) | Command::ApplyTxn(_) | Command::FinishTxn(_) | Command::AckTxn(_))
    }

    /// The transaction that the command carries, or its shard's part of one.
    pub fn txn(&self) -> Option<&Txn> {
        self.facts().txn
    }

    /// The request id of the transaction that the command begins.
    pub fn txn_request(&self) -> Option<u128> {
        match self {
            Command::Transact(ask) => Some(ask.request),
            _ => self.txn_record().map(|begin| begin.request),
        }
    }
}
