//! Raises the version of an upgraded cluster when work needs it.
//!
//! An upgrade cannot be rolled back afterwards, so the version stays low until an operator finalizes the upgrade, or a node
//! has work for a higher one. That node says so in its [reports](super::budget), and the placement leader raises the
//! version if every node reads it.

use std::{sync::Mutex, time::Duration};

use tokio::time::Instant;
use wardlock_placement::{Change, Level, PLACEMENT};

use super::{
    context::{Context, leads},
    detour,
};
use crate::disk::locked;

/// How long requests wait for the version. After that they get an answer, though the version may still rise.
const MAX_WAIT: Duration = Duration::from_millis(1_500);

/// The cluster versions that nodes have work for.
#[derive(Default)]
pub(super) struct WantedLevels {
    /// The highest that a request to this node has needed, and since when.
    asked: Mutex<Option<(Level, Instant)>>,
    /// The highest in the reports since the last attempt to raise the version.
    reported: Mutex<Option<Level>>,
}

impl WantedLevels {
    pub(super) fn asked(&self) -> Option<Level> {
        locked(&self.asked).map(|(level, _)| level)
    }

    pub(super) fn note(&self, wanted: Option<Level>) {
        let mut reported = locked(&self.reported);
        *reported = wanted.max(*reported);
    }
}

/// Asks for a cluster version on behalf of a request. Returns whether it is about to come.
pub(super) fn ask_for(cx: &Context, level: Level) -> bool {
    if !all_nodes_read(cx, level) {
        return false;
    }
    let mut asked = locked(&cx.wanted_levels.asked);
    match *asked {
        Some((known, since)) if known >= level => since.elapsed() < MAX_WAIT,
        _ => {
            *asked = Some((level, Instant::now()));
            cx.budgets.report_now.notify_one();
            true
        }
    }
}

/// Does nothing unless this node leads the placement group.
pub(super) async fn raise_if_wanted(cx: &Context) {
    let Some(level) = locked(&cx.wanted_levels.reported).take() else { return };
    if (Level::UPGRADED..level).contains(&cx.level())
        && all_nodes_read(cx, level)
        && let Some(placement) = cx.group(PLACEMENT).filter(leads)
        && placement.raft.propose_change(&Change::Raise { level }).await == Some(Ok(()))
    {
        tracing::info!("the cluster version is {level}");
    }
}

/// A node that is not in contact may come back with an earlier release.
fn all_nodes_read(cx: &Context, level: Level) -> bool {
    cx.map().nodes.keys().all(|node| detour::level(cx, *node) >= Some(level))
}
