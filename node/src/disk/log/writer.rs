//! The log's only writer. It takes the whole queue, writes one row, commits once, and confirms all operations.
//!
//! A commit that consists of a row alone goes to the journal, if that has room. Any other commit goes to the database,
//! together with all rows of the journal.
//!
//! The writer has no thread and no clock of its own except tokio's. So the same loop runs on a thread of a node and as
//! a task of a simulated cluster. Only the commit itself blocks.

mod idle_groups;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use redb::{Database, Durability};
use tokio::time::Instant;
use wardlock_link::wakeups::batched;
use wardlock_placement::GroupId;

use super::{
    Counters, Options,
    hard_state::HardState,
    journal::Journal,
    layout::Layout,
    queue::{Group, Op, Queue, Queued},
    recover::{HARD_STATES, ROWS, next_round},
    row::{DecodeError, RowBuilder},
};
use crate::{
    disk::{OnFatal, locked},
    raft::types,
};

/// The most rows that one commit deletes. A snapshot can free thousands at once, and each takes some 20 µs, for which
/// all groups wait. Between two flushes of the journal come a quarter as many rows.
const DEAD_ROWS: usize = 128;
/// redb reads a row to delete it. So a commit stops at this many bytes, plus twice the bytes that it adds.
const DEAD_BYTES: u64 = 1 << 20;
/// All groups wait while the journal's rows move into the database, which takes about twice as long as writing them did.
/// So rows of this many bytes move as soon as the disk has been busy for this long.
const SLOW_FLUSH: (usize, Duration) = (128 << 10, Duration::from_millis(50));

/// The reasons why a commit failed. It is not repeated.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("{0}")]
    Database(Box<redb::Error>),
    #[error("{0}")]
    Journal(io::Error),
    #[error("an entry cannot be encoded: {0}")]
    Encode(#[from] DecodeError),
    #[error("row {row} cannot be read back: {fault}")]
    ReadBack { row: u64, fault: DecodeError },
}

impl<E: Into<redb::Error>> From<E> for WriteError {
    fn from(error: E) -> WriteError {
        WriteError::Database(Box::new(error.into()))
    }
}

/// The log's writer. Nothing becomes durable until it runs.
pub struct LogWriter {
    db: Database,
    journal: Journal,
    /// The rows that are in the journal and not in the database, oldest first.
    journaled: VecDeque<(u64, Vec<u8>)>,
    /// How often the database was written.
    round: u64,
    layout: Layout,
    hard_states: BTreeMap<GroupId, HardState>,
    /// Groups whose committed position is to be written. It has to wait until the entry is on disk.
    committed_pending: BTreeMap<GroupId, Arc<Group>>,
    /// The number of commits since the database was written.
    commits_unflushed: u32,
    /// The duration of those commits, and of that write.
    busy: Duration,
    row: RowBuilder,
    queue: Arc<Queue>,
    counters: Arc<Counters>,
    options: Options,
    on_fatal: OnFatal,
}

impl LogWriter {
    pub(super) fn new(
        db: Database,
        journal: Journal,
        (round, layout, hard_states): (u64, Layout, BTreeMap<GroupId, HardState>),
        queue: Arc<Queue>,
        counters: Arc<Counters>,
        options: Options,
        on_fatal: OnFatal,
    ) -> LogWriter {
        LogWriter {
            db,
            journal,
            journaled: VecDeque::new(),
            round,
            layout,
            hard_states,
            committed_pending: BTreeMap::new(),
            commits_unflushed: 0,
            busy: Duration::ZERO,
            row: RowBuilder::default(),
            queue,
            counters,
            options,
            on_fatal,
        }
    }

    /// Runs the writer on a thread of its own. It ends when the log is closed.
    pub fn spawn_thread(self) -> io::Result<thread::JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        thread::Builder::new().name("wardlock-log".into()).spawn(move || runtime.block_on(batched(self.run())))
    }

    /// Writes until the log is closed or the disk fails.
    pub async fn run(mut self) {
        let fsync = metrics::histogram!("wardlock_log_fsync_duration_seconds");
        let batch_entries = metrics::histogram!("wardlock_log_batch_entries");
        self.count_rows();
        let mut batch = Vec::new();
        while self.queue.drain(&mut batch).await {
            // Groups that are about to append get a turn first. On a shared thread this makes the batch larger.
            tokio::task::yield_now().await;
            self.queue.drain_now(&mut batch);
            let started = Instant::now();
            match self.commit(&batch) {
                Ok(entries) => {
                    let took = started.elapsed();
                    self.busy = if self.commits_unflushed == 0 { took } else { self.busy + took };
                    fsync.record(took.as_secs_f64());
                    batch_entries.record(entries as f64);
                    self.counters.commits.fetch_add(1, Relaxed);
                    self.counters.entries.fetch_add(entries, Relaxed);
                    self.count_rows();
                    self.confirm(&mut batch);
                }
                Err(error) => return self.fail(batch, &error),
            }
        }
        self.commits_unflushed = self.options.settle_every;
        if !(self.committed_pending.is_empty() && self.journaled.is_empty())
            && let Err(error) = self.commit(&[])
        {
            self.fail(batch, &error);
        }
    }

    /// Writes all operations of the batch in one transaction, in order. Returns the number of new entries.
    fn commit(&mut self, batch: &[Queued]) -> Result<u64, WriteError> {
        let mut entries_written = 0;
        let mut changed = BTreeSet::new();
        let row = self.layout.next_row();
        self.row.start();
        if batch.iter().any(|queued| needs_row(&queued.op)) {
            self.layout.push_row();
            self.move_idle_groups()?;
        }
        for Queued { group, op, .. } in batch {
            let id = group.id;
            match op {
                Op::Append { entries, .. } => {
                    let Some(first) = entries.first() else { continue };
                    let bytes = self.row.entries(id, entries)?;
                    self.layout.append(id, first.log_id.index, entries.len() as u64, bytes);
                    entries_written += entries.len() as u64;
                }
                Op::Truncate { from } => {
                    locked(&group.state).truncating -= 1;
                    self.row.truncate(id, *from);
                    self.layout.truncate(id, *from);
                }
                Op::Purge { upto } => {
                    self.hard_states.entry(id).or_default().purged = Some(types::pos_to_wire(*upto));
                    self.layout.purge(id, upto.index + 1);
                    changed.insert(id);
                }
                Op::Vote { vote, .. } => {
                    self.hard_states.entry(id).or_default().vote = Some(types::vote_to_wire(vote));
                    changed.insert(id);
                }
                Op::Committed => {
                    self.committed_pending.insert(id, Arc::clone(group));
                }
                Op::Flush { .. } => {}
                Op::Erase { .. } => {
                    self.row.reset(id, 0, &[])?;
                    self.layout.forget(id);
                    self.hard_states.remove(&id);
                    self.committed_pending.remove(&id);
                    changed.insert(id);
                }
            }
        }
        self.commits_unflushed = self.commits_unflushed.saturating_add(1);
        self.write(row, changed)?;
        Ok(entries_written)
    }

    /// Takes over the committed positions whose entries are on disk. A restarted replica applies the log up to that
    /// position. So it must not be behind the end of the log, nor at an entry that a truncation in the queue will
    /// replace.
    fn take_committed(&mut self, changed: &mut BTreeSet<GroupId>) {
        let (layout, hard_states) = (&self.layout, &mut self.hard_states);
        self.committed_pending.retain(|&id, group| {
            let mut state = locked(&group.state);
            if state.truncating > 0 {
                return true;
            }
            state.commit_queued = false;
            let committed = state.committed.map(types::pos_to_wire);
            drop(state);
            let hard_state = hard_states.entry(id).or_default();
            let end = layout.last(id).map_or(hard_state.floor(), |last| hard_state.floor().max(last + 1));
            if committed.is_some_and(|committed| committed.index >= end) {
                return true;
            }
            hard_state.committed = committed;
            changed.insert(id);
            false
        });
    }

    /// Makes the row and the hard states durable.
    fn write(&mut self, row: u64, mut changed: BTreeSet<GroupId>) -> Result<(), WriteError> {
        let has_row = !self.row.is_empty();
        assert_eq!(
            has_row,
            self.layout.next_row() > row,
            "row {row} must be on the disk and in the layout, or in neither"
        );
        if has_row {
            let sealed = self.row.finish(row);
            self.layout.seal_row(sealed.len() as u64);
            self.counters.bytes_written.fetch_add(sealed.len() as u64, Relaxed);
            self.journaled.push_back((row, sealed.to_vec()));
        }
        let is_slow =
            self.busy >= SLOW_FLUSH.1 && self.journaled.iter().map(|(_, row)| row.len()).sum::<usize>() >= SLOW_FLUSH.0;
        let flushes = self.commits_unflushed >= self.options.settle_every || is_slow || !changed.is_empty();
        if !flushes && !has_row {
            return Ok(());
        }
        match self.journaled.back() {
            Some((_, sealed)) if !flushes && self.journal.has_room(sealed.len()) => {
                self.journal.append(self.round, row, sealed).map_err(WriteError::Journal)
            }
            _ => {
                self.commits_unflushed = 0;
                self.take_committed(&mut changed);
                self.flush_journal(&changed)
            }
        }
    }

    /// Moves the journal's rows into the database, with the hard states of these groups, and deletes rows without live
    /// entries.
    fn flush_journal(&mut self, changed: &BTreeSet<GroupId>) -> Result<(), WriteError> {
        let dead = self.layout.take_dead(DEAD_ROWS, DEAD_BYTES + 2 * self.journaled_bytes());
        let mut txn = self.db.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        txn.set_two_phase_commit(self.options.two_phase);
        {
            let mut rows = txn.open_table(ROWS)?;
            // Rows that are dead already never get there.
            for (row, sealed) in self.journaled.iter().filter(|(row, _)| *row >= dead.end) {
                rows.insert(row, sealed.as_slice())?;
            }
            for row in dead.clone() {
                rows.remove(row)?;
            }
        }
        if !changed.is_empty() {
            let mut table = txn.open_table(HARD_STATES)?;
            for &id in changed {
                match self.hard_states.get(&id) {
                    Some(hard_state) => table.insert(id.0, hard_state.encode(id)?.as_slice())?,
                    None => table.remove(id.0)?,
                };
            }
        }
        let round = next_round(&txn)?;
        txn.commit()?;
        self.round = round;
        self.journaled.clear();
        self.journal.clear();
        Ok(())
    }

    fn journaled_bytes(&self) -> u64 {
        self.journaled.iter().map(|(_, row)| row.len() as u64).sum()
    }

    /// Confirms all operations, in the order of the calls.
    fn confirm(&self, batch: &mut Vec<Queued>) {
        let mut space = 0;
        for queued in batch.drain(..) {
            space += queued.space;
            match queued.op {
                Op::Append { done, .. } => done.io_completed(Ok(())),
                Op::Vote { vote, done } => {
                    locked(&queued.group.state).vote = Some(vote);
                    // The vote counts even if the caller has gone.
                    let _ = done.send(Ok(()));
                }
                Op::Flush { done } | Op::Erase { done } => drop(done.send(Ok(()))),
                Op::Truncate { .. } | Op::Purge { .. } | Op::Committed => {}
            }
        }
        self.queue.release(space);
    }

    /// Handles a disk error: reports the reason first, then fails all operations.
    fn fail(&self, batch: Vec<Queued>, error: &WriteError) {
        let why = format!("the log cannot be written: {error}");
        self.queue.close();
        (self.on_fatal)(&why);
        refuse(batch, &why);
    }

    fn count_rows(&self) {
        self.counters.rows.store(self.layout.row_count() as u64, Relaxed);
        self.counters.row_bytes.store(self.layout.disk_bytes(), Relaxed);
    }
}

impl Drop for LogWriter {
    /// Fails the operations that nothing will write.
    fn drop(&mut self) {
        self.queue.close();
        let mut left = Vec::new();
        self.queue.drain_now(&mut left);
        refuse(left, "the log writer has stopped");
    }
}

fn refuse(batch: Vec<Queued>, why: &str) {
    for queued in batch {
        let failed = Err(io::Error::other(why.to_owned()));
        match queued.op {
            Op::Append { done, .. } => done.io_completed(failed),
            Op::Vote { done, .. } | Op::Flush { done } | Op::Erase { done } => {
                let _ = done.send(failed);
            }
            Op::Truncate { .. } | Op::Purge { .. } | Op::Committed => {}
        }
    }
}

/// Whether the operation needs a row. The others change only the hard state.
fn needs_row(op: &Op) -> bool {
    match op {
        Op::Append { entries, .. } => !entries.is_empty(),
        Op::Truncate { .. } | Op::Erase { .. } => true,
        Op::Vote { .. } | Op::Purge { .. } | Op::Committed | Op::Flush { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use wardlock_wire::raft::LogPos;

    use super::*;
    use crate::{
        disk::log::SharedLog,
        raft::types::{Entry, LogId, Proposal, pos_from_wire},
    };

    fn id(term: u64, index: u64) -> LogId {
        pos_from_wire(LogPos { term, index })
    }

    fn entry(term: u64, index: u64) -> Entry {
        Entry { log_id: id(term, index), payload: openraft::EntryPayload::Normal(Proposal(vec![1].into())) }
    }

    /// The disk has entry 1 of term 1, and memory has entry 1 of term 2. A committed position for the older one would
    /// make a restarted replica apply it.
    #[tokio::test]
    async fn no_committed_position_stands_over_an_entry_that_is_to_be_truncated() {
        let options = Options { settle_every: 1, journal_pages: 4, ..Options::default() };
        let backend = redb::backends::InMemoryBackend::new();
        let (log, mut writer) = SharedLog::open(backend, options, Arc::new(|_| ())).expect("it opens");
        let mut group = log.group(GroupId(1));
        group.append(vec![entry(1, 0), entry(1, 1)], IOFlushed::noop()).await.expect("room");
        group.save_committed(Some(id(1, 0))).await.expect("open");
        let mut batch = Vec::new();
        writer.queue.drain_now(&mut batch);
        group.truncate_after(Some(id(1, 0))).await.expect("open");
        group.append(vec![entry(2, 1)], IOFlushed::noop()).await.expect("room");
        group.save_committed(Some(id(2, 1))).await.expect("open");
        let committed = |writer: &LogWriter| writer.hard_states.get(&GroupId(1)).and_then(|state| state.committed);
        writer.commit(&batch).expect("a commit");
        assert_eq!(committed(&writer), None);
        batch.clear();
        writer.queue.drain_now(&mut batch);
        writer.commit(&batch).expect("a commit");
        assert_eq!(committed(&writer), Some(LogPos { term: 2, index: 1 }));
    }
}
