//! Large writes wait for the node's [budget](crate::pacer::WriteBudget) in a queue of their own, so that they take
//! neither the time nor the room of locks and keep-alives.

use std::{collections::VecDeque, time::Duration};

use wardlock_link::Replier;
use wardlock_protocol::Command;
use wardlock_wire::{Op, Refusal};

use super::{Leader, Recipient};
use crate::{group::ShardRequest, pacer::Allowance};

/// The size above which a write to the configuration is large.
const LARGE_BYTES: usize = 4 << 10;
/// Maximum number of bytes that wait in one shard. Further writers are refused, and retry after a backoff.
const QUEUE_BYTES: usize = 8 << 20;

/// The large writes of one leader.
#[derive(Default)]
pub(super) struct LargeWrites {
    /// Each with the time at which its caller stops waiting.
    waiting: VecDeque<(Command, Replier, Duration)>,
    pub(super) bytes: usize,
    /// Whether the runner waits for an allowance.
    is_asking: bool,
    /// The allowance of the writes that have joined the leader's queue, until they are proposed.
    allowance: Option<Allowance>,
}

/// Whether a command waits for the budget.
pub(in crate::group) fn is_large(command: &Command) -> bool {
    let has_values = matches!(command, Command::Configure(_)) || command.txn().is_some();
    has_values && command.size() > LARGE_BYTES
}

impl LargeWrites {
    /// Queues a write, or refuses it if the queue is full.
    pub(super) fn push(&mut self, command: Command, reply: Replier, until: Duration) {
        if self.bytes + command.size() > QUEUE_BYTES {
            return reply.send(Err(Refusal::Overloaded));
        }
        self.bytes += command.size();
        self.waiting.push_back((command, reply, until));
    }

    /// Removes the waiting writes that match.
    pub(super) fn take_where(&mut self, matches: impl Fn(&Command) -> bool) -> Vec<ShardRequest> {
        let (taken, kept): (VecDeque<_>, _) = self.waiting.drain(..).partition(|(command, ..)| matches(command));
        self.waiting = kept;
        self.bytes -= taken.iter().map(|(command, ..)| command.size()).sum::<usize>();
        taken.into_iter().map(|(command, reply, until)| ShardRequest::new(Op::Write(command), until, reply)).collect()
    }

    pub(super) fn refuse_all(&mut self, refusal: &Refusal) {
        (self.bytes, self.allowance) = (0, None);
        self.waiting.drain(..).for_each(|(_, reply, _)| reply.send(Err(refusal.clone())));
    }
}

impl Leader {
    /// The bytes that the runner is to take from the budget now, for [`Leader::allow`].
    pub(crate) fn wanted_allowance(&mut self) -> Option<usize> {
        let large = &mut self.queues.large;
        let asks = !large.waiting.is_empty() && !large.is_asking && large.allowance.is_none();
        large.is_asking |= asks;
        asks.then_some(large.bytes)
    }

    /// Queues the large writes that an allowance covers, and at least one.
    pub(crate) fn allow(&mut self, allowance: Allowance, now: Duration) {
        self.queues.large.is_asking = false;
        let mut used = 0;
        while let Some((command, reply, until)) = self.queues.large.waiting.pop_front() {
            let bytes = command.size();
            if used > 0 && used + bytes > allowance.bytes() {
                self.queues.large.waiting.push_front((command, reply, until));
                break;
            }
            self.queues.large.bytes -= bytes;
            if until <= now {
                reply.send(Err(Refusal::Overloaded));
            } else {
                used += bytes;
                allowance.cover();
                self.enqueue(command, Recipient::Reply(reply));
            }
        }
        self.queues.large.allowance = (used > 0).then_some(allowance);
    }

    /// [Spends](Allowance::spend) the allowance on an entry of these commands, if it has large writes.
    pub(crate) fn spend_allowance(&mut self, commands: &[Command]) -> Option<impl Send + use<>> {
        let large = &mut self.queues.large;
        Some(large.allowance.take_if(|_| commands.iter().any(is_large))?.spend(large.bytes))
    }
}
