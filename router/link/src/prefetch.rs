//! Lets the CPU load memory before it is needed.
//!
//! With thousands of calls in flight, the state of a call has left the cache by the time of its answer. Code that knows
//! the next call can have its state loaded while it works on the present one.

use std::ptr;

/// The size of a cache line.
const LINE_BYTES: usize = 64;

/// The memory of a value. It is used only for a hint, so the value may be gone.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheLines {
    start: usize,
    end: usize,
}

impl CacheLines {
    /// Returns the lines in which the value lies.
    #[inline]
    pub fn of<T: ?Sized>(value: &T) -> CacheLines {
        CacheLines::at(ptr::from_ref(value).addr(), size_of_val(value))
    }

    /// Returns the lines of these bytes.
    #[inline]
    pub fn at(address: usize, bytes: usize) -> CacheLines {
        CacheLines { start: address / LINE_BYTES * LINE_BYTES, end: address + bytes }
    }

    /// Begins to load the lines for writing, and does not wait for them.
    #[inline]
    pub fn prefetch(self) {
        for address in (self.start..self.end).step_by(LINE_BYTES) {
            branches::prefetch_write_data::<u8, 0>(ptr::without_provenance(address));
        }
    }
}
