//! The operations on keys, to which all commands and scripts are reduced.

use bytes::Bytes;
use wardlock_protocol::{Millis, Name};

use super::set::Overwrite;

/// A command on at least one key.
pub(super) struct LockCommand {
    pub(super) keys: Vec<Name>,
    pub(super) action: Action,
    pub(super) format: Format,
}

/// The operations on keys. An optional value is the one that the key must have.
pub(super) enum Action {
    Get,
    Exists(Option<Bytes>),
    IsFree,
    /// The rest of the lease, in units of this many milliseconds.
    Ttl(i64),
    TtlIfEqual {
        value: Bytes,
        otherwise: i64,
    },
    Token(Option<Bytes>),
    /// Acquires all keys or none.
    Acquire(Bytes, Option<Millis>),
    AcquireOrRenew(Bytes, Millis),
    Release(Option<Bytes>),
    /// Renews all keys or none.
    Renew(Option<Bytes>, Millis),
    Overwrite(Overwrite),
    /// Replaces an expiry or adds to it, if the result is positive.
    Extend {
        value: Bytes,
        millis: i64,
        adds: bool,
    },
}

/// The form in which a command reports how many keys it has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Count,
    /// The count, or -1 if the key is free.
    CountOrFree,
    /// OK or null.
    Status,
    /// Lua's true or false, which Redis sends as 1 or null.
    Boolean,
    /// 0 for a change, and 1 for none.
    ErrorCode,
    /// The value before the command, as with `SET … GET`.
    Previous,
}

impl Action {
    pub(super) fn acquires(&self) -> bool {
        matches!(self, Action::Acquire(..) | Action::AcquireOrRenew(..))
    }

    /// The label `op` in the metrics.
    pub(super) fn op(&self) -> &'static str {
        match self {
            Action::Acquire(..) | Action::AcquireOrRenew(..) => "redis_acquire",
            Action::Release(_) => "redis_release",
            Action::Renew(..) | Action::Overwrite(_) | Action::Extend { .. } => "redis_renew",
            Action::Get
            | Action::Exists(_)
            | Action::IsFree
            | Action::Ttl(_)
            | Action::TtlIfEqual { .. }
            | Action::Token(_) => "redis_read",
        }
    }
}
