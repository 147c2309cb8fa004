//! The difference between wanted values, as of a backup or an export, and those of a running cluster.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use wardlock_client::{Client, WatchError};
use wardlock_protocol::{ConfigView, Content, Name, ScanDetail, Version};

use crate::{
    cli::{connect::TIMEOUT, view},
    common::output::{Table, count, printable, size},
};

/// The number of reads in flight.
const READS: usize = 32;
/// After this time, the diff of a long value is finished in a form that is correct but not the shortest.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// A value that a path should have.
pub(in crate::cli) struct Wanted {
    pub(in crate::cli) content: Content,
    /// Whether its type is only a guess, so that a path which has a value keeps its own.
    pub(in crate::cli) is_type_guessed: bool,
}

/// How to compare.
pub(in crate::cli) struct Comparison<'a> {
    /// What the texts call the place of the wanted values, such as "backup".
    pub(in crate::cli) source: &'static str,
    /// All wanted paths have this prefix.
    pub(in crate::cli) prefix: &'a str,
    /// Whether the other paths with the prefix are deleted.
    pub(in crate::cli) prune: bool,
    pub(in crate::cli) with_diffs: bool,
}

/// The changes that give a prefix the wanted values.
#[derive(Default)]
pub(in crate::cli) struct Difference {
    source: &'static str,
    /// In the order of their paths.
    pub(in crate::cli) changes: Vec<Change>,
    /// The number of paths that have the wanted value.
    pub(in crate::cli) unchanged: u64,
    /// The number of other paths that stay.
    pub(in crate::cli) kept: u64,
}

/// The change of one path.
pub(in crate::cli) struct Change {
    pub(in crate::cli) path: Name,
    /// The wanted value; `None` deletes the path.
    pub(in crate::cli) new: Option<Content>,
    /// The cluster's value, without its bytes.
    old: Option<ConfigView>,
    /// The changed lines, if they were asked for.
    diff: Option<String>,
}

impl Difference {
    /// Compares the wanted values with the cluster's.
    pub(in crate::cli) async fn find(
        client: &Client,
        wanted: BTreeMap<Name, Wanted>,
        how: &Comparison<'_>,
    ) -> Result<Difference, WatchError> {
        let detail = if wanted.is_empty() { ScanDetail::Versions } else { ScanDetail::Values };
        let stored = client.raw().snapshot(how.prefix, detail, TIMEOUT).await?.values;
        let mut stored: BTreeMap<Name, ConfigView> = stored.into_iter().map(|view| (view.path.clone(), view)).collect();
        // A snapshot hides the paths that the caller may not read, whereas a read of one fails before anything is written.
        if client.raw().shard_map().roster.has_policy {
            let absent = stream::iter(wanted.keys().filter(|path| !stored.contains_key(*path)));
            let read = async |path: &Name| client.config(path.as_str()).timeout(TIMEOUT).get().await.map(drop);
            absent.map(read).buffered(READS).try_collect::<()>().await?;
        }
        let mut difference = Difference { source: how.source, ..Difference::default() };
        for (path, Wanted { mut content, is_type_guessed }) in wanted {
            let old = stored.remove(&path);
            if let Some(old) = old.as_ref().filter(|_| is_type_guessed) {
                content.content_type.clone_from(&old.content_type);
            }
            match Change::between(path, old, Some(content), how) {
                Some(change) => difference.changes.push(change),
                None => difference.unchanged += 1,
            }
        }
        if how.prune {
            let deletions = stored.into_iter().filter_map(|(path, old)| Change::between(path, Some(old), None, how));
            difference.changes.extend(deletions);
            difference.changes.sort_by(|a, b| a.path.cmp(&b.path));
        } else {
            difference.kept = stored.len() as u64;
        }
        Ok(difference)
    }

    /// A table of the changes, their diffs, and the totals.
    pub(in crate::cli) fn text(&self) -> String {
        let wanted = if self.source == "backup" { "IN THE BACKUP" } else { "NEW" };
        let mut table = Table::new(["ACTION", "PATH", "IN THE CLUSTER", wanted]);
        for change @ Change { path, new, old, .. } in &self.changes {
            let old = old.as_ref().map(|old| format!("{}, changed {}", size(old.size.into()), view::time(old.updated)));
            let new = new.as_ref().map(|new| size(new.value.len() as u64));
            let [old, new] = [old, new].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            table.row([change.action().to_owned(), path.to_string(), old, new]);
        }
        let mut text = if self.changes.is_empty() { String::new() } else { table.lines() };
        let diffs = self.changes.iter().filter_map(|change| change.diff.as_deref());
        text.extend(diffs.flat_map(str::lines).map(|line| printable(line) + "\n"));
        let [create, update, delete] = ["create", "update", "delete"]
            .map(|action| self.changes.iter().filter(|change| change.action() == action).count());
        text += &format!("{create} to create, {update} to update, {delete} to delete, {} unchanged\n", self.unchanged);
        if self.kept > 0 {
            text += &format!("Not in the {}, and kept without --prune: {}\n", self.source, count(self.kept, "path"));
        }
        text
    }
}

impl Change {
    /// `None` if both values are the same.
    fn between(path: Name, mut old: Option<ConfigView>, new: Option<Content>, how: &Comparison<'_>) -> Option<Change> {
        let content =
            |old: &mut ConfigView| Some(Content { content_type: old.content_type.clone(), value: old.value.take()? });
        let current = old.as_mut().and_then(content);
        (new.is_none() || current != new).then(|| {
            let diff = how.with_diffs.then(|| diff(&path, current.as_ref(), new.as_ref(), how.source));
            Change { path, new, old, diff }
        })
    }

    /// The version that the path has in the cluster; 0 without a value.
    pub(in crate::cli) fn version(&self) -> Version {
        self.old.as_ref().map_or(Version(0), |old| old.version)
    }

    fn action(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "create",
            (Some(_), Some(_)) => "update",
            (Some(_), None) => "delete",
        }
    }

    pub(in crate::cli) fn document(&self) -> Value {
        json!({"path": self.path.as_str(), "action": self.action(), "replacesVersion": self.version().0, "diff": self.diff})
    }
}

fn diff(path: &Name, old: Option<&Content>, new: Option<&Content>, source: &str) -> String {
    let side = |content: Option<&Content>, place: &str| {
        let content_type = content.map_or("no value", |content| &content.content_type);
        printable(&format!("{path} in the {place} ({content_type})"))
    };
    let header = format!("--- {}\n+++ {}\n", side(old, "cluster"), side(new, source));
    let [old, new] = [old, new].map(|content| std::str::from_utf8(content.map_or(&[], |content| &content.value)));
    let (Ok(old), Ok(new)) = (old, new) else { return header + "binary values differ\n" };
    header + &similar::TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new).unified_diff().to_string()
}
