//! The error of a lock set, and its text.

use wardlock_protocol::{FailedMember, MemberFailure, Outcome};

use crate::{
    Error,
    error::text::{blocked_text, limit_text, mode_text, printable},
    lock::LockError,
};

/// The reason why a set was not acquired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcquireSetError {
    /// A shard refused a part of the set.
    #[error("no lock of the set was acquired: {}", refusal_text(.0))]
    Refused(Outcome),
    /// The call failed.
    #[error(transparent)]
    Call(#[from] Error),
    /// A reservation has ended before the set was complete.
    #[error("no lock of the set was acquired: a reservation ended before all locks were free; retry")]
    Gone,
}

/// Names the lock that a set failed at, and the reason.
fn refusal_text(refusal: &Outcome) -> String {
    let Outcome::Hindered(FailedMember { key, why }) = refusal else {
        return match refusal {
            Outcome::Deadlock(cycle) => format!("deadlock: {cycle}; release the locks that you hold, then retry"),
            Outcome::Cancelled => "the request was cancelled while it waited".to_owned(),
            Outcome::Limit(limit) => format!("limit reached: {}", limit_text(*limit)),
            Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => LockError::SessionLost.to_string(),
            other => format!("unexpected outcome: {other:?}"),
        };
    };
    let name = printable(key.name.as_str());
    match why {
        MemberFailure::Held(by) => format!("{name} {}", blocked_text(by)),
        MemberFailure::WaitTimeout(by) => format!("{name} was not free in time: it {}", blocked_text(by)),
        MemberFailure::AlreadyHeld(grant) => format!("this session already holds {name}, as {}", grant.lock_id),
        MemberFailure::Mismatch { mode } => format!("{name} is in use as {}", mode_text(*mode)),
        MemberFailure::Limit(limit) => format!("{name}: limit reached: {}", limit_text(*limit)),
    }
}
