//! The order of the faults, which a seed decides.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use crate::{bench::workload::FastRng, cluster::FaultKind};

/// Whether a fault strikes all nodes, which leaves none for a second fault.
fn strikes_all(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::KillAll | FaultKind::PowerCut)
}

/// Draws the length of a fault.
fn length(kind: FaultKind, rng: &mut FastRng) -> Duration {
    let (least, most) = match kind {
        FaultKind::Restart | FaultKind::Upgrade => return Duration::ZERO,
        FaultKind::KillAll | FaultKind::PowerCut => (0.0, 1.0),
        // Both shorter and longer than the election timeout and the sessions' TTL.
        FaultKind::Pause => (0.3, 5.0),
        FaultKind::Cut | FaultKind::OneWay => (0.5, 5.0),
        // Both shorter and longer than the check of an address, and than the lifetime of the certificate.
        FaultKind::WrongAddress | FaultKind::Expire => (1.0, 8.0),
        _ => (1.0, 4.0),
    };
    Duration::from_secs_f64(least + (most - least) * rng.unit())
}

/// A planned fault.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Planned {
    pub(super) kind: FaultKind,
    pub(super) length: Duration,
    /// Whether it strikes the node that leads the most shards.
    pub(super) busiest: bool,
}

/// The schedule. Each kind comes once before any comes again, and sometimes two come together.
pub(super) struct Schedule {
    kinds: Vec<FaultKind>,
    bag: Vec<FaultKind>,
    pub(super) rng: FastRng,
    overlap: f64,
}

impl Schedule {
    /// For these kinds of faults. `overlap` is the percentage that comes together with another.
    pub(super) fn new(kinds: &[FaultKind], seed: u64, overlap: f64) -> Schedule {
        Schedule { kinds: kinds.to_vec(), bag: Vec::new(), rng: FastRng::new(seed), overlap }
    }

    fn draw(&mut self) -> Option<FaultKind> {
        if self.bag.is_empty() {
            self.bag.clone_from(&self.kinds);
        }
        let at = self.rng.below(self.bag.len() as u64) as usize;
        (at < self.bag.len()).then(|| self.bag.swap_remove(at))
    }

    /// Returns the next fault, or the next two, which strike different nodes.
    pub(super) fn next(&mut self) -> Vec<Planned> {
        let mut next: Vec<Planned> = Vec::new();
        while let Some(kind) = self.draw() {
            let length = length(kind, &mut self.rng);
            let busiest = next.is_empty() && self.rng.percent(60.0);
            let first = next.is_empty();
            let is_second = |is: fn(FaultKind) -> bool| is(kind) && next.iter().any(|other| is(other.kind));
            let is_swap = |kind| kind == FaultKind::Upgrade;
            // A mistake may wait for a healthy cluster, which the first of two such faults prevents.
            let is_by_operator = |kind: FaultKind| kind.changes_members() || kind.is_mistake();
            if !first && strikes_all(kind) || is_second(is_by_operator) || is_second(is_swap) {
                // This kind stays in the bag for the next turn.
                self.bag.push(kind);
                break;
            }
            next.push(Planned { kind, length, busiest });
            // A change of the members is of most interest beside another fault.
            let overlap = if kind.changes_members() { 3.0 * self.overlap } else { self.overlap };
            if !first || strikes_all(kind) || !self.rng.percent(overlap) {
                break;
            }
        }
        next
    }
}

/// Returns the kinds of faults that came less than `least` times.
pub(super) fn missing(asked: &[FaultKind], done: &BTreeMap<FaultKind, u32>, least: u32) -> Vec<String> {
    let count = |kind: &FaultKind| done.get(kind).copied().unwrap_or(0);
    let too_few = asked.iter().filter(|kind| count(kind) < least);
    too_few.map(|kind| format!("{} of {least} {} faults", count(kind), kind.name())).collect()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn a_seed_decides_the_order_and_all_kinds_come_equally_often() {
        let run = |seed| {
            let mut schedule = Schedule::new(FaultKind::value_variants(), seed, 30.0);
            (0..60).map(|_| schedule.next()).collect::<Vec<_>>()
        };
        assert_eq!(run(7), run(7));
        assert_ne!(run(7), run(8));
        let all = run(7);
        let count = |kind| all.iter().flatten().filter(|planned| planned.kind == kind).count();
        let counts: Vec<usize> = FaultKind::value_variants().iter().map(|kind| count(*kind)).collect();
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
        assert!(all.iter().any(|next| next.len() == 2));
        let with_all = all.iter().filter(|next| next.iter().any(|planned| strikes_all(planned.kind)));
        assert!(with_all.into_iter().all(|next| next.len() == 1), "no node is left for another fault");
    }

    #[test]
    fn rare_kinds_are_named() {
        let done = [(FaultKind::Kill, 2), (FaultKind::Cut, 1)].into();
        assert!(missing(&[FaultKind::Kill, FaultKind::Cut], &done, 1).is_empty());
        let missing = missing(&[FaultKind::Kill, FaultKind::Pause, FaultKind::Cut], &done, 2);
        assert_eq!(missing, ["0 of 2 pause faults", "1 of 2 cut faults"]);
    }
}
