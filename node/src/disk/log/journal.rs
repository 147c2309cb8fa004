//! The journal: rows that are not in the database yet. It is in the same file, ahead of the database.
//!
//! A commit of the database writes half a dozen pages in different places, and each is a request to the disk: 300 µs of
//! processor time for a commit on the measured machine, most of it in the kernel. A row in the journal is one run of
//! pages behind the last one, and takes 110 µs. So a commit that consists of a row alone goes here. From time to time its
//! rows are copied into the database, and their pages are then used again, as a [ring].
//!
//! The file has a page with the header, the pages of the journal, and then the database.
//!
//! - Header: `magic [u8; 8] · version u32 · pages u32 · salt u64 · crc32c u32`, then zeros.
//! - A record starts on a page: `salt u64 · round u64 · row u64 · length u32 · row's bytes`, then zeros up to the next
//!   page. The round counts the writes of the database, and names the state on which the record builds. No page is
//!   written again until the database has its row, so a torn write damages nothing that was confirmed.
//! - If the zeros have room, they begin with `salt XOR the last row that was durable`, a `u64`. Old
//!   journals have only zeros there.
//!
//! # Why a restart finds every confirmed row, and no others
//! 1. A record counts if the checksum of its row, which covers the row's number, is right. The rows follow the last one
//!    in the database without a gap. The first missing row ends the journal.
//! 2. A record is overwritten only when the database durably has every row up to it. Such old records have lower numbers
//!    than the database's last row, so they do not follow it, wherever they are in the ring.
//! 3. A row is confirmed only when all rows up to it are synced. Up to [`MAX_UNSYNCED`] others may be torn or complete, in
//!    any order. Complete ones behind the end are erased, because their numbers will be used again. But if one of them says
//!    that a missing row was durable, that row was damaged, and the log does not open.
//! 4. If a record has a later round than the database, the database has lost its last commit, perhaps with a vote. The
//!    log does not open.
//! 5. The salt is chosen with the file and never leaves it. So no bytes from a client can pass for a record.

mod ring;

use std::{collections::BTreeMap, io, ops::Bound, sync::Arc};

use redb::{BackendError, StorageBackend};

use self::ring::Ring;
use super::row::{DecodeError, read_row};

const MAGIC: [u8; 8] = *b"wardlog\n";
const VERSION: u32 = 1;
const PAGE: usize = 4096;
/// The bytes of a record ahead of its row.
const HEAD: usize = 28;
/// The bytes of the header ahead of its checksum.
const HEADER: usize = 24;
/// The largest journal, because its length is read from the disk.
const MAX_PAGES: u32 = 1 << 16;
/// Maximum number of records that are written and not yet synced.
pub(super) const MAX_UNSYNCED: usize = 8;

/// The reasons why the journal cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The disk refuses something.
    #[error("{0}")]
    Io(#[from] BackendError),
    /// The file does not begin like a log.
    #[error("its header cannot be used: {0}")]
    Header(DecodeError),
    /// The database is older than the state on which the journal builds.
    #[error("its database has lost commit {expected}: commit {found} is the last")]
    DatabaseBehind {
        /// The commit on which the journal builds.
        expected: u64,
        /// The last commit that is there.
        found: u64,
    },
    /// A confirmed record is damaged: a later one is complete.
    #[error("a row ahead of row {later} is damaged or missing in its journal")]
    Damaged {
        /// The row of the later record.
        later: u64,
    },
}

/// The journal's pages in the log's file.
#[derive(Debug)]
pub(super) struct Journal {
    storage: Arc<dyn StorageBackend>,
    salt: u64,
    ring: Ring,
    buf: Vec<u8>,
}

/// A row with its place in the journal.
struct Record<'a> {
    round: u64,
    row: u64,
    value: &'a [u8],
    /// The rows up to this one were durable when it was written.
    durable: u64,
}

/// The database's part of the file, behind the journal.
#[derive(Debug)]
pub(super) struct DatabaseStorage {
    storage: Arc<dyn StorageBackend>,
    offset: u64,
}

/// Writes an empty journal with this many pages to the beginning of an empty file. The database follows.
pub(super) fn create(storage: &dyn StorageBackend, pages: u32, salt: u64) -> Result<(), BackendError> {
    let pages = pages.clamp(1, MAX_PAGES);
    let mut header = Vec::with_capacity(PAGE);
    header.extend_from_slice(&MAGIC);
    header.extend_from_slice(&VERSION.to_le_bytes());
    header.extend_from_slice(&pages.to_le_bytes());
    header.extend_from_slice(&salt.to_le_bytes());
    header.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
    header.resize(PAGE, 0);
    storage.set_len(PAGE as u64 * (1 + u64::from(pages)))?;
    // Zeros are written, not only reserved, because the first write of a page would later cost a commit of the file
    // system.
    let zeros = vec![0; PAGE * 16];
    for page in (0..u64::from(pages)).step_by(16) {
        let count = (u64::from(pages) - page).min(16) as usize;
        storage.write(PAGE as u64 * (1 + page), &zeros[..count * PAGE])?;
    }
    storage.write(0, &header)?;
    storage.sync_data()
}

impl Journal {
    /// Opens the file. Returns the journal and the storage for the database.
    pub(super) fn open(storage: Arc<dyn StorageBackend>) -> Result<(Journal, DatabaseStorage), JournalError> {
        let mut header = [0; HEADER + 4];
        storage.read(0, &mut header)?;
        let number = |at: usize| header[at..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        if header[..8] != MAGIC {
            return Err(JournalError::Header(DecodeError::Malformed("it is not a log's".to_owned())));
        }
        if crc32c::crc32c(&header[..HEADER]) != number(HEADER) {
            return Err(JournalError::Header(DecodeError::Checksum));
        }
        let (version, pages) = (number(8), number(12));
        if version != VERSION || pages == 0 || pages > MAX_PAGES {
            return Err(JournalError::Header(DecodeError::Malformed(format!("version {version}, {pages} pages"))));
        }
        let salt = header[16..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let database = DatabaseStorage { storage: Arc::clone(&storage), offset: PAGE as u64 * (1 + u64::from(pages)) };
        Ok((Journal { storage, salt, ring: Ring::new(pages.into()), buf: Vec::new() }, database))
    }

    pub(super) fn storage(&self) -> Arc<dyn StorageBackend> {
        Arc::clone(&self.storage)
    }

    /// Returns the rows after `known`, the last one in the database, which was written `round` times. Erases those behind
    /// a gap.
    pub(super) fn recover(&self, known: u64, round: u64) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
        let mut bytes = vec![0; self.ring.pages() as usize * PAGE];
        self.storage.read(PAGE as u64, &mut bytes)?;
        let mut later = BTreeMap::new();
        for at in (0..bytes.len()).step_by(PAGE) {
            let Some(record) = self.record(&bytes[at..]) else { continue };
            if record.round > round {
                return Err(JournalError::DatabaseBehind { expected: record.round, found: round });
            }
            if record.row > known {
                later.insert(record.row, (at, record));
            }
        }
        let rows = Vec::from_iter(
            (known..u64::MAX).map_while(|last| Some((last + 1, later.remove(&(last + 1))?.1.value.to_vec()))),
        );
        if let Some((_, record)) = later.values().find(|(_, record)| record.durable > known + rows.len() as u64) {
            return Err(JournalError::Damaged { later: record.row });
        }
        for (at, record) in later.values() {
            self.storage.write((PAGE + at) as u64, &vec![0; span(record.value.len())])?;
            self.storage.sync_data()?;
        }
        Ok(rows)
    }

    /// The record at the beginning of these bytes, if there is a complete one.
    fn record<'a>(&self, bytes: &'a [u8]) -> Option<Record<'a>> {
        let (head, rest) = bytes.split_first_chunk::<HEAD>()?;
        let number = |at: usize| head[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let (salt, round, row) = (number(0), number(8), number(16));
        let length = u32::from_le_bytes(*head.last_chunk()?) as usize;
        let value = rest.get(..length)?;
        let possible = row.saturating_sub(MAX_UNSYNCED as u64)..row;
        let durable =
            bytes.get(HEAD + length..span(length))?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes) ^ salt);
        let durable = durable.filter(|durable| possible.contains(durable)).unwrap_or(possible.start);
        (salt == self.salt && read_row(row, value).is_ok()).then_some(Record { round, row, value, durable })
    }

    /// Whether a row of this size fits.
    pub(super) fn has_room(&self, length: usize) -> bool {
        self.ring.place(pages(length)).is_some()
    }

    /// Whether the rows take so many pages that a flush must begin, if it is to end before the journal is full.
    pub(super) fn is_filling(&self) -> bool {
        self.ring.used() >= self.ring.pages().div_ceil(4)
    }

    /// Writes a row behind the last one, without a sync. The database was written `round` times.
    pub(super) fn append(&mut self, round: u64, durable: u64, row: u64, value: &[u8]) -> io::Result<()> {
        assert!(row - durable <= MAX_UNSYNCED as u64, "point 3: row {row} is too far ahead of row {durable}");
        let count = pages(value.len());
        let first = self.ring.place(count).expect("the writer has checked that the row fits");
        let length = u32::try_from(value.len()).map_err(io::Error::other)?;
        self.buf.clear();
        self.buf.extend_from_slice(&self.salt.to_le_bytes());
        self.buf.extend_from_slice(&round.to_le_bytes());
        self.buf.extend_from_slice(&row.to_le_bytes());
        self.buf.extend_from_slice(&length.to_le_bytes());
        self.buf.extend_from_slice(value);
        self.buf.extend_from_slice(&(self.salt ^ durable).to_le_bytes());
        self.buf.resize(span(value.len()), 0);
        self.storage.write(PAGE as u64 * (1 + first), &self.buf)?;
        self.ring.push(row, first..first + count);
        Ok(())
    }

    /// Frees the pages of all rows up to this one, because the database has them.
    pub(super) fn release(&mut self, last_row: u64) {
        self.ring.release(last_row);
    }
}

/// The number of pages of a record with a row of this size.
fn pages(length: usize) -> u64 {
    (span(length) / PAGE) as u64
}

/// The size of a record with a row of this size, in whole pages.
fn span(length: usize) -> usize {
    (HEAD + length).next_multiple_of(PAGE)
}

impl StorageBackend for DatabaseStorage {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.storage.len()?.saturating_sub(self.offset))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.storage.read(self.offset + offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.storage.set_len(self.offset + len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.storage.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.storage.write(self.offset + offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.storage.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.storage.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.storage.unlock_range(start, end)
    }
}
