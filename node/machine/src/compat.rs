//! The machine's calls with the frozen commands and queries, for the programs of version 0.4.0. Each converts, and calls
//! its successor.

use wardlock_protocol::*;

use crate::{Contended, Cut, Machine, Viewer, effects};

/// The effects of an apply besides the outcomes of its own commands. The leader's node acts on them; followers drop
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The outcomes of waiters that are answered now, in order.
    pub settled: Vec<AnsweredWaiter>,
    /// The reasons of all ended grants but the released ones, for the metrics.
    pub lost: Vec<EndReason>,
    /// For how long each ended grant of a lock was held, for the metrics.
    pub held: Vec<Millis>,
    /// New sessions, in order.
    pub opened: Vec<SessionId>,
    /// Sessions that start to close, with the reason.
    pub closing: Vec<(SessionId, EndReason)>,
    /// Sessions that have ended, because every attached shard has dropped them.
    pub ended: Vec<SessionId>,
    /// A webhook was created, changed or deleted, so its deliverer must read it again. Progress does not count.
    pub hooks: bool,
    /// Transactions that were decided or ended here. Requests that wait for them can continue.
    pub transactions: Vec<TxnId>,
    /// Notices of aborted transactions. They are sent once; a shard that misses one asks.
    pub aborted: Vec<DecisionNotice>,
    /// Requests that found a lock taken, and ended waits, for the statistics of hot locks.
    pub contended: Vec<Contended>,
}

/// The outcome of a request that had waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnsweredWaiter {
    /// The waiter's session.
    pub session: SessionId,
    /// The request.
    pub request: RequestId,
    /// The lock.
    pub key: Key,
    /// The start of the wait.
    pub since: Stamp,
    /// The final outcome.
    pub outcome: Outcome,
}

fn released<T: TryFrom<S, Error = internal::NotReleased>, S>(result: S) -> T {
    result.try_into().expect("a released command or query has a released result")
}

impl From<AnsweredWaiter> for effects::AnsweredWaiter {
    fn from(AnsweredWaiter { session, request, key, since, outcome }: AnsweredWaiter) -> Self {
        Self { session, request, key, since, outcome: outcome.into() }
    }
}

impl From<Effects> for effects::Effects {
    fn from(released: Effects) -> Self {
        let Effects { settled, lost, held, opened, closing, ended, hooks, transactions, aborted, contended } = released;
        let settled = settled.into_iter().map(Into::into).collect();
        Self { settled, lost, held, opened, closing, abandoned: 0, ended, hooks, transactions, aborted, contended }
    }
}

impl effects::Effects {
    /// Appends these effects to frozen ones.
    pub fn add_to_released(self, all: &mut Effects) {
        for effects::AnsweredWaiter { session, request, key, since, outcome } in self.settled {
            all.settled.push(AnsweredWaiter { session, request, key, since, outcome: released(outcome) });
        }
        all.lost.extend(self.lost);
        all.held.extend(self.held);
        all.opened.extend(self.opened);
        all.closing.extend(self.closing);
        all.ended.extend(self.ended);
        all.hooks |= self.hooks;
        all.transactions.extend(self.transactions);
        all.aborted.extend(self.aborted);
        all.contended.extend(self.contended);
    }
}

impl Machine {
    /// Applies one log entry. Appends one outcome for each command, in order, and the effects.
    pub fn apply(&mut self, term: Term, batch: Batch, outcomes: &mut Vec<Outcome>, effects: &mut Effects) {
        let mut new_outcomes = Vec::new();
        let mut new_effects = effects::Effects::default();
        self.apply_entry(term, batch.into(), &mut new_outcomes, &mut new_effects);
        outcomes.extend(new_outcomes.into_iter().map(|outcome| match outcome {
            wardlock_protocol::internal::Outcome::Cleared => Outcome::Broken(Vec::new()),
            outcome => released(outcome),
        }));
        new_effects.add_to_released(effects);
    }

    /// Applies one log entry on a follower: the state changes as with [`Machine::apply`], but no outcome is built.
    pub fn follow(&mut self, term: Term, batch: Batch) {
        self.follow_entry(term, batch.into());
    }

    /// Answers a query.
    pub fn query(&self, query: &Query) -> Answer {
        released(self.answer(&query.clone().into()))
    }

    /// Answers a query with what a viewer may see.
    pub fn query_for(&self, query: &Query, viewer: &dyn Viewer) -> Answer {
        released(self.answer_for(&query.clone().into(), viewer))
    }
}

#[doc(hidden)]
impl Machine {
    pub fn query_cost(&self, query: &Query) -> usize {
        self.read_cost(&query.clone().into())
    }

    pub fn query_blocked_by(&self, query: &Query) -> Option<TxnId> {
        self.read_blocked_by(&query.clone().into())
    }

    pub fn command_cost(&self, command: &Command) -> usize {
        self.write_cost(&command.clone().into())
    }

    pub fn blocked_by_txn(&self, command: &Command) -> Option<Outcome> {
        self.write_blocked_by(&command.clone().into()).map(released)
    }

    pub fn added_bytes(&self, command: &Command, prefix: &str) -> i64 {
        self.bytes_added_by(&command.clone().into(), prefix)
    }

    pub fn is_answered(&self, command: &Command) -> bool {
        self.is_txn_retry(&command.clone().into())
    }

    pub fn is_retry(&self, command: &Command) -> bool {
        self.is_write_retry(&command.clone().into())
    }

    pub fn is_known_retry(&self, command: &Command) -> bool {
        self.is_lock_retry(&command.clone().into())
    }

    pub fn is_number_reused(&self, command: &Command, seq: u64) -> bool {
        self.reuses_number(&command.clone().into(), seq)
    }

    pub fn look_up_key(&self, command: &mut Command, now: Stamp) -> Option<Outcome> {
        let mut successor = command.clone().into();
        let outcome = self.outcome_by_key(&mut successor, now);
        *command = released(successor);
        outcome.map(released)
    }
}

#[doc(hidden)]
impl Cut {
    pub fn preserve(&mut self, machine: &Machine, command: &Command) {
        self.preserve_before(machine, &command.clone().into());
    }
}
