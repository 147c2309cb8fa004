//! Decodes a snapshot from a stream, in steps between which the caller may pause.

use postcard::{Error::DeserializeUnexpectedEnd, de_flavors::Flavor};
use serde::de::DeserializeOwned;

/// The number of strings, sessions or locks in a step.
const STEP_ITEMS: usize = 64;

/// Reads a snapshot chunk by chunk, counts items, and calls a function after each step.
pub(super) struct Steps<'a> {
    items: usize,
    after_step: &'a mut dyn FnMut(),
    /// Appends the next chunk, or returns false at the end.
    read: &'a mut dyn FnMut(&mut Vec<u8>) -> bool,
    buffer: Vec<u8>,
    /// The start of the bytes in `buffer` that are not decoded yet.
    at: usize,
    /// The number of all such bytes, in the buffer or not.
    pub(super) left: usize,
}

impl<'a> Steps<'a> {
    pub(super) fn new(
        length: usize,
        read: &'a mut dyn FnMut(&mut Vec<u8>) -> bool,
        after_step: &'a mut dyn FnMut(),
    ) -> Steps<'a> {
        Steps { items: 0, after_step, read, buffer: Vec::new(), at: 0, left: length }
    }

    pub(super) fn count_item(&mut self) {
        self.items += 1;
        if self.items.is_multiple_of(STEP_ITEMS) {
            (self.after_step)();
        }
    }

    pub(super) fn decode<T: DeserializeOwned>(&mut self) -> postcard::Result<T> {
        T::deserialize(&mut postcard::Deserializer::from_flavor(self))
    }

    fn take(&mut self, count: usize) -> postcard::Result<&[u8]> {
        self.left = self.left.checked_sub(count).ok_or(DeserializeUnexpectedEnd)?;
        while self.buffer.len() - self.at < count {
            self.buffer.drain(..std::mem::take(&mut self.at));
            if !(self.read)(&mut self.buffer) {
                return Err(DeserializeUnexpectedEnd);
            }
        }
        self.at += count;
        Ok(&self.buffer[self.at - count..self.at])
    }
}

impl<'de> Flavor<'de> for &'de mut Steps<'_> {
    type Remainder = ();
    type Source = ();

    fn pop(&mut self) -> postcard::Result<u8> {
        Ok(self.take(1)?[0])
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }

    /// No part of the state borrows from its snapshot.
    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'de [u8]> {
        Err(postcard::Error::WontImplement)
    }

    fn try_take_n_temp<'a>(&'a mut self, count: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        self.count_item();
        self.take(count)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
