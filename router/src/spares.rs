//! Lets a thread reuse the memory of calls that have just ended. That memory is still in the CPU's cache, whereas the
//! allocator hands out what was freed long ago while thousands of calls are in flight.

use std::{cell::RefCell, thread::LocalKey};

/// The number of values of one kind that a thread keeps.
pub(crate) const SPARES_MAX: usize = 512;

/// The unused values of one kind. It lives in a `thread_local!`.
pub(crate) struct Spares<T>(RefCell<Vec<T>>);

impl<T> Spares<T> {
    pub(crate) const fn new() -> Spares<T> {
        Spares(RefCell::new(Vec::new()))
    }

    /// Takes the value that was kept last.
    pub(crate) fn take(spares: &'static LocalKey<Spares<T>>) -> Option<T> {
        spares.try_with(|spares| spares.0.borrow_mut().pop()).ok()?
    }

    /// Keeps a value, unless the thread has enough of them or is ending.
    pub(crate) fn keep(spares: &'static LocalKey<Spares<T>>, value: T) {
        let _ = spares.try_with(|spares| {
            let mut spares = spares.0.borrow_mut();
            if spares.len() < SPARES_MAX {
                spares.push(value);
            }
        });
    }
}
