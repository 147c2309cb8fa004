//! The configuration: values by path, each with its last versions.
//!
//! Each change of a path (a value, a deletion, a rollback) is a new version, one above the last. A deletion is a
//! version too, so a path that returns continues to count while its deletion is stored. Replaced and deleted values are
//! history, bounded by number for each path and by bytes for the shard; the oldest go first.
//!
//! A version never returns (invariant 10): if a path is forgotten altogether, every new path starts above its last
//! version. So a client that compares versions before a change cannot mistake another value for the one that it has
//! read.

mod backup;
mod scratch;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
};

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use crate::{collections::shared_map::SharedMap, events::Events, sessions::dedup::DedupTable};

/// One version of a path.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) version: Version,
    /// The shard's revision of the change.
    pub(crate) revision: Revision,
    /// The wall time of the change.
    pub(crate) updated: WallMs,
    /// `None` for a deletion.
    pub(crate) content: Option<Content>,
}

impl Entry {
    /// The size that counts towards the bounds.
    pub(crate) fn bytes(&self, path: &Name) -> usize {
        let content = self.content.as_ref().map_or(0, |content| content.value.len() + content.content_type.len());
        limits::CONFIG_ENTRY_BYTES + path.as_str().len() + content
    }

    pub(crate) fn view(&self, path: &Name, with_value: bool) -> ConfigView {
        let content = self.content.as_ref();
        ConfigView {
            path: path.clone(),
            version: self.version,
            revision: self.revision,
            updated: self.updated,
            deleted: content.is_none(),
            content_type: content.map(|content| content.content_type.clone()).unwrap_or_default(),
            size: content.map_or(0, |content| content.value.len() as u32),
            value: content.filter(|_| with_value).map(|content| content.value.clone()),
        }
    }
}

/// The stored versions of a path, oldest first and without gaps; never empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Versions(VecDeque<Entry>);

impl Versions {
    fn last(&self) -> &Entry {
        self.0.back().expect("invariant 8: a path without versions is not stored")
    }

    /// The present value, if there is one.
    fn current(&self) -> Option<&Entry> {
        Some(self.last()).filter(|last| last.content.is_some())
    }

    fn find(&self, version: Version) -> Option<&Entry> {
        let first = self.0.front()?.version;
        self.0.get(usize::try_from(version.0.checked_sub(first.0)?).ok()?)
    }

    /// The history: every version but the present value.
    fn old(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().take(self.0.len() - usize::from(self.current().is_some()))
    }
}

/// The stored outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum CachedOutcome {
    Configured(Configured),
    Mismatch { current: Version },
    NoConfig,
    Limit(Limit),
    Created(Configured),
}

impl From<CachedOutcome> for Outcome {
    fn from(kept: CachedOutcome) -> Outcome {
        match kept {
            CachedOutcome::Configured(done) => Outcome::Configured(done),
            CachedOutcome::Mismatch { current } => Outcome::VersionMismatch { current },
            CachedOutcome::Created(done) => Outcome::Created(done),
            CachedOutcome::NoConfig => Outcome::NoConfig,
            CachedOutcome::Limit(limit) => Outcome::Limit(limit),
        }
    }
}

/// The paths of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Configs {
    paths: SharedMap<Name, Versions>,
    /// The highest version of a forgotten path.
    floor: Version,
    pub(crate) requests: DedupTable<CachedOutcome>,
    /// Index: the history, by revision.
    #[serde(skip)]
    old: BTreeMap<Revision, Name>,
    /// Index: the paths with a value.
    #[serde(skip)]
    live: BTreeSet<Name>,
    /// Index: the bytes of the present values.
    #[serde(skip)]
    live_bytes: usize,
    /// Index: the bytes of the history.
    #[serde(skip)]
    old_bytes: usize,
    /// Index: the space reserved for undecided transactions.
    #[serde(skip)]
    reserved: SpaceNeeded,
}

/// Space for values to come.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct SpaceNeeded {
    paths: usize,
    bytes: usize,
}

impl SpaceNeeded {
    /// Enough space for either.
    pub(crate) fn or(self, other: SpaceNeeded) -> SpaceNeeded {
        SpaceNeeded { paths: self.paths.max(other.paths), bytes: self.bytes.max(other.bytes) }
    }
}

impl Configs {
    /// A clone for a snapshot, in O(1).
    pub(crate) fn without_indexes(&self) -> Configs {
        Configs { paths: self.paths.clone(), floor: self.floor, requests: self.requests.clone(), ..Configs::default() }
    }

    /// The number of paths with a value.
    pub(crate) fn live(&self) -> usize {
        self.live.len()
    }

    /// The bytes of the present values and of the history.
    pub(crate) fn bytes(&self) -> (usize, usize) {
        (self.live_bytes, self.old_bytes)
    }

    /// The present value of a path, if there is one.
    pub(crate) fn current(&self, path: &Name) -> Option<&Entry> {
        self.paths.get(path)?.current()
    }

    /// Gives a new value the type of the path's present one, if that is kept.
    pub(crate) fn keep_type(&self, path: &Name, new: &mut Content) {
        let replaced = self.current(path).and_then(|current| current.content.as_ref());
        if let Some(replaced) = replaced.filter(|replaced| Content::is_kept(&replaced.content_type)) {
            new.content_type.clone_from(&replaced.content_type);
        }
    }

    /// A version of a path, while it is stored.
    pub(crate) fn version(&self, path: &Name, version: Version) -> Option<&Entry> {
        self.paths.get(path)?.find(version)
    }

    /// The value that a path got at a version and a revision, while it is stored.
    pub(crate) fn value_at(&self, path: &Name, version: Version, revision: Revision) -> Option<&Blob> {
        let entry = self.version(path, version).filter(|entry| entry.revision == revision)?;
        entry.content.as_ref().map(|content| &content.value)
    }

    /// The stored versions of a path, newest first.
    pub(crate) fn versions(&self, path: &Name) -> impl Iterator<Item = &Entry> {
        self.paths.get(path).into_iter().flat_map(|versions| versions.0.iter().rev())
    }

    /// The paths with a value from a bound on, in order.
    pub(crate) fn paths(&self, from: Bound<Name>) -> impl Iterator<Item = &Name> {
        self.live.range((from, Bound::Unbounded))
    }

    /// The same with their present values. It walks the stored paths, which saves a search for each, and lets the index
    /// skip the deleted ones.
    pub(crate) fn present(&self, from: Bound<Name>) -> impl Iterator<Item = (&Name, &Entry)> {
        let mut stored = self.paths.starting_at(from.as_ref());
        std::iter::from_fn(move || {
            loop {
                let (path, versions) = stored.next()?;
                if let Some(entry) = versions.current() {
                    return Some((path, entry));
                }
                let next = self.paths(Bound::Excluded(path.clone())).next()?;
                stored = self.paths.starting_at(Bound::Included(next));
            }
        })
    }

    /// The version that the next change of a path gets.
    pub(crate) fn next_version(&self, path: &Name) -> Version {
        Version(self.paths.get(path).map_or(self.floor, |versions| versions.last().version).0 + 1)
    }

    /// Whether a decoded transaction may have been promised this version for a path's next change.
    pub(crate) fn may_become(&self, path: &Name, version: Version) -> bool {
        match self.paths.get(path) {
            Some(versions) => versions.last().version.0 + 1 == version.0,
            // Other paths may have been forgotten since.
            None => (1..=self.floor.0 + 1).contains(&version.0),
        }
    }

    /// The additional space that these values need.
    pub(crate) fn need<'a>(&self, puts: impl Iterator<Item = (&'a Name, &'a Content)>) -> SpaceNeeded {
        puts.fold(SpaceNeeded::default(), |need, (path, content)| {
            let current = self.current(path);
            let replaced = current.map_or(0, |current| current.bytes(path));
            let bytes = content.bytes(path).saturating_sub(replaced);
            SpaceNeeded { paths: need.paths + usize::from(current.is_none()), bytes: need.bytes + bytes }
        })
    }

    /// The bound that a change of this size would exceed, with all reservations.
    pub(crate) fn room_for(&self, need: SpaceNeeded) -> Option<Limit> {
        if self.live_bytes + self.reserved.bytes + need.bytes > limits::CONFIG_BYTES {
            return Some(Limit::ConfigBytes);
        }
        (self.live.len() + self.reserved.paths + need.paths > limits::CONFIGS).then_some(Limit::Configs)
    }

    pub(crate) fn reserve(&mut self, need: SpaceNeeded) {
        self.reserved.paths += need.paths;
        self.reserved.bytes += need.bytes;
    }

    pub(crate) fn unreserve(&mut self, need: SpaceNeeded) {
        self.reserved.paths -= need.paths;
        self.reserved.bytes -= need.bytes;
    }

    /// Adds the next version of a path: the promised one, if there is one. The path has not changed since the promise,
    /// though other paths may have been forgotten.
    fn push(
        &mut self,
        path: &Name,
        revision: Revision,
        updated: WallMs,
        content: Option<Content>,
        promised: Option<Version>,
    ) -> Version {
        let floor = promised.map_or(self.floor, |promised| Version(promised.0 - 1));
        let mut versions = self.paths.get_mut(path).map(std::mem::take).unwrap_or_default();
        let before = versions.0.back().map_or(floor, |last| last.version);
        let version = Version(before.0 + 1);
        let kept = promised.is_none_or(|promised| promised == version);
        assert!(kept, "invariant 10: a transaction was promised another version of {path}");
        if let Some(replaced) = versions.0.back().filter(|last| last.content.is_some()) {
            let bytes = replaced.bytes(path);
            if content.is_none() {
                self.live.remove(path);
            }
            self.live_bytes -= bytes;
            self.old_bytes += bytes;
            self.old.insert(replaced.revision, path.clone());
        }
        let entry = Entry { version, revision, updated, content };
        self.index(path, &entry, true);
        versions.0.push_back(entry);
        while versions.old().count() > limits::CONFIG_OLD {
            let oldest = versions.0.pop_front();
            oldest.iter().for_each(|oldest| self.unindex(path, oldest));
        }
        self.paths.insert(path.clone(), versions);
        self.trim_to(limits::CONFIG_OLD_BYTES, usize::MAX);
        version
    }

    /// The number of replaced and deleted versions.
    pub(crate) fn old_versions(&self) -> usize {
        self.old.len()
    }

    /// Forgets the oldest history of the shard beyond these bytes, but at most `count` versions.
    pub(crate) fn trim_to(&mut self, bytes: usize, count: usize) {
        let least = self.old.len().saturating_sub(count);
        while self.old_bytes > bytes
            && self.old.len() > least
            && let Some((_, path)) = self.old.first_key_value()
        {
            let path = path.clone();
            let mut versions = self.paths.remove(&path).expect("invariant 6: indexed history belongs to a path");
            let oldest = versions.0.pop_front().expect("invariant 8: a path without versions is not stored");
            self.unindex(&path, &oldest);
            if versions.0.is_empty() {
                self.floor = self.floor.max(oldest.version);
            } else {
                self.paths.insert(path, versions);
            }
        }
    }

    /// Adds a version to the indexes.
    fn index(&mut self, path: &Name, entry: &Entry, is_last: bool) {
        let bytes = entry.bytes(path);
        if is_last && entry.content.is_some() {
            self.live.insert(path.clone());
            self.live_bytes += bytes;
        } else {
            self.old_bytes += bytes;
            self.old.insert(entry.revision, path.clone());
        }
    }

    /// Removes history from the indexes.
    fn unindex(&mut self, path: &Name, entry: &Entry) {
        let known = self.old.remove(&entry.revision);
        assert!(known.is_some(), "invariant 6: a forgotten version was in the index of history");
        self.old_bytes -= entry.bytes(path);
    }

    /// Builds the indexes. Returns false if the decoded state is impossible.
    pub(crate) fn restore(&mut self, revision: Revision, now: Stamp) -> bool {
        let paths = std::mem::take(&mut self.paths);
        let mut sound = self.floor.0 < 1 << 62;
        for (path, versions) in paths.iter() {
            let Some(last) = versions.0.back() else { return false };
            let in_a_row =
                |(a, b): (&Entry, &Entry)| a.version.0.checked_add(1) == Some(b.version.0) && a.revision < b.revision;
            sound &= versions.0.iter().zip(versions.0.iter().skip(1)).all(in_a_row)
                && versions.0.iter().all(|entry| {
                    entry.version > Version(0)
                        && entry.revision <= revision
                        && entry.content.as_ref().is_none_or(fields::content)
                })
                && last.version.0 < 1 << 62
                && versions.old().count() <= limits::CONFIG_OLD;
            for entry in &versions.0 {
                sound &= !self.old.contains_key(&entry.revision);
                self.index(path, entry, entry.version == last.version);
            }
        }
        self.paths = paths;
        sound
            && self.old_bytes <= limits::CONFIG_OLD_BYTES
            && self.live.len() <= limits::CONFIGS
            && self.live_bytes <= limits::CONFIG_BYTES
            && self.requests.is_sound(now)
    }
}

/// The time of a change.
pub(crate) struct ApplyTime {
    pub(crate) stamp: Stamp,
    pub(crate) wall: WallMs,
}

impl Configs {
    /// Changes a path. `revision` is the shard's last one and rises with the change.
    pub(crate) fn configure(
        &mut self,
        ask: Configure,
        at: &ApplyTime,
        revision: &mut Revision,
        events: &mut Events,
    ) -> Outcome {
        if !fields::configure(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        match self.requests.look_up(ask.request, at.stamp) {
            // The retry can come through a gateway of 0.6.0, which does not know this outcome.
            Some(CachedOutcome::Created(done)) if matches!(ask.change, Change::Put(_)) => {
                return Outcome::Configured(done);
            }
            Some(answer) => return answer.into(),
            None => {}
        }
        let request = ask.request;
        let answer = self.decide(ask, at, revision, events);
        self.requests.keep(request, at.stamp, answer);
        answer.into()
    }

    fn decide(
        &mut self,
        ask: Configure,
        at: &ApplyTime,
        revision: &mut Revision,
        events: &mut Events,
    ) -> CachedOutcome {
        let path = &ask.key.name;
        let current = self.current(path);
        let version = current.map_or(Version(0), |current| current.version);
        if ask.expected.is_some_and(|expected| expected != version) {
            return CachedOutcome::Mismatch { current: version };
        }
        let replaced = current.map_or(0, |current| current.bytes(path));
        let creates = current.is_none() && matches!(ask.change, Change::Store { .. });
        let content = match ask.change {
            Change::Put(content) | Change::Store { content, keeps_type: false } => Some(content),
            Change::Store { mut content, keeps_type: true } => {
                self.keep_type(path, &mut content);
                Some(content)
            }
            Change::Delete if current.is_none() => return CachedOutcome::NoConfig,
            Change::Delete => None,
            Change::Rollback { to } => match self.version(path, to).and_then(|entry| entry.content.clone()) {
                Some(content) => Some(content),
                None => return CachedOutcome::NoConfig,
            },
        };
        if let Some(content) = &content {
            let bytes = content.bytes(path);
            if self.live_bytes + self.reserved.bytes - replaced + bytes > limits::CONFIG_BYTES {
                return CachedOutcome::Limit(Limit::ConfigBytes);
            }
            if version == Version(0) && self.live.len() + self.reserved.paths >= limits::CONFIGS {
                return CachedOutcome::Limit(Limit::Configs);
            }
        }
        let done = self.change(ask.key, content, None, at, revision, events);
        if creates { CachedOutcome::Created(done) } else { CachedOutcome::Configured(done) }
    }

    /// Changes a path and records the event.
    pub(crate) fn change(
        &mut self,
        key: Key,
        content: Option<Content>,
        promised: Option<Version>,
        at: &ApplyTime,
        revision: &mut Revision,
        events: &mut Events,
    ) -> Configured {
        revision.0 += 1;
        let (deleted, size) = (content.is_none(), content.as_ref().map_or(0, |content| content.value.len() as u32));
        let content_type = content.as_ref().map(|content| content.content_type.clone()).unwrap_or_default();
        let version = self.push(&key.name, *revision, at.wall, content, promised);
        let what = EventKind::Configured { version, deleted, content_type, size, value: None };
        events.push(Event { revision: *revision, at: at.wall, key, what });
        Configured { version, revision: *revision, updated: at.wall }
    }
}
