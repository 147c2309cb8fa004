//! Finds deadlocks: sessions that wait for each other in a cycle, over all shards.
//!
//! The input is the waiters that the shards' leaders report ([`Query::Waits`](wardlock_protocol::Query::Waits)). A
//! [`WaitSnapshot`] holds one read of all shards, [`common_waits`] returns the waits that two snapshots share, and
//! [`find`] the cycles in those.
//!
//! # When a cycle is a deadlock
//! 1. *All its waits exist at the same moment.* The shards are read one after another, so one snapshot can combine
//!    waits that never existed together. Waits and grants have numbers that are never reused: those that are in both
//!    snapshots existed all the time between the two reads.
//! 2. *None of its sessions releases anything while it waits.* A session can have many threads: while one waits for
//!    `a`, another may release `b` at any moment. So a session counts as stuck only if it declares that it does one
//!    thing at a time ([`SERIAL`](wardlock_protocol::SERIAL)) and all its waits are stuck.
//! 3. *No other event can help.* A waiter can go on if the one in front can. The first in line can go on if all its
//!    blockers can, or if any of them can where one is enough. Every wait that can go on is removed, then those that
//!    wait for it, until nothing changes. Each remaining wait depends on another remaining one, so these form cycles.
//!
//! Waits also end by timeout, so a deadlock may be over when its victim hears of it. The promise is that no victim is
//! chosen without a deadlock.
//!
//! For an operator, [`find_possible`] leaves out rule 2: there a session counts as stuck if any of its waits is.

mod graph;

use std::collections::{BTreeMap, BTreeSet};

use wardlock_protocol::{Blockers, BreakDeadlock, DeadlockCycle, SessionId, ShardId, Token, Wait};

use self::graph::{Certainty, Graph};

/// The identity of a wait: its shard and its number there.
pub(crate) type WaitId = (ShardId, u64);

/// The waiters of all shards, from one read of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitSnapshot(pub BTreeMap<WaitId, Wait>);

impl WaitSnapshot {
    /// Adds the waiters of one shard.
    pub fn add(&mut self, shard: ShardId, waits: Vec<Wait>) {
        self.0.extend(waits.into_iter().map(|wait| ((shard, wait.arrival), wait)));
    }
}

/// Returns the waits, and the blockers of each, that are in both snapshots. These existed all the time between the
/// reads.
pub fn common_waits(before: &WaitSnapshot, after: WaitSnapshot) -> WaitSnapshot {
    let both = after.0.into_iter().filter_map(|(id, mut wait)| {
        let blockers = blockers_of_both(&before.0.get(&id)?.blockers, wait.blockers);
        wait.blockers = blockers;
        Some((id, wait))
    });
    WaitSnapshot(both.collect())
}

fn blockers_of_both(before: &Blockers, after: Blockers) -> Blockers {
    let common = |before: &[(SessionId, Token)], after: Vec<(SessionId, Token)>| {
        let before: BTreeSet<_> = before.iter().collect();
        after.into_iter().filter(|grant| before.contains(grant)).collect::<Vec<_>>()
    };
    match (before, after) {
        (Blockers::Waiter(before), Blockers::Waiter(after)) if *before == after => Blockers::Waiter(after),
        (Blockers::All(before), Blockers::All(after)) => Blockers::All(common(before, after)),
        // One blocker is enough to end this wait, so a new or missing one may be the one that does.
        (Blockers::Any(before), Blockers::Any(after)) if *before == after => Blockers::Any(after),
        _ => Blockers::Nobody,
    }
}

/// A deadlock and its victim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadlock {
    /// The wait to end: that of the lowest priority in the cycle, and among these the youngest.
    pub victim: WaitId,
    /// A shortest cycle through the victim.
    pub circle: DeadlockCycle,
}

impl Deadlock {
    /// Returns the command that ends the victim's wait.
    pub fn verdict(&self, seen: &WaitSnapshot) -> Option<BreakDeadlock> {
        let wait = seen.0.get(&self.victim)?;
        let (key, session, arrival) = (wait.key.clone(), wait.session, wait.arrival);
        Some(BreakDeadlock { key, session, arrival, cycle: self.circle.clone() })
    }
}

/// Finds the deadlocks, one for each group of connected cycles, in the order of their victims. After the victim's wait
/// has ended, the next search finds the cycles that remain.
pub fn find(seen: &WaitSnapshot) -> Vec<Deadlock> {
    let graph = Graph::new(seen, Certainty::Certain);
    let mut found = Vec::new();
    for knot in graph.strongly_connected() {
        let serial = knot.iter().copied().filter(|wait| graph.waits[*wait].1.serial);
        // A cycle needs a serial session: queues alone have an order.
        let Some(victim) = serial.max_by_key(|wait| graph.rank(*wait)) else { continue };
        let circle = graph.describe(&graph.shortest_cycle(victim, &knot));
        found.push(Deadlock { victim: *graph.waits[victim].0, circle });
    }
    found.sort_by_key(|deadlock| deadlock.victim);
    found
}

/// Finds the cycles that are deadlocks unless a session releases a lock while it waits. There is one for each group of
/// connected cycles, and it starts at an old wait, so that each search describes it in the same way.
pub(crate) fn find_possible(seen: &WaitSnapshot) -> Vec<DeadlockCycle> {
    let graph = Graph::new(seen, Certainty::Possible);
    let cycles = graph.strongly_connected().into_iter().filter_map(|knot| {
        let oldest = knot.iter().copied().min_by_key(|wait| graph.rank(*wait))?;
        Some(graph.describe(&graph.without_bystanders(graph.shortest_cycle(oldest, &knot))))
    });
    cycles.collect()
}

#[cfg(test)]
mod tests;
