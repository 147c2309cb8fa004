//! Divides the restore of a snapshot into steps, between which the caller may pause.

use postcard::de_flavors::{Flavor, Slice};
use serde::de::DeserializeOwned;

/// The number of strings, sessions or locks in a step.
const STEP_ITEMS: usize = 64;

/// Counts items, and calls a function after each step.
pub(super) struct Steps<'a> {
    items: usize,
    after_step: &'a mut dyn FnMut(),
}

impl<'a> Steps<'a> {
    pub(super) fn new(after_step: &'a mut dyn FnMut()) -> Steps<'a> {
        Steps { items: 0, after_step }
    }

    pub(super) fn count_item(&mut self) {
        self.items += 1;
        if self.items.is_multiple_of(STEP_ITEMS) {
            (self.after_step)();
        }
    }

    /// Decodes a value in steps. Returns it and the bytes after it.
    pub(super) fn decode<'b, T: DeserializeOwned>(&mut self, bytes: &'b [u8]) -> postcard::Result<(T, &'b [u8])> {
        let source = Source { bytes: Slice::new(bytes), steps: Steps::new(self.after_step) };
        let mut deserializer = postcard::Deserializer::from_flavor(source);
        let value = T::deserialize(&mut deserializer)?;
        Ok((value, &bytes[bytes.len() - deserializer.finalize()?.len()..]))
    }
}

struct Source<'de> {
    bytes: Slice<'de>,
    steps: Steps<'de>,
}

impl<'de> Flavor<'de> for Source<'de> {
    type Remainder = &'de [u8];
    type Source = &'de [u8];

    fn pop(&mut self) -> postcard::Result<u8> {
        self.bytes.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.bytes.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'de [u8]> {
        self.steps.count_item();
        self.bytes.try_take_n(count)
    }

    fn finalize(self) -> postcard::Result<&'de [u8]> {
        self.bytes.finalize()
    }
}
