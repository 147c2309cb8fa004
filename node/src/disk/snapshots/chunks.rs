//! Cuts a snapshot into chunks while it is encoded, so that it is never in memory as a whole.
//!
//! A chunk that equals the stored one is not written again. The configuration values rarely change, but the locks and
//! sessions before them vary in size. So the values start in a new chunk with a round number, and empty chunks fill the
//! gap. All releases read chunks of any size.

use redb::{ReadableTable, Table};
use wardlock_machine::SnapshotSink;
use wardlock_placement::GroupId;
use wardlock_wire::raft::SnapshotMeta;

use super::{CHUNK_BYTES, Record, SnapshotError, chunk_key, seal};

/// The number of the first chunk with values is a multiple of this.
const VALUES_ALIGNMENT: u32 = 16;

/// Replaces the chunks of a group, within one transaction.
pub(super) struct ChunkWriter<'a> {
    table: Table<'a, (u32, u32), &'static [u8]>,
    group: GroupId,
    /// Whether stored chunks may stay.
    reuses: bool,
    /// Is called after each piece.
    rest: &'a mut dyn FnMut(),
    /// Describes the chunks so far.
    record: Record,
    chunk: Vec<u8>,
    /// Nothing is written after the first error.
    error: Option<SnapshotError>,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(
        table: Table<'a, (u32, u32), &'static [u8]>,
        group: GroupId,
        meta: SnapshotMeta,
        reuses: bool,
        rest: &'a mut dyn FnMut(),
    ) -> ChunkWriter<'a> {
        let record = Record { meta, chunks: 0, bytes: 0, crc: 0 };
        ChunkWriter { table, group, reuses, rest, record, chunk: Vec::new(), error: None }
    }

    /// Stores the last chunk, and removes those of the previous snapshot behind it.
    pub(super) fn finish(mut self) -> Result<Record, SnapshotError> {
        if !self.chunk.is_empty() {
            self.end_chunk();
        }
        self.error.map_or(Ok(()), Err)?;
        self.table.retain_in((self.group.0, self.record.chunks)..=(self.group.0, u32::MAX), |_, _| false)?;
        Ok(self.record)
    }

    fn end_chunk(&mut self) {
        self.record.bytes += self.chunk.len() as u64;
        self.record.crc = crc32c::crc32c_append(self.record.crc, &self.chunk);
        if self.error.is_none() {
            self.error = self.store_chunk().err();
        }
        self.chunk.clear();
        self.record.chunks += 1;
    }

    fn store_chunk(&mut self) -> Result<(), SnapshotError> {
        let key = (self.group.0, self.record.chunks);
        seal(chunk_key(self.group, key.1), &mut self.chunk);
        let is_stored = self.reuses && self.table.get(key)?.is_some_and(|stored| stored.value() == self.chunk);
        if !is_stored {
            self.table.insert(key, self.chunk.as_slice())?;
        }
        Ok(())
    }
}

impl SnapshotSink for ChunkWriter<'_> {
    fn write(&mut self, mut piece: &[u8]) {
        if self.error.is_some() {
            return;
        }
        while let Some((fitting, remainder)) = piece.split_at_checked(CHUNK_BYTES - self.chunk.len()) {
            self.chunk.extend_from_slice(fitting);
            self.end_chunk();
            piece = remainder;
        }
        self.chunk.extend_from_slice(piece);
        (self.rest)();
    }

    fn begin_values(&mut self) {
        while !self.chunk.is_empty() || !self.record.chunks.is_multiple_of(VALUES_ALIGNMENT) {
            self.end_chunk();
        }
    }
}
