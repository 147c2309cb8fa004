//! The results of damage, by file and kind of page.

use std::{collections::BTreeMap, fmt};

use super::super::record::{LOG, SNAPSHOTS};

/// The part of a file to which a damaged byte belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    LogHeader,
    /// A record of the journal that is not in the database yet. The last one is the last commit.
    Record,
    LastRecord,
    /// Older records, and pages that were never used.
    JournalRest,
    /// The byte that selects the valid commit slot.
    GodByte,
    /// Magic number, page size and region size.
    Geometry,
    NewerSlot,
    OlderSlot,
    HeaderRest,
    Branch,
    Leaf,
    /// A page that no start reads.
    Free,
}

impl Kind {
    const ALL: [Kind; 12] = [
        Kind::LogHeader,
        Kind::Record,
        Kind::LastRecord,
        Kind::JournalRest,
        Kind::GodByte,
        Kind::Geometry,
        Kind::NewerSlot,
        Kind::OlderSlot,
        Kind::HeaderRest,
        Kind::Branch,
        Kind::Leaf,
        Kind::Free,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::LogHeader => "log header",
            Kind::Record => "journal record",
            Kind::LastRecord => "journal, last record",
            Kind::JournalRest => "journal, the rest",
            Kind::GodByte => "redb god byte",
            Kind::Geometry => "redb geometry",
            Kind::NewerSlot => "redb slot, newer",
            Kind::OlderSlot => "redb slot, older",
            Kind::HeaderRest => "redb header, the rest",
            Kind::Branch => "redb branch",
            Kind::Leaf => "redb leaf",
            Kind::Free => "redb free page",
        }
    }
}

/// The results of damage to one kind of page.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcomes {
    pub(super) refused: u64,
    /// Refused by an assertion of the storage engine, in builds with assertions.
    pub(super) panicked: u64,
    pub(super) harmless: u64,
    pub(super) unread: u64,
    pub(super) rolled_back: u64,
}

impl Outcomes {
    fn all(&self) -> u64 {
        self.refused + self.panicked + self.harmless + self.unread + self.rolled_back
    }

    fn add(&mut self, other: &Outcomes) {
        self.refused += other.refused;
        self.panicked += other.panicked;
        self.harmless += other.harmless;
        self.unread += other.unread;
        self.rolled_back += other.rolled_back;
    }
}

/// The results by file, commit phases and kind of page.
#[derive(Clone, Debug, Default)]
pub struct FlipReport {
    pub(super) outcomes: BTreeMap<(usize, bool, Kind), Outcomes>,
    pub(super) victims: u64,
    pub(super) sectors: u64,
}

impl FlipReport {
    pub(super) fn add(&mut self, other: &FlipReport) {
        for (kind, outcomes) in &other.outcomes {
            self.outcomes.entry(*kind).or_default().add(outcomes);
        }
        self.victims += other.victims;
        self.sectors += other.sectors;
    }

    fn sum(&self, is_meant: impl Fn(usize, Kind) -> bool) -> Outcomes {
        let mut sum = Outcomes::default();
        let meant = self.outcomes.iter().filter(|((file, _, kind), _)| is_meant(*file, *kind));
        meant.for_each(|(_, outcomes)| sum.add(outcomes));
        sum
    }

    /// The number of damages.
    pub fn damaged(&self) -> u64 {
        self.sum(|_, _| true).all()
    }

    /// The kinds of pages that were damaged or noticed too rarely.
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for kind in Kind::ALL {
            for file in [LOG, SNAPSHOTS] {
                let in_database =
                    !matches!(kind, Kind::LogHeader | Kind::Record | Kind::LastRecord | Kind::JournalRest);
                // There are few snapshots, in a handful of leaves.
                if file == SNAPSHOTS && (!in_database || kind == Kind::Branch) {
                    continue;
                }
                let outcomes = self.sum(|at, of| at == file && of == kind);
                let can_be_noticed =
                    !matches!(kind, Kind::JournalRest | Kind::OlderSlot | Kind::HeaderRest | Kind::Free);
                let noticed = outcomes.refused + outcomes.panicked + outcomes.rolled_back;
                if outcomes.all() < 8 || (can_be_noticed && kind != Kind::GodByte && noticed * 50 < outcomes.all()) {
                    missing.push(format!("{} of {}: {outcomes:?}", kind.name(), file_name(file)));
                }
            }
        }
        missing
    }
}

pub(super) fn file_name(file: usize) -> &'static str {
    if file == LOG { wardlock_node::disk::log::FILE } else { wardlock_node::disk::snapshots::FILE }
}

impl fmt::Display for FlipReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<15} {:<10} {:<22} {:>8} {:>8} {:>8} {:>8} {:>11}",
            "file", "commits in", "page", "damaged", "refused", "same", "unread", "rolled back"
        )?;
        for ((file, two_phase, kind), found) in &self.outcomes {
            writeln!(
                f,
                "{:<15} {:<10} {:<22} {:>8} {:>8} {:>8} {:>8} {:>11}",
                file_name(*file),
                if *two_phase { "two phases" } else { "one phase" },
                kind.name(),
                found.all(),
                found.refused + found.panicked,
                found.harmless,
                found.unread,
                found.rolled_back
            )?;
        }
        let panicked = self.sum(|_, _| true).panicked;
        write!(
            f,
            "{} bits and sectors ({}) damaged in {} files; {panicked} refusals were panics; no wrong contents found",
            self.damaged(),
            self.sectors,
            self.victims
        )
    }
}
