//! One durable log for all Raft groups of a node.
//!
//! Groups append to memory and to one queue. One [`LogWriter`] takes the whole queue, writes **one row** with the
//! entries of all groups, commits once, and then confirms all of them. Reads come from memory. The rows are read only
//! after a restart. A commit that consists of a row alone appends it to a journal, one run of pages. From time to time
//! the rows move into the database. A small table beside the rows there has the hard state of each group:
//! votes, purge points and committed positions.
//!
//! # Promises
//! 1. A change that [`IOFlushed`](openraft::storage::IOFlushed) or `save_vote` has confirmed is on disk. Confirmations
//!    keep the order of the calls, within a group and across groups.
//! 2. After a crash the log of each group is a prefix of its calls that has every confirmed change. A vote survives the
//!    row that it was written with.
//! 3. Only `save_vote`, `flush` and `erase` wait for the disk. `append` waits for room in the queue, and the other calls
//!    do not wait.
//! 4. The size on disk is at most twice that of the live entries, plus a constant and one queue: rows without live
//!    entries are deleted, and the entries of an idle group move from an old row to the newest one.
//! 5. After a disk error nothing is confirmed, and [`OnFatal`] is called.
//!
//! redb commits in one phase, and the journal writes once for each commit. So after a *crash*, a page that the disk has
//! damaged looks like an unfinished commit, unless another commit began after its sync. It is rolled back, with those that
//! overlapped it. After any other damage, or after a clean stop, the log does not open.

use std::{
    collections::BTreeMap,
    fs::File,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use redb::StorageBackend;
use tokio::time::Instant;
use wardlock_placement::GroupId;

use self::{
    queue::{Group, Queue},
    timings::Timings,
};
use super::OnFatal;

mod group;
mod hard_state;
pub mod inspect;
mod journal;
mod layout;
mod queue;
mod recover;
pub(in crate::disk) mod row;
mod state;
pub(crate) mod timings;
mod writer;

pub use self::{group::GroupLog, journal::JournalError, recover::OpenError, row::DecodeError, writer::LogWriter};

/// The log's file in the data directory.
pub const FILE: &str = "log.db";

/// How the log uses memory and disk.
#[derive(Clone, Debug)]
pub struct Options {
    /// redb's page cache. Rows are written once and hardly ever read, so a small one is enough.
    pub cache_bytes: usize,
    /// The most bytes of entries that wait for the disk, for all groups together. Beyond it `append` waits.
    pub queue_bytes: u32,
    /// Whether the writer wakes only when the caller's runtime has run its other tasks. The entries of a wave then share
    /// one commit, and a single entry does not wait.
    pub gathers: bool,
    /// The size of a new file's journal, in pages of 4 KiB. A row that does not fit goes to the database at once,
    /// together with all rows before it.
    pub journal_pages: u32,
    /// The number of commits after which the journal's rows move into the database. The committed positions go with
    /// them: they only save a restarted replica from waiting for its leader.
    pub settle_every: u32,
    /// The number of rows from which groups with few entries are moved off the oldest row. From eight times as many,
    /// all groups are. With fewer rows the log opens faster, but each move writes a group's live entries again.
    pub max_rows: u64,
    /// Groups are moved, too, if the rows have this many more dead bytes than live ones.
    pub slack_bytes: u64,
    /// Whether a commit of the database syncs twice: its pages, then the byte that makes them count. That distinguishes
    /// a damaged last commit from an unfinished one, and trusts that one byte.
    pub two_phase: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            cache_bytes: 2 << 20,
            queue_bytes: 16 << 20,
            gathers: true,
            journal_pages: 1024,
            settle_every: 128,
            max_rows: 131_072,
            slack_bytes: 32 << 20,
            two_phase: false,
        }
    }
}

/// The writer's counters since the log was opened, and the size of the log on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Transactions committed.
    pub commits: u64,
    /// Entries written for the first time.
    pub entries: u64,
    /// Bytes of rows written.
    pub bytes_written: u64,
    /// Groups moved off an old row.
    pub resets: u64,
    /// Rows on disk.
    pub rows: u64,
    /// Bytes of these rows.
    pub row_bytes: u64,
}

#[derive(Debug, Default)]
struct Counters {
    commits: AtomicU64,
    entries: AtomicU64,
    bytes_written: AtomicU64,
    resets: AtomicU64,
    rows: AtomicU64,
    row_bytes: AtomicU64,
    timings: Mutex<Timings>,
}

/// The log of a node. Clones share it. The writer writes the rest of the queue and ends after [`SharedLog::close`], or
/// when the last clone and the last [`GroupLog`] are gone.
#[derive(Clone)]
pub struct SharedLog(Arc<Handle>);

struct Handle {
    queue: Arc<Queue>,
    groups: Mutex<BTreeMap<GroupId, Arc<Group>>>,
    counters: Arc<Counters>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl SharedLog {
    /// Opens or creates the log on any storage, checks every byte of it, and reads the state of each group. Nothing
    /// becomes durable until the writer runs.
    pub fn open(
        backend: impl StorageBackend,
        options: Options,
        on_fatal: OnFatal,
    ) -> Result<(SharedLog, LogWriter), OpenError> {
        let (db, journal, recovered) = recover::open(Arc::new(backend), &options)?;
        let queue = Arc::new(Queue::new(options.queue_bytes, options.gathers));
        let counters = Arc::new(Counters::default());
        let groups = recovered.states.into_iter().map(|(id, state)| {
            queue.add_live(state.bytes());
            (id, Arc::new(Group { id, state: Mutex::new(state) }))
        });
        let groups = Mutex::new(groups.collect());
        let writer = LogWriter::new(
            db,
            journal,
            (recovered.round, recovered.layout, recovered.hard_states),
            Arc::clone(&queue),
            Arc::clone(&counters),
            options,
            on_fatal,
        );
        Ok((SharedLog(Arc::new(Handle { queue, groups, counters })), writer))
    }

    /// Opens or creates the log in a data directory.
    pub fn open_dir(dir: &Path, options: Options, on_fatal: OnFatal) -> Result<(SharedLog, LogWriter), OpenError> {
        let file = super::open_file(dir, FILE, |new| {
            let made = redb::backends::FileBackend::new(new);
            SharedLog::open(made, options.clone(), Arc::clone(&on_fatal)).map(drop)
        })?;
        let (log, mut writer) = SharedLog::open(redb::backends::FileBackend::new(file), options, on_fatal)?;
        for _ in 0..journal::MAX_UNSYNCED {
            writer.sync_files.push(File::options().write(true).open(dir.join(FILE))?);
        }
        Ok((log, writer))
    }

    /// The log of a group. It is empty if the group is new here.
    pub fn group(&self, id: GroupId) -> GroupLog {
        let mut groups = self.0.groups.lock();
        let group = groups.entry(id).or_insert_with(|| Arc::new(Group { id, state: Mutex::default() }));
        GroupLog { handle: Arc::clone(&self.0), group: Arc::clone(group) }
    }

    /// The groups with a log here, in order.
    pub fn groups(&self) -> Vec<GroupId> {
        self.0.groups.lock().keys().copied().collect()
    }

    /// The size of all groups' live entries in memory.
    pub fn bytes(&self) -> u64 {
        self.0.queue.live_bytes.load(Relaxed)
    }

    /// The writer's counters.
    pub fn stats(&self) -> LogStats {
        let counters = &self.0.counters;
        LogStats {
            commits: counters.commits.load(Relaxed),
            entries: counters.entries.load(Relaxed),
            bytes_written: counters.bytes_written.load(Relaxed),
            resets: counters.resets.load(Relaxed),
            rows: counters.rows.load(Relaxed),
            row_bytes: counters.row_bytes.load(Relaxed),
        }
    }

    pub(crate) fn sync_time(&self) -> Option<Duration> {
        self.0.counters.timings.lock().sync_time(Instant::now())
    }

    pub(crate) fn commit_time(&self) -> Duration {
        self.0.counters.timings.lock().commit_time(Instant::now())
    }

    /// Closes the log. The writer writes the rest of the queue, closes the file and ends.
    pub fn close(&self) {
        self.0.queue.close();
    }
}
