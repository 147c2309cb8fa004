//! The ids and counters of placement, each with a type of its own.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map($name)
            }
        }
    };
}

number!(
    /// A node of the cluster. Its configuration sets the id, from 1.
    NodeId(u32)
);
number!(
    /// A Raft group. Group 0 is the placement group; every other one owns the shard with the same number.
    GroupId(u32)
);
number!(
    /// A replica of a group. Ids are never reused: a replica that moves gets a new one.
    ReplicaId(u64)
);
number!(
    /// Rises with every change of the map.
    MapVersion(u64)
);
number!(
    /// Rises with every change of a shard's hash range, by an entry in the shard's own log.
    Epoch(u64)
);

number!(
    /// Names one disk of a node. It is drawn at random for an empty data directory, so a node that has lost its data
    /// differs from the one that had it.
    Birth(u64)
);

impl Birth {
    /// No disk has this birth.
    pub const NONE: Birth = Birth(0);
}

/// The messages, commands and snapshot forms that a program reads. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u16);

impl Level {
    /// The first release: fixed members, snapshot form 5.
    pub const FIRST: Level = Level(1);
    /// Members that change, hibernation, snapshot form 6.
    pub const ELASTIC: Level = Level(2);
    /// Access control: the policy, owners, snapshot form 7. A cluster below this level gets it with its first policy.
    /// Whether there is one is [`Roster::has_policy`](crate::Roster::has_policy), never a comparison of levels.
    pub const ACCESS: Level = Level(3);
    /// Calls about health and about copies of nodes. It adds no command and no snapshot form, so only connections have
    /// this level, never a map or a data directory.
    pub const HEALTH: Level = Level(4);
    /// Memory budgets: the nodes' reports to each other, and log entries that trim a shard's history. It also has
    /// the commands of the etcd front. An upgraded cluster gets this level when it first needs either.
    pub const BUDGET: Level = Level(5);
    /// Commands, calls and refusals under their own names, and the call that finalizes an upgrade.
    pub const EXTENSIBLE: Level = Level(6);
    /// A node's wish not to lead, the claims of jobs, and snapshot form 9.
    pub const PREFERENCE: Level = Level(7);
    /// The highest level of a map or a data directory. A new cluster starts with it, if all its nodes read it.
    pub const STORED: Level = Level::PREFERENCE;
    /// The level that a running cluster gets by itself, once all its nodes read it.
    pub const UPGRADED: Level = Level::ELASTIC;
    /// The level of this program.
    pub const LATEST: Level = Level::PREFERENCE;
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The placement group.
pub const PLACEMENT: GroupId = GroupId(0);
