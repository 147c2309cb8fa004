//! The memory for the events that the watches of this process have not delivered.
//!
//! Half of it goes to whichever watch needs it. Once that is used, each watch is held to an equal part of the other
//! half. So watches that nobody reads cannot exhaust the memory, and the others go on with smaller reads.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use wardlock_protocol::{Event, What};

static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static USED: AtomicUsize = AtomicUsize::new(0);
static WATCHES: AtomicUsize = AtomicUsize::new(0);

/// Sets the memory, in bytes. It is unlimited until then.
pub fn set_watch_memory(bytes: usize) {
    LIMIT.store(bytes, Relaxed);
}

/// The bytes that each watch may hold, if memory is short.
pub(super) fn ration() -> Option<usize> {
    let half = LIMIT.load(Relaxed) / 2;
    (USED.load(Relaxed) > half).then(|| half / WATCHES.load(Relaxed).max(1))
}

pub(super) fn bytes_with_value(event: &Event) -> usize {
    match &event.what {
        What::Configured { value: Some(value), .. } => event.bytes() + value.len(),
        _ => event.bytes(),
    }
}

/// Bytes that count as used until this is dropped.
#[derive(Debug, Default)]
pub(super) struct Charge(usize);

impl Charge {
    pub(super) fn add(&mut self, bytes: usize) {
        self.0 += bytes;
        USED.fetch_add(bytes, Relaxed);
    }

    pub(super) fn bytes(&self) -> usize {
        self.0
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        USED.fetch_sub(self.0, Relaxed);
    }
}

/// Counts a watch until this is dropped.
#[derive(Debug)]
pub(super) struct Counted(());

impl Counted {
    pub(super) fn new() -> Counted {
        WATCHES.fetch_add(1, Relaxed);
        Counted(())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        WATCHES.fetch_sub(1, Relaxed);
    }
}
