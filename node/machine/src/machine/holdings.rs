//! The sums that quotas limit, and what a request would add to them. The node decides by them; `apply` never does.

use std::ops::Bound::Included;

use wardlock_protocol::*;

use crate::{
    locks::queue::{QueueOrder, UPGRADE_PRIORITY},
    machine::Machine,
};

/// The things that one owner or one prefix has in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Sessions at home.
    pub sessions: u64,
    /// Grants of locks and elections.
    pub grants: u64,
    /// Waiting requests.
    pub waiters: u64,
    /// The bytes of configuration values.
    pub bytes: u64,
}

/// The progress of a count that visits at most [`limits::SCAN`] entries in each step. The shard may change between two
/// steps. What exists throughout counts once.
#[derive(Clone, Debug, Default)]
pub struct CountCursor(Stage);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Start,
    /// The locks or elections from this key on.
    Locks(Key),
    /// The values from this path on.
    Configs(Name),
    /// The sessions at home after this one.
    Home(SessionId),
    /// The attached sessions from this place of their table on.
    Attached(usize),
    Done,
}

impl CountCursor {
    /// Whether the count is complete.
    pub fn is_done(&self) -> bool {
        matches!(self.0, Stage::Done)
    }
}

impl Machine {
    /// The holdings of each session with an owner, in no order. A session may come twice, with different parts.
    pub fn holdings_by_owner(&self) -> impl Iterator<Item = (&Name, Holdings)> {
        let mut cursor = CountCursor::default();
        std::iter::from_fn(move || (!cursor.is_done()).then(|| self.count_by_owner(&mut cursor))).flatten()
    }

    /// The grants and waiters of a session that is attached here and has no owner.
    pub fn ownerless_holdings(&self, session: SessionId) -> Option<Holdings> {
        let attached = self.manager.attached.get(&session).filter(|attached| attached.owner.is_none())?;
        let (grants, waiters) = (attached.held.len() as u64, attached.waits.len() as u64);
        Some(Holdings { grants, waiters, ..Holdings::default() })
    }

    /// The next part of [`Machine::holdings_by_owner`].
    pub fn count_by_owner(&self, cursor: &mut CountCursor) -> Vec<(&Name, Holdings)> {
        let after = match cursor.0 {
            Stage::Start => None,
            Stage::Home(after) => Some(after),
            Stage::Attached(from) => {
                let (attached, next) = (&self.manager.attached, from + limits::SCAN);
                cursor.0 = if next < attached.places() { Stage::Attached(next) } else { Stage::Done };
                let busy = attached.at_places(from).take(limits::SCAN).flatten().filter(|(_, one)| one.entries() > 0);
                let owned = busy.filter_map(|(_, attached)| {
                    let (grants, waiters) = (attached.held.len() as u64, attached.waits.len() as u64);
                    Some((attached.owner.as_deref()?, Holdings { grants, waiters, ..Holdings::default() }))
                });
                return owned.collect();
            }
            Stage::Locks(_) | Stage::Configs(_) | Stage::Done => {
                cursor.0 = Stage::Done;
                return Vec::new();
            }
        };
        let page: Vec<_> = self.home.after(after).take(limits::SCAN).collect();
        cursor.0 = page.get(limits::SCAN - 1).map_or(Stage::Attached(0), |(last, _)| Stage::Home(*last));
        let open = page.into_iter().filter(|(_, session)| session.closing.is_none());
        let one = Holdings { sessions: 1, ..Holdings::default() };
        open.filter_map(|(_, session)| Some((session.owner.as_ref()?, one))).collect()
    }

    /// The holdings under the names that start with `prefix`, in O(their number).
    pub fn holdings_under(&self, prefix: &str) -> Holdings {
        let (mut cursor, mut sum) = (CountCursor::default(), Holdings::default());
        while !cursor.is_done() {
            self.count_under(prefix, &mut cursor, &mut sum);
        }
        sum
    }

    /// Adds the next part of [`Machine::holdings_under`] to `sum`.
    pub fn count_under(&self, prefix: &str, cursor: &mut CountCursor, sum: &mut Holdings) {
        let first = |kind| Key { kind, name: Name::bound(prefix) };
        let mut left = limits::SCAN;
        while left > 0 && !cursor.is_done() {
            cursor.0 = match std::mem::take(&mut cursor.0) {
                Stage::Start => Stage::Locks(first(Kind::Lock)),
                Stage::Locks(Key { kind, name }) => {
                    let locks = self.locks.range(Included(Key { kind, name }));
                    let mut locks =
                        locks.take_while(|(key, _)| key.kind == kind && key.name.as_str().starts_with(prefix));
                    for (_, lock) in locks.by_ref().take(left) {
                        sum.grants += lock.holder_count() as u64;
                        sum.waiters += lock.queue.len() as u64;
                        left -= 1;
                    }
                    match locks.next() {
                        Some((next, _)) => Stage::Locks(next.clone()),
                        None if kind == Kind::Lock => Stage::Locks(first(Kind::Election)),
                        None => Stage::Configs(Name::bound(prefix)),
                    }
                }
                Stage::Configs(from) => {
                    let mut paths =
                        self.configs.paths(Included(from)).take_while(|path| path.as_str().starts_with(prefix));
                    for path in paths.by_ref().take(left) {
                        sum.bytes += self.value_bytes(path) as u64;
                        left -= 1;
                    }
                    paths.next().map_or(Stage::Done, |next| Stage::Configs(next.clone()))
                }
                Stage::Home(_) | Stage::Attached(_) | Stage::Done => Stage::Done,
            };
        }
    }

    fn value_bytes(&self, path: &Name) -> i64 {
        let content = self.configs.current(path).and_then(|entry| entry.content.as_ref());
        content.map_or(0, |content| content.value.len() as i64)
    }

    /// The bytes that a command would add now to the values under a prefix; negative if it would free some. For one
    /// part of a transaction, the other shards may decide which branch runs, so the larger one counts.
    pub fn added_bytes(&self, command: &Command, prefix: &str) -> i64 {
        let (txn, is_whole) = match command {
            Command::Configure(ask) if ask.key.name.as_str().starts_with(prefix) => return self.added_by_change(ask),
            Command::Transact(ask) => (&ask.txn, true),
            _ if let Some(ask) = command.txn_part() => (&ask.txn, false),
            _ => return 0,
        };
        let [success, failure] = [&txn.success, &txn.failure].map(|steps| self.added_by_steps(steps, prefix));
        match self.all_hold(txn) {
            false => failure,
            true if is_whole => success,
            true => success.max(failure),
        }
    }

    fn added_by_change(&self, ask: &Configure) -> i64 {
        let path = &ask.key.name;
        let version = self.configs.current(path).map_or(Version(0), |entry| entry.version);
        // Versions only rise, so this comparison fails whatever is ahead of it in the log, but for a deletion.
        if ask.expected.is_some_and(|expected| expected < version) {
            return 0;
        }
        let content = match &ask.change {
            Change::Put(content) | Change::Store { content, .. } => Some(content),
            Change::Delete => None,
            Change::Rollback { to } => self.configs.version(path, *to).and_then(|entry| entry.content.as_ref()),
        };
        content.map_or(0, |content| content.value.len() as i64) - self.value_bytes(path)
    }

    fn added_by_steps(&self, steps: &[Step], prefix: &str) -> i64 {
        let added = |step: &Step| match &step.act {
            Act::Get => 0,
            Act::Put(content) | Act::PutKeepingType(content) => {
                content.value.len() as i64 - self.value_bytes(&step.key.name)
            }
            Act::Delete => -self.value_bytes(&step.key.name),
        };
        steps.iter().filter(|step| step.key.name.as_str().starts_with(prefix)).map(added).sum()
    }

    /// Whether a new request would get a lock now, without a wait.
    pub fn would_grant(&self, session: SessionId, key: &Key, mode: Mode, priority: i32) -> bool {
        let priority = if key.kind == Kind::Lock { priority.min(UPGRADE_PRIORITY - 1) } else { priority };
        match mode {
            Mode::Tree(mode) => {
                let last = QueueOrder { priority, arrival: u64::MAX };
                self.manager.trees.blocked_by(&key.name, session, mode, last).is_none()
            }
            _ => self.locks.get(key).is_none_or(|lock| lock.admits(mode, priority)),
        }
    }

    /// Whether a command of any kind is the retry of one that has an outcome or waits. It adds nothing to the shard.
    pub fn is_retry(&self, command: &Command) -> bool {
        let now = self.now();
        match command {
            _ if self.is_evicted(command) => true,
            Command::OpenSession { session, .. } => self.home.get(*session).is_some(),
            Command::Configure(ask) => self.configs.requests.has(ask.request, now),
            Command::Register(ask) | Command::StoreInstance(ask) => self.services.requests.has(ask.request, now),
            Command::SetWebhook(SetWebhook { request, .. }) | Command::SettleDead(SettleDead { request, .. }) => {
                self.webhooks.answers.has(*request, now)
            }
            Command::Transact(_) => self.is_txn_retry(command),
            _ if let Some(ask) = command.txn_part() => {
                self.is_txn_retry(command) || self.txns.parts.contains_key(&(ask.id, ask.part))
            }
            Command::Proclaim { lock_id, request, .. } => {
                let attached = self.manager.attached.get(&lock_id.session);
                attached.is_some_and(|attached| attached.answers.peek(*request).is_some())
            }
            _ => self.is_lock_retry(command),
        }
    }
}
