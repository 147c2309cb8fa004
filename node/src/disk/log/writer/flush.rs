//! Copies the journal's rows into the database, with the changed hard states, and deletes rows without live entries.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;
use redb::{Durability, WriteTransaction};
use wardlock_placement::GroupId;

use super::{
    super::recover::{HARD_STATES, ROWS, next_round},
    LogWriter, WriteError,
};

/// A flush deletes at most this many rows, or four times as many as it adds. A snapshot can free thousands at once, and
/// each takes some 20 µs, for which a vote may wait.
const DEAD_ROWS: usize = 128;
/// redb reads a row to delete it. So a flush stops at this many bytes, plus twice the bytes that it adds.
const DEAD_BYTES: u64 = 1 << 20;
/// A flush occupies the disk about twice as long as writing its rows did. So rows of this many bytes are flushed as soon
/// as the disk has been busy for this long.
const SLOW_FLUSH: (u64, Duration) = (128 << 10, Duration::from_millis(50));

/// A flush that needs the writer no more. It holds the database's write lock, so flushes commit in order.
pub(super) struct Flush {
    txn: WriteTransaction,
    rows: Vec<(u64, Bytes)>,
    dead: Range<u64>,
}

/// The state of the database after a flush.
pub(super) struct Flushed {
    round: u64,
    last_row: Option<u64>,
}

impl LogWriter {
    pub(super) fn is_flush_due(&self) -> bool {
        self.commits_unflushed >= self.options.settle_every
            || self.flushes_concurrently && self.journal.is_filling()
            || self.busy >= SLOW_FLUSH.1 && self.journaled_bytes() >= SLOW_FLUSH.0
    }

    /// Makes all rows and the hard states of these groups durable. The journal is then empty.
    pub(super) fn flush(&mut self, changed: BTreeSet<GroupId>) -> Result<(), WriteError> {
        let flushed = self.begin_flush(changed)?.commit()?;
        self.end_flush(flushed);
        self.durable_row = self.last_row();
        Ok(())
    }

    /// Starts a flush during which the journal goes on, if one is due.
    pub(super) fn begin_concurrent_flush(&mut self) -> Result<Option<Flush>, WriteError> {
        if !self.flushes_concurrently || self.is_flushing || self.has_failed || !self.is_flush_due() {
            return Ok(None);
        }
        self.is_flushing = true;
        self.begin_flush(BTreeSet::new()).map(Some)
    }

    pub(super) fn end_concurrent_flush(&mut self, flushed: Flushed) {
        self.is_flushing = false;
        self.end_flush(flushed);
        self.count_rows();
    }

    fn end_flush(&mut self, Flushed { round, last_row }: Flushed) {
        self.round = self.round.max(round);
        if let Some(last_row) = last_row {
            self.journaled.retain(|(row, _)| *row > last_row);
            self.journal.release(last_row);
        }
    }

    fn begin_flush(&mut self, mut changed: BTreeSet<GroupId>) -> Result<Flush, WriteError> {
        (self.commits_unflushed, self.busy) = (0, Duration::ZERO);
        self.take_committed(&mut changed);
        let dead_rows = DEAD_ROWS.max(4 * self.journaled.len());
        let dead = self.layout.take_dead(dead_rows, DEAD_BYTES + 2 * self.journaled_bytes());
        let mut txn = self.db.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        txn.set_two_phase_commit(self.options.two_phase);
        if !changed.is_empty() {
            let mut table = txn.open_table(HARD_STATES)?;
            for id in changed {
                match self.hard_states.get(&id) {
                    Some(hard_state) => table.insert(id.0, hard_state.encode(id)?.as_slice())?,
                    None => table.remove(id.0)?,
                };
            }
        }
        Ok(Flush { txn, rows: self.journaled.iter().cloned().collect(), dead })
    }

    fn journaled_bytes(&self) -> u64 {
        self.journaled.iter().map(|(_, row)| row.len() as u64).sum()
    }
}

impl Flush {
    pub(super) fn commit(self) -> Result<Flushed, WriteError> {
        let mut rows = self.txn.open_table(ROWS)?;
        // Rows that are dead already never get there.
        for (row, sealed) in self.rows.iter().filter(|(row, _)| *row >= self.dead.end) {
            rows.insert(row, &sealed[..])?;
        }
        for row in self.dead {
            rows.remove(row)?;
        }
        drop(rows);
        let round = next_round(&self.txn)?;
        self.txn.commit()?;
        Ok(Flushed { round, last_row: self.rows.last().map(|(row, _)| *row) })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::storage::{IOFlushed, RaftLogStorage};
    use redb::{StorageBackend, backends::InMemoryBackend};
    use wardlock_wire::raft::LogPos;

    use super::*;
    use crate::{
        disk::log::{Options, SharedLog},
        raft_types::{Entry, Proposal, pos_from_wire},
    };

    fn open(disk: InMemoryBackend) -> (SharedLog, LogWriter) {
        let options = Options { journal_pages: 32, ..Options::default() };
        SharedLog::open(disk, options, Arc::new(|why| panic!("{why}"))).expect("it opens")
    }

    /// The number of entries that a restart would find now.
    fn entries_after_a_crash(writer: &LogWriter) -> usize {
        let (disk, copy) = (writer.journal.storage(), InMemoryBackend::new());
        let mut bytes = vec![0; disk.len().expect("a length") as usize];
        disk.read(0, &mut bytes).expect("the file");
        copy.set_len(bytes.len() as u64).expect("room");
        copy.write(0, &bytes).expect("a copy");
        open(copy).0.group(GroupId(1)).entries().len()
    }

    /// Each flush takes as long as three commits, so the journal is never empty, and its rows go round several times.
    #[tokio::test]
    async fn no_commit_waits_for_a_flush_and_a_crash_during_one_loses_nothing() {
        let (log, mut writer) = open(InMemoryBackend::new());
        let (mut group, mut flush) = (log.group(GroupId(1)), None::<Flush>);
        writer.flushes_concurrently = true;
        for index in 0..45 {
            let payload = openraft::EntryPayload::Normal(Proposal(vec![1; index * 2_345 % 11_000].into()));
            let entry = Entry { log_id: pos_from_wire(LogPos { term: 1, index: index as u64 }), payload };
            group.append(vec![entry], IOFlushed::noop()).await.expect("room");
            let row = writer.write_queue().and_then(|written| written.unsynced_row).expect("it is in the journal");
            writer.synced(row, Duration::ZERO);
            assert_eq!(entries_after_a_crash(&writer), index + 1);
            if index % 3 == 0 {
                if let Some(flush) = flush.take() {
                    writer.end_concurrent_flush(flush.commit().expect("a commit"));
                }
                flush = writer.begin_concurrent_flush().expect("a transaction");
            }
        }
    }
}
