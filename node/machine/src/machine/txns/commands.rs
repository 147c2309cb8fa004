//! The commands of transactions.

use std::collections::BTreeSet;

use wardlock_protocol::*;

use crate::{
    config::txns::{PreparedPart, Record, key_bytes, timeout},
    effects::ApplyContext,
    machine::Machine,
};

impl Machine {
    /// The parts that were prepared at `before` or earlier, oldest first, each with the question about its decision. If
    /// the record is in this shard too, it ends them itself.
    pub fn in_doubt_parts(&self, before: Stamp) -> impl Iterator<Item = CheckTxnStatus> + '_ {
        let old = self.txns.standing.iter().take_while(move |(since, ..)| *since <= before);
        let apart = old.filter(|(_, id, _)| !self.txns.records.contains_key(id));
        apart.map(|(_, id, part)| {
            let ask = &self.txns.parts[&(*id, *part)].ask;
            CheckTxnStatus { id: *id, record: ask.record.clone(), by: ask.key.clone() }
        })
    }

    /// The time of the oldest prepared part.
    pub fn in_doubt_since(&self) -> Option<Stamp> {
        self.txns.standing.first().map(|(since, ..)| *since)
    }

    /// The notices of one decided transaction for the shards that have not confirmed it.
    pub fn pending_notices(&self, id: TxnId) -> Vec<DecisionNotice> {
        let record = self.txns.records.get(&id).filter(|record| record.committed.is_some());
        record.into_iter().flat_map(|record| record.pending_notices(id)).collect()
    }

    /// Whether this shard has the record of a transaction that is pending, or that some shard has not applied yet.
    pub fn has_txn_records(&self) -> bool {
        !self.txns.records.is_empty()
    }

    /// The same for one transaction.
    pub fn has_txn_record(&self, id: TxnId) -> bool {
        self.txns.records.contains_key(&id)
    }

    /// The decided transactions with unconfirmed notices.
    pub fn decided(&self) -> impl Iterator<Item = TxnId> + '_ {
        self.txns.records.iter().filter(|(_, record)| record.committed.is_some()).map(|(id, _)| *id)
    }

    /// Runs a transaction whose keys are all in this shard.
    pub(crate) fn transact(&mut self, mut ask: Transact, cx: &mut ApplyContext<'_>) -> Outcome {
        self.keep_types(&mut ask.txn);
        if !fields::transact(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        let now = self.now();
        if let Some((_, ran)) = self.txns.answers.look_up(ask.request, now) {
            return Outcome::Transacted { ran: ran.clone(), found: None };
        }
        let success = self.all_hold(&ask.txn);
        let need = self.need(&ask.txn);
        let steps = if success { ask.txn.success } else { ask.txn.failure };
        if !self.is_readable(steps.iter()) {
            return Outcome::Limit(Limit::TxnBytes);
        }
        if let Some(limit) = self.configs.room_for(need) {
            return Outcome::Limit(limit);
        }
        let (found, versions) = (self.found(&steps), self.versions(&steps));
        let writes = steps.iter().filter(|step| step.act != Act::Get).count();
        self.write(steps, &versions, (writes > 1).then(|| TxnMark::of(ask.request)), cx);
        let ran = Ran { success, versions };
        self.txns.answers.keep(ask.request, now, TxnId::default(), ran.clone());
        Outcome::Transacted { ran, found: Some(found) }
    }

    /// Creates the record, if the first part can be prepared. A staged one has the time that its coordinator knew, and the
    /// order of its operations.
    pub(crate) fn begin_txn(&mut self, mut ask: BeginTxn, staged: Option<(Stamp, StepOrder)>) -> Outcome {
        self.keep_types(&mut ask.prepare.txn);
        if !fields::begin(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        let now = self.now();
        if let Some((_, ran)) = self.txns.answers.look_up(ask.request, now) {
            return Outcome::Transacted { ran: ran.clone(), found: None };
        }
        let (id, key) = (ask.prepare.id, ask.prepare.record.clone());
        if self.txns.records.contains_key(&id) {
            return self.prepare_txn(ask.prepare);
        }
        if staged.as_ref().is_some_and(|(known, _)| !self.txns.over.has_all_since(*known, now)) {
            return Outcome::TxnOver;
        }
        let bytes: usize = ask.others.iter().map(key_bytes).sum();
        let standing = self.txns.bytes + bytes + ask.prepare.txn.bytes();
        if self.txns.records.len() >= limits::TXN_RECORDS || standing > limits::TXN_STANDING_BYTES {
            return Outcome::Limit(Limit::Txns);
        }
        let prepared = self.prepare_txn(ask.prepare);
        if let Outcome::Prepared(_) = prepared {
            let pending_notices: BTreeSet<Key> = ask.others.into_iter().collect();
            let until = now.after(timeout(ask.bytes as usize));
            if let Some((_, order)) = staged {
                self.txns.staged.insert(id, order);
            }
            self.txns.enter(id, Record { request: ask.request, key, until, committed: None, pending_notices });
        }
        prepared
    }

    /// Prepares a part: returns its results and keeps them valid until the decision.
    pub(crate) fn prepare_txn(&mut self, mut ask: PrepareTxn) -> Outcome {
        self.keep_types(&mut ask.txn);
        if !fields::prepare(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        let now = self.now();
        let at = (ask.id, ask.part);
        if self.txns.over.look_up(ask.id.0, now).is_some() {
            return Outcome::TxnOver;
        }
        if !self.txns.parts.contains_key(&at) {
            if self.txns.writes_twice(&ask) {
                return Outcome::Limit(Limit::Field);
            }
            let full = self.txns.parts.len() >= limits::TXN_PARTS
                || self.txns.bytes + ask.txn.bytes() > limits::TXN_STANDING_BYTES;
            if full {
                return Outcome::Limit(Limit::Txns);
            }
            if !self.is_readable(ask.txn.success.iter().chain(&ask.txn.failure)) {
                return Outcome::Limit(Limit::TxnBytes);
            }
            let need = self.need(&ask.txn);
            if let Some(limit) = self.configs.room_for(need) {
                return Outcome::Limit(limit);
            }
            self.configs.reserve(need);
            let mut versions = self.versions(&ask.txn.success);
            versions.extend(self.versions(&ask.txn.failure));
            let (holds, pins) = (self.all_hold(&ask.txn), self.relied_on(&ask.txn));
            let part = PreparedPart { since: now, ask, holds, pins, versions };
            self.txns.index(at, &part);
            self.txns.parts.insert(at, part);
            self.pin(at);
        }
        // A retry gets the same results, because nothing that they depend on has changed.
        let PreparedPart { since, ask, holds, versions, .. } = &self.txns.parts[&at];
        let (success, failure) = versions.split_at(ask.txn.success.len());
        let steps = |steps, versions: &[Version]| Steps { versions: versions.to_vec(), found: self.found(steps) };
        Outcome::Prepared(Prepared {
            since: *since,
            holds: *holds,
            success: steps(&ask.txn.success, success),
            failure: steps(&ask.txn.failure, failure),
        })
    }

    /// Decides a pending transaction, or returns the decision.
    pub(crate) fn decide_txn(&mut self, ask: DecideTxn, cx: &mut ApplyContext<'_>) -> Outcome {
        let now = self.now();
        let id = ask.id;
        let Some(record) = self.txns.records.get(&id) else {
            let answered = self.txns.answers.look_up(ask.request, now).filter(|(of, _)| *of == id);
            let answered = answered.map(|(_, ran)| Outcome::Committed { success: ran.success });
            // The outcome may be forgotten, so the transaction may have been committed.
            let forgotten = self.txns.answers.forgotten;
            // The record's leader can commit a staged transaction that its coordinator gives up.
            let may_be_staged = self.manager.counters.has_version_8() && ask.begun > Stamp(0);
            let forgotten = forgotten > Stamp(0) && ask.begun <= forgotten && (ask.commit.is_some() || may_be_staged);
            return match answered {
                Some(answered) => answered,
                None if forgotten && ask.commit.is_some() => Outcome::TooOld,
                None => {
                    // Later messages of this transaction are refused.
                    self.txns.note_over(id, now);
                    if forgotten { Outcome::TooOld } else { Outcome::TxnOver }
                }
            };
        };
        match (record.committed, ask.commit) {
            (Some(success), _) => Outcome::Committed { success },
            (None, Some(ran)) => {
                if ran.versions.len() > limits::TXN_STEPS {
                    return Outcome::Limit(Limit::Field);
                }
                let success = ran.success;
                self.txns.answers.keep(record.request, now, id, ran);
                self.decide(id, Some(success), cx);
                Outcome::Committed { success }
            }
            (None, None) => {
                self.decide(id, None, cx);
                Outcome::TxnOver
            }
        }
    }

    /// Applies a decision to the record's own shard at once; the other shards get it from the record. The record of an
    /// aborted transaction is deleted, since a missing record means the same. The other shards get one notice, and ask
    /// if it is lost.
    fn decide(&mut self, id: TxnId, committed: Option<bool>, cx: &mut ApplyContext<'_>) {
        let mut record = self.txns.erase(id).expect("a decided transaction has a record");
        assert!(record.committed.is_none(), "promise 1 of transactions: {id} was decided twice");
        record.committed = committed;
        match committed {
            None => cx.note(|effects| effects.aborted.extend(record.pending_notices(id))),
            Some(_) if record.pending_notices.is_empty() => {}
            Some(_) => self.txns.enter(id, record),
        }
        // The first part is in this shard. Its end answers the requests that wait for the transaction.
        self.end_txn(id, committed, cx);
    }

    /// Aborts transactions that have been pending for too long, because their coordinators are gone.
    pub(crate) fn expire_txns(&mut self, cx: &mut ApplyContext<'_>) {
        for _ in 0..limits::PAGE {
            let due = self.txns.next_deadline().filter(|due| *due <= self.now());
            let Some((_, id)) = due.and_then(|_| self.txns.pending.first().copied()) else { return };
            self.decide(id, None, cx);
        }
    }

    /// The answer to a shard without the decision.
    pub(crate) fn check_txn_status(&mut self, ask: &CheckTxnStatus) -> Outcome {
        match self.txns.records.get(&ask.id) {
            None => {
                // A staged record may still be on its way.
                if self.manager.counters.has_version_8() {
                    self.txns.note_over(ask.id, self.now());
                }
                Outcome::TxnOver
            }
            Some(Record { committed: None, .. }) => Outcome::TxnPending,
            // That shard has confirmed the decision already, so its part is from a late message.
            Some(record) if !record.pending_notices.contains(&ask.by) => Outcome::TxnOver,
            Some(Record { committed: Some(success), .. }) => Outcome::Committed { success: *success },
        }
    }

    /// Records that another shard has the decision.
    pub(crate) fn ack_txn(&mut self, ask: &AckTxn) -> Outcome {
        if let Some(record) = self.txns.records.get_mut(&ask.id).filter(|record| record.committed.is_some()) {
            if record.pending_notices.remove(&ask.by) {
                self.txns.bytes -= key_bytes(&ask.by);
            }
            if record.pending_notices.is_empty() {
                self.txns.records.remove(&ask.id);
            }
        }
        Outcome::Done
    }

    /// Ends all parts of a transaction. `success` selects the branch to run; `None` aborts.
    pub(crate) fn end_txn(&mut self, id: TxnId, success: Option<bool>, cx: &mut ApplyContext<'_>) {
        self.txns.note_over(id, self.now());
        let parts: Vec<(TxnId, u8)> = self.txns.parts_of(id).map(|(at, _)| *at).collect();
        let parts: Vec<((TxnId, u8), PreparedPart)> =
            parts.into_iter().filter_map(|at| Some((at, self.txns.parts.remove(&at)?))).collect();
        // Unreserve all of them first, because writes change the free space.
        for (at, part) in &parts {
            let need = self.need(&part.ask.txn);
            self.configs.unreserve(need);
            self.txns.unindex(*at, part);
        }
        if !parts.is_empty() {
            cx.note(|effects| effects.transactions.push(id));
        }
        let (mut pins, mark) = (Vec::new(), Some(TxnMark::of(id.0)));
        for (_, part) in parts {
            let PreparedPart { ask, versions, pins: own, .. } = part;
            pins.push(own);
            let (done, undone) = versions.split_at(ask.txn.success.len());
            match success {
                Some(true) => self.write(ask.txn.success, done, mark, cx),
                Some(false) => self.write(ask.txn.failure, undone, mark, cx),
                None => {}
            }
        }
        // Write everything that a lock guards before another session gets the lock.
        for pins in pins {
            self.unpin(id, &pins, cx);
        }
    }
}
