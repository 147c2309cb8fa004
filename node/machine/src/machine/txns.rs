//! The commands of transactions, and their state after a restore.

use wardlock_protocol::*;

use crate::{
    config::{txns::timeout, values::SpaceNeeded},
    machine::Machine,
};

mod commands;
mod conflicts;
mod staged;
mod steps;

impl Machine {
    /// Builds the indexes of the transactions. Returns false if the decoded state is impossible.
    pub(crate) fn restore_txns(&mut self) -> bool {
        let now = self.now();
        let mut txns = std::mem::take(&mut self.txns);
        let counted = txns.parts.len() <= limits::TXN_PARTS && txns.records.len() <= limits::TXN_RECORDS;
        if !counted || !txns.over.is_sound(now) || !txns.answers.restore(now) {
            return false;
        }
        for (id, record) in txns.records.take_all() {
            if record.until > now.after(timeout(limits::TXN_BYTES)) || record.pending_notices.len() > limits::TXN_STEPS
            {
                return false;
            }
            txns.enter(id, record);
        }
        for (at, part) in txns.parts.take_all() {
            let ask = &part.ask;
            let steps = ask.txn.success.len() + ask.txn.failure.len();
            let own = at == (ask.id, ask.part) && fields::prepare(ask) && part.since <= now;
            let has_versions =
                part.versions.len() == steps || part.is_applied() && part.versions.len() <= limits::TXN_STEPS;
            if !own || !has_versions || txns.in_the_way(&ask.txn, Some(at.0)).is_some() {
                return false;
            }
            if txns.writes_twice(ask) {
                return false;
            }
            let mut made = ask.txn.success.iter().chain(&ask.txn.failure).zip(&part.versions);
            let relies = |pin: &Token| {
                ask.txn.tokens().any(|(_, token)| token == *pin) && self.manager.grants.find(pin).is_some()
            };
            if !made.all(|(step, version)| self.may_come_to(step, *version)) || !part.pins.iter().all(relies) {
                return false;
            }
            txns.index(at, &part);
            txns.parts.insert(at, part);
        }
        let is_staged = |(id, order): (&TxnId, &StepOrder)| {
            let is_pending = txns.records.get(id).is_some_and(|record| record.committed.is_none());
            is_pending && txns.parts_of(*id).next().is_some() && order.count() <= limits::TXN_STEPS
        };
        if !txns.staged.iter().all(is_staged) {
            return false;
        }
        self.txns = txns;
        let parts: Vec<(TxnId, u8)> = self.txns.parts.keys().copied().collect();
        for at in parts {
            self.pin(at);
            let need = self.need(&self.txns.parts[&at].ask.txn);
            self.configs.reserve(need);
        }
        self.txns.bytes <= limits::TXN_STANDING_BYTES && self.configs.room_for(SpaceNeeded::default()).is_none()
    }
}
