//! Chooses the pages for the journal's records. The pages form a ring, in which no record is split.

use std::{collections::VecDeque, ops::Range};

#[derive(Debug)]
pub(super) struct Ring {
    pages: u64,
    /// The rows that the database lacks, oldest first, each with its pages.
    records: VecDeque<(u64, Range<u64>)>,
}

impl Ring {
    pub(super) fn new(pages: u64) -> Ring {
        Ring { pages, records: VecDeque::new() }
    }

    pub(super) fn pages(&self) -> u64 {
        self.pages
    }

    /// The first page of the next record, if it has room for this many.
    pub(super) fn place(&self, count: u64) -> Option<u64> {
        let (oldest, end) = self.ends();
        if self.records.is_empty() || oldest < end {
            return (end + count <= self.pages).then_some(end).or((count <= oldest).then_some(0));
        }
        (end + count <= oldest).then_some(end)
    }

    /// Notes a record at the pages that [`Ring::place`] has chosen.
    pub(super) fn push(&mut self, row: u64, pages: Range<u64>) {
        self.records.push_back((row, pages));
    }

    /// Frees the pages of all rows up to this one.
    pub(super) fn release(&mut self, last_row: u64) {
        self.records.drain(..self.records.partition_point(|(row, _)| *row <= last_row));
    }

    /// The number of pages from the oldest record to the newest, with any gap at the end of the ring.
    pub(super) fn used(&self) -> u64 {
        match self.ends() {
            (oldest, end) if self.records.is_empty() || oldest < end => end - oldest,
            (oldest, end) => self.pages - oldest + end,
        }
    }

    /// The first page of the oldest record, and the page behind the newest.
    fn ends(&self) -> (u64, u64) {
        let ends = self.records.front().zip(self.records.back());
        ends.map_or((0, 0), |((_, oldest), (_, newest))| (oldest.start, newest.end))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        /// Each step has the size of a record, and the number of the newest records that stay if it releases any.
        #[test]
        fn no_record_overwrites_another_and_free_pages_are_used(
            steps in vec((1..12_u64, proptest::option::weighted(0.3, 0..5_u64)), 1..200),
        ) {
            let mut ring = Ring::new(32);
            for (row, (count, kept)) in (10..).zip(steps) {
                match ring.place(count) {
                    Some(first) => {
                        let is_apart = |(_, other): &(u64, Range<u64>)| other.end <= first || first + count <= other.start;
                        prop_assert!(first + count <= 32 && ring.records.iter().all(is_apart));
                        ring.push(row, first..first + count);
                    }
                    // The free pages are in at most two runs.
                    None => prop_assert!(32 - ring.used() < 2 * count),
                }
                if let Some(kept) = kept {
                    ring.release(row - kept);
                    prop_assert!(ring.records.iter().all(|(left, _)| *left > row - kept));
                }
            }
        }
    }
}
