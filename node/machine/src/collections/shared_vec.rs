//! A vector that can share its items with a snapshot, for the state that every command touches.
//!
//! Between snapshots an access costs one extra branch and no atomic operation. After [`SharedVec::share`], a clone
//! takes O(1). While a clone exists, an item is copied into an overlay before it changes. Once the clones are gone,
//! each change moves a few items back. So no call copies more than a few items.

use std::{
    ops::{Index, IndexMut},
    sync::Arc,
};

use crate::collections::shared_map::SharedMap;

/// Maximum size of the items that are allocated together. Allocators round other sizes up, by as much as a quarter.
const CHUNK_BYTES: usize = 4_096;
/// The number of items that one change moves back from the overlay. A change adds at most one.
const MERGED: usize = 2;

#[derive(Clone, Debug)]
pub(crate) struct SharedVec<T> {
    /// Empty while the overlay has them.
    items: Chunks<T>,
    overlay: Option<Overlay<T>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Overlay<T> {
    base: Arc<Chunks<T>>,
    /// The items that replace those of the base, or follow them.
    changed: SharedMap<usize, T>,
}

/// A vector that grows without moving its items. Only the list of chunks doubles, at 24 bytes for each.
#[derive(Clone, Debug)]
struct Chunks<T>(Vec<Vec<T>>);

impl<T> Default for SharedVec<T> {
    fn default() -> SharedVec<T> {
        SharedVec { items: Chunks(Vec::new()), overlay: None, len: 0 }
    }
}

impl<T: Clone> SharedVec<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.len).map(|at| &self[at])
    }

    /// Replaces an item, or appends one if `at` is the length.
    pub(crate) fn put(&mut self, at: usize, item: T) {
        assert!(at <= self.len, "item {at} would leave a gap after {} items", self.len);
        self.len = self.len.max(at + 1);
        if self.overlay.is_some() {
            self.merge();
        }
        match &mut self.overlay {
            None => self.items.put(at, item),
            Some(overlay) => drop(overlay.changed.insert(at, item)),
        }
    }

    /// Makes clones cheap until the next change.
    pub(crate) fn share(&mut self) {
        self.overlay.get_or_insert_with(|| Overlay {
            base: Arc::new(Chunks(std::mem::take(&mut self.items.0))),
            changed: SharedMap::default(),
        });
    }

    /// Moves some items back if no clone reads the base. They go in order, so appended ones leave no gap.
    #[cold]
    fn merge(&mut self) {
        let Some(Overlay { base, changed }) = &mut self.overlay else { return };
        let Some(base) = Arc::get_mut(base) else { return };
        for (at, item) in std::iter::from_fn(|| changed.pop_first()).take(MERGED) {
            base.put(at, item);
        }
        if changed.is_empty() {
            std::mem::swap(&mut self.items, base);
            self.overlay = None;
        }
    }
}

impl<T: Clone> Overlay<T> {
    #[cold]
    fn get(&self, at: usize) -> &T {
        self.changed.get(&at).unwrap_or_else(|| self.base.get(at))
    }

    #[cold]
    fn get_mut(&mut self, at: usize) -> &mut T {
        if Arc::strong_count(&self.base) == 1 && !self.changed.contains_key(&at) {
            return Arc::get_mut(&mut self.base).expect("no clone is left").get_mut(at);
        }
        self.changed.get_or_insert_with(&at, || self.base.get(at).clone())
    }
}

impl<T> Chunks<T> {
    const LEN: usize = CHUNK_BYTES / size_of::<T>();

    #[inline]
    fn get(&self, at: usize) -> &T {
        &self.0[at / Self::LEN][at % Self::LEN]
    }

    #[inline]
    fn get_mut(&mut self, at: usize) -> &mut T {
        &mut self.0[at / Self::LEN][at % Self::LEN]
    }

    fn put(&mut self, at: usize, item: T) {
        if at / Self::LEN == self.0.len() {
            self.0.push(Vec::with_capacity(Self::LEN));
        }
        let chunk = &mut self.0[at / Self::LEN];
        if at % Self::LEN == chunk.len() {
            chunk.push(item);
        } else {
            chunk[at % Self::LEN] = item;
        }
    }
}

impl<T: Clone> Index<usize> for SharedVec<T> {
    type Output = T;

    #[inline]
    fn index(&self, at: usize) -> &T {
        match &self.overlay {
            None => self.items.get(at),
            Some(overlay) => overlay.get(at),
        }
    }
}

impl<T: Clone> IndexMut<usize> for SharedVec<T> {
    #[inline]
    fn index_mut(&mut self, at: usize) -> &mut T {
        if self.overlay.is_some() {
            self.merge();
        }
        match &mut self.overlay {
            None => self.items.get_mut(at),
            Some(overlay) => overlay.get_mut(at),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        /// Four items fill a chunk.
        #[test]
        fn it_and_its_clones_agree_with_vectors(steps in vec((0..30u8, any::<usize>()), 1..300)) {
            let (mut shared, mut plain, mut clones) = (SharedVec::default(), vec![[0; 128]], Vec::new());
            shared.put(0, plain[0]);
            for (kind, number) in steps {
                let (at, item) = (number % plain.len(), [number; 128]);
                match kind {
                    0 => {
                        shared.share();
                        clones.push((shared.clone(), plain.clone()));
                    }
                    1..3 => prop_assert!(clones.pop().is_none_or(|(clone, then)| clone.iter().eq(&then))),
                    3..10 => {
                        shared.put(plain.len(), item);
                        plain.push(item);
                    }
                    10..15 => {
                        shared.put(at, item);
                        plain[at] = item;
                    }
                    _ => (shared[at][0], plain[at][0]) = (number, number),
                }
                prop_assert!(shared.iter().eq(&plain));
            }
            prop_assert!(clones.into_iter().all(|(clone, then)| clone.iter().eq(&then)));
            (0..plain.len()).for_each(|at| shared.put(at, plain[at]));
            prop_assert!(shared.overlay.is_none(), "the overlay ends after its clones");
        }
    }
}
