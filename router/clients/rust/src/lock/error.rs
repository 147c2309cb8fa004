//! The errors of locks and elections.

use std::fmt;

use wardlock_protocol::{Blocked, Grant, Limit, Mode, NameError};

use crate::{
    DeadlockCycle, Error, PathError, SetError,
    error::text::{blocked_text, limit_text, mode_text},
};

/// The reason why a lock was not acquired, renewed, converted or released.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockError {
    /// Other sessions hold the lock, and this request did not wait.
    Held(Blocked),
    /// The lock was not free within the wait.
    WaitTimeout(Blocked),
    /// The caller holds this grant, which is in the request's way: in the same session, or because the request comes from
    /// the work of [`Lock::run`](crate::Lock::run).
    AlreadyHeld(Box<Grant>),
    /// The lock is in use in another mode.
    Mismatch(Mode),
    /// A limit is reached, or a field is outside its limits.
    Limit(Limit),
    /// The string is not a valid name.
    Name(NameError),
    /// The name is not valid for a lock of a hierarchy.
    Path(PathError),
    /// The session has ended, or may have ended.
    SessionLost,
    /// The grant has ended: its lease expired, or an operator broke it. Nothing was changed.
    Expired,
    /// The request was cancelled while it waited: its session has replaced it, or the client was disconnected for more
    /// than 5 seconds. An acquire without an explicit session queues again instead.
    Cancelled,
    /// The wait was part of a deadlock and was ended so that the other sessions can go on. Release what you hold, and
    /// retry with backoff.
    Deadlock(DeadlockCycle),
    /// The call failed. If an acquire has had no answer, the client releases a possible grant in the background.
    Call(Error),
}

impl LockError {
    /// Adds the name of the lock, so that the message reads `lock "orders/42" is held by worker-3`.
    pub fn with_name(self, name: impl Into<String>) -> SetError {
        SetError { name: Some(name.into()), why: self }
    }

    /// Writes the message, about the lock `name` if that is known.
    pub(crate) fn describe(&self, name: Option<&str>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lock = name.map_or("the lock".to_owned(), |name| format!("lock {name:?}"));
        let about = name.map(|_| format!("{lock}: ")).unwrap_or_default();
        match self {
            LockError::Held(by) => write!(f, "{lock} {}", blocked_text(by)),
            LockError::WaitTimeout(by) => write!(f, "timed out waiting for {lock}: it {}", blocked_text(by)),
            LockError::AlreadyHeld(grant) => {
                write!(f, "the caller already holds {lock}, as {}; locks are not reentrant", grant.lock_id)
            }
            LockError::Mismatch(Mode::Tree(_)) => write!(
                f,
                "{lock} belongs to a hierarchy; request it in the hierarchy, and not in a session whose own locks \
                 conflict with it"
            ),
            LockError::Mismatch(mode) => {
                write!(
                    f,
                    "{lock}, or a lock above or below it, is in use as {}; use one mode for a lock and no plain lock in a hierarchy, or retry when it is free",
                    mode_text(*mode)
                )
            }
            LockError::Expired => write!(f, "{lock} is no longer held: its lease expired, or an operator broke it"),
            LockError::Cancelled => write!(f, "the request for {lock} was cancelled while it waited"),
            LockError::Limit(limit) => write!(f, "{about}limit reached: {}", limit_text(*limit)),
            LockError::SessionLost => write!(
                f,
                "{about}the session is lost: it was closed, its credential was refused, or no keep-alive was answered \
                 in time"
            ),
            LockError::Deadlock(cycle) => {
                write!(f, "{about}deadlock: {cycle}; release the locks that you hold, then retry")
            }
            LockError::Name(error) => write!(f, "{about}{error}"),
            LockError::Path(error) => write!(f, "{about}{error}"),
            LockError::Call(error) => write!(f, "{about}{error}"),
        }
    }
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(None, f)
    }
}

impl std::error::Error for LockError {}

impl From<NameError> for LockError {
    fn from(error: NameError) -> LockError {
        LockError::Name(error)
    }
}

impl From<PathError> for LockError {
    fn from(error: PathError) -> LockError {
        LockError::Path(error)
    }
}

impl From<Error> for LockError {
    fn from(error: Error) -> LockError {
        LockError::Call(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_the_lock_if_it_is_known() {
        assert!(LockError::Expired.to_string().starts_with("the lock is no longer held"));
        let named = |error: LockError| error.with_name("orders/42").to_string();
        assert!(named(LockError::Expired).starts_with(r#"lock "orders/42" is no longer held"#));
        assert_eq!(named(Error::Overloaded.into()), format!(r#"lock "orders/42": {}"#, Error::Overloaded));
    }
}
