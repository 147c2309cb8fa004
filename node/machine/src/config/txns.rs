//! The transactions that this shard takes part in, and the records of transactions.
//!
//! A prepared part locks its paths and grants until the decision. Paths that it reads are shared among transactions, a
//! path that it may write is its own, and a grant that it compared is pinned: it does not end. So its answers stay true
//! until the decision. A client that reads a locked path must wait, because the value may be undone or outdated (see
//! [`Machine::query_blocked_by`](crate::Machine::query_blocked_by)).
//!
//! If two transactions conflict, the older waits, and the younger aborts
//! ([`Outcome::Conflict`](wardlock_protocol::Outcome::Conflict)) and retries with its original age (wait-die, Rosenkrantz, Stearns
//! and Lewis, 1978). So waits never form a cycle, and one that keeps aborting becomes the oldest in the end.
//!
//! # Promises
//! 1. Only the record commits a transaction, once, from pending. A transaction without a record is aborted.
//! 2. The record of a committed transaction stays until all other participants have confirmed the decision, and its
//!    outcome stays beyond that for the coordinator. The record of an aborted transaction is deleted at once, so that
//!    an unreachable shard does not keep others from starting transactions.
//! 3. A part ends once. Late messages for an ended transaction are refused. A part that arrives when even its end is
//!    forgotten is aborted, because the record has no unconfirmed notice for its shard.
//! 4. Two transactions never hold incompatible locks.
//! 5. The record of a staged transaction does not time out, and an applied part keeps its promise until it ends.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use crate::{
    collections::shared_map::SharedMap,
    sessions::dedup::{DedupTable, TxnDedup},
};

/// The number of a part that has run, and of which only its promise is left. A transaction has fewer parts.
pub(crate) const APPLIED: u8 = u8::MAX;

/// A prepared part.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PreparedPart {
    pub(crate) since: Stamp,
    pub(crate) ask: PrepareTxn,
    /// Whether all comparisons held. They are not repeated, because a guessed token may have been granted since.
    pub(crate) holds: bool,
    /// The grants on which the part relies.
    pub(crate) pins: Vec<Token>,
    /// The version that each step reads or writes, those of `success` first. The versions to write are promised to this
    /// part.
    pub(crate) versions: Vec<Version>,
}

impl PreparedPart {
    /// Whether it is a part of a staged transaction that has run, and is only kept for its promise.
    pub(crate) fn is_applied(&self) -> bool {
        self.ask.txn.count() == 0 && self.ask.part == APPLIED
    }

    pub(crate) fn promise(&self) -> Promise {
        Promise { holds: self.holds, versions: self.versions.clone() }
    }
}

/// The record of a transaction, with the shards that have not confirmed the decision. An aborted transaction has none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) request: u128,
    pub(crate) key: Key,
    /// The end of its time, if it is pending.
    pub(crate) until: Stamp,
    /// The branch that runs, if it is committed.
    pub(crate) committed: Option<bool>,
    pub(crate) pending_notices: BTreeSet<Key>,
}

impl Record {
    /// The notices for the shards that have not confirmed the decision.
    pub(crate) fn pending_notices(&self, id: TxnId) -> impl Iterator<Item = DecisionNotice> {
        let told = move |key: &Key| DecisionNotice {
            finish: FinishTxn { id, key: key.clone(), success: self.committed },
            record: self.key.clone(),
        };
        self.pending_notices.iter().map(told)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pending_notices.iter().map(key_bytes).sum()
    }
}

/// The size of an unconfirmed notice.
pub(crate) fn key_bytes(key: &Key) -> usize {
    limits::TXN_STEP_BYTES + key.name.as_str().len()
}

/// The lock on a path.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PathLock {
    Read(BTreeSet<TxnId>),
    Write(TxnId),
}

/// The parts and records of transactions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Txns {
    pub(crate) parts: SharedMap<(TxnId, u8), PreparedPart>,
    pub(crate) records: SharedMap<TxnId, Record>,
    /// The transactions that have ended here.
    pub(crate) over: DedupTable<()>,
    pub(crate) answers: TxnDedup,
    /// The undecided records that are staged. A snapshot has them behind the state of cluster version 7.
    #[serde(skip)]
    pub(crate) staged: SharedMap<TxnId, StepOrder>,
    /// Index: the locked paths.
    #[serde(skip)]
    pub(crate) marks: BTreeMap<Name, PathLock>,
    /// Index: the pinned grants.
    #[serde(skip)]
    pub(crate) pins: BTreeMap<Token, BTreeSet<TxnId>>,
    /// Index: the parts by age.
    #[serde(skip)]
    pub(crate) standing: BTreeSet<(Stamp, TxnId, u8)>,
    /// Index: the pending records that are not staged, by the end of their time.
    #[serde(skip)]
    pub(crate) pending: BTreeSet<(Stamp, TxnId)>,
    /// Index: the size of the parts and the records.
    #[serde(skip)]
    pub(crate) bytes: usize,
}

impl Txns {
    /// A clone for a snapshot, in O(1).
    pub(crate) fn without_indexes(&self) -> Txns {
        let (parts, records, staged) = (self.parts.clone(), self.records.clone(), self.staged.clone());
        Txns { parts, records, staged, over: self.over.clone(), answers: self.answers.clone(), ..Txns::default() }
    }

    /// Whether there are neither parts nor records.
    pub(crate) fn is_idle(&self) -> bool {
        self.parts.is_empty() && self.records.is_empty()
    }

    /// Forgets stored outcomes whose time is over.
    pub(crate) fn forget(&mut self, now: Stamp) {
        self.answers.forget(now);
    }

    /// Notes the end of a transaction, so that its late messages are refused (promise 3).
    pub(crate) fn note_over(&mut self, id: TxnId, now: Stamp) {
        self.over.keep(id.0, now, ());
        self.over.evict();
    }

    /// The number of prepared parts.
    pub(crate) fn len(&self) -> usize {
        self.parts.len()
    }

    /// The parts of one transaction.
    pub(crate) fn parts_of(&self, id: TxnId) -> impl Iterator<Item = (&(TxnId, u8), &PreparedPart)> {
        self.parts.range((id, 0)..=(id, u8::MAX))
    }

    /// The first transaction that pins a grant.
    pub(crate) fn pinned(&self, token: Token) -> Option<TxnId> {
        self.pins.get(&token)?.first().copied()
    }

    /// The transactions that block a read or write of a path.
    pub(crate) fn marked(&self, path: &Name, writes: bool) -> impl Iterator<Item = TxnId> + '_ {
        let (reads, write) = match self.marks.get(path) {
            Some(PathLock::Write(id)) => (None, Some(*id)),
            Some(PathLock::Read(ids)) if writes => (Some(ids), None),
            _ => (None, None),
        };
        reads.into_iter().flatten().copied().chain(write)
    }

    /// The oldest transaction that conflicts with this one.
    pub(crate) fn in_the_way(&self, txn: &Txn, own: Option<TxnId>) -> Option<TxnId> {
        txn.paths().flat_map(|(path, writes)| self.marked(path, writes)).filter(|id| Some(*id) != own).min()
    }

    /// Whether another part of the same transaction writes one of its paths in the same branch. Both would be promised
    /// the same version.
    pub(crate) fn writes_twice(&self, ask: &PrepareTxn) -> bool {
        fn written(steps: &[Step]) -> impl Iterator<Item = &Name> {
            steps.iter().filter(|step| step.act != Act::Get).map(|step| &step.key.name)
        }
        let marked = |path: &&Name| self.marks.get(*path) == Some(&PathLock::Write(ask.id));
        let [success, failure] =
            [&ask.txn.success, &ask.txn.failure].map(|steps| written(steps).filter(marked).collect::<BTreeSet<_>>());
        if success.is_empty() && failure.is_empty() {
            return false;
        }
        let parts = self.parts_of(ask.id).map(|(_, part)| &part.ask);
        parts.filter(|other| other.part != ask.part).any(|other| {
            written(&other.txn.success).any(|path| success.contains(path))
                || written(&other.txn.failure).any(|path| failure.contains(path))
        })
    }

    pub(crate) fn mark(&mut self, path: &Name, id: TxnId, writes: bool) {
        let fresh = || if writes { PathLock::Write(id) } else { PathLock::Read(BTreeSet::from([id])) };
        let mark = self.marks.entry(path.clone()).or_insert_with(fresh);
        match mark {
            PathLock::Write(other) => {
                assert!(*other == id, "promise 4 of transactions: two of them may write a path")
            }
            PathLock::Read(ids) if writes => {
                let alone = ids.iter().all(|other| *other == id);
                assert!(alone, "promise 4 of transactions: one of them may write a path that another reads");
                *mark = PathLock::Write(id);
            }
            PathLock::Read(ids) => drop(ids.insert(id)),
        }
    }

    pub(crate) fn unmark(&mut self, path: &Name, id: TxnId) {
        let gone = match self.marks.get_mut(path) {
            Some(PathLock::Write(other)) => *other == id,
            Some(PathLock::Read(ids)) => {
                ids.remove(&id);
                ids.is_empty()
            }
            None => false,
        };
        if gone {
            self.marks.remove(path);
        }
    }

    /// Adds a part to the indexes, but for the pins.
    pub(crate) fn index(&mut self, at: (TxnId, u8), part: &PreparedPart) {
        for (path, writes) in part.ask.txn.paths() {
            self.mark(path, at.0, writes);
        }
        self.standing.insert((part.since, at.0, at.1));
        self.bytes += part.ask.txn.bytes();
    }

    pub(crate) fn unindex(&mut self, at: (TxnId, u8), part: &PreparedPart) {
        for (path, _) in part.ask.txn.paths() {
            self.unmark(path, at.0);
        }
        self.standing.remove(&(part.since, at.0, at.1));
        self.bytes -= part.ask.txn.bytes();
    }

    pub(crate) fn enter(&mut self, id: TxnId, record: Record) {
        self.bytes += record.bytes();
        if record.committed.is_none() && !self.staged.contains_key(&id) {
            self.pending.insert((record.until, id));
        }
        self.records.insert(id, record);
    }

    pub(crate) fn erase(&mut self, id: TxnId) -> Option<Record> {
        let record = self.records.remove(&id)?;
        self.bytes -= record.bytes();
        self.pending.remove(&(record.until, id));
        self.staged.remove(&id);
        Some(record)
    }

    /// The end of the first pending record's time.
    pub(crate) fn next_deadline(&self) -> Option<Stamp> {
        self.pending.first().map(|(until, _)| *until)
    }
}

/// The time in which a transaction of this size must be decided.
pub(crate) fn timeout(bytes: usize) -> Millis {
    let mib = (bytes.min(limits::TXN_BYTES) >> 20) as u64;
    Millis(limits::TXN_PENDING.0 + mib * limits::TXN_PENDING_PER_MIB.0)
}
