//! The result of a chaos run: as JSON, and as a table.

use std::{collections::BTreeMap, fmt::Write};

use serde::Serialize;

use super::{checker::Checked, history::Counts, inject::InjectedFault, replicas::Compared};
use crate::{
    cluster::{FaultKind, net::Carried},
    report::stats::{Spread, or_dash},
    verify::checks::watches,
};

/// The version of the JSON format.
pub(super) const SCHEMA: u32 = 2;

/// The figures of a run.
#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    pub(super) schema: u32,
    pub(super) seed: u64,
    pub(super) nodes: u32,
    pub(super) shards: u32,
    pub(super) seconds: f64,
    /// The time without faults, and the answers per second during it.
    pub(super) calm_s: f64,
    pub(super) calm_ops_per_s: f64,
    pub(super) operations: Counts,
    /// The histories of locks and elections.
    pub(super) checked: Checked,
    pub(super) checked_paths: Checked,
    pub(super) watched: watches::WatchTotals,
    /// The violations that the online check found.
    pub(super) safety_violations: u64,
    pub(super) safety_examples: Vec<String>,
    pub(super) compared: Compared,
    pub(super) network: Carried,
    pub(super) faults: Vec<InjectedFault>,
    pub(super) sums: Vec<Sum>,
    /// The requested kinds of faults that this machine does not allow, and why.
    pub(super) unavailable: BTreeMap<String, String>,
    /// The reasons why the run has failed.
    pub(super) failures: Vec<String>,
}

/// The totals of one kind of fault.
#[derive(Debug, Serialize)]
pub(super) struct Sum {
    pub(super) kind: String,
    pub(super) faults: usize,
    /// From a fault until every shard took writes again.
    pub(super) outage_s: Spread,
    /// From the end of a fault until the cluster had recovered.
    pub(super) well_after_s: Spread,
}

/// Returns the totals of each kind of fault that struck alone, of faults that struck together, and of all.
pub(super) fn sums(faults: &[InjectedFault]) -> Vec<Sum> {
    let mut by: BTreeMap<(u8, String), Vec<&InjectedFault>> = BTreeMap::new();
    for fault in faults {
        let name = match fault.faults.as_slice() {
            [(kind, _)] => (0, kind.name().to_owned()),
            _ => (1, "two at once".to_owned()),
        };
        by.entry(name).or_default().push(fault);
        by.entry((2, "all".to_owned())).or_default().push(fault);
    }
    let sum = |((_, kind), of): ((u8, String), Vec<&InjectedFault>)| Sum {
        kind,
        faults: of.len(),
        outage_s: Spread::of(of.iter().map(|fault| fault.outage_s).collect()),
        well_after_s: Spread::of(of.iter().map(|fault| fault.well_after_s).collect()),
    };
    by.into_iter().map(sum).collect()
}

/// Counts the faults of each kind.
pub(super) fn by_kind(faults: &[InjectedFault]) -> BTreeMap<FaultKind, u32> {
    let mut by = BTreeMap::new();
    faults.iter().flat_map(|fault| &fault.faults).for_each(|(kind, _)| *by.entry(*kind).or_default() += 1);
    by
}

pub(super) fn text(outcome: &Outcome) -> String {
    let Outcome { operations, checked, checked_paths, watched, .. } = outcome;
    let mut text = format!(
        "\n{:<12} {:>6}   {:>10} {:>7} {:>7}   {:>12} {:>7}\n",
        "FAULT", "TIMES", "OUTAGE P50", "P99", "MAX S", "RECOVERY P50", "MAX S"
    );
    let seconds = |seconds| or_dash(seconds, 2);
    for sum in &outcome.sums {
        let Sum { kind, faults, outage_s, well_after_s } = sum;
        let _ = writeln!(
            text,
            "{kind:<12} {faults:>6}   {:>10} {:>7} {:>7}   {:>12} {:>7}",
            seconds(outage_s.median),
            seconds(outage_s.p99),
            seconds(outage_s.max),
            seconds(well_after_s.median),
            seconds(well_after_s.max),
        );
    }
    text += "\nOUTAGE: from a fault until every shard took writes again. RECOVERY: from the end of the fault until all \
     nodes had also caught up.\n\n";
    for (kind, why) in &outcome.unavailable {
        let _ = writeln!(text, "not available on this machine: {kind}: {why}");
    }
    let _ = writeln!(
        text,
        "{} operations answered ({} reads, {} grants, {} refused, {} renewed, {} released, {} too late), {} failed, \
         {} of unknown outcome, {} retried after a lost answer",
        operations.answered,
        operations.reads,
        operations.grants,
        operations.refused,
        operations.renewed,
        operations.released,
        operations.lost,
        operations.failed,
        operations.unknown,
        operations.repeated,
    );
    let _ = writeln!(
        text,
        "{} sessions: {} expired, {} clients died, {} were silent past their TTL; {:.0} operations/s in {:.0} s \
         without faults",
        operations.sessions,
        operations.expired,
        operations.died,
        operations.paused,
        outcome.calm_ops_per_s,
        outcome.calm_s,
    );
    let Carried { carried, dropped, delayed } = outcome.network;
    let _ = writeln!(text, "{carried} datagrams carried, {dropped} dropped, {delayed} delayed");
    let _ = writeln!(
        text,
        "among them {} elections won, {} sets of locks, {} reads of paths, {} changes, {} version mismatches, {} \
         transactions over several",
        operations.elected,
        operations.sets,
        operations.path_reads,
        operations.changed,
        operations.mismatched,
        operations.transactions,
    );
    let _ = writeln!(
        text,
        "over sockets {} calls answered and {} cut off, {} waits cancelled; {} gateways killed",
        operations.over_sockets, operations.cut_off, operations.cancelled, operations.gateways_killed,
    );
    for (of, checked) in [("locks and elections", checked), ("paths", checked_paths)] {
        let _ = writeln!(
            text,
            "{} histories of {} operations of {of} checked, the slowest in {:.0} ms: {} not linearizable, {} undecided",
            checked.histories, checked.operations, checked.slowest_ms, checked.violations, checked.undecided,
        );
    }
    let _ = writeln!(
        text,
        "{} watches delivered {} events and resumed {} times: {} complete histories, {} with one of {} gaps, {} \
         violations; {} guarantees broken",
        watched.watches,
        watched.events,
        watched.resumed,
        watched.whole,
        watched.with_gaps,
        watched.gaps,
        watched.broken,
        outcome.safety_violations,
    );
    let Compared { equal, differences } = &outcome.compared;
    let _ = writeln!(text, "{equal} comparisons found a shard's replicas equal; {} shards differ", differences.len());
    let examples = [&checked.examples, &checked_paths.examples, &watched.examples, &outcome.safety_examples];
    for example in examples.into_iter().flatten() {
        let _ = writeln!(text, "\n{example}");
    }
    if outcome.failures.is_empty() {
        let _ = writeln!(
            text,
            "all histories are linearizable, no watch missed an event, and no guarantee was broken; seed {}",
            outcome.seed
        );
    } else {
        let _ = writeln!(text, "seed {}", outcome.seed);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn injected(faults: &[(FaultKind, u32)], outage_s: f64) -> InjectedFault {
        let faults = faults.to_vec();
        InjectedFault { faults, at_s: 1.0, length_s: 1.0, well_after_s: 2.0, outage_s, shards_out: 1 }
    }

    #[test]
    fn a_kind_is_summed_by_the_faults_that_struck_alone() {
        let faults = [
            injected(&[(FaultKind::Kill, 1)], 0.5),
            injected(&[(FaultKind::Kill, 2)], 1.5),
            injected(&[(FaultKind::Kill, 1), (FaultKind::Cut, 2)], 9.0),
        ];
        let sums = sums(&faults);
        let named: Vec<(&str, usize, Option<f64>)> =
            sums.iter().map(|sum| (sum.kind.as_str(), sum.faults, sum.outage_s.max)).collect();
        assert_eq!(named, [("kill", 2, Some(1.5)), ("two at once", 1, Some(9.0)), ("all", 3, Some(9.0))]);
        assert_eq!(by_kind(&faults), [(FaultKind::Kill, 3), (FaultKind::Cut, 1)].into());
    }
}
