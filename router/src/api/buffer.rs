//! The buffers of answers. A small one is reused by its thread.

use std::{
    mem,
    ops::{Deref, DerefMut},
};

use crate::spares::Spares;

/// The size of a reused buffer. Nearly all documents fit.
const BYTES: usize = 1_024;

thread_local! {
    static SPARES: Spares<Vec<u8>> = const { Spares::new() };
}

/// The body of an answer.
#[derive(Default)]
pub(crate) struct Buffer(Vec<u8>);

impl Buffer {
    /// An empty buffer with room for a usual document.
    pub(crate) fn for_document() -> Buffer {
        Buffer(Spares::take(&SPARES).unwrap_or_else(|| Vec::with_capacity(BYTES)))
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.0.capacity() == BYTES {
            self.0.clear();
            Spares::keep(&SPARES, mem::take(&mut self.0));
        }
    }
}

impl From<Vec<u8>> for Buffer {
    fn from(bytes: Vec<u8>) -> Buffer {
        Buffer(bytes)
    }
}

impl Deref for Buffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spares::SPARES_MAX;

    #[test]
    fn a_thread_keeps_a_limited_number_of_small_buffers_without_their_content() {
        let filled = |bytes| {
            let mut buffer = Buffer::for_document();
            buffer.resize(bytes, b'x');
            buffer
        };
        drop(filled(BYTES + 1));
        assert_eq!(Spares::take(&SPARES), None);
        drop(Vec::from_iter((0..2 * SPARES_MAX).map(|_| filled(BYTES))));
        let kept = Vec::from_iter(std::iter::from_fn(|| Spares::take(&SPARES)));
        assert_eq!(kept, vec![Vec::<u8>::new(); SPARES_MAX]);
    }
}
