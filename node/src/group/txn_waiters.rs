//! Requests that wait for the end of a transaction, and transactions whose decision this shard must ask for.
//!
//! A request that meets an undecided transaction is held here until the apply that ends the transaction, so it needs no
//! retries. If it then meets another transaction, it keeps its age, and later transactions give way to it. After
//! [`HOLD`] it is refused as [`Refusal::Locked`] and the client retries at once. So a client learns soon if its node
//! has died.
//!
//! A part that has been prepared for longer than [`IN_DOUBT`] may have lost its coordinator, so this shard asks the
//! shard with the transaction's record. If it has a staged record itself, it asks the other shards for their parts.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use wardlock_link::random;
use wardlock_machine::Machine;
use wardlock_protocol::{Command, Convert, Stamp, TxnId};
use wardlock_wire::{Op, Refusal};

use super::{ShardRequest, leader::PendingRead, shard_calls::ShardCall, weight};

/// The longest that a request is held: shorter than a client waits for a silent node.
const HOLD: Duration = Duration::from_millis(300);
/// How long a part stays prepared before this shard asks for the decision.
const IN_DOUBT: Duration = Duration::from_millis(1_000);
/// How long a request waits before later transactions give way to it.
const OVERTAKEN: Duration = Duration::from_millis(50);
/// The most waiting requests that are compared with a new transaction.
const COMPARED: usize = 64;
/// The most requests that wait.
const CAPACITY: usize = 16_384;
/// The most bytes of these requests, as they are [weighed](weight).
const BYTES: usize = 8 << 20;

/// A request that a transaction blocks.
pub(crate) enum HeldRequest {
    /// A write.
    Write(ShardRequest),
    /// A read.
    Read(PendingRead),
}

impl HeldRequest {
    fn connection(&self) -> u64 {
        match self {
            HeldRequest::Write(request) => request.reply.connection(),
            HeldRequest::Read(read) => read.reply().connection(),
        }
    }

    fn refuse(self, refusal: &Refusal) {
        match self {
            HeldRequest::Write(request) => request.reply.send(Err(refusal.clone())),
            HeldRequest::Read(read) => read.into_reply().send(Err(refusal.clone())),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            HeldRequest::Write(request) => weight::of(&request.op),
            HeldRequest::Read(read) => read.weight(),
        }
    }
}

/// The requests that wait for one leader's transactions.
#[derive(Default)]
pub(crate) struct TxnWaiters {
    /// By transaction, each with the time at which it began to wait for any transaction.
    waiting: random::Map<TxnId, Vec<(Duration, HeldRequest)>>,
    count: usize,
    pub(super) bytes: usize,
    /// When each hold ends.
    ends: BinaryHeap<Reverse<(Duration, TxnId)>>,
    /// The transactions whose decision was asked for.
    checked: random::Set<TxnId>,
    /// The transactions whose end is queued or proposed. A write goes behind it, instead of waiting for its commit.
    pub(super) ending: random::Set<TxnId>,
}

impl TxnWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Holds a request until the transaction `by` has ended. `since` is when it began to wait: if that is too long ago,
    /// it is refused.
    pub(crate) fn hold(&mut self, by: TxnId, request: HeldRequest, since: Duration, now: Duration) {
        if since + HOLD <= now {
            return request.refuse(&Refusal::Locked);
        }
        let bytes = request.bytes();
        if self.count >= CAPACITY || self.bytes + bytes > BYTES {
            return request.refuse(&Refusal::Overloaded);
        }
        self.count += 1;
        self.bytes += bytes;
        self.ends.push(Reverse((since + HOLD, by)));
        self.waiting.entry(by).or_default().push((since, request));
    }

    /// The requests that waited for a transaction which has ended, in the order in which they arrived. Each has the
    /// time at which it began to wait.
    pub(crate) fn take_blocked_by(&mut self, id: TxnId) -> Vec<(Duration, HeldRequest)> {
        self.ending.remove(&id);
        if self.count == 0 {
            return Vec::new();
        }
        let woken = self.waiting.remove(&id).unwrap_or_default();
        self.discount(&woken);
        woken
    }

    fn discount(&mut self, gone: &[(Duration, HeldRequest)]) {
        self.count -= gone.len();
        self.bytes -= gone.iter().map(|(_, request)| request.bytes()).sum::<usize>();
        if self.count == 0 {
            self.ends.clear();
        }
    }

    /// Checks a new transaction against older requests that wait. If it would take what one of them needs, it must
    /// abort and retry, so that a stream of transactions cannot starve that request. It must not wait here, because
    /// then it would block others meanwhile. Returns the transaction that the older request waits for.
    pub(crate) fn blocked_by_older(&self, command: &Command, now: Duration) -> Option<TxnId> {
        if self.count == 0 {
            return None;
        }
        let new = command.txn_part()?;
        let goes_first = |(since, request): &(Duration, HeldRequest)| {
            // Only transactions have an age. Other requests go first after they have waited for a while.
            let is_old = *since + OVERTAKEN <= now;
            let command = match request {
                HeldRequest::Write(ShardRequest { op: Op::Write(command), .. }) => command,
                HeldRequest::Read(read) => return is_old && read.query().is_some_and(|query| new.txn.blocks(query)),
                HeldRequest::Write(_) => return false,
            };
            match command {
                Command::Transact(old) => is_old && old.txn.meets(&new.txn),
                Command::Configure(old) => is_old && new.txn.touches(&old.key.name, true),
                Command::Release { lock_id, .. }
                | Command::ReleaseHeld { lock_id, .. }
                | Command::Convert(Convert { lock_id, .. })
                | Command::BreakGrant { lock_id, .. } => is_old && new.txn.relies_on(lock_id.token),
                Command::Break { key, .. } | Command::Retract { key, .. } => is_old && new.txn.relies_on_any(key),
                _ => command.txn_part().is_some_and(|old| old.id.is_older(new.id) && old.txn.meets(&new.txn)),
            }
        };
        // A request that waits for this very transaction goes on when that ends.
        let waiting = self.waiting.iter().filter(|(by, _)| **by != new.id);
        let waiting = waiting.flat_map(|(by, requests)| requests.iter().map(move |request| (by, request)));
        waiting.take(COMPARED).find(|(_, request)| goes_first(request)).map(|(by, _)| *by)
    }

    /// Refuses the requests that were held for too long. Returns the calls that this shard must make now, to find
    /// out how transactions end.
    pub(crate) fn due(&mut self, machine: &Machine, now: Duration, stamp: Stamp) -> Vec<ShardCall> {
        while let Some(Reverse((until, by))) = self.ends.peek().copied()
            && until <= now
        {
            self.ends.pop();
            let Some(waiting) = self.waiting.get_mut(&by) else { continue };
            let over: Vec<_> = waiting.extract_if(.., |(since, _)| *since + HOLD <= now).collect();
            if waiting.is_empty() {
                self.waiting.remove(&by);
            }
            self.discount(&over);
            over.into_iter().for_each(|(_, request)| request.refuse(&Refusal::Locked));
        }
        let Some(before) = stamp.0.checked_sub(IN_DOUBT.as_millis() as u64) else { return Vec::new() };
        let checks = machine.in_doubt_parts(Stamp(before)).map(|check| (check.id, ShardCall::CheckTxn(check)));
        let probes =
            machine.undecided_txns(Stamp(before)).map(|txn| (txn.abort.id, ShardCall::ProbeTxn(Box::new(txn))));
        checks.chain(probes).filter(|(id, _)| self.checked.insert(*id)).map(|(_, call)| call).collect()
    }

    /// When [`Self::due`] must be called next, by the node's clock and by the shard's.
    pub(crate) fn next(&self, machine: &Machine) -> (Option<Duration>, Option<Stamp>) {
        let in_doubt = machine.in_doubt_since().filter(|_| self.checked.is_empty());
        let in_doubt = in_doubt.map(|since| Stamp(since.0 + IN_DOUBT.as_millis() as u64));
        (self.ends.peek().map(|Reverse((until, _))| *until), in_doubt)
    }

    /// Notes that the decision is known.
    pub(crate) fn decided(&mut self, id: TxnId) {
        self.checked.remove(&id);
    }

    /// Drops the requests of a connection that has ended.
    pub(crate) fn closed(&mut self, connection: u64) {
        if self.count == 0 {
            return;
        }
        let mut gone = Vec::new();
        for waiting in self.waiting.values_mut() {
            gone.extend(waiting.extract_if(.., |(_, request)| request.connection() == connection));
        }
        self.waiting.retain(|_, waiting| !waiting.is_empty());
        self.discount(&gone);
    }

    /// Refuses all requests.
    pub(crate) fn refuse_all(&mut self, refusal: &Refusal) {
        for (_, request) in self.waiting.drain().flat_map(|(_, waiting)| waiting) {
            request.refuse(refusal);
        }
        (self.count, self.bytes) = (0, 0);
        self.ends.clear();
        self.ending.clear();
    }
}
