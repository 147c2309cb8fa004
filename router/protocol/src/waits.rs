//! Waits between sessions, from which deadlocks are found.
//!
//! A shard sees only its own locks. The leader of the placement group combines the waits of all shards and finds the
//! cycles. Every wait and every grant has a number in its shard that is never reused, so a wait that appears twice
//! with the same blocker existed all the time in between.
//!
//! A waiter waits for the one before it in the queue, and the first waiter for the holders that are incompatible with
//! it. For a semaphore, the end of any one holder is enough. In a hierarchy a waiter waits for the incompatible grants
//! at the node, above and below it, or, if there are none, for the earlier waiter that blocks it. An upgrade waits for
//! all other holders.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ids::*, terms::Metadata};

/// The metadata entry of a serial session, which releases nothing while it waits for a lock. Only for such sessions is
/// it certain that a cycle of waits never ends by itself. It is in the metadata because every shard that a session
/// uses has them.
pub const SERIAL: &str = "wardlock/serial";

/// Whether a session with this metadata is serial.
pub fn is_serial(metadata: &Metadata) -> bool {
    metadata.get(SERIAL).is_some_and(|says| says == "true")
}

/// A waiter, and the reason for its wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The lock.
    pub key: Key,
    /// The waiter's session.
    pub session: SessionId,
    /// The waiter's client id.
    pub holder: String,
    /// The session is serial: see [`SERIAL`].
    pub serial: bool,
    /// The waiter's number in its shard.
    pub arrival: u64,
    /// The priority.
    pub priority: i32,
    /// The wall time since which it waits.
    pub since: WallMs,
    /// The waiter or the grants that must go first.
    pub blockers: Blockers,
}

/// The waiter or the grants that another waiter waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blockers {
    /// The waiter with this number, which is earlier.
    Waiter(u64),
    /// All of these grants: the first [`limits::BLOCKERS`](crate::limits::BLOCKERS), in a hierarchy
    /// [`limits::BLOCKERS_IN_TREE`](crate::limits::BLOCKERS_IN_TREE).
    All(Vec<(SessionId, Token)>),
    /// Any of these grants. Empty if there are more than [`limits::BLOCKERS`](crate::limits::BLOCKERS), because one of
    /// so many will end.
    Any(Vec<(SessionId, Token)>),
    /// A lock-delay runs, or there are no tokens left.
    Nobody,
}

/// A page of the waiters of all locks in a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitPage {
    /// The waits that fit.
    pub waits: Vec<Wait>,
    /// At most one for each lock of the page, as far as they fit.
    pub obstacles: Vec<Obstacle>,
    /// The numbers of the waits that may have more blockers than they list, or whose queue is longer than a page.
    pub partial: Vec<u64>,
    /// There are more waits.
    pub more: bool,
}

/// A grant that blocks a waiter at another node of its hierarchy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    /// The lock that the waiter wants.
    pub awaited: Name,
    /// The lock of the grant, which is above or below it.
    pub held: Name,
    /// The holder's session.
    pub session: SessionId,
    /// The holder's client id.
    pub holder: String,
    /// The wall time of the grant.
    pub acquired: WallMs,
}

/// Ends the wait of one session, to resolve a deadlock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakDeadlock {
    /// The lock.
    pub key: Key,
    /// The waiter's session.
    pub session: SessionId,
    /// The waiter's number. Another waiter of the same session stays.
    pub arrival: u64,
    /// The cycle, with the victim first.
    pub cycle: DeadlockCycle,
}

/// Sessions that wait for each other: each for the next, the last for the first. A long cycle lists the first
/// [`limits::CIRCLE`](crate::limits::CIRCLE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockCycle {
    /// The waits of the cycle.
    pub steps: Vec<DeadlockStep>,
    /// The number of all waits.
    pub length: u32,
}

/// One wait of a cycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockStep {
    /// The session that waits.
    pub session: SessionId,
    /// The waiter's client id.
    pub holder: String,
    /// The lock.
    pub key: Key,
}

impl fmt::Display for DeadlockCycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.steps.first() else { return f.write_str("its cycle is no longer known") };
        let whole = self.length as usize <= self.steps.len();
        for (at, step) in self.steps.iter().enumerate() {
            let next = match self.steps.get(at + 1) {
                Some(next) => &next.holder,
                None if whole => &first.holder,
                None => break,
            };
            let (comma, verb) = if at == 0 { ("", " waits") } else { (", ", "") };
            write!(f, "{comma}{}{verb} for {next} ({})", step.holder, step.key.name)?;
        }
        if whole { Ok(()) } else { write!(f, " and so on: {} in all", self.length) }
    }
}

impl Wait {
    /// An upper bound for its size in an answer, in bytes.
    pub fn size(&self) -> usize {
        let blockers = match &self.blockers {
            Blockers::All(grants) | Blockers::Any(grants) => grants.len(),
            Blockers::Waiter(_) | Blockers::Nobody => 1,
        };
        64 + self.key.name.as_str().len() + self.holder.len() + 28 * blockers
    }
}

impl Obstacle {
    /// An upper bound for its size in an answer, in bytes.
    pub fn size(&self) -> usize {
        48 + self.awaited.as_str().len() + self.held.as_str().len() + self.holder.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycle(holders: &[&str], length: u32) -> String {
        let step = |holder: &&str| DeadlockStep {
            session: SessionId(1),
            holder: (*holder).to_owned(),
            key: Key::lock(Name::new(&format!("{holder}-wants")).unwrap()),
        };
        DeadlockCycle { steps: holders.iter().map(step).collect(), length }.to_string()
    }

    #[test]
    fn a_cycle_is_shown_as_a_sentence() {
        assert_eq!(cycle(&["ann", "bob"], 2), "ann waits for bob (ann-wants), bob for ann (bob-wants)");
        assert_eq!(
            cycle(&["ann", "bob", "cyd"], 70),
            "ann waits for bob (ann-wants), bob for cyd (bob-wants) and so on: 70 in all"
        );
        assert_eq!(cycle(&[], 0), "its cycle is no longer known");
    }
}
