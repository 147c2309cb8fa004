//! Decides whether a run has failed.

use super::{checker::CheckResults, history::Counts};
use crate::verify::checks::watches::WatchTotals;

/// The least share of paths, of elections and of the events of each watch in the minimal number of operations.
const PATHS_SHARE: f64 = 0.1;
const ELECTED_SHARE: f64 = 0.005;
const EVENTS_SHARE: f64 = 0.1;
/// The least share of lock sets, and of transactions.
const SEVERAL_SHARE: f64 = 0.002;
/// The least share of calls over sockets.
const SOCKETS_SHARE: f64 = 0.02;

/// Returns why a run fails, by the answers of its clients.
pub(super) fn find_failures(found: &CheckResults, violations: u64, calm_ops_per_s: f64, floor: f64) -> Vec<String> {
    let mut failures = Vec::new();
    for (of, checked) in [("locks", &found.locks), ("paths", &found.paths)] {
        if checked.violations > 0 {
            failures.push(format!("{} histories of {of} are not linearizable", checked.violations));
        }
        if checked.undecided > 0 {
            failures.push(format!("{} histories of {of} have no verdict", checked.undecided));
        }
        if checked.operations == 0 {
            failures.push(format!("no operation of {of} was checked"));
        }
    }
    if violations > 0 {
        failures.push(format!("{violations} guarantees were broken"));
    }
    if calm_ops_per_s < floor {
        failures.push(format!("only {calm_ops_per_s:.0} of {floor:.0} operations/s without a fault"));
    }
    failures
}

/// Returns why a run fails, by the events of its watches.
pub(super) fn find_watch_failures(watched: &WatchTotals) -> Vec<String> {
    let mut failures = Vec::new();
    if watched.broken > 0 {
        failures.push(format!("watches broke their laws {} times", watched.broken));
    }
    if watched.with_gaps >= watched.whole {
        let WatchTotals { with_gaps, whole, .. } = watched;
        failures
            .push(format!("{with_gaps} histories have gaps, and only {whole} are complete: most cannot be checked"));
    }
    if watched.resumed == 0 {
        failures.push("no watch was resumed".to_owned());
    }
    failures
}

/// Returns what was too rare, given the minimal number of operations.
pub(super) fn too_little(counts: &Counts, watched: &WatchTotals, least: f64) -> Vec<String> {
    let paths = counts.path_reads + counts.changed + counts.mismatched;
    let watches = watched.events as f64 / watched.watches.max(1) as f64;
    let parts = [
        ("operations on paths", paths as f64, PATHS_SHARE),
        ("changes of paths", counts.changed as f64, PATHS_SHARE / 10.0),
        ("leaders elected", counts.elected as f64, ELECTED_SHARE),
        ("sets of locks", counts.sets as f64, SEVERAL_SHARE),
        ("transactions", counts.transactions as f64, SEVERAL_SHARE),
        ("calls over sockets", counts.over_sockets as f64, SOCKETS_SHARE),
        ("events of each watch", watches, EVENTS_SHARE),
    ];
    let few = parts.into_iter().filter(|(_, count, share)| *count < least * share);
    few.map(|(what, count, share)| format!("too few {what}: {count:.0} of {:.0}", least * share)).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::checker::Checked, *};

    #[test]
    fn violations_missing_verdicts_and_too_few_operations_fail_a_run() {
        let checked = Checked { histories: 9, operations: 900, ..Checked::default() };
        let right = CheckResults { locks: checked.clone(), paths: checked.clone(), write_error: None };
        assert!(find_failures(&right, 0, 500.0, 100.0).is_empty());
        let locks = |locks| CheckResults { locks, ..right.clone() };
        for wrong in [
            find_failures(&locks(Checked { violations: 1, ..checked.clone() }), 0, 500.0, 100.0),
            find_failures(&locks(Checked { undecided: 1, ..checked.clone() }), 0, 500.0, 100.0),
            find_failures(&locks(Checked { operations: 0, ..checked.clone() }), 0, 500.0, 100.0),
            find_failures(
                &CheckResults { paths: Checked { violations: 1, ..checked.clone() }, ..right.clone() },
                0,
                500.0,
                100.0,
            ),
            find_failures(&right, 1, 500.0, 100.0),
            find_failures(&right, 0, 99.0, 100.0),
        ] {
            assert_eq!(wrong.len(), 1, "{wrong:?}");
        }
    }

    #[test]
    fn watches_with_violations_gaps_or_too_few_events_fail_a_run() {
        let right = WatchTotals { watches: 2, events: 2_000, resumed: 1, whole: 10, ..WatchTotals::default() };
        assert!(find_watch_failures(&right).is_empty());
        for wrong in [
            WatchTotals { broken: 1, ..right.clone() },
            WatchTotals { with_gaps: 10, ..right.clone() },
            WatchTotals { resumed: 0, ..right.clone() },
        ] {
            assert_eq!(find_watch_failures(&wrong).len(), 1, "{wrong:?}");
        }
        let counts = Counts {
            path_reads: 500,
            changed: 500,
            elected: 50,
            sets: 10,
            transactions: 10,
            over_sockets: 100,
            ..Counts::default()
        };
        assert!(too_little(&counts, &right, 5_000.0).is_empty());
        assert_eq!(too_little(&Counts { elected: 0, ..counts }, &right, 5_000.0).len(), 1);
        assert_eq!(too_little(&Counts { over_sockets: 99, ..counts }, &right, 5_000.0).len(), 1);
        assert_eq!(too_little(&Counts { changed: 0, ..counts }, &right, 5_000.0).len(), 1);
        assert_eq!(too_little(&Counts { sets: 9, transactions: 9, ..counts }, &right, 5_000.0).len(), 2);
        assert_eq!(too_little(&counts, &WatchTotals { events: 100, ..right }, 5_000.0).len(), 1);
        assert_eq!(too_little(&Counts::default(), &WatchTotals::default(), 5_000.0).len(), 7);
    }
}
