//! The numbered requests that a leader answers without proposing them.
//!
//! The machine knows a retry by its number alone, and stores only a session's latest outcomes. A leader adds three
//! rules:
//! 1. A number that comes back with other terms is refused. The state has the terms of waits and grants, also after a
//!    failover. For all other requests, the leader keeps a fingerprint of the recent ones.
//! 2. A renewal that a later one has overtaken does not shorten the lease that the client counts on.
//! 3. A wait that fails after thousands of its session's other calls still gives its retry the reason.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
};

use wardlock_machine::{AnsweredWaiter, Machine};
use wardlock_protocol::{
    Acquire, Command, Convert, FailedMember, Kind, LockId, MemberFailure, Millis, Outcome, RequestId, Reserve,
    SessionId, Token,
};

/// The number of fingerprints, as a power of two. A request replaces the one that has its slot.
const SLOT_BITS: u32 = 10;
/// Maximum number of failed waits that are kept.
const FAILED_WAITS: usize = 256;
/// The number of renewals below which those of ended grants are not removed.
const RENEWALS_MIN: usize = 64;

type Id = (SessionId, u64);

/// A leader's memory of numbered requests.
#[derive(Default)]
pub(super) struct NumberedRequests {
    /// Empty until the first request. A cancelled request has no fingerprint.
    fingerprints: Vec<Option<(Id, Option<u32>)>>,
    /// The number and the lease of each grant's latest renewal, which may not be applied yet.
    renewals: BTreeMap<Token, (u64, Option<Millis>)>,
    /// The number of renewals after the last removal.
    renewals_kept: usize,
    failed_waits: VecDeque<(Id, Outcome)>,
}

impl NumberedRequests {
    /// Notes a command. Returns its outcome if it must not be proposed.
    pub(super) fn admit(&mut self, machine: &Machine, command: &Command) -> Option<Outcome> {
        // A part that is refused below may go on under another id, so its withdrawal must not claim to have ended it.
        if let Command::Withdraw { session, request: request @ RequestId::Native { seq, .. }, key } = command {
            let is_unknown =
                || !machine.has_outcome(*session, *seq) && machine.awaited(*session, *request, key).is_empty();
            return (machine.follows_evicted(*session, *seq) && is_unknown()).then_some(Outcome::TooOld);
        }
        let id @ (session, seq) = id(command)?;
        if self.is_reused(machine, id, command) {
            return Some(Outcome::KeyReused);
        }
        match command {
            Command::Renew { lock_id, lease, .. } => {
                self.is_overtaken(machine, *lock_id, seq, *lease).then_some(Outcome::TooOld)
            }
            // The steps of a set have consecutive numbers. A late copy of a finished set must not take the next step.
            Command::Reserve(_) if machine.follows_evicted(session, seq) && !machine.is_lock_retry(command) => {
                Some(Outcome::TooOld)
            }
            // A part that was cancelled may have gone on under another id, which its retry finds after `TooOld`.
            Command::Reserve(_) => self.failed_wait(machine, id).filter(|outcome| *outcome != Outcome::Cancelled),
            Command::Acquire(_) | Command::Convert(_) => self.failed_wait(machine, id),
            _ => None,
        }
    }

    /// Keeps the outcome of a failed wait that is too old for the machine to store.
    pub(super) fn settled(&mut self, machine: &Machine, answered: &AnsweredWaiter) {
        let RequestId::Native { seq, .. } = answered.request else { return };
        let has_failed = matches!(
            answered.outcome,
            Outcome::WaitTimeout(_)
                | Outcome::Cancelled
                | Outcome::Deadlock(_)
                | Outcome::Hindered(FailedMember { why: MemberFailure::WaitTimeout(_), .. })
        );
        if has_failed && machine.is_forgotten(answered.session, seq) {
            self.failed_waits.truncate(FAILED_WAITS - 1);
            self.failed_waits.push_front(((answered.session, seq), answered.outcome.clone()));
        }
    }

    fn failed_wait(&self, machine: &Machine, id: Id) -> Option<Outcome> {
        if self.failed_waits.is_empty() || !machine.is_forgotten(id.0, id.1) {
            return None;
        }
        self.failed_waits.iter().find(|(failed, _)| *failed == id).map(|(_, outcome)| outcome.clone())
    }

    fn is_reused(&mut self, machine: &Machine, id: Id, command: &Command) -> bool {
        self.fingerprints.resize(1 << SLOT_BITS, None);
        // Fibonacci hashing spreads consecutive numbers over the slots.
        let index = (id.0.0 as u64 ^ id.1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS);
        let (slot, fingerprint) = (&mut self.fingerprints[index as usize], fingerprint(command));
        if fingerprint.is_some() {
            match *slot {
                // A cancel repeats its request to find the grant, and must find it whatever terms it names.
                Some((known, first)) if known == id => return first.is_some() && first != fingerprint,
                _ if machine.reuses_number(command, id.1) => return true,
                _ => {}
            }
        }
        *slot = Some((id, fingerprint));
        false
    }

    fn is_overtaken(&mut self, machine: &Machine, lock_id: LockId, seq: u64, lease: Option<Millis>) -> bool {
        if self.renewals.len() >= RENEWALS_MIN.max(2 * self.renewals_kept) {
            self.renewals.retain(|token, _| machine.lock_id(*token).is_some());
            self.renewals_kept = self.renewals.len();
        }
        if machine.lock_id(lock_id.token) != Some(lock_id) {
            return false;
        }
        let latest = self.renewals.entry(lock_id.token).or_insert((seq, lease));
        if latest.0 < seq {
            *latest = (seq, lease);
        }
        // A renewal without a lease confirms the present one, which may have any length.
        let later = (latest.0 > seq)
            .then_some(latest.1.unwrap_or(Millis(u64::MAX)))
            .or_else(|| machine.lease_renewed_after(lock_id, seq));
        lease.zip(later).is_some_and(|(own, later)| own < later && !machine.has_outcome(lock_id.session, seq))
    }
}

fn id(command: &Command) -> Option<Id> {
    let (Command::Acquire(Acquire { request, .. })
    | Command::ReplaceHolder { by: Acquire { request, .. }, .. }
    | Command::Reserve(Reserve { request, .. })
    | Command::Convert(Convert { request, .. })
    | Command::Release { request, .. }
    | Command::Renew { request, .. }
    | Command::Proclaim { request, .. }
    | Command::Retract { request, .. }
    | Command::Cancel { request, .. }) = command
    else {
        return None;
    };
    let RequestId::Native { seq, .. } = *request else { return None };
    Some((command.session()?, seq))
}

/// A hash of all that the retries of a request have in common. They may differ in the time to wait, and in the lock id
/// of an election, which a gateway looks up. A cancel has none.
fn fingerprint(command: &Command) -> Option<u32> {
    let hasher = &mut DefaultHasher::new();
    match command {
        Command::Acquire(ask) => {
            (&ask.key, ask.mode, ask.lease, ask.priority, ask.lock_delay, &ask.metadata, &ask.value).hash(hasher);
        }
        Command::ReplaceHolder { token, by } => (token, &by.key, by.lease, by.lock_delay, &by.metadata).hash(hasher),
        Command::Reserve(ask) => {
            ask.members.iter().for_each(|member| (&member.key, member.mode).hash(hasher));
            (ask.lease, ask.priority, ask.lock_delay, &ask.metadata).hash(hasher);
        }
        Command::Convert(ask) => (ask.lock_id, ask.mode).hash(hasher),
        Command::Renew { lock_id, lease, .. } => (lock_id.token, lease).hash(hasher),
        Command::Release { key, lock_id, .. } if key.kind == Kind::Lock => lock_id.token.hash(hasher),
        Command::Release { key, .. } => key.hash(hasher),
        Command::Proclaim { key, value, .. } => (key, value).hash(hasher),
        _ => return None,
    }
    Some(hasher.finish() as u32)
}
