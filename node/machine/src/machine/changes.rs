//! The queries from which a reader assembles a state of the configuration that has only whole transactions.

use std::collections::BTreeSet;

use wardlock_protocol::*;

use crate::{
    machine::Machine,
    viewer::{Viewer, seen},
};

impl Machine {
    /// The first paths after `after`, within a number of entries and of bytes.
    pub(super) fn values(
        &self,
        prefix: &str,
        after: Option<&str>,
        viewer: &dyn Viewer,
        (limit, bytes): (usize, usize),
        detail: ScanDetail,
    ) -> Answer {
        let pattern = Pattern { kind: Kind::Config, name: prefix.to_owned(), prefix: true };
        let settled = self.undecided(&[pattern], viewer).is_empty().then(|| self.manager.events.last_marked());
        let (limit, bytes) = (limit.min(limits::SCAN), bytes.min(limits::ANSWER_BYTES));
        if detail == ScanDetail::Paths {
            let index = |from| self.configs.paths(from).map(|path| (path, ()));
            let (paths, more) =
                first_paths(seen(viewer, Kind::Config, prefix, after, index).map(|(path, ())| path), limit, bytes);
            return Answer::Paths { paths, more, settled };
        }
        let entries = seen(viewer, Kind::Config, prefix, after, |from| self.configs.present(from));
        let views = entries.map(|(path, entry)| entry.view(path, detail == ScanDetail::Values));
        let (values, more) = first_views(views, limit, bytes);
        Answer::Values { values, more, settled }
    }

    pub(super) fn event_page(
        &self,
        after: Revision,
        patterns: &[Pattern],
        viewer: &dyn Viewer,
        limit: usize,
    ) -> Result<EventPage, NoEvents> {
        let value_of = |path: &Name, version, revision| self.configs.value_at(path, version, revision);
        self.manager.events.page(patterns, viewer, after, limit, self.revision(), value_of)
    }

    /// A page of events with their transactions.
    pub(super) fn changes(&self, after: Revision, patterns: &[Pattern], viewer: &dyn Viewer, limit: usize) -> Answer {
        let page = match self.event_page(after, patterns, viewer, limit) {
            Ok(page) => page,
            gap => return Answer::Events(gap),
        };
        let marked = |event: &Event| Some((event.revision, self.manager.events.mark_of(event.revision)?));
        let marks = page.events.iter().filter_map(marked).collect();
        let txns = PageTxns { marks, undecided: self.undecided(patterns, viewer) };
        if txns == PageTxns::default() { Answer::Events(Ok(page)) } else { Answer::Changes(page, txns) }
    }

    /// The prepared transactions that may write a path which fits a pattern.
    fn undecided(&self, patterns: &[Pattern], viewer: &dyn Viewer) -> Vec<TxnMark> {
        let mut writers = BTreeSet::new();
        for pattern in patterns.iter().filter(|pattern| pattern.kind == Kind::Config) {
            let locked = self.txns.marks.range(Name::bound(&pattern.name)..).map(|(path, _)| path);
            let fitting = locked.take_while(|path| pattern.fits(&Key::config(Name::clone(path))));
            for path in fitting.filter(|path| viewer.sees(Kind::Config, path)) {
                writers.extend(self.txns.marked(path, false));
            }
        }
        writers.into_iter().map(|id| TxnMark::of(id.0)).collect()
    }
}

/// The views that fit a page, and whether there are more.
fn first_views(views: impl Iterator<Item = ConfigView>, limit: usize, bytes: usize) -> (Vec<ConfigView>, bool) {
    let (mut page, mut left) = (Vec::new(), bytes);
    for view in views {
        if page.len() >= limit || view.bytes() > left {
            return (page, true);
        }
        left -= view.bytes();
        page.push(view);
    }
    (page, false)
}

/// The same for bare paths.
fn first_paths<'a>(paths: impl Iterator<Item = &'a Name>, limit: usize, bytes: usize) -> (PathList, bool) {
    let mut page = PathList::default();
    for path in paths.map(Name::as_str) {
        if page.len() >= limit || page.bytes() + PathList::FIXED_BYTES + path.len() > bytes {
            return (page, true);
        }
        page.push(path);
    }
    (page, false)
}
