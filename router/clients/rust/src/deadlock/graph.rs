//! The graph of the waits that cannot go on.
//!
//! Its vertices are the waits, followed by their sessions. A wait points to the waiter before it, or to the sessions that
//! hold its lock, and a session points to its waits. So the graph grows only linearly, even if one session holds and
//! awaits thousands of locks.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    slice,
};

use wardlock_protocol::{Blockers, DeadlockCycle, DeadlockStep, SessionId, Token, Wait, limits};

use super::{WaitId, WaitSnapshot};

/// Decides when a session counts as stuck.
#[derive(Clone, Copy)]
pub(super) enum Certainty {
    /// It is serial, and all its waits are stuck.
    Certain,
    /// Any of its waits is stuck.
    Possible,
}

pub(super) struct Graph<'a> {
    pub(super) waits: Vec<(&'a WaitId, &'a Wait)>,
    /// For each vertex, the stuck vertices that block it; empty if it is not stuck itself.
    next: Vec<Vec<usize>>,
}

/// A vertex is stuck if at least `needed` of its blockers are.
struct Vertex {
    blockers: Vec<usize>,
    needed: usize,
}

impl<'a> Graph<'a> {
    pub(super) fn new(seen: &'a WaitSnapshot, certainty: Certainty) -> Graph<'a> {
        let waits: Vec<(&WaitId, &Wait)> = seen.0.iter().collect();
        let index = |id: WaitId| waits.binary_search_by_key(&&id, |(known, _)| known).ok();
        let mut of_session: BTreeMap<SessionId, Vec<usize>> = BTreeMap::new();
        for (at, (_, wait)) in waits.iter().enumerate() {
            of_session.entry(wait.session).or_default().push(at);
        }
        let sessions: BTreeMap<SessionId, usize> = of_session.keys().copied().zip(waits.len()..).collect();
        let waiting = |grants: &[(SessionId, Token)]| -> Vec<usize> {
            grants.iter().filter_map(|(session, _)| sessions.get(session).copied()).collect()
        };
        let wait_vertices = waits.iter().map(|(id, wait)| match &wait.blockers {
            Blockers::Nobody => Vertex { blockers: Vec::new(), needed: 1 },
            Blockers::Waiter(arrival) => Vertex { blockers: Vec::from_iter(index((id.0, *arrival))), needed: 1 },
            Blockers::All(grants) => Vertex { blockers: waiting(grants), needed: 1 },
            Blockers::Any(grants) => Vertex { blockers: waiting(grants), needed: grants.len().max(1) },
        });
        let session_vertices = of_session.into_values().map(|own| {
            let is_serial = waits[own[0]].1.serial;
            match certainty {
                Certainty::Certain if is_serial => Vertex { needed: own.len(), blockers: own },
                Certainty::Certain => Vertex { blockers: Vec::new(), needed: 1 },
                Certainty::Possible => Vertex { blockers: own, needed: 1 },
            }
        });
        let next = keep_stuck(wait_vertices.chain(session_vertices).collect());
        Graph { waits, next }
    }

    /// Orders victims: the lowest priority first, then the youngest.
    pub(super) fn rank(&self, at: usize) -> impl Ord + use<> {
        let (id, wait) = self.waits[at];
        (Reverse(wait.priority), wait.since, *id)
    }

    /// Returns the sets of two or more waits in which each is reachable from every other.
    ///
    /// This is Tarjan's algorithm without recursion, because cycles can be long.
    pub(super) fn strongly_connected(&self) -> Vec<Vec<usize>> {
        const NEW: usize = usize::MAX;
        let (mut order, mut low) = (vec![NEW; self.next.len()], vec![0; self.next.len()]);
        let (mut stack, mut on_stack, mut count) = (Vec::new(), vec![false; self.next.len()], 0);
        let mut knots = Vec::new();
        for root in 0..self.next.len() {
            if order[root] != NEW {
                continue;
            }
            let mut path = vec![(root, 0)];
            while let Some((at, edge)) = path.pop() {
                if edge == 0 {
                    (order[at], low[at]) = (count, count);
                    count += 1;
                    stack.push(at);
                    on_stack[at] = true;
                }
                if let Some(to) = self.next[at].get(edge).copied() {
                    path.push((at, edge + 1));
                    if order[to] == NEW {
                        path.push((to, 0));
                    } else if on_stack[to] {
                        low[at] = low[at].min(order[to]);
                    }
                    continue;
                }
                if let Some((before, _)) = path.last() {
                    low[*before] = low[*before].min(low[at]);
                }
                if low[at] == order[at] {
                    let mut knot = Vec::new();
                    while let Some(top) = stack.pop() {
                        on_stack[top] = false;
                        knot.push(top);
                        if top == at {
                            break;
                        }
                    }
                    knot.retain(|vertex| *vertex < self.waits.len());
                    if knot.len() > 1 {
                        knots.push(knot);
                    }
                }
            }
        }
        knots
    }

    /// Returns the waits of a shortest cycle through a wait, starting with that one.
    pub(super) fn shortest_cycle(&self, from: usize, knot: &[usize]) -> Vec<usize> {
        let knot: BTreeSet<usize> = knot.iter().copied().collect();
        let (mut came, mut visited_sessions) = (BTreeMap::new(), BTreeSet::new());
        let mut queue = VecDeque::from([from]);
        while !came.contains_key(&from)
            && let Some(at) = queue.pop_front()
        {
            for blocker in &self.next[at] {
                let waits: &[usize] = if *blocker < self.waits.len() {
                    slice::from_ref(blocker)
                } else if visited_sessions.insert(*blocker) {
                    &self.next[*blocker]
                } else {
                    &[]
                };
                for to in waits.iter().filter(|to| knot.contains(to)) {
                    came.entry(*to).or_insert_with(|| {
                        queue.push_back(*to);
                        at
                    });
                }
            }
        }
        let (mut cycle, mut at) = (Vec::new(), from);
        while let Some(before) = came.remove(&at) {
            cycle.push(before);
            at = before;
        }
        cycle.reverse();
        cycle
    }

    /// Leaves out the waits that are in a cycle only because another one is queued behind them. It would not help to
    /// stop their clients.
    pub(super) fn without_bystanders(&self, cycle: Vec<usize>) -> Vec<usize> {
        let previous = cycle.last().into_iter().chain(&cycle);
        let holds =
            |(_, previous): &(&usize, &usize)| !matches!(self.waits[**previous].1.blockers, Blockers::Waiter(_));
        let holders: Vec<usize> = cycle.iter().zip(previous).filter(holds).map(|(at, _)| *at).collect();
        if holders.len() > 1 { holders } else { cycle }
    }

    pub(super) fn describe(&self, cycle: &[usize]) -> DeadlockCycle {
        let step = |at: &usize| {
            let wait = self.waits[*at].1;
            DeadlockStep { session: wait.session, holder: wait.holder.clone(), key: wait.key.clone() }
        };
        DeadlockCycle { steps: cycle.iter().take(limits::CIRCLE).map(step).collect(), length: cycle.len() as u32 }
    }
}

/// Removes every vertex that can go on, then those that can go on after it, and so on. Returns the remaining edges.
fn keep_stuck(vertices: Vec<Vertex>) -> Vec<Vec<usize>> {
    let mut blocked_by = vec![Vec::new(); vertices.len()];
    for (at, vertex) in vertices.iter().enumerate() {
        vertex.blockers.iter().for_each(|blocker| blocked_by[*blocker].push(at));
    }
    // The number of blockers that can go on before the vertex can; `None` once it can.
    let mut spare = Vec::from_iter(vertices.iter().map(|vertex| vertex.blockers.len().checked_sub(vertex.needed)));
    let mut free = Vec::from_iter((0..vertices.len()).filter(|at| spare[*at].is_none()));
    while let Some(at) = free.pop() {
        for &blocked in &blocked_by[at] {
            if spare[blocked] == Some(0) {
                free.push(blocked);
            }
            spare[blocked] = spare[blocked].and_then(|spare| spare.checked_sub(1));
        }
    }
    let is_stuck = |at: usize| spare[at].is_some();
    let edges = vertices.into_iter().enumerate().map(|(at, Vertex { mut blockers, .. })| {
        blockers.retain(|blocker| is_stuck(at) && is_stuck(*blocker));
        blockers
    });
    edges.collect()
}
