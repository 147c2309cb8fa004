//! All the places in which a request can wait at a leader.
//!
//! Each method that concerns every waiting request takes [`Queues`] apart without `..`. So a new queue does not compile
//! until each of them says what happens to it.

use std::{collections::VecDeque, time::Duration};

use wardlock_machine::Machine;
use wardlock_protocol::Command;
use wardlock_wire::{Refusal, is_urgent};

use super::{Recipient, backups::Backups, large_writes::LargeWrites, reads::Reads};
use crate::group::{
    backlog::Backlog, txn_waiters::TxnWaiters, unattached::UnattachedRequests, waiters::Waiters, watches::Watches,
};

/// How long the end of a staged transaction waits for other commands. That exceeds a client's pause between two calls.
pub(super) const LAZY_END: Duration = Duration::from_millis(2);
/// The same for the cleanup after a transaction, which no reader or watch can notice.
pub(super) const LAZY_CLEANUP: Duration = Duration::from_millis(10);

/// The queues of one leader.
pub(in crate::group) struct Queues {
    /// Writes that wait for room in an entry.
    pub(in crate::group) backlog: Backlog,
    /// Large writes that wait for the node's budget.
    pub(super) large: LargeWrites,
    /// Changes of the configuration that wait for a backup.
    pub(super) backups: Backups,
    /// Requests that wait for their session's home shard.
    pub(super) unattached: UnattachedRequests,
    /// Requests that wait for the end of a transaction.
    pub(super) txn_waiters: TxnWaiters,
    /// Commands that wait to be proposed.
    pub(super) commands: Commands,
    /// Reads that wait for a round, or for a later turn.
    pub(super) reads: Reads,
    /// Requests that wait for a lock.
    pub(super) waiters: Waiters,
    /// Long polls that wait for an event.
    pub(super) watches: Watches,
}

impl Queues {
    pub(super) fn new(machine: &Machine) -> Queues {
        Queues {
            backlog: Backlog::default(),
            large: LargeWrites::default(),
            backups: Backups::default(),
            unattached: UnattachedRequests::default(),
            txn_waiters: TxnWaiters::default(),
            commands: Commands::default(),
            reads: Reads::default(),
            waiters: Waiters::default(),
            watches: Watches::new(machine),
        }
    }

    /// The memory of the requests, in bytes.
    pub(in crate::group) fn bytes(&self) -> usize {
        // The machine has each waiter, too, so it counts toward the budget of the state.
        let Queues { backlog, large, backups, unattached, txn_waiters, commands, reads, waiters: _, watches } = self;
        let writes = backlog.bytes() + large.bytes + backups.held_bytes + unattached.bytes() + commands.bytes();
        writes + txn_waiters.bytes + reads.bytes() + watches.bytes
    }

    /// Cleans up after a connection that has ended.
    pub(super) fn closed(&mut self, connection: u64, now: Duration) {
        // Writes that wait for no lock may still take effect, and reads that wait for a round cost nothing more.
        let Queues { backlog, large: _, backups: _, unattached, txn_waiters, commands: _, reads, waiters, watches } =
            self;
        // An acquire that began to wait later would never become an orphan.
        backlog.refuse_where(&Refusal::Overloaded, |it| it.reply.connection() == connection && !is_urgent(&it.op));
        unattached.closed(connection);
        txn_waiters.closed(connection);
        reads.drop_deferred(connection);
        waiters.closed(connection, now);
        watches.closed(connection);
    }

    /// Refuses each request that has not been proposed. The leader's own commands stay.
    pub(super) fn refuse_unproposed(&mut self, refusal: &Refusal) {
        let Queues { backlog, large, backups, unattached, txn_waiters, commands, reads, waiters, watches } = self;
        backlog.refuse_where(refusal, |_| true);
        large.refuse_all(refusal);
        backups.refuse_all(refusal);
        unattached.refuse_all(refusal);
        txn_waiters.refuse_all(refusal);
        reads.refuse_all(refusal);
        watches.refuse_all(refusal);
        for (command, recipient) in std::mem::take(commands).queue {
            match recipient.refuse(refusal) {
                Some(Recipient::Waiter(session, request)) => waiters.refuse(session, request, refusal),
                Some(own) => commands.push(command, own),
                None => {}
            }
        }
    }

    /// The next time at which a wait ends.
    pub(super) fn next_deadline(&self, machine: &Machine) -> Option<Duration> {
        // The others move on with an entry, a round, an allowance or the answer of another shard.
        let Queues { backlog, large: _, backups, unattached: _, txn_waiters, commands: _, reads: _, waiters, watches } =
            self;
        let (end_of_hold, _) = txn_waiters.next(machine);
        [backlog.next_check(), backups.next(), end_of_hold, waiters.next(), watches.next()].into_iter().flatten().min()
    }
}

/// The commands of the next entries, each with the recipient of its outcome.
#[derive(Default)]
pub(super) struct Commands {
    queue: VecDeque<(Command, Recipient)>,
    bytes: usize,
    /// While all commands are lazy, the time at which they get an entry of their own.
    pub(super) lazy_until: Option<Duration>,
}

impl Commands {
    pub(super) fn push(&mut self, command: Command, recipient: Recipient) {
        self.bytes += command.size();
        self.queue.push_back((command, recipient));
        self.lazy_until = None;
    }

    /// Adds a command that no client waits for. It shares the entry of any command that comes before `until`.
    pub(super) fn push_lazy(&mut self, command: Command, recipient: Recipient, until: Duration) {
        let until = if self.queue.is_empty() { Some(until) } else { self.lazy_until.map(|earlier| earlier.min(until)) };
        self.push(command, recipient);
        self.lazy_until = until;
    }

    pub(super) fn pop(&mut self) -> Option<(Command, Recipient)> {
        let (command, recipient) = self.queue.pop_front()?;
        self.bytes -= command.size();
        self.lazy_until = None;
        Some((command, recipient))
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use wardlock_link::{Replier, ReplySink};
    use wardlock_protocol::{Key, Name, Query};
    use wardlock_wire::{Op, Response};

    use super::{super::PendingRead, *};
    use crate::group::ShardRequest;

    #[derive(Default)]
    struct Answers(Mutex<Vec<Result<Response, Refusal>>>);

    impl ReplySink for Answers {
        fn reply(&self, _: u64, result: Result<Response, Refusal>) {
            self.0.lock().push(result);
        }
    }

    #[test]
    fn held_writes_and_deferred_reads_count_until_they_are_refused() {
        let (mut queues, answers) = (Queues::new(&Machine::new()), Arc::new(Answers::default()));
        let reply = || Replier::new(answers.clone(), 0, 0);
        let key = Key::config(Name::new("app/limits").unwrap());

        queues.backups.hold(ShardRequest::new(Op::Write(Command::Tick), Duration::MAX, reply()));
        let held = queues.bytes();
        assert!(held > 0);
        queues.reads.defer(PendingRead::Query(Query::Versions { key }, reply()));
        assert!(queues.bytes() > held);

        queues.refuse_unproposed(&Refusal::Stopping);
        assert_eq!(queues.bytes(), 0);
        assert_eq!(*answers.0.lock(), [Err(Refusal::Stopping), Err(Refusal::Stopping)]);
    }
}
