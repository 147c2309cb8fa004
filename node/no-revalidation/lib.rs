//! Checks the invariants of openraft's state once for each change. The workspace's `[patch]` puts this crate in the place
//! of `validit`.
//!
//! With debug assertions, `validit` checks a value at every access, and so does each nested value during that check. That
//! is a third of the CPU time of the cluster tests. The checked fields have no interior mutability, so skipping a value
//! that has not been borrowed mutably since its last check misses nothing. Release builds check nothing with either crate.

use std::{
    error::Error,
    fmt,
    ops::{Deref, DerefMut},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// A type with invariants.
pub trait Validate {
    /// Returns the first invariant that does not hold.
    fn validate(&self) -> Result<(), Box<dyn Error>>;
}

/// Returns an error from [`Validate::validate`] unless the first value is at most the second.
#[macro_export]
macro_rules! less_equal {
    ($low:expr, $high:expr) => {
        match (&$low, &$high) {
            (low, high) if low <= high => {}
            (low, high) => {
                return Err(format!("{} is {low:?}, but {} is {high:?}", stringify!($low), stringify!($high)).into());
            }
        }
    };
}

/// A value whose first access after a change panics if an invariant does not hold.
#[derive(Default)]
pub struct Valid<T> {
    value: T,
    is_checked: AtomicBool,
}

impl<T: Validate> Valid<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Valid<T> {
        Valid { value, is_checked: AtomicBool::new(false) }
    }

    /// Unwraps the value without a check.
    pub fn into_inner(self) -> T {
        self.value
    }

    fn check(&self) {
        if let Err(error) = self.value.validate() {
            panic!("openraft's state is invalid: {error}");
        }
    }
}

impl<T: Validate> Deref for Valid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        if cfg!(debug_assertions) && !self.is_checked.load(Relaxed) {
            self.check();
            self.is_checked.store(true, Relaxed);
        }
        &self.value
    }
}

impl<T: Validate> DerefMut for Valid<T> {
    fn deref_mut(&mut self) -> &mut T {
        if cfg!(debug_assertions) && !std::mem::take(self.is_checked.get_mut()) {
            self.check();
        }
        &mut self.value
    }
}

impl<T: Validate + Clone> Clone for Valid<T> {
    fn clone(&self) -> Valid<T> {
        Valid::new(T::clone(self))
    }
}

impl<T: Validate + PartialEq> PartialEq for Valid<T> {
    fn eq(&self, other: &Valid<T>) -> bool {
        **self == **other
    }
}

impl<T: Validate + Eq> Eq for Valid<T> {}

impl<T: fmt::Debug> fmt::Debug for Valid<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl<T: fmt::Display> fmt::Display for Valid<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    struct Digit(u8);

    impl Validate for Digit {
        fn validate(&self) -> Result<(), Box<dyn Error>> {
            less_equal!(self.0, 9);
            Ok(())
        }
    }

    fn broken_after_a_check() -> Valid<Digit> {
        let mut digit = Valid::new(Digit(9));
        assert_eq!(digit.0, 9);
        digit.0 += 1;
        digit
    }

    #[test]
    #[should_panic = "self.0 is 10"]
    fn a_read_finds_an_invalid_change() {
        std::hint::black_box(broken_after_a_check().0);
    }

    #[test]
    #[should_panic = "self.0 is 10"]
    fn the_next_change_finds_an_invalid_change() {
        let mut digit = broken_after_a_check();
        digit.0 = 0;
    }
}
