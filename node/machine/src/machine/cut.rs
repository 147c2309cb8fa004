//! Reads the configuration and the webhooks of a shard as they were at one moment, while the shard goes on.
//!
//! A copy of 100,000 paths would stop the node for tens of milliseconds. So a [`Cut`] only notes the shard's revision,
//! and its pages come from the live state, without later versions. A busy path may drop the version that the cut needs
//! from its history, so the cut copies each unread path before its first change. Webhooks are few and have no history,
//! so they are copied at once.
//!
//! History that the shard drops before it is read is not in the backup either.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use super::Machine;
use crate::backup::{HolderTimes, Saved, SavedValue};

/// The size at which a page is full. It takes a node less than a millisecond.
const PAGE_BYTES: usize = 128 << 10;
/// The size that a visit to a path, a session or a grant counts for.
const VISIT_BYTES: usize = 64;

/// A backup of one shard that is being read.
#[derive(Debug)]
pub struct Cut {
    revision: Revision,
    /// The number of current values that are still to be read.
    unread: usize,
    stage: Stage,
    /// The versions of unread paths that have changed since the cut.
    preserved: BTreeMap<Name, Vec<SavedValue>>,
    /// Records for the next pages. A path comes here with all its versions at once.
    ready: VecDeque<Saved>,
    holders: HolderTimes,
}

#[derive(Debug)]
enum Stage {
    /// Reads the paths after this one.
    Paths(Option<Name>),
    /// Looks for the longest TTL among the sessions after this one.
    Sessions(Option<SessionId>),
    /// Looks for the longest grant and lock-delay from this place in the table of locks on.
    Locks(usize),
    /// Adds the grants that have ended. It comes last, because grants also end while the locks are read.
    PastHolders,
    Done,
}

/// A part of a [`Cut`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutPage {
    /// The records. The versions of a path come oldest first.
    pub records: Vec<Saved>,
    /// Only the last page has this.
    pub end: Option<HolderTimes>,
}

impl Cut {
    /// Cuts at the machine's current state. From now on, every command must pass [`Cut::preserve`] before it is applied.
    pub fn new(machine: &Machine) -> Cut {
        Cut {
            revision: machine.revision(),
            unread: machine.configs.live(),
            stage: Stage::Paths(None),
            preserved: BTreeMap::new(),
            ready: machine.webhooks.saved().map(|webhook| Saved::Webhook(Box::new(webhook))).collect(),
            holders: HolderTimes::default(),
        }
    }

    /// Copies the unread paths that a command may change, now or at the commit of its transaction.
    pub fn preserve(&mut self, machine: &Machine, command: &Command) {
        match command {
            Command::Configure(ask) => self.preserve_path(machine, &ask.key.name),
            // A staged part can be older than the cut, if its record was held back.
            Command::FinishTxn(ask) | Command::ApplyTxn(ask) => {
                machine.txns.parts_of(ask.id).for_each(|(_, part)| self.preserve_writes(machine, &part.ask.txn));
            }
            _ => command.txn().into_iter().for_each(|txn| self.preserve_writes(machine, txn)),
        }
    }

    fn preserve_writes(&mut self, machine: &Machine, txn: &Txn) {
        txn.paths().filter(|(_, writes)| *writes).for_each(|(path, _)| self.preserve_path(machine, path));
    }

    fn preserve_path(&mut self, machine: &Machine, path: &Name) {
        let is_unread = matches!(&self.stage, Stage::Paths(after) if after.as_ref() < Some(path));
        if is_unread && !self.preserved.contains_key(path) {
            let versions = machine.configs.saved_at(path, self.revision);
            if !versions.is_empty() {
                self.preserved.insert(path.clone(), versions);
            }
        }
    }

    /// Returns the next page. `None` if a value is lost because a command did not pass [`Cut::preserve`], as happens
    /// when another replica has become the leader.
    pub fn next_page(&mut self, machine: &Machine) -> Option<CutPage> {
        let (mut page, mut bytes) = (CutPage::default(), 0);
        while bytes < PAGE_BYTES {
            if let Some(record) = self.ready.pop_front() {
                bytes += size(&record);
                page.records.push(record);
            } else if matches!(self.stage, Stage::Done) {
                page.end = Some(self.holders.clone());
                return (self.unread == 0).then_some(page);
            } else {
                bytes += VISIT_BYTES * self.step(machine);
            }
        }
        Some(page)
    }

    /// Visits the next path, session or lock. Returns the number of entries visited.
    fn step(&mut self, machine: &Machine) -> usize {
        match &self.stage {
            Stage::Paths(after) => {
                let stored = machine.configs.stored_after(after.as_ref());
                let Some(path) = stored.into_iter().chain(self.preserved.keys().next()).min().cloned() else {
                    self.stage = Stage::Sessions(None);
                    return 0;
                };
                let preserved = self.preserved.remove(&path);
                let versions = preserved.unwrap_or_else(|| machine.configs.saved_at(&path, self.revision));
                self.unread -= usize::from(versions.last().is_some_and(|last| last.is_current));
                self.ready.extend(versions.into_iter().map(Saved::Value));
                self.stage = Stage::Paths(Some(path));
                1
            }
            Stage::Sessions(after) => {
                let Some((id, session)) = machine.home.after(*after).next() else {
                    self.stage = Stage::Locks(0);
                    return 0;
                };
                if session.closing.is_none() {
                    self.holders.add_session(id, &session.holder);
                }
                self.stage = Stage::Sessions(Some(id));
                1
            }
            Stage::Locks(place) => {
                let next = machine.locks.at_places(*place).next();
                self.stage = if next.is_some() { Stage::Locks(place + 1) } else { Stage::PastHolders };
                let Some((key, lock)) = next.flatten() else { return 1 };
                for ask in lock.holders().map(|held| &held.ask) {
                    let client = machine.manager.holder(ask);
                    self.holders.add_grant(ask.session, client.id(), &key.name, ask.relied_on_for(client));
                }
                let running = lock.closed.as_ref().map(|closed| closed.until.since(machine.now()));
                let delays = lock.holders().map(|held| held.ask.lock_delay.millis()).chain(running);
                self.holders.lock_delay = delays.fold(self.holders.lock_delay, Millis::max);
                1 + lock.taken()
            }
            Stage::PastHolders => {
                self.holders.merge(machine.manager.past_holders.times(machine.now()));
                self.stage = Stage::Done;
                1
            }
            Stage::Done => 0,
        }
    }
}

impl Machine {
    /// The times that a backup of this state would have. It visits all sessions and locks.
    pub fn holder_times(&self) -> HolderTimes {
        let mut cut = Cut { stage: Stage::Sessions(None), ..Cut::new(self) };
        while !matches!(cut.stage, Stage::Done) {
            cut.step(self);
        }
        cut.holders
    }
}

/// An upper bound for the encoded size of a record.
fn size(record: &Saved) -> usize {
    match record {
        Saved::Value(SavedValue { path, content, .. }) => {
            let content = content.as_ref().map_or(0, |content| content.value.len() + content.content_type.len());
            VISIT_BYTES + path.as_str().len() + content
        }
        Saved::Webhook(webhook) => {
            let footprint = webhook.footprint();
            footprint.webhook_bytes + footprint.dead_bytes
        }
    }
}
