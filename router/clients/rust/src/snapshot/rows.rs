//! The paths of a state, or of the changes that lead to one.

use std::{cmp::Reverse, ops::Deref};

use wardlock_placement::GroupId;
use wardlock_protocol::{ConfigView, EventKind, PathList, Revision};

use crate::WatchEvent;

/// The latest version of a path, which may be a deletion.
pub(super) struct Row {
    pub(super) shard: GroupId,
    pub(super) view: ConfigView,
}

/// One row for each path, in their order. The pages of the shards are sorted already, so merging them is much cheaper
/// than filling a map.
#[derive(Default)]
pub(super) struct Rows(Vec<Row>);

impl Rows {
    /// Keeps the latest of each path's rows.
    pub(super) fn sorted(mut rows: Vec<Row>) -> Rows {
        rows.sort_by(|a, b| a.view.path.cmp(&b.view.path).then(b.view.revision.cmp(&a.view.revision)));
        rows.dedup_by(|later, kept| later.view.path == kept.view.path);
        Rows(rows)
    }

    /// Adds the changes of these events, unless their paths have the same or later versions.
    pub(super) fn apply<'a>(&mut self, events: impl Iterator<Item = &'a WatchEvent>) {
        let before = self.0.len();
        self.0.extend(events.filter_map(row));
        if self.0.len() > before {
            *self = Rows::sorted(std::mem::take(&mut self.0));
        }
    }

    pub(super) fn retain(&mut self, keeps: impl FnMut(&Row) -> bool) {
        self.0.retain(keeps);
    }

    /// The caller must not change the paths.
    pub(super) fn views_mut(&mut self) -> impl Iterator<Item = &mut ConfigView> {
        self.0.iter_mut().map(|row| &mut row.view)
    }

    /// Merges these rows with pages of bare paths, each of which has its revision. The later of the two decides whether
    /// a path has a value.
    pub(super) fn into_paths(self, pages: &[(Revision, PathList)]) -> PathList {
        let mut all = Vec::with_capacity(self.len() + pages.iter().map(|(_, paths)| paths.len()).sum::<usize>());
        for (revision, paths) in pages {
            all.extend(paths.iter_from(0).map(|path| (path, Reverse(*revision), false)));
        }
        all.extend(self.iter().map(|Row { view, .. }| (view.path.as_str(), Reverse(view.revision), view.deleted)));
        all.sort();
        all.dedup_by_key(|(path, ..)| *path);
        all.into_iter().filter(|(.., is_deleted)| !is_deleted).map(|(path, ..)| path).collect()
    }

    pub(super) fn into_views(self) -> impl Iterator<Item = ConfigView> {
        self.0.into_iter().map(|row| row.view)
    }
}

impl Deref for Rows {
    type Target = [Row];

    fn deref(&self) -> &[Row] {
        &self.0
    }
}

fn row(WatchEvent { shard, event }: &WatchEvent) -> Option<Row> {
    let EventKind::Configured { version, deleted, content_type, size, value } = &event.what else { return None };
    let view = ConfigView {
        path: event.key.name.clone(),
        version: *version,
        revision: event.revision,
        updated: event.at,
        deleted: *deleted,
        content_type: content_type.clone(),
        size: *size,
        value: value.clone(),
    };
    Some(Row { shard: *shard, view })
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::{Name, Version, WallMs};

    use super::*;

    #[test]
    fn a_path_is_listed_unless_its_deletion_is_later_than_its_page() {
        let row = |(path, revision, deleted)| {
            let (path, revision, content_type) = (Name::bound(path), Revision(revision), String::new());
            let (version, updated) = (Version(1), WallMs(0));
            let view = ConfigView { path, version, revision, updated, deleted, content_type, size: 0, value: None };
            Row { shard: GroupId(1), view }
        };
        let rows = [("a", 4, true), ("b", 6, false), ("c", 6, true), ("d", 6, false), ("f", 6, true)].map(row);
        let pages = [["a", "d"], ["c", "e"]].map(|paths| (Revision(5), PathList::from_iter(paths)));
        assert_eq!(Rows::sorted(rows.into()).into_paths(&pages), PathList::from_iter(["a", "b", "d", "e"]));
    }
}
