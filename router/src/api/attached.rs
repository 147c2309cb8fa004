//! Configuration values that travel as bytes beside a socket's JSON, which only says where they are.

use serde_json::value::RawValue;
use wardlock_protocol::Blob;

use super::Problem;

/// The values that follow the document of an answer. They are shared until the socket writes them.
#[derive(Default)]
pub(crate) struct Attached {
    values: Vec<Blob>,
    bytes: usize,
}

impl Attached {
    /// Appends a value, and returns its offset and its length.
    pub(crate) fn push(&mut self, value: &Blob) -> [usize; 2] {
        let offset = self.bytes;
        self.bytes += value.len();
        self.values.push(value.clone());
        [offset, value.len()]
    }

    /// The size of all values.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn values(&self) -> &[Blob] {
        &self.values
    }
}

/// The value that `[offset, length]` selects among the bytes that are attached to a call.
pub(crate) fn select<'a>(attached: Option<&'a [u8]>, place: &RawValue) -> Result<&'a [u8], Problem> {
    let attached = attached.ok_or_else(|| {
        Problem::field("encoding", "encoding: an attached value needs a call on a socket with the field attached")
    })?;
    let place = serde_json::from_str::<[usize; 2]>(place.get()).ok();
    place.and_then(|[offset, length]| attached.get(offset..)?.get(..length)).ok_or_else(|| {
        let bytes = attached.len();
        Problem::field("value", format!("value: must be [offset, length] within the {bytes} attached bytes"))
    })
}
