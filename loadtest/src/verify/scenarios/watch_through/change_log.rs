//! Compares the changes that clients made with the events that each watch delivered.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;
use serde::Serialize;
use wardlock_protocol::Kind;

use crate::{
    bench::histogram,
    report::stats::Latency,
    verify::checks::watches::{
        WatchChecker, WatchedChange,
        event::{EventChange, ReceivedEvent},
    },
};

/// A way to watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// With the Rust client.
    Rust,
    /// Over HTTP, through the gateway, as a browser does.
    Http,
}

impl Way {
    pub(super) const ALL: [Way; 2] = [Way::Rust, Way::Http];

    pub(super) fn name(self) -> &'static str {
        match self {
            Way::Rust => "Rust",
            Way::Http => "HTTP",
        }
    }
}

/// The changes and the events of a run.
pub(super) struct ChangeLog {
    checker: WatchChecker,
    /// The last acknowledged version of each path.
    paths: BTreeMap<String, u64>,
    pub(super) acknowledged: u64,
    watches: [Watch; Way::ALL.len()],
    pub(super) failed: Option<String>,
}

/// The events of one watch.
pub(super) struct Watch {
    pub(super) delivered: u64,
    /// Events without a value, because the shard keeps only the newest versions.
    bare: u64,
    /// Events by shard.
    pub(super) shards: BTreeMap<u32, u64>,
    /// From sending a change to its event, in microseconds.
    latency: Histogram<u64>,
    pub(super) is_open: bool,
    pub(super) resumed: u64,
}

/// The figures of one watch.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Figures {
    #[serde(rename = "told")]
    pub(super) delivered: u64,
    without_value: u64,
    reconnects: u64,
    #[serde(flatten)]
    pub(super) latency: Latency,
}

impl ChangeLog {
    pub(super) fn new() -> ChangeLog {
        let watch = || {
            let (delivered, bare, resumed, shards) = (0, 0, 0, BTreeMap::new());
            Watch { delivered, bare, shards, latency: histogram(3), is_open: false, resumed }
        };
        let (checker, paths, watches) = (WatchChecker::new(Way::ALL.len()), BTreeMap::new(), [watch(), watch()]);
        ChangeLog { checker, paths, acknowledged: 0, watches, failed: None }
    }

    pub(super) fn watch(&mut self, way: Way) -> &mut Watch {
        &mut self.watches[way as usize]
    }

    /// The number of events that every watch has delivered.
    pub(super) fn delivered(&self) -> u64 {
        self.watches.iter().map(|watch| watch.delivered).min().unwrap_or_default()
    }

    pub(super) fn is_open(&self) -> bool {
        self.watches.iter().all(|watch| watch.is_open)
    }

    /// Records that a change was acknowledged with this version.
    pub(super) fn acknowledged(&mut self, path: &str, change: u64, sent: Duration, version: u64) {
        self.paths.insert(path.to_owned(), version);
        self.acknowledged += 1;
        self.checker.acknowledged(Kind::Config, path, version, Some(content(change, sent)));
        if version != change {
            self.checker.broken(format!("change {change} of {path} made version {version}"));
        }
    }

    /// Records an event of a watch, with its time.
    pub(super) fn received(&mut self, way: Way, now: Duration, received: &ReceivedEvent) {
        let ReceivedEvent { shard, revision, kind, name, change } = received;
        let EventChange::Put(version, value) = change else {
            return self.checker.broken(format!("a watch delivered an event of no change: {received:?}"));
        };
        let known = value.as_ref().map(|value| read(value));
        let watch = self.watch(way);
        watch.delivered += 1;
        *watch.shards.entry(*shard).or_default() += 1;
        match known {
            None => watch.bare += 1,
            Some(Some((_, sent))) => {
                let micros = u64::try_from(now.saturating_sub(sent).as_micros()).unwrap_or(u64::MAX);
                watch.latency.saturating_record(micros.max(1));
            }
            Some(None) => self.checker.broken(format!("version {version} of {name} was delivered with another value")),
        }
        let content = known.flatten().map(|(change, sent)| content(change, sent));
        self.checker.delivered(
            way as usize,
            (*shard, *revision),
            (*kind, name),
            WatchedChange::Made(*version, content),
        );
    }

    /// Records a gap of a watch.
    pub(super) fn gap(&mut self, way: Way) {
        self.failed.get_or_insert(format!("{}: some events were missed and are no longer stored", way.name()));
    }

    /// Returns what is missing or wrong at the end of a run.
    pub(super) fn missing(&mut self) -> Vec<String> {
        self.paths.keys().for_each(|path| self.checker.close(Kind::Config, path));
        self.checker.end();
        let mut missing = self.checker.totals().examples.clone();
        for (way, watch) in Way::ALL.iter().zip(&self.watches) {
            if watch.delivered != self.acknowledged {
                missing.push(format!(
                    "{}: {} of {} changes were delivered",
                    way.name(),
                    watch.delivered,
                    self.acknowledged
                ));
            }
        }
        missing
    }

    pub(super) fn figures(&self, way: Way) -> Figures {
        let Watch { delivered, bare, latency, resumed, .. } = &self.watches[way as usize];
        Figures { delivered: *delivered, without_value: *bare, reconnects: *resumed, latency: Latency::of(latency) }
    }
}

/// The value that a change writes: the number of the change and the time of sending it, as text.
pub(super) fn value(change: u64, sent: Duration) -> String {
    format!("{change} {}", sent.as_nanos())
}

fn read(value: &[u8]) -> Option<(u64, Duration)> {
    let (change, sent) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    Some((change.parse().ok()?, Duration::from_nanos(sent.parse().ok()?)))
}

fn content(change: u64, sent: Duration) -> u128 {
    u128::from(change) << 64 | u128::from(sent.as_nanos() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two changes of a path. One watch delivers them correctly, the other as `delivered` says.
    fn after(delivered: &[(u64, u64)]) -> Vec<String> {
        let mut log = ChangeLog::new();
        (1..=2).for_each(|version| log.acknowledged("a", version, Duration::ZERO, version));
        for (way, delivered) in [(Way::Rust, &[(1, 1), (2, 2)][..]), (Way::Http, delivered)] {
            for (revision, (version, change)) in delivered.iter().enumerate() {
                let change = EventChange::Put(*version, Some(value(*change, Duration::ZERO).into_bytes()));
                let (revision, name) = (revision as u64, "a".to_owned());
                log.received(
                    way,
                    Duration::ZERO,
                    &ReceivedEvent { shard: 1, revision, kind: Kind::Config, name, change },
                );
            }
        }
        log.missing()
    }

    #[test]
    fn only_each_once_in_order_and_with_its_value_is_right() {
        assert!(after(&[(1, 1), (2, 2)]).is_empty());
        for wrong in [
            &[(1, 1)][..],
            &[(2, 2)],
            &[(1, 1), (1, 1), (2, 2)],
            &[(2, 2), (1, 1)],
            &[(1, 1), (2, 1)],
            &[(1, 1), (2, 2), (3, 3)],
        ] {
            assert!(!after(wrong).is_empty(), "{wrong:?}");
        }
        let mut twice = ChangeLog::new();
        twice.acknowledged("a", 1, Duration::ZERO, 2);
        assert!(!twice.missing().is_empty(), "a change was made twice");
    }
}
