//! Terms that commands, queries, events and the state share: modes, clients, and the reasons for which grants end.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::*;

/// Free entries of a session or a grant: host, pid, user, reason, trace id.
pub type Metadata = BTreeMap<String, String>;

/// The metadata entry in which the view of a session shows the identity that opened it.
pub const OWNER: &str = "wardlock/owner";

/// The mode of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// One holder.
    Exclusive,
    /// Any number of shared holders, no exclusive one.
    Shared,
    /// At most `permits` holders at once, one permit each. If requests name different numbers, the smallest one among
    /// the holders and the next request counts.
    Semaphore {
        /// The number of permits.
        permits: u32,
    },
    /// A mode of a hierarchy, in which the holders above and below the lock count, too. The lock's name is a path
    /// ([`check_path`](crate::check_path)).
    Tree(HierarchyMode),
}

impl Mode {
    /// The number of permits, if this is the mode of a semaphore.
    pub fn permits(self) -> Option<u32> {
        if let Mode::Semaphore { permits } = self { Some(permits) } else { None }
    }
}

/// The client of a session. The session's home sends it to every shard that the session uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientInfo {
    /// The client's own name for itself; answers show it as `holder`.
    pub client_id: String,
    /// The session's TTL.
    pub ttl: Millis,
    /// The session's metadata.
    pub metadata: Metadata,
}

/// The reason why a grant or a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndReason {
    /// The holder released it.
    Released,
    /// Its own lease expired.
    LeaseExpired,
    /// Its session expired.
    SessionExpired,
    /// The client closed its session.
    SessionClosed,
    /// An operator ended it.
    Broken,
    /// A waiter got it, but its client never fetched it.
    Unfetched,
    /// Its holder changed its mode, and has a new grant since.
    Converted,
}

impl EndReason {
    /// The name in answers and metrics.
    pub fn name(self) -> &'static str {
        match self {
            EndReason::Released => "released",
            EndReason::LeaseExpired => "lease-expired",
            EndReason::SessionExpired => "session-expired",
            EndReason::SessionClosed => "session-closed",
            EndReason::Broken => "broken",
            EndReason::Unfetched => "unfetched",
            EndReason::Converted => "converted",
        }
    }
}

/// The mode of a lock in a hierarchy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HierarchyMode {
    /// `IS`: parts below the node are read. Holders of nodes below have it implicitly.
    IntentShared,
    /// `IX`: parts below the node are written.
    IntentExclusive,
    /// `S`: the node and all below it are read.
    Shared,
    /// `SIX`: everything is read and parts are written.
    SharedIntentExclusive,
    /// `X`: everything is written.
    Exclusive,
}

impl HierarchyMode {
    /// Every mode.
    pub const ALL: [HierarchyMode; 5] = [
        HierarchyMode::IntentShared,
        HierarchyMode::IntentExclusive,
        HierarchyMode::Shared,
        HierarchyMode::SharedIntentExclusive,
        HierarchyMode::Exclusive,
    ];

    /// Whether two sessions may hold one node in these modes.
    pub fn goes_with(self, other: HierarchyMode) -> bool {
        use HierarchyMode::*;
        match (self, other) {
            (Exclusive, _) | (_, Exclusive) => false,
            (IntentShared, _) | (_, IntentShared) => true,
            (IntentExclusive, IntentExclusive) | (Shared, Shared) => true,
            _ => false,
        }
    }

    /// Whether this mode allows everything that `other` allows: it is compatible with no mode that `other` excludes.
    pub fn covers(self, other: HierarchyMode) -> bool {
        HierarchyMode::ALL.into_iter().all(|beside| !self.goes_with(beside) || other.goes_with(beside))
    }

    /// The intent that this mode implies on the nodes above.
    pub fn intent(self) -> HierarchyMode {
        match self {
            HierarchyMode::IntentShared | HierarchyMode::Shared => HierarchyMode::IntentShared,
            _ => HierarchyMode::IntentExclusive,
        }
    }

    /// Whether the mode concerns everything below the node, not parts of it.
    pub fn is_whole(self) -> bool {
        !matches!(self, HierarchyMode::IntentShared | HierarchyMode::IntentExclusive)
    }

    /// The usual abbreviation.
    pub fn letters(self) -> &'static str {
        match self {
            HierarchyMode::IntentShared => "IS",
            HierarchyMode::IntentExclusive => "IX",
            HierarchyMode::Shared => "S",
            HierarchyMode::SharedIntentExclusive => "SIX",
            HierarchyMode::Exclusive => "X",
        }
    }
}

/// The content type of the load generator's values. From cluster version 8 on, a conditional change of such a value
/// leaves no history, no event and no stored outcome, so that it pushes out none of another client's.
pub const SCRATCH_CONTENT_TYPE: &str = "application/x-wardlock-loadtest";
