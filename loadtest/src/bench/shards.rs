//! Maps lock names to shards.

use std::collections::HashMap;

use crate::drivers::Target;

/// The shards, each with an index in the order in which names led to it.
#[derive(Debug, Default)]
pub(crate) struct Shards {
    /// The id of each shard, and a name in it.
    known: Vec<(u32, u64)>,
    of_name: Vec<u16>,
}

/// The index of names whose shard is unknown.
const UNKNOWN: u16 = u16::MAX;

impl Shards {
    /// Finds the shards of names 0 to `names - 1`. The result is empty if the target does not know them.
    pub(crate) fn of(target: &Target, names: u64) -> Shards {
        let mut shards = Shards::default();
        if target.shard_of(0).is_none() {
            return shards;
        }
        let mut by_id = HashMap::new();
        shards.of_name.reserve_exact(names as usize);
        for name in 0..names {
            let index = target.shard_of(name).map_or(UNKNOWN, |(id, _)| {
                *by_id.entry(id).or_insert_with(|| {
                    shards.known.push((id, name));
                    u16::try_from(shards.known.len() - 1).unwrap_or(UNKNOWN)
                })
            });
            shards.of_name.push(index);
        }
        shards
    }

    pub(crate) fn count(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn index(&self, name: u64) -> Option<usize> {
        self.of_name.get(name as usize).filter(|index| **index != UNKNOWN).map(|index| usize::from(*index))
    }

    pub(crate) fn id(&self, index: usize) -> Option<u32> {
        self.known.get(index).map(|(id, _)| *id)
    }

    /// Returns all shards in order of their indexes: the id, and the name of a lock in the shard.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, u64)> + '_ {
        self.known.iter().copied()
    }
}
