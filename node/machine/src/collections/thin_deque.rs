//! A deque that is mostly empty and takes one pointer then, so that its owner stays small.

use std::collections::VecDeque;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A boxed deque. It is encoded like the deque.
#[derive(Clone, Debug)]
#[expect(clippy::box_collection, reason = "an empty deque takes eight bytes")]
pub(crate) struct ThinDeque<T>(Option<Box<VecDeque<T>>>);

impl<T> Default for ThinDeque<T> {
    fn default() -> ThinDeque<T> {
        ThinDeque(None)
    }
}

impl<T: PartialEq> PartialEq for ThinDeque<T> {
    fn eq(&self, other: &ThinDeque<T>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T> ThinDeque<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |row| row.len())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.row().map_or_else(Default::default, VecDeque::iter)
    }

    /// The deque, if it ever had an element.
    pub(crate) fn row(&self) -> Option<&VecDeque<T>> {
        self.0.as_deref()
    }

    pub(crate) fn row_mut(&mut self) -> Option<&mut VecDeque<T>> {
        self.0.as_deref_mut()
    }

    /// The deque, created on demand.
    pub(crate) fn make(&mut self) -> &mut VecDeque<T> {
        self.0.get_or_insert_default()
    }
}

impl<T: Serialize> Serialize for ThinDeque<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for ThinDeque<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ThinDeque<T>, D::Error> {
        let row = VecDeque::deserialize(from)?;
        Ok(ThinDeque((!row.is_empty()).then(|| Box::new(row))))
    }
}
