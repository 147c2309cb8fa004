//! Checks the history of one lock, or of one configuration path, for linearizability.
//!
//! A history holds the operations of clients on **one** object and their answers, with the times of sending and of
//! answering. It is linearizable if each operation can have taken effect at one instant between the two, so that one
//! correct object would have given these answers in that order. Locks and paths are separate objects: a system is
//! linearizable if the history of each object is.
//!
//! The search is that of Wing and Gong, with Lowe's cache of visited configurations ([`search`]). It picks an
//! operation that no unanswered one precedes, and backtracks when none is possible. The correct object is a [`Model`]:
//! the lock in [`lock`], or the register with versions in [`path`].
//!
//! # Rules for a lock service
//! 1. An operation with an unknown outcome takes effect at any time after it was sent, or never.
//! 2. A grant may end by itself when its session or its lease may have ended. That is at the earliest a full TTL after
//!    the *sending* of the last acknowledged keep-alive. An ended session or lease acknowledges nothing, so each has
//!    one earliest end in a whole history.
//! 3. The search for a verdict visits a limited number of configurations. If they do not suffice, the verdict is
//!    [`Verdict::Undecided`], and the run has failed.
//!
//! The order in which waiters are served is not checked, nor that a lease ends at all.

mod lock;
pub(crate) mod path;
mod search;
mod shrink;
#[cfg(test)]
mod simulated;
#[cfg(test)]
mod tests;
mod text;

use std::{collections::BTreeMap, hash::Hash, time::Duration};

use serde::{Deserialize, Serialize};

/// The time since the run began.
pub(crate) type At = Duration;
/// The id of a session.
pub(crate) type Session = u128;
pub(crate) type Token = u64;

/// The model of a correct object, implemented by the type of its operations.
pub(crate) trait Model: Clone + PartialEq {
    /// The name of the kind of object.
    const KIND: &'static str;
    type State: Clone + Eq + Hash;
    /// The data that is computed once for a history.
    type Known;

    /// Computes that data.
    fn prepare(history: &History<Self>) -> Self::Known;
    /// The possible initial states, the most likely one last.
    fn init(known: &Self::Known) -> Vec<Self::State>;
    /// Whether the answer tells the outcome.
    fn has_outcome(&self) -> bool;
    /// Whether the operation may have changed the object if its outcome is unknown. Reads may not, so an unanswered
    /// one is ignored.
    fn may_change(&self) -> bool;
    /// The token or version that the operation created. These only rise, so of all certain operations the one with the
    /// lowest number is next.
    fn rank(&self) -> Option<u64>;
    /// The last token or version that was created.
    fn last(state: &Self::State) -> u64;
    /// The token or version that the operation refers to.
    fn refers_to(&self) -> Option<u64>;
    /// For an operation with an unknown outcome: the last of the `certain` operations that it can affect, or `None`.
    /// `ranks` are their tokens or versions, in rising order.
    fn relevant_until(op: &Op<Self>, certain: &[&Op<Self>], ranks: &[u64]) -> Option<usize>;
    /// Applies `op` to a state. The time is `horizon` at the latest.
    fn step(state: &Self::State, op: &Op<Self>, known: &Self::Known, horizon: At) -> Step<Self::State>;
    /// Whether `op`, whose outcome is unknown, cannot take effect any more.
    fn is_past(state: &Self::State, op: &Op<Self>, known: &Self::Known) -> bool;
    /// Describes the operation. `known` means that it was answered.
    fn describe(&self, known: bool) -> String;
}

/// The effect of an operation on a state.
pub(crate) enum Step<S> {
    /// The operation is impossible in this state.
    Impossible,
    /// The operation is possible and changes nothing. So it can take effect at once.
    Observed,
    /// The operation is possible, and leads to this state.
    To(S),
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Op<W = LockOp> {
    /// The session of the client.
    pub(crate) session: Session,
    /// The time of sending, at the latest that of the first attempt.
    pub(crate) invoked: At,
    /// The time of the answer; `None` if the outcome is unknown.
    pub(crate) returned: Option<At>,
    /// The operation and its answer.
    pub(crate) what: W,
}

/// An operation on a lock, with its answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LockOp {
    /// An acquire that was granted.
    Granted {
        /// The token of the grant.
        token: Token,
        /// The lease, which ends the grant even if the session lives.
        lease: Option<Duration>,
    },
    /// An acquire with an unknown outcome. If it was granted, the lock is released in the background.
    Unknown,
    /// An acquire that was refused because of other holders, at once or at the end of its wait.
    Refused {
        /// One of the holders, if the answer named any.
        by: Option<Token>,
    },
    /// An acquire of a lock that the session already held.
    Holds {
        /// The token of that grant.
        token: Token,
    },
    /// A successful renewal.
    Renewed {
        /// The token of the grant.
        token: Token,
        /// The new lease.
        lease: Option<Duration>,
    },
    /// A successful release; or one with an unknown outcome if there was no answer.
    Released {
        /// The token of the grant.
        token: Token,
    },
    /// A renewal or a release of a grant that had already ended.
    Lost {
        /// The token of the grant.
        token: Token,
    },
    /// A read.
    Read {
        /// The session and the token of the holder.
        held: Option<(Session, Token)>,
    },
}

impl<W: Model> Op<W> {
    /// Whether the operation certainly took effect.
    fn is_certain(&self) -> bool {
        self.returned.is_some() && self.what.has_outcome()
    }
}

/// All operations on one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct History<W = LockOp> {
    /// The name of the object.
    pub(crate) name: String,
    /// The operations, in any order.
    pub(crate) ops: Vec<Op<W>>,
    /// The earliest possible end of each session. A missing session may have ended at any time.
    pub(crate) sessions: BTreeMap<Session, At>,
}

impl<W> Default for History<W> {
    fn default() -> History<W> {
        History { name: String::new(), ops: Vec::new(), sessions: BTreeMap::new() }
    }
}

/// The verdict on a history.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable. The text shows a small part of it that is not linearizable either.
    Violation(String),
    /// The search reached its limit. The text shows the whole history, because it may hide a violation.
    Undecided(String),
}

/// Checks a history. The search visits at most `budget` configurations.
pub(crate) fn check<W: Model>(history: &History<W>, budget: usize) -> Verdict {
    match search::search(history, budget) {
        search::Found::Order => Verdict::Linearizable,
        search::Found::None => Verdict::Violation(text::of_violation(&shrink::smallest(history, budget))),
        search::Found::TooMuch => Verdict::Undecided(text::of_undecided(history)),
    }
}
