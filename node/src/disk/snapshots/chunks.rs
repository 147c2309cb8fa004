//! Cuts a snapshot into chunks while it is encoded, so that it is never in memory as a whole.

use redb::Table;
use wardlock_placement::GroupId;
use wardlock_wire::raft::SnapshotMeta;

use super::{CHUNK_BYTES, Record, SnapshotError, chunk_key, seal};

/// Replaces the chunks of a group, within one transaction.
pub(super) struct ChunkWriter<'a> {
    table: Table<'a, (u32, u32), &'static [u8]>,
    group: GroupId,
    /// Describes the chunks so far.
    record: Record,
    chunk: Vec<u8>,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(
        table: Table<'a, (u32, u32), &'static [u8]>,
        group: GroupId,
        meta: SnapshotMeta,
    ) -> ChunkWriter<'a> {
        ChunkWriter { table, group, record: Record { meta, chunks: 0, bytes: 0, crc: 0 }, chunk: Vec::new() }
    }

    pub(super) fn write(&mut self, mut piece: &[u8]) -> Result<(), SnapshotError> {
        while let Some((fitting, rest)) = piece.split_at_checked(CHUNK_BYTES - self.chunk.len()) {
            self.chunk.extend_from_slice(fitting);
            self.store_chunk()?;
            piece = rest;
        }
        self.chunk.extend_from_slice(piece);
        Ok(())
    }

    /// Stores the last chunk, and removes those of the previous snapshot behind it.
    pub(super) fn finish(mut self) -> Result<Record, SnapshotError> {
        if !self.chunk.is_empty() {
            self.store_chunk()?;
        }
        self.table.retain_in((self.group.0, self.record.chunks)..=(self.group.0, u32::MAX), |_, _| false)?;
        Ok(self.record)
    }

    fn store_chunk(&mut self) -> Result<(), SnapshotError> {
        let Record { chunks, bytes, crc, .. } = &mut self.record;
        *bytes += self.chunk.len() as u64;
        *crc = crc32c::crc32c_append(*crc, &self.chunk);
        seal(chunk_key(self.group, *chunks), &mut self.chunk);
        self.table.insert((self.group.0, *chunks), self.chunk.as_slice())?;
        self.chunk.clear();
        *chunks += 1;
        Ok(())
    }
}
