//! The revisions that the shards are known to have reached.
//!
//! A transaction that one shard had applied before a read began was prepared in all its shards by then. So each page
//! either has its part or reports it as undecided. If no shard has applied a later transaction and none reports one,
//! the pages are whole by themselves.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use wardlock_placement::GroupId;
use wardlock_protocol::Revision;

use crate::WatchToken;

#[derive(Default)]
pub(crate) struct Reached(Mutex<Option<WatchToken>>);

impl Reached {
    /// The revisions in the cluster of `origin`.
    pub(crate) fn positions(&self, origin: &WatchToken) -> BTreeMap<GroupId, Revision> {
        let known = self.0.lock();
        known
            .as_ref()
            .filter(|known| is_same_cluster(known, origin))
            .map(|known| known.positions.clone())
            .unwrap_or_default()
    }

    pub(crate) fn note(&self, seen: &WatchToken) {
        match &mut *self.0.lock() {
            Some(known) if is_same_cluster(known, seen) => known.positions.extend(&seen.positions),
            other => *other = Some(seen.clone()),
        }
    }
}

fn is_same_cluster(one: &WatchToken, other: &WatchToken) -> bool {
    (one.cluster, one.incarnation) == (other.cluster, other.incarnation)
}
