//! Copies the journal's rows into the database, with the changed hard states, and deletes rows without live entries.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;
use redb::{Durability, WriteTransaction};
use wardlock_placement::GroupId;

use super::{
    super::recover::{HARD_STATES, ROWS, next_round},
    LogWriter, WriteError,
};

/// The most rows that one flush deletes. A snapshot can free thousands at once, and each takes some 20 µs, for which
/// all groups may wait. Between two flushes come a quarter as many rows.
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
            || self.busy >= SLOW_FLUSH.1 && self.journaled_bytes() >= SLOW_FLUSH.0
    }

    /// Makes all rows and the hard states of these groups durable. The journal starts again.
    pub(super) fn flush(&mut self, changed: BTreeSet<GroupId>) -> Result<(), WriteError> {
        self.round = self.begin_flush(changed)?.commit()?.round;
        self.durable_row = self.last_row();
        self.journaled.clear();
        self.journal.clear();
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

    pub(super) fn end_concurrent_flush(&mut self, Flushed { round, last_row }: Flushed) {
        self.is_flushing = false;
        self.round = self.round.max(round);
        self.journaled.retain(|(row, _)| Some(*row) > last_row);
        self.count_rows();
    }

    fn begin_flush(&mut self, mut changed: BTreeSet<GroupId>) -> Result<Flush, WriteError> {
        (self.commits_unflushed, self.busy) = (0, Duration::ZERO);
        self.take_committed(&mut changed);
        let dead = self.layout.take_dead(DEAD_ROWS, DEAD_BYTES + 2 * self.journaled_bytes());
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
