//! The holders of one lock, in the order of their tokens, which is the order of their grants.
//!
//! Most locks have one holder, which is stored in the lock itself. Several are a row of pointers, so that the end of
//! one grant among ten thousand moves pointers, not grants.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wardlock_protocol::*;

use crate::locks::grant::HeldGrant;

/// The holders of one lock.
#[derive(Clone, Debug, Default)]
pub(crate) enum Holders {
    #[default]
    None,
    One(HeldGrant),
    #[expect(clippy::vec_box, reason = "one pointer for each holder: see the module")]
    Many(Vec<Box<HeldGrant>>, Sizes),
}

/// Index: for a semaphore, how many holders have named each number of permits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes(BTreeMap<u32, u32>);

impl Sizes {
    fn add(&mut self, held: &HeldGrant) {
        if let Some(permits) = held.ask.mode.permits() {
            *self.0.entry(permits).or_default() += 1;
        }
    }

    fn remove(&mut self, held: &HeldGrant) {
        let Some(permits) = held.ask.mode.permits() else { return };
        let count = self.0.get_mut(&permits).expect("invariant 6: the size of a holder is indexed");
        *count -= 1;
        if *count == 0 {
            self.0.remove(&permits);
        }
    }
}

impl Holders {
    #[expect(clippy::vec_box, reason = "one pointer for each holder: see the module")]
    fn many(all: Vec<Box<HeldGrant>>) -> Holders {
        let mut sizes = Sizes::default();
        all.iter().for_each(|held| sizes.add(held));
        Holders::Many(all, sizes)
    }

    /// The smallest number of permits that a holder of a semaphore has named.
    pub(crate) fn fewest_permits(&self) -> Option<u32> {
        match self {
            Holders::None => None,
            Holders::One(held) => held.ask.mode.permits(),
            Holders::Many(_, sizes) => sizes.0.keys().next().copied(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Holders::None => 0,
            Holders::One(_) => 1,
            Holders::Many(all, _) => all.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Holders::None)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &HeldGrant> {
        let (one, many) = match self {
            Holders::None => (None, [].as_slice()),
            Holders::One(held) => (Some(held), [].as_slice()),
            Holders::Many(all, _) => (None, all.as_slice()),
        };
        one.into_iter().chain(many.iter().map(Box::as_ref))
    }

    /// For handles after a restore.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut HeldGrant> {
        let (one, many) = match self {
            Holders::None => (None, [].as_mut_slice()),
            Holders::One(held) => (Some(held), [].as_mut_slice()),
            Holders::Many(all, _) => (None, all.as_mut_slice()),
        };
        one.into_iter().chain(many.iter_mut().map(Box::as_mut))
    }

    pub(crate) fn first(&self) -> Option<&HeldGrant> {
        match self {
            Holders::None => None,
            Holders::One(held) => Some(held),
            Holders::Many(all, _) => all.first().map(Box::as_ref),
        }
    }

    pub(crate) fn last(&self) -> Option<&HeldGrant> {
        match self {
            Holders::None => None,
            Holders::One(held) => Some(held),
            Holders::Many(all, _) => all.last().map(Box::as_ref),
        }
    }

    pub(crate) fn find(&self, token: Token) -> Option<&HeldGrant> {
        match self {
            Holders::None => None,
            Holders::One(held) => Some(held).filter(|held| held.token == token),
            Holders::Many(all, _) => index(all, token).map(|index| all[index].as_ref()),
        }
    }

    pub(crate) fn find_mut(&mut self, token: Token) -> Option<&mut HeldGrant> {
        match self {
            Holders::None => None,
            Holders::One(held) => Some(held).filter(|held| held.token == token),
            Holders::Many(all, _) => index(all, token).map(|index| all[index].as_mut()),
        }
    }

    /// Adds the youngest holder.
    pub(crate) fn push(&mut self, held: HeldGrant) {
        *self = match std::mem::take(self) {
            Holders::None => Holders::One(held),
            Holders::One(first) => Holders::many(vec![Box::new(first), Box::new(held)]),
            Holders::Many(mut all, mut sizes) => {
                sizes.add(&held);
                all.push(Box::new(held));
                Holders::Many(all, sizes)
            }
        }
    }

    pub(crate) fn remove(&mut self, token: Token) -> Option<HeldGrant> {
        match self {
            Holders::None => None,
            Holders::One(held) if held.token != token => None,
            Holders::One(_) => match std::mem::take(self) {
                Holders::One(held) => Some(held),
                _ => None,
            },
            Holders::Many(all, sizes) => {
                let held = index(all, token).map(|index| *all.remove(index))?;
                sizes.remove(&held);
                if all.is_empty() {
                    *self = Holders::None;
                }
                Some(held)
            }
        }
    }
}

fn index(all: &[Box<HeldGrant>], token: Token) -> Option<usize> {
    all.binary_search_by_key(&token, |held| held.token).ok()
}

impl Serialize for Holders {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Holders {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Holders, D::Error> {
        let mut all = Vec::<Box<HeldGrant>>::deserialize(from)?;
        Ok(match all.len() {
            0 => Holders::None,
            1 => Holders::One(*all.remove(0)),
            _ => Holders::many(all),
        })
    }
}
