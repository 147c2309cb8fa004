//! The commands of transactions that commit in one round. [`StageRecord`] and its module have the protocol.

use wardlock_protocol::*;

use crate::{
    config::txns::{APPLIED, PreparedPart},
    effects::ApplyContext,
    machine::Machine,
};

impl Machine {
    pub(crate) fn stage_record(&mut self, ask: StageRecord) -> Outcome {
        if !self.manager.counters.has_version_8() {
            return Outcome::Unsupported;
        }
        if !fields::stage(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        self.begin_txn(ask.begin, Some((ask.known, ask.order)))
    }

    pub(crate) fn stage_part(&mut self, StagePart { known, prepare }: StagePart) -> Outcome {
        if !self.manager.counters.has_version_8() {
            return Outcome::Unsupported;
        }
        let is_retry = self.txns.parts.contains_key(&(prepare.id, prepare.part));
        if !is_retry && !self.txns.over.has_all_since(known, self.now()) {
            return Outcome::TxnOver;
        }
        self.prepare_txn(prepare)
    }

    /// Ends a part at the word of its coordinator. The record's shard waits for the decision, which must not find its
    /// part gone.
    pub(crate) fn apply_txn(&mut self, FinishTxn { id, success, .. }: FinishTxn, cx: &mut ApplyContext<'_>) -> Outcome {
        if !self.manager.counters.has_version_8() {
            return Outcome::Unsupported;
        }
        let first = self.txns.parts_of(id).next().map(|(_, part)| part);
        if self.txns.records.contains_key(&id) || first.is_some_and(PreparedPart::is_applied) {
            return Outcome::Done;
        }
        let left = first.filter(|_| success.is_some()).map(|PreparedPart { since, ask, holds, versions, .. }| {
            let (key, record) = (ask.key.clone(), ask.record.clone());
            let ask = PrepareTxn { id, part: APPLIED, key, record, txn: Txn::default() };
            PreparedPart { since: *since, ask, holds: *holds, pins: Vec::new(), versions: versions.clone() }
        });
        self.end_txn(id, success, cx);
        if let Some(left) = left {
            self.txns.index((id, APPLIED), &left);
            self.txns.parts.insert((id, APPLIED), left);
        }
        Outcome::Done
    }

    pub(crate) fn probe_txn(&mut self, id: TxnId) -> Outcome {
        let promise = self.txns.parts_of(id).next().map(|(_, part)| part.promise());
        if promise.is_none() {
            self.txns.note_over(id, self.now());
        }
        promise.map_or(Outcome::TxnOver, Outcome::Promised)
    }

    /// Whether this shard has the undecided record of a staged transaction.
    pub fn is_staged(&self, id: TxnId) -> bool {
        self.txns.staged.contains_key(&id)
    }

    /// The staged transactions whose records were created at `before` or earlier, and have no decision.
    pub fn undecided_txns(&self, before: Stamp) -> impl Iterator<Item = UndecidedTxn> + '_ {
        let old = self.txns.standing.iter().take_while(move |(since, ..)| *since <= before);
        old.filter_map(|&(begun, id, part)| {
            let (order, record) = (self.txns.staged.get(&id)?, self.txns.records.get(&id)?);
            Some(UndecidedTxn {
                abort: DecideTxn { id, request: record.request, record: record.key.clone(), begun, commit: None },
                others: record.pending_notices.iter().cloned().collect(),
                order: order.clone(),
                own: self.txns.parts[&(id, part)].promise(),
            })
        })
    }
}
