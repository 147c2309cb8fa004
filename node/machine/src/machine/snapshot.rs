//! The state of the machine as bytes.
//!
//! A snapshot is a version and the state without its indexes, encoded by postcard. Equal states have equal bytes.
//! Restoring builds the indexes and checks that the state is possible. Nothing here panics on damaged bytes, because
//! they come from disks and peers.

mod frozen;
mod steps;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

pub use self::frozen::{Frozen, SnapshotSink};
use self::steps::Steps;
use crate::{
    collections::{shared_map::SharedMap, table::LockHandle},
    config::{txns::Txns, values::Configs},
    counters::Counters,
    events::Events,
    jobs::Jobs,
    locks::{
        attached_session::AttachedSession,
        grant::{LockRequest, Short},
        history::{Length, Written},
        index::Locks,
        lock::Lock,
        manager::LockManager,
        past_holders::PastHolders,
        queue::UPGRADE_PRIORITY,
        sets::Sets,
    },
    machine::{
        Machine,
        old::snapshots::{WITHOUT_TIMES, estimate_times},
        owners::Owners,
    },
    services::Services,
    sessions::{dedup::Evicted, home::HomeSessions},
    webhooks::Webhooks,
};

/// The version of a state at cluster version 8. The cluster version and its new state follow the claims.
const VERSION: u16 = 10;
/// The version of a state with the claims of jobs, which follow the [`Jobs`].
const WITH_CLAIMS: u16 = 9;
/// The version of a state with [`Jobs`], which follow the [`Owners`].
const WITH_JOBS: u16 = 8;
/// The version of a state with [`Owners`], which follow the [`Times`].
const OWNED: u16 = 7;
/// The version of a state without owners.
const OWNERLESS: u16 = 6;

/// The reason why bytes are not a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot has an unknown version.
    #[error("a snapshot of version {0}, but this binary reads {WITHOUT_TIMES} to {VERSION}")]
    Version(u16),
    /// The bytes cannot be decoded.
    #[error("the snapshot cannot be decoded: {0}")]
    Decode(#[from] postcard::Error),
    /// There are bytes after the end.
    #[error("the snapshot has {0} bytes after its end")]
    Trailing(usize),
    /// The decoded state is impossible.
    #[error("the snapshot breaks a rule: {0}")]
    Broken(&'static str),
}

/// Times by the shard's clock: the lengths of grants, and the ends of silent sessions.
#[derive(Serialize, Deserialize)]
pub(super) struct Times<Text> {
    /// The times of those grants that were renewed since, in the order of the locks.
    pub(super) renewed: Vec<(Token, Stamp)>,
    pub(super) ended: Vec<Length<Text>>,
    pub(super) silent: Vec<(SessionId, Stamp)>,
}

/// The state as [`Frozen`] writes it, before its [`Times`].
#[derive(Deserialize)]
pub(super) struct Restored {
    pub(super) counters: Counters,
    pub(super) locks: Vec<(Key, Lock)>,
    pending: SharedMap<SessionId, Nonce>,
    attachments: Vec<(SessionId, AttachedSession)>,
    pub(super) home: HomeSessions,
    configs: Configs,
    events: Events,
    services: Services,
    webhooks: Webhooks,
    sets: Sets,
    txns: Txns,
    pub(super) histories: Written,
}

impl Machine {
    /// Encodes the state at once. To apply commands meanwhile, use [`Machine::freeze`].
    pub fn snapshot(&self) -> Vec<u8> {
        let mut buffer = Vec::new();
        self.to_frozen().encode(&mut |piece: &[u8]| buffer.extend_from_slice(piece));
        buffer
    }

    /// Decodes a state that [`Machine::snapshot`] wrote.
    pub fn restore(bytes: &[u8]) -> Result<Machine, RestoreError> {
        Machine::restore_in_steps(bytes, &mut || ())
    }

    /// Like [`Machine::restore`], but calls `after_step` often while it decodes the state and indexes its locks, so
    /// that the caller can pause.
    pub fn restore_in_steps(bytes: &[u8], after_step: &mut dyn FnMut()) -> Result<Machine, RestoreError> {
        let mut chunks = bytes.chunks(64 << 10);
        Machine::restore_from(
            bytes.len(),
            &mut |buffer| chunks.next().map(|chunk| buffer.extend(chunk)).is_some(),
            after_step,
        )
    }

    fn decode(mut steps: Steps<'_>) -> Result<Machine, RestoreError> {
        let version: u16 = steps.decode()?;
        if !(WITHOUT_TIMES..=VERSION).contains(&version) {
            return Err(RestoreError::Version(version));
        }
        let mut restored: Restored = steps.decode()?;
        let Times { renewed, ended, silent } =
            if version == WITHOUT_TIMES { estimate_times(&restored) } else { steps.decode()? };
        let owners = if version >= OWNED { steps.decode()? } else { Owners::default() };
        let mut jobs = if version >= WITH_JOBS { steps.decode()? } else { Jobs::default() };
        ensure(version < WITH_CLAIMS || jobs.restore_claims(steps.decode()?), "the claims of jobs")?;
        let lacks_part = version == WITH_JOBS && jobs.is_empty() || version == WITH_CLAIMS && jobs.claims().is_empty();
        ensure(!lacks_part, "the version is higher than the state needs")?;
        let mut covering: Vec<Key> = Vec::new();
        if version == VERSION {
            restored.counters.cluster_version = steps.decode()?;
            ensure(restored.counters.has_version_8(), "the cluster version")?;
            covering = steps.decode()?;
        }
        let mut evicted = if version == VERSION { steps.decode()? } else { Evicted::default() };
        ensure(evicted.restore(), "the requests whose outcomes were evicted")?;
        let past_holders = if version == VERSION { steps.decode()? } else { PastHolders::default() };
        ensure(version < VERSION || restored.events.restore_marks(steps.decode()?), "the transactions of events")?;
        ensure(version < VERSION || restored.webhooks.restore_owed(steps.decode()?), "the notices of webhooks")?;
        if version == VERSION {
            restored.txns.staged = steps.decode()?;
        }
        if steps.left > 0 {
            return Err(RestoreError::Trailing(steps.left));
        }
        let Restored { counters, locks, pending, attachments, mut home, mut configs, events, .. } = restored;
        let Restored { mut services, mut webhooks, mut sets, txns, histories, .. } = restored;
        let total = counters.grants_total;
        ensure(events.is_sound(counters.revision), "the events")?;
        let mut manager = LockManager { counters, pending, events, evicted, past_holders, ..LockManager::default() };
        check_counters(&manager.counters)?;
        if manager.counters.has_version_8() {
            manager.trees.raise_version();
        }
        restore_attachments(attachments, &mut manager, &mut steps)?;
        let mut locks = check_locks(locks, &mut manager, &mut steps)?;
        check_renewed(renewed, &mut locks, &manager)?;
        check_covering(&covering, &mut locks)?;
        ensure(
            sets.restore(&mut locks, &manager.attached, manager.counters.now),
            "invariant 16: a part of a set without its waiters",
        )?;
        manager.sets = sets;
        ensure(home.restore(silent, manager.counters.now), "the sessions at home")?;
        ensure(configs.restore(manager.counters.revision, manager.counters.now), "the configurations")?;
        services.restore(&mut manager).map_err(RestoreError::Broken)?;
        ensure(webhooks.restore(manager.counters.now), "the webhooks")?;
        manager.histories = histories.restore(ended, &manager.counters).map_err(RestoreError::Broken)?;
        ensure(total >= manager.grants.len() as u64, "fewer grants were given than are held")?;
        let is_attached = |session| manager.attached.find(&session).is_some();
        ensure(version < WITH_JOBS || jobs.restore(manager.counters.now, is_attached), "the jobs")?;
        let mut machine = Machine { locks, manager, home, configs, services, webhooks, txns, jobs };
        let is_open = |session: &SessionId| machine.session_ttl(*session).is_some();
        ensure(machine.jobs.abandoned.iter().all(is_open), "the abandoned sessions")?;
        ensure(machine.restore_txns(), "the transactions")?;
        ensure(machine.restore_owners(owners).is_some(), "invariant 18: the owners")?;
        Ok(machine)
    }

    /// A digest of the state: equal states have equal digests.
    pub fn hash(&self) -> u64 {
        // FNV-1a never changes, unlike the standard library's hashers, and a secret is not needed.
        self.snapshot()
            .iter()
            .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
    }

    /// Like [`Machine::restore_in_steps`], for a snapshot of `length` bytes that is not in memory. `read` appends its next
    /// chunk to a buffer, or returns false if there is none.
    pub fn restore_from(
        length: usize,
        read: &mut dyn FnMut(&mut Vec<u8>) -> bool,
        after_step: &mut dyn FnMut(),
    ) -> Result<Machine, RestoreError> {
        Machine::decode(Steps::new(length, read, after_step))
    }
}

fn ensure(holds: bool, what: &'static str) -> Result<(), RestoreError> {
    if holds { Ok(()) } else { Err(RestoreError::Broken(what)) }
}

fn check_counters(counters: &Counters) -> Result<(), RestoreError> {
    ensure(counters.token.0 < limits::TOKEN_END, "invariant 2: the last token is not below 2⁵³")?;
    // No counter reaches this by counting. With a higher one, the next step might overflow.
    let counted = [counters.revision.0, counters.nonce.0, counters.arrival, counters.grants_total];
    ensure(counted.into_iter().all(|count| count < 1 << 62), "a counter is too high")?;
    ensure(counters.range.is_none_or(|range| range.0 <= range.1), "the range ends before it starts")?;
    ensure(counters.vanished <= counters.revision, "an object vanished in the future")
}

fn rising<K: Ord, V>(pairs: &[(K, V)]) -> bool {
    pairs.windows(2).all(|pair| pair[0].0 < pair[1].0)
}

fn restore_attachments(
    attachments: Vec<(SessionId, AttachedSession)>,
    manager: &mut LockManager,
    steps: &mut Steps<'_>,
) -> Result<(), RestoreError> {
    let Counters { nonce, token, now, .. } = manager.counters;
    ensure(rising(&attachments), "the attached sessions are out of order")?;
    ensure(attachments.len() + manager.pending.len() <= limits::ATTACHMENTS, "too many sessions are attached")?;
    for (session, attachment) in attachments {
        steps.count_item();
        ensure(attachment.is_sound(nonce, token), "an attached session is impossible")?;
        let mut keys = BTreeSet::new();
        for answer in attachment.answers.keyed() {
            ensure(keys.insert(answer.key), "a keyed outcome is stored twice")?;
            ensure(answer.until <= now.after(limits::KEY_LIFE), "a keyed outcome lives too long")?;
            manager.deadlines.add_answer(answer.until, session, answer.key);
        }
        manager.attach(session, attachment);
    }
    for (session, pending) in manager.pending.iter() {
        ensure(*pending <= nonce, "a pending nonce was never drawn")?;
        ensure(manager.attached.find(session).is_none(), "a session is pending and attached")?;
    }
    ensure(manager.deadlines.answer_count() <= limits::KEYS_PER_SHARD, "too many keyed outcomes are stored")
}

/// Checks each lock before it enters the indexes, because those assert.
fn check_locks(
    stored: Vec<(Key, Lock)>,
    manager: &mut LockManager,
    steps: &mut Steps<'_>,
) -> Result<Locks, RestoreError> {
    let Counters { token, now, revision, arrival, .. } = manager.counters;
    ensure(rising(&stored), "the locks are out of order")?;
    let mut arrivals = BTreeSet::new();
    let mut locks = Locks::default();
    for (key, lock) in stored {
        steps.count_item();
        ensure(!lock.is_idle(), "invariant 8: an idle lock is stored")?;
        ensure(lock.is_sound(), "invariants 1, 2, 4: incompatible holders or waiters")?;
        ensure(lock.revision <= revision, "a lock changed in the future")?;
        if let Some(closed) = &lock.closed {
            ensure(closed.until <= now.after(limits::LEASE_MAX), "a lock-delay is too long")?;
            manager.index_lock_delay(closed.until, &key);
        }
        let at = locks.enter(key, lock);
        let (key, lock) = locks.entry_mut(at);
        for held in lock.holders.iter_mut() {
            check_ask(at, key, &mut held.ask, false, manager)?;
            let granted = held.token > Token(0) && held.token <= token;
            ensure(granted, "invariant 2: a token was never granted")?;
            ensure(manager.grants.find(&held.token).is_none(), "invariant 2: a token was granted twice")?;
            ensure(held.tag == KeyTag::of(key), "invariant 2: a grant is of another key")?;
            ensure(held.from <= now && held.revision <= revision, "a grant is from the future")?;
            manager.index_grant(at, key, held);
        }
        for waiter in lock.queue.iter_mut() {
            // Only an upgrade waits for a lock that its session holds.
            let upgrade = waiter.place.priority == UPGRADE_PRIORITY && key.kind == Kind::Lock;
            check_ask(at, key, &mut waiter.ask, upgrade, manager)?;
            let known = waiter.place.arrival <= arrival && arrivals.insert(waiter.place.arrival);
            ensure(known, "invariant 4: two waiters have the same place")?;
            ensure(waiter.since <= now && waiter.until <= now.after(limits::LEASE_MAX), "a wait is too long")?;
            manager.index_wait(at, key, waiter);
        }
    }
    ensure(manager.trees.is_sound(), "invariant 17: incompatible grants in a hierarchy")?;
    manager.trees.settle();
    for (_, attachment) in manager.attached.sorted() {
        ensure(!attachment.is_over_limit(), "a session has too many grants, waits and instances")?;
    }
    Ok(locks)
}

/// Sets the time of each grant.
fn check_renewed(renewed: Vec<(Token, Stamp)>, locks: &mut Locks, manager: &LockManager) -> Result<(), RestoreError> {
    for (token, at) in manager.grants.sorted() {
        let held = locks.entry_mut(*at).1.holders.find_mut(*token).expect("invariant 6: an indexed grant is held");
        held.granted = held.from;
    }
    for (token, granted) in renewed {
        let at = manager.grants.get(&token).ok_or(RestoreError::Broken("a renewed grant does not exist"))?;
        let held = locks.entry_mut(*at).1.holders.find_mut(token).expect("invariant 6: an indexed grant is held");
        ensure(granted < held.from, "a grant was renewed before it was given")?;
        held.granted = granted;
    }
    Ok(())
}

/// Marks the lock-delays that cover the names below their locks.
fn check_covering(keys: &[Key], locks: &mut Locks) -> Result<(), RestoreError> {
    ensure(keys.is_sorted_by(|a, b| a < b), "the lock-delays of hierarchies are out of order")?;
    for key in keys {
        let delay = locks.find(key).and_then(|at| locks.entry_mut(at).1.closed.as_mut());
        delay.ok_or(RestoreError::Broken("a lock-delay of a hierarchy does not exist"))?.covers_below = true;
    }
    Ok(())
}

/// Checks a request that holds or waits, and sets the handle of its session.
fn check_ask(
    at: LockHandle,
    key: &Key,
    ask: &mut LockRequest,
    upgrade: bool,
    manager: &LockManager,
) -> Result<(), RestoreError> {
    let attachment = manager.attached.find(&ask.session);
    ask.attachment =
        attachment.ok_or(RestoreError::Broken("invariant 5: a session that holds or waits is not attached"))?;
    let attachment = &manager.attached[ask.attachment];
    let once = attachment.held.get(at).is_none() && attachment.waits.get(at).is_none()
        || upgrade && attachment.waits.get(at).is_none();
    ensure(once, "a session holds or waits for one lock twice")?;
    let value = ask.value().map_or(key.kind == Kind::Lock, |value| fields::label(value));
    let metadata = ask.extra.as_ref().is_none_or(|extra| fields::metadata(&extra.metadata));
    let mode: Mode = ask.mode;
    let lengths = fields::lease(ask.lease.map(Short::millis)) && ask.lock_delay.millis() <= limits::LEASE_MAX;
    let mode = fields::mode(key.kind, mode) && fields::place(key, mode);
    ensure(value && metadata && lengths && mode, "a grant's fields are out of bounds")
}
