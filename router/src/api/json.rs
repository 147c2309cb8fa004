//! Writes the most frequent answers without serde, which scans each member's name, id and time for escapes.
//!
//! `Serialize` stays the definition of a document: the tests here check that both ways give the same bytes.

use std::io::Write;

use serde::{Serialize, Serializer};
use wardlock_protocol::{LockId, Metadata, SessionId};

use super::{
    buffer::Buffer,
    documents::common::{Rfc3339, Seconds, Success, Text},
};

/// A value that may have a faster way to its JSON than `Serialize`.
pub(crate) trait Json: Serialize {
    /// Appends what `serde_json` would.
    fn write(&self, to: &mut Vec<u8>) {
        serialize(self, to);
    }

    fn to_json(&self) -> Buffer {
        let mut json = Buffer::for_document();
        self.write(&mut json);
        json
    }
}

/// Appends members to an [`object`]. With `optional`, those that are `None` are left out.
macro_rules! members {
    ($to:ident, $($name:literal: $value:expr),+) => {{$(
        $to.extend_from_slice(concat!(",\"", $name, "\":").as_bytes());
        $value.write($to);
    )+}};
    ($to:ident, optional $($name:literal: $value:expr),+) => {{$(
        if let Some(value) = &$value {
            members!($to, $name: value);
        }
    )+}};
}

pub(crate) use members;

/// Appends an object. `members` writes at least one member, and a comma before each.
pub(crate) fn object(to: &mut Vec<u8>, members: impl FnOnce(&mut Vec<u8>)) {
    let start = to.len();
    members(to);
    to[start] = b'{';
    to.push(b'}');
}

/// Appends an array.
pub(crate) fn array<T>(to: &mut Vec<u8>, items: &[T], write: impl Fn(&T, &mut Vec<u8>)) {
    to.push(b'[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            to.push(b',');
        }
        write(item, to);
    }
    to.push(b']');
}

fn serialize(value: &(impl Serialize + ?Sized), to: &mut Vec<u8>) {
    // This cannot fail: the writer is memory, and all keys are strings.
    let _ = serde_json::to_writer(to, value);
}

impl Json for bool {}
impl Json for u16 {}
impl Json for u32 {}
impl Json for u64 {}
impl Json for usize {}
impl Json for Metadata {}
impl Json for Seconds {}
impl Json for Success {}
impl Json for serde_json::Value {}

impl Json for &str {
    fn write(&self, to: &mut Vec<u8>) {
        if needs_escapes(self) {
            return serialize(self, to);
        }
        to.push(b'"');
        to.extend_from_slice(self.as_bytes());
        to.push(b'"');
    }
}

/// One string from two parts.
pub(crate) struct Joined<'a>(pub(crate) [&'a str; 2]);

impl Serialize for Joined<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.0.concat())
    }
}

impl Json for Joined<'_> {
    fn write(&self, to: &mut Vec<u8>) {
        if self.0.into_iter().any(needs_escapes) {
            return serialize(self, to);
        }
        to.push(b'"');
        self.0.iter().for_each(|part| to.extend_from_slice(part.as_bytes()));
        to.push(b'"');
    }
}

fn needs_escapes(text: &str) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    text.bytes().fold(false, |escapes, byte| escapes | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

impl<T: Json> Json for Option<T> {
    fn write(&self, to: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(to),
            None => to.extend_from_slice(b"null"),
        }
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, to: &mut Vec<u8>) {
        array(to, self, T::write);
    }
}

impl Json for Rfc3339 {
    fn write(&self, to: &mut Vec<u8>) {
        to.push(b'"');
        let _ = write!(to, "{}", self.text());
        to.push(b'"');
    }
}

impl Json for Text<SessionId> {
    fn write(&self, to: &mut Vec<u8>) {
        to.push(b'"');
        hex(self.0.0.to_be_bytes(), to);
        to.push(b'"');
    }
}

impl Json for Text<LockId> {
    fn write(&self, to: &mut Vec<u8>) {
        let LockId { session, token, tag } = self.0;
        to.push(b'"');
        hex(session.0.to_be_bytes(), to);
        to.push(b'-');
        token.0.write(to);
        to.push(b'-');
        hex(tag.0.to_be_bytes(), to);
        to.push(b'"');
    }
}

fn hex<const N: usize>(bytes: [u8; N], to: &mut Vec<u8>) {
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    let mut pairs = [[0; 2]; N];
    for (pair, byte) in pairs.iter_mut().zip(bytes) {
        *pair = [digit(byte >> 4), digit(byte & 0xf)];
    }
    to.extend_from_slice(pairs.as_flattened());
}

#[cfg(test)]
mod tests;
