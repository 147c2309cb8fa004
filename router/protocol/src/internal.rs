//! For Wardlock's own crates. It can change in any release.

use crate::{Acquire, Millis, Token};

/// The metadata with the create revision of an etcd key, if that is not its fencing token.
pub const CREATE_REVISION: &str = "etcd/created";

/// Further meanings of an acquire without a lease, for the etcd front. They need level 5.
///
/// `Command` is frozen, so they travel as an impossible lease, which earlier releases refuse before it is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// Skips a few tokens first. So the end of the last grant has a revision of its own, below that of this one.
    Spaced,
    /// Restarts the session's wait. If all waiters ahead have a [`CREATE_REVISION`], it gets a skipped token as its own.
    /// The outcome is `Pending` with that number, or `Done` without one.
    Number,
    /// Ends the grant with this token and takes its place, ahead of all waiters. The outcome is `Expired` if it has ended.
    Replace(Token),
}

const SPACED: u64 = 0xe7 << 56;
const NUMBER: u64 = 0xe8 << 56;
const REPLACE: u64 = 0xe9 << 56;

impl Extension {
    /// The extension of an acquire, if it has one.
    pub fn of(acquire: &Acquire) -> Option<Extension> {
        match acquire.lease?.0 {
            SPACED => Some(Extension::Spaced),
            NUMBER => Some(Extension::Number),
            code => (code >> 56 == REPLACE >> 56).then(|| Extension::Replace(Token(code - REPLACE))),
        }
    }

    /// Adds this extension to an acquire.
    pub fn on(self, acquire: Acquire) -> Acquire {
        let code = match self {
            Extension::Spaced => SPACED,
            Extension::Number => NUMBER,
            Extension::Replace(token) => REPLACE | token.0,
        };
        Acquire { lease: Some(Millis(code)), ..acquire }
    }
}
