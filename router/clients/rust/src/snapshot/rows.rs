//! The paths of a state, or of the changes that lead to one.

use std::ops::Deref;

use wardlock_placement::GroupId;
use wardlock_protocol::{ConfigView, EventKind};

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
