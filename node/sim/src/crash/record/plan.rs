//! The plan of a recording, and its numbers.

use std::time::Duration;

use wardlock_node::disk::log::Options;

use super::{super::work::Did, JOURNAL_PAGES};
use crate::disk::Failure;

/// The work that the node did at a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Point {
    JournalWrite,
    JournalSync,
    DatabaseWrite,
    DatabaseSync,
    DatabaseLength,
    Recovery,
    Stop,
    SnapshotWrite,
    SnapshotSync,
}

impl Point {
    pub(crate) const ALL: [Point; 9] = [
        Point::JournalWrite,
        Point::JournalSync,
        Point::DatabaseWrite,
        Point::DatabaseSync,
        Point::DatabaseLength,
        Point::Recovery,
        Point::Stop,
        Point::SnapshotWrite,
        Point::SnapshotSync,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Point::JournalWrite => "journal write",
            Point::JournalSync => "journal sync",
            Point::DatabaseWrite => "database write",
            Point::DatabaseSync => "database sync",
            Point::DatabaseLength => "database length",
            Point::Recovery => "recovery",
            Point::Stop => "clean stop",
            Point::SnapshotWrite => "snapshot write",
            Point::SnapshotSync => "snapshot sync",
        }
    }
}

/// The plan of a recording.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) steps: u64,
    pub(crate) two_phase: bool,
    /// Whether syncs may overlap, so that one covers several commits.
    pub(crate) overlaps: bool,
    /// Whether the node restarts, after a stop or a power cut, before all steps are done.
    pub(crate) restarts: bool,
    /// The failure, and the disk that has it.
    pub(crate) failure: Option<(usize, Failure)>,
}

impl Plan {
    /// With a slow fsync, several records of the journal are unsynced at once.
    pub(crate) fn fsync(&self) -> Duration {
        Duration::from_millis([0, 4, 0, 2, 1][(self.seed % 5) as usize] * u64::from(self.overlaps))
    }

    /// Small limits, so that groups move and rows are deleted all the time. The rows of the journal go to the
    /// database after each commit, after some, or when the journal is full.
    pub(crate) fn options(&self) -> Options {
        Options {
            // Without a cache pages are read again each time, so that other calls can come during a commit.
            cache_bytes: if self.seed.is_multiple_of(3) { 0 } else { 1 << 20 },
            settle_every: [1, 3, 12, 40][(self.seed % 4) as usize],
            journal_pages: JOURNAL_PAGES,
            gathers: false,
            max_rows: 8,
            slack_bytes: 4 << 10,
            queue_bytes: 64 << 10,
            two_phase: self.two_phase,
        }
    }
}

/// Counts of the events of a recording.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) did: Did,
    pub(crate) commits: u64,
    pub(crate) journal_commits: u64,
    pub(crate) database_commits: u64,
    pub(crate) moves: u64,
    pub(crate) stops: u64,
    pub(crate) cuts: u64,
    pub(crate) cuts_in_recovery: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, other: &Tally) {
        self.did.add(&other.did);
        self.commits += other.commits;
        self.journal_commits += other.journal_commits;
        self.database_commits += other.database_commits;
        self.moves += other.moves;
        self.stops += other.stops;
        self.cuts += other.cuts;
        self.cuts_in_recovery += other.cuts_in_recovery;
    }
}
