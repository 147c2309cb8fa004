//! The input and the result of the checks.

use std::collections::BTreeSet;

use wardlock_client::internal::WaitReport;
use wardlock_placement::{NodeId, Progress};
use wardlock_protocol::{Object, WallMs};
use wardlock_wire::{Delays, Finding, SessionNearExpiry};

use crate::cli::cluster::survey::Survey;

/// How many items of a list are named.
pub(super) const NAMED: usize = 5;

/// Everything that the calls returned.
pub(super) struct Observations {
    pub(super) survey: Survey,
    /// The changes of membership. `None` if the placement group has no leader.
    pub(super) progress: Option<Progress>,
    /// The sessions that came closest to their end.
    pub(super) near_expiry: Result<Vec<SessionNearExpiry>, String>,
    /// The locks with many waiters.
    pub(super) crowded: Result<Vec<Object>, String>,
    pub(super) awaited: Result<Awaited, String>,
    /// The round trips and fsync times that each node sees.
    pub(super) delays: Vec<(NodeId, Delays)>,
    /// The nodes with the setting `avoid_leadership`.
    pub(super) reluctant: BTreeSet<NodeId>,
    pub(super) now: WallMs,
}

/// The locks with waiters.
#[derive(Default)]
pub(super) struct Awaited {
    /// Each has the front of its queue.
    pub(super) locks: Vec<Object>,
    /// There are more than were read.
    pub(super) has_more: bool,
    /// The search for deadlocks, which reads all waiters by itself.
    pub(super) search: WaitReport,
}

/// The result of all checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Diagnosis {
    /// The worst first.
    pub(super) findings: Vec<Finding>,
    /// Findings that need no action now.
    pub(super) notes: Vec<Finding>,
    /// Checks without a finding.
    pub(super) fine: Vec<String>,
    /// Checks that were not possible.
    pub(super) unseen: Vec<String>,
}

impl Diagnosis {
    pub(super) fn wrong(&mut self, code: &'static str, what: String, why: &str, act: String) {
        self.findings.push(Finding::new(code, what, why, act));
    }

    /// Whether the code of any finding so far matches.
    pub(super) fn has(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.findings.iter().any(|finding| matches(&finding.code))
    }

    /// Records a check without a finding, if there are still only this many findings.
    pub(super) fn fine_since(&mut self, findings: usize, what: String) {
        if self.findings.len() == findings {
            self.fine.push(what);
        }
    }
}

/// `1, 2, 3 and 4 more`.
pub(super) fn list<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    let all: Vec<String> = all.into_iter().map(|one| one.to_string()).collect();
    match all.len().saturating_sub(NAMED) {
        0 => all.join(", "),
        more => format!("{} and {more} more", all[..NAMED].join(", ")),
    }
}

/// `node 1`, or `nodes 1, 2`.
pub(super) fn nodes_named(nodes: &BTreeSet<NodeId>) -> String {
    format!("node{} {}", if nodes.len() == 1 { "" } else { "s" }, list(nodes))
}
