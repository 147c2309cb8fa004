//! Moments and lengths of time.

use std::fmt;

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
    };
}

pub(crate) use number;

number!(
    /// A shard's clock, in milliseconds since the shard was created. It is not wall time: only the stamps that leaders
    /// log advance it, so it stands still while a shard has no leader.
    Stamp(u64)
);
number!(
    /// Wall time in milliseconds since the Unix epoch, for people. It decides nothing.
    WallMs(u64)
);
number!(
    /// A length of time in milliseconds.
    Millis(u64)
);

impl Stamp {
    /// The stamp `by` later. It saturates, so that the longest lease never wraps into the past.
    pub fn after(self, by: Millis) -> Stamp {
        Stamp(self.0.saturating_add(by.0))
    }

    /// The time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Stamp) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

impl WallMs {
    /// The wall time `by` later; it saturates.
    pub fn after(self, by: Millis) -> WallMs {
        WallMs(self.0.saturating_add(by.0))
    }
}
