//! The configuration on its way into a backup, and back.

use std::ops::Bound;

use wardlock_protocol::*;

use super::{Configs, Entry};
use crate::backup::{Footprint, SavedValue};

impl SavedValue {
    /// The use of a shard's limits.
    pub fn footprint(&self) -> Footprint {
        let current = self.content.as_ref().filter(|_| self.is_current);
        current.map_or_else(Footprint::default, |content| Footprint {
            values: 1,
            value_bytes: content.bytes(&self.path),
            ..Footprint::default()
        })
    }
}

impl Configs {
    /// The first path after this one that has a value or history.
    pub(crate) fn stored_after(&self, after: Option<&Name>) -> Option<&Name> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.paths.range((from, Bound::Unbounded)).next().map(|(path, _)| path)
    }

    /// The stored versions that a path had at a revision, oldest first.
    pub(crate) fn saved_at(&self, path: &Name, revision: Revision) -> Vec<SavedValue> {
        let entries = self.paths.get(path).into_iter().flat_map(|versions| &versions.0);
        let save = |entry: &Entry| SavedValue {
            path: path.clone(),
            version: entry.version,
            updated: entry.updated,
            content: entry.content.clone(),
            is_current: false,
        };
        let mut saved: Vec<_> = entries.take_while(|entry| entry.revision <= revision).map(save).collect();
        if let Some(last) = saved.last_mut() {
            last.is_current = last.content.is_some();
        }
        saved
    }

    /// Replaces all paths by the result of these changes, oldest first. Their versions and revisions start above
    /// `revision`, which rises with each change.
    pub(crate) fn replay(
        &mut self,
        changes: impl Iterator<Item = (Name, WallMs, Option<Content>)>,
        revision: &mut Revision,
    ) {
        let (requests, reserved) = (std::mem::take(&mut self.requests), self.reserved);
        *self = Configs { floor: Version(revision.0), requests, reserved, ..Configs::default() };
        for (path, updated, content) in changes {
            revision.0 += 1;
            self.push(&path, *revision, updated, content, None);
        }
    }

    /// Gives all stored versions new numbers above `revision`, in their old order.
    pub(crate) fn renumber(&mut self, revision: &mut Revision) {
        let paths = self.paths.take_all();
        let mut entries: Vec<(Name, Entry)> =
            paths.flat_map(|(path, versions)| versions.0.into_iter().map(move |entry| (path.clone(), entry))).collect();
        entries.sort_unstable_by_key(|(_, entry)| entry.revision);
        self.replay(entries.into_iter().map(|(path, entry)| (path, entry.updated, entry.content)), revision);
    }
}
