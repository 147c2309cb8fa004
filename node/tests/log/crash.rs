//! The log and the snapshots under crashes, damage and failures of their disks: a short run of `wardlock-sim crash`.

use wardlock_sim::crash::{Campaign, failures, flips, points};

#[test]
fn a_crash_before_any_call_loses_nothing_that_was_acknowledged() {
    let campaign =
        Campaign { images: 3_000, seed: 1, torn: 1, steps: 40, only: None, threads: 2, shows_progress: false };
    let report = points(&campaign).unwrap_or_else(|loss| panic!("{loss}"));
    let missing = report.missing(campaign.images);
    assert!(missing.is_empty(), "too few kinds of crashes: {missing:?}\n{report}");
}

#[test]
fn damage_to_any_kind_of_page_is_noticed_or_changes_nothing() {
    let report = flips(1, 3_000).unwrap_or_else(|loss| panic!("{loss}"));
    let missing = report.missing();
    assert!(missing.is_empty() && report.damaged() > 3_000, "too few kinds of damage: {missing:?}\n{report}");
}

#[test]
fn a_failed_disk_acknowledges_nothing_and_keeps_all_that_was_acknowledged() {
    let report = failures(1, 40, 7).unwrap_or_else(|loss| panic!("{loss}"));
    let missing = report.missing();
    assert!(missing.is_empty(), "too few kinds of failures: {missing:?}\n{report}");
}
