//! The model of a correct configuration path: a register whose changes have versions.
//!
//! Each change creates the next version, also a deletion and a rollback. A rollback restores the value of an earlier
//! version. A change may expect a version, with 0 for no value. All values of a history differ.
//!
//! The first version of a path may be above 1, because a forgotten path keeps counting. The possible first versions
//! follow from the lowest known version, and from the number of changes with an unknown outcome.
//!
//! An event of a watch is an operation without a duration: at that time the version existed with this content
//! ([`PathOp::Watched`]).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{At, History, Model, Op, Step};

pub(crate) type Version = u64;
/// A value, which is a number in these histories.
pub(crate) type Value = u64;

/// The number of older versions that a rollback must find. It may also find earlier ones.
const KEPT: u64 = 31;

/// A change of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    /// Write a value.
    Put(Value),
    /// Delete the value.
    Delete,
    /// Restore the value of this version.
    Rollback(Version),
}

/// An operation on a path, with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PathOp {
    /// A successful change; or one with an unknown outcome if there was no answer.
    Made {
        /// The change.
        change: Change,
        /// The expected version.
        expected: Option<Version>,
        /// The new version.
        version: Version,
    },
    /// A change with an unknown outcome.
    Unknown {
        /// The change.
        change: Change,
        /// The expected version.
        expected: Option<Version>,
    },
    /// A change that was refused because of another version.
    Mismatch {
        /// The expected version.
        expected: Version,
        /// The current version; 0 without a value.
        current: Version,
    },
    /// A deletion without a value, or a rollback to a missing version.
    Missing {
        /// The change.
        change: Change,
        /// The expected version.
        expected: Option<Version>,
    },
    /// A read.
    Read {
        /// The version and the value, if there was one.
        found: Option<(Version, Value)>,
    },
    /// An event of a watch.
    Watched {
        /// The version.
        version: Version,
        /// The value; `None` for a deletion.
        value: Option<Value>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PathState {
    /// The first version is the next after this.
    base: Version,
    last: Version,
    /// The versions that changes with an unknown outcome created.
    unconfirmed: Vec<(Version, Option<Value>)>,
}

/// The versions that the whole history reveals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    /// The certain changes.
    made: BTreeMap<Version, Change>,
    /// The versions that reads and watches have seen.
    seen: BTreeMap<Version, Option<Value>>,
    /// The first version with which each value was seen. The value was written then or before.
    values: BTreeMap<Value, Version>,
    /// The highest version in any answer.
    highest: Version,
    /// The number of changes with an unknown outcome.
    unknown: u64,
}

impl Known {
    /// The lowest version in any answer.
    fn lowest(&self) -> Option<Version> {
        let made = self.made.first_key_value().map(|(version, _)| *version);
        let seen = self.seen.first_key_value().map(|(version, _)| *version);
        made.into_iter().chain(seen).min()
    }
}

impl Model for PathOp {
    const KIND: &'static str = "path";
    type State = PathState;
    type Known = Known;

    fn prepare(history: &History<PathOp>) -> Known {
        let mut known = Known::default();
        for op in &history.ops {
            match op.what {
                PathOp::Made { change, version, .. } if op.is_certain() => drop(known.made.insert(version, change)),
                PathOp::Read { found: Some((version, value)) } if op.is_certain() => {
                    known.seen.insert(version, Some(value));
                }
                PathOp::Watched { version, value } if op.is_certain() => drop(known.seen.insert(version, value)),
                PathOp::Made { .. } | PathOp::Unknown { .. } => known.unknown += 1,
                _ => {}
            }
            if op.is_certain() {
                known.highest = known.highest.max(op.what.refers_to().unwrap_or(0));
            }
        }
        for (version, value) in &known.seen {
            if let Some(value) = value {
                known.values.entry(*value).or_insert(*version);
            }
        }
        known
    }

    fn init(known: &Known) -> Vec<PathState> {
        let below = known.lowest().unwrap_or(1).saturating_sub(1);
        let unconfirmed = known.unknown.min(below);
        (0..=unconfirmed)
            .rev()
            .map(|unseen| below - unseen)
            .map(|base| PathState { base, last: base, unconfirmed: Vec::new() })
            .collect()
    }

    fn has_outcome(&self) -> bool {
        !matches!(self, PathOp::Unknown { .. })
    }

    fn may_change(&self) -> bool {
        matches!(self, PathOp::Made { .. } | PathOp::Unknown { .. })
    }

    fn rank(&self) -> Option<Version> {
        match *self {
            PathOp::Made { version, .. } => Some(version),
            _ => None,
        }
    }

    fn last(state: &PathState) -> Version {
        state.last
    }

    fn refers_to(&self) -> Option<Version> {
        match *self {
            PathOp::Made { version, .. } | PathOp::Watched { version, .. } => Some(version),
            PathOp::Mismatch { current, .. } => Some(current),
            PathOp::Read { found } => found.map(|(version, _)| version),
            PathOp::Unknown { .. } | PathOp::Missing { .. } => None,
        }
    }

    fn relevant_until(_: &Op<PathOp>, _: &[&Op<PathOp>], _: &[Version]) -> Option<usize> {
        Some(usize::MAX)
    }

    fn step(state: &PathState, op: &Op<PathOp>, known: &Known, _: At) -> Step<PathState> {
        let observed = |is: bool| if is { Step::Observed } else { Step::Impossible };
        match op.what {
            PathOp::Made { change, expected, version } => match state.changed(change, expected, known) {
                Some(next) if next.last == version => Step::To(next),
                _ => Step::Impossible,
            },
            // The change that created this version is known.
            PathOp::Unknown { .. } if known.made.contains_key(&(state.last + 1)) => Step::Impossible,
            PathOp::Unknown { change, expected } => match state.changed(change, expected, known) {
                Some(next) if next.agrees_with_seen(change, known) => Step::To(next),
                _ => Step::Impossible,
            },
            PathOp::Mismatch { expected, current } => observed(state.version(known) == current && expected != current),
            PathOp::Missing { change, expected } => observed(
                expected.is_none_or(|expected| expected == state.version(known)) && state.may_be_missing(change, known),
            ),
            PathOp::Read { found } => observed(state.current(known) == found),
            PathOp::Watched { version, value } => {
                observed(state.base < version && version <= state.last && state.at(version, known) == value)
            }
        }
    }

    fn is_past(state: &PathState, op: &Op<PathOp>, known: &Known) -> bool {
        match op.what {
            PathOp::Made { version, .. } => version <= state.last,
            PathOp::Unknown { change: Change::Put(value), .. } => {
                known.values.get(&value).is_some_and(|version| *version <= state.last)
            }
            _ => false,
        }
    }

    fn describe(&self, known: bool) -> String {
        let maybe = if known { "" } else { " (perhaps)" };
        let from = |expected: Option<Version>| expected.map_or_else(String::new, |version| format!(" from {version}"));
        let change_text = |change: Change| match change {
            Change::Put(value) => format!("put {value}"),
            Change::Delete => "delete".to_owned(),
            Change::Rollback(to) => format!("roll back to {to}"),
        };
        match *self {
            PathOp::Made { change, expected, version } => {
                format!("{}{}: version {version}{maybe}", change_text(change), from(expected))
            }
            PathOp::Unknown { change, expected } => {
                format!("{}{}: outcome unknown", change_text(change), from(expected))
            }
            PathOp::Mismatch { expected, current } => {
                format!("change from {expected}: refused, the version is {current}")
            }
            PathOp::Missing { change, expected } => format!("{}{}: nothing found", change_text(change), from(expected)),
            PathOp::Read { found: Some((version, value)) } => format!("read: version {version} is {value}"),
            PathOp::Read { found: None } => "read: no value".to_owned(),
            PathOp::Watched { version, value: Some(value) } => format!("watch event: version {version} is {value}"),
            PathOp::Watched { version, value: None } => format!("watch event: version {version} is a deletion"),
        }
    }
}

impl PathState {
    /// Returns the value of an existing version.
    fn at(&self, mut version: Version, known: &Known) -> Option<Value> {
        loop {
            if let Some((_, value)) = self.unconfirmed.iter().find(|(unconfirmed, _)| *unconfirmed == version) {
                return *value;
            }
            match known.made.get(&version)? {
                Change::Put(value) => return Some(*value),
                Change::Delete => return None,
                // The loop ends, because each step goes to a lower version.
                Change::Rollback(to) if *to < version => version = *to,
                Change::Rollback(_) => return None,
            }
        }
    }

    fn current(&self, known: &Known) -> Option<(Version, Value)> {
        Some((self.last, self.at(self.last, known).filter(|_| self.last > self.base)?))
    }

    /// The version that conditional changes compare with.
    fn version(&self, known: &Known) -> Version {
        self.current(known).map_or(0, |(version, _)| version)
    }

    /// The value that a rollback restores.
    fn rollback_value(&self, to: Version, known: &Known) -> Option<Value> {
        self.at(to, known).filter(|_| self.base < to && to <= self.last)
    }

    fn may_be_missing(&self, change: Change, known: &Known) -> bool {
        match change {
            Change::Put(_) => false,
            Change::Delete => self.current(known).is_none(),
            Change::Rollback(to) => self.rollback_value(to, known).is_none() || self.last - to > KEPT,
        }
    }

    /// Returns the state after a change, if the change is possible.
    fn changed(&self, change: Change, expected: Option<Version>, known: &Known) -> Option<PathState> {
        if expected.is_some_and(|expected| expected != self.version(known)) {
            return None;
        }
        let value = match change {
            Change::Put(value) => Some(value),
            Change::Delete => {
                self.current(known)?;
                None
            }
            Change::Rollback(to) => Some(self.rollback_value(to, known)?),
        };
        let mut next = PathState { last: self.last + 1, ..self.clone() };
        if next.last > known.highest {
            // No client saw this value, only whether there was one. A placeholder makes states that differ only in it
            // equal.
            next.unconfirmed.retain(|(version, _)| *version <= known.highest);
            next.unconfirmed.push((next.last, value.and(Some(0))));
        } else if known.made.get(&next.last) != Some(&change) {
            next.unconfirmed.push((next.last, value));
        }
        Some(next)
    }

    /// Whether the last version, which a change with an unknown outcome created, agrees with everything that was seen
    /// of it.
    fn agrees_with_seen(&self, change: Change, known: &Known) -> bool {
        let value = self.at(self.last, known);
        let as_seen = known.seen.get(&self.last).is_none_or(|seen| *seen == value);
        let once = match change {
            Change::Put(value) => known.values.get(&value).is_none_or(|version| self.last <= *version),
            _ => true,
        };
        as_seen && once
    }
}
