//! The comparisons and operations of transactions.

use wardlock_protocol::*;

use crate::{
    config::values::{ApplyTime, SpaceNeeded},
    effects::ApplyContext,
    locks::grant::HeldGrant,
    machine::Machine,
};

impl Machine {
    /// The grant of a token, if it exists and holds this key.
    fn granted(&self, key: &Key, token: Token) -> Option<&HeldGrant> {
        let (of, lock) = self.locks.entry(*self.manager.grants.get(&token)?);
        lock.holder(token).filter(|_| of == key)
    }

    fn holds(&self, compare: &Compare) -> bool {
        let current = || self.configs.current(&compare.key.name);
        match &compare.test {
            Test::Version(version) => current().map_or(Version(0), |entry| entry.version) == *version,
            Test::Exists(exists) => current().is_some() == *exists,
            Test::Value(value) => {
                current().and_then(|entry| entry.content.as_ref()).is_some_and(|content| content.value == *value)
            }
            Test::Grant(lock_id) => {
                self.granted(&compare.key, lock_id.token).is_some_and(|held| held.lock_id() == *lock_id)
            }
            Test::Token(token) => self.granted(&compare.key, *token).is_some(),
        }
    }

    pub(crate) fn all_hold(&self, txn: &Txn) -> bool {
        txn.compare.iter().all(|compare| self.holds(compare))
    }

    /// Gives each put its final type, so that all bounds count the bytes that will be stored.
    pub(super) fn keep_types(&self, txn: &mut Txn) {
        for step in txn.success.iter_mut().chain(&mut txn.failure) {
            if let Act::PutKeepingType(content) = &step.act {
                let mut content = content.clone();
                self.configs.keep_type(&step.key.name, &mut content);
                step.act = Act::Put(content);
            }
        }
    }

    /// The version that each step would read or write now.
    pub(super) fn versions(&self, steps: &[Step]) -> Vec<Version> {
        let version = |step: &Step| {
            let current = self.configs.current(&step.key.name).map(|entry| entry.version);
            match (&step.act, current) {
                (Act::Get, current) => current.unwrap_or_default(),
                (Act::Delete, None) => Version(0),
                (Act::Put(_) | Act::PutKeepingType(_) | Act::Delete, _) => self.configs.next_version(&step.key.name),
            }
        };
        steps.iter().map(version).collect()
    }

    /// Gives the prepared parts new versions, after all paths have been renumbered.
    pub(crate) fn promise_versions_again(&mut self) {
        for (at, mut part) in self.txns.parts.take_all() {
            part.versions = [&part.ask.txn.success, &part.ask.txn.failure].map(|steps| self.versions(steps)).concat();
            self.txns.parts.insert(at, part);
        }
    }

    /// Whether a decoded step may have this version.
    pub(super) fn may_come_to(&self, step: &Step, version: Version) -> bool {
        let current = self.configs.current(&step.key.name).map(|entry| entry.version);
        match (&step.act, current) {
            (Act::Get, current) => version == current.unwrap_or_default(),
            (Act::Delete, None) => version == Version(0),
            (Act::Put(_) | Act::PutKeepingType(_) | Act::Delete, _) => self.configs.may_become(&step.key.name, version),
        }
    }

    /// The value that each step would read now.
    pub(super) fn found(&self, steps: &[Step]) -> Vec<Option<Content>> {
        let found = |step: &Step| match step.act {
            Act::Get => self.configs.current(&step.key.name).and_then(|entry| entry.content.clone()),
            Act::Put(_) | Act::PutKeepingType(_) | Act::Delete => None,
        };
        steps.iter().map(found).collect()
    }

    /// Whether the values that these steps read fit an answer.
    pub(super) fn is_readable<'a>(&self, steps: impl Iterator<Item = &'a Step>) -> bool {
        self.read_bytes(steps) <= limits::TXN_BYTES
    }

    fn read_bytes<'a>(&self, steps: impl Iterator<Item = &'a Step>) -> usize {
        let gets = steps.filter(|step| step.act == Act::Get);
        let read = gets.filter_map(|step| self.configs.current(&step.key.name)?.content.as_ref());
        read.map(|content| content.value.len() + content.content_type.len()).sum()
    }

    /// Answers [`Query::Evaluate`].
    pub(crate) fn evaluate(&self, txn: &Txn, bytes: usize) -> Answer {
        let fits = self.read_bytes(txn.success.iter().chain(&txn.failure)) <= bytes.min(limits::ANSWER_BYTES);
        let results = fits.then(|| {
            let [success, failure] = [&txn.success, &txn.failure]
                .map(|steps| Steps { versions: self.versions(steps), found: self.found(steps) });
            Box::new(Prepared { since: self.now(), holds: self.all_hold(txn), success, failure })
        });
        let next_versions = txn.keys().map(|key| self.configs.next_version(&key.name)).collect();
        // A path without versions may just have been deleted and forgotten.
        let revision = self.revision();
        let changed = |key: &Key| self.configs.versions(&key.name).next().map_or(revision, |last| last.revision);
        let changed = txn.keys().map(changed).max().unwrap_or_default();
        Answer::Evaluated { next_versions, results, changed, revision }
    }

    /// The space that the larger branch needs.
    pub(super) fn need(&self, txn: &Txn) -> SpaceNeeded {
        let [success, failure] = [&txn.success, &txn.failure].map(|steps| {
            let puts = steps.iter().filter_map(|step| Some((&step.key.name, step.act.content()?)));
            self.configs.need(puts)
        });
        success.or(failure)
    }

    /// Runs the writes of a branch, with the promised versions. `mark` tells readers which events belong together.
    pub(super) fn write(
        &mut self,
        steps: Vec<Step>,
        versions: &[Version],
        mark: Option<TxnMark>,
        cx: &mut ApplyContext<'_>,
    ) {
        let at = ApplyTime { stamp: self.now(), wall: cx.wall };
        let manager = &mut self.manager;
        let mark = mark.filter(|_| manager.counters.has_version_8());
        for (step, version) in steps.into_iter().zip(versions) {
            let content = match step.act {
                Act::Get => continue,
                Act::Delete if *version == Version(0) => continue,
                Act::Delete => None,
                Act::Put(content) | Act::PutKeepingType(content) => Some(content),
            };
            let (revision, events) = (&mut manager.counters.revision, &mut manager.events);
            self.configs.change(step.key, content, Some(*version), &at, revision, events);
            if let Some(mark) = mark {
                events.mark(*revision, mark);
            }
        }
    }

    /// The grants on which a transaction would rely now.
    pub(super) fn relied_on(&self, txn: &Txn) -> Vec<Token> {
        let tokens = txn.tokens().filter(|(compare, _)| self.holds(compare));
        tokens.map(|(_, token)| token).collect()
    }

    /// Whether a grant exists only for the transactions that rely on it, because its lease or session is over.
    pub(super) fn is_overdue(&self, token: Token) -> bool {
        let held = self.manager.grants.get(&token).and_then(|at| self.locks.entry(*at).1.holder(token));
        held.filter(|held| held.pinned).is_some_and(|held| {
            held.deadline().is_some_and(|at| at <= self.now()) || self.manager.attached[held.ask.attachment].dropping
        })
    }

    /// Pins the grants on which a part relies: they do not end before the part.
    pub(super) fn pin(&mut self, at: (TxnId, u8)) {
        let held = self.txns.parts[&at].pins.clone();
        for token in held {
            let first = !self.txns.pins.contains_key(&token);
            self.txns.pins.entry(token).or_default().insert(at.0);
            let lock = *self.manager.grants.get(&token).expect("invariant 6: a grant that is held is indexed");
            let held = self.locks.entry_mut(lock).1.holders.find_mut(token);
            let held = held.expect("invariant 6: an indexed grant is held");
            // Only a client that has fetched the grant knows its token.
            held.unfetched = false;
            held.pinned = true;
            if first && let Some(deadline) = held.deadline() {
                self.manager.deadlines.remove_lease(deadline, token);
            }
        }
    }

    /// Unpins grants. One whose lease has run out meanwhile ends now, before another transaction relies on it. An
    /// upgrade that waited for the transaction continues.
    pub(super) fn unpin(&mut self, id: TxnId, pins: &[Token], cx: &mut ApplyContext<'_>) {
        let now = self.now();
        for token in pins.iter().copied() {
            let Some(pins) = self.txns.pins.get_mut(&token) else { continue };
            if !pins.remove(&id) || !pins.is_empty() {
                continue;
            }
            self.txns.pins.remove(&token);
            let lock = *self.manager.grants.get(&token).expect("a pinned grant does not end");
            self.with_lock(lock, |manager, entry| {
                let held = entry.lock.holders.find_mut(token).expect("invariant 6: an indexed grant is held");
                held.pinned = false;
                let (deadline, in_tree) = (held.deadline(), matches!(held.ask.mode, Mode::Tree(_)));
                if let Some(deadline) = deadline {
                    manager.deadlines.add_lease(deadline, token);
                }
                if deadline.is_some_and(|at| at <= now) {
                    manager.end(entry, token, EndReason::LeaseExpired, cx);
                } else if in_tree {
                    manager.trees.recheck(&entry.key.name);
                }
                manager.grant_next(entry, cx);
            });
        }
    }
}
