//! Keeps programs of earlier releases compiling.

pub(crate) mod backend;

/// The refusal of a session whose TTL exceeds a node's `max_session_ttl_s`, as a text.
pub mod ttl_cap {
    use wardlock_protocol::Millis;
    use wardlock_wire::internal::{Refusal, legacy};

    use crate::Error;

    /// The text of the refusal. `cap` is a whole number of seconds.
    pub fn message(cap: Millis) -> String {
        legacy::write_ttl_cap(cap)
    }

    /// Returns the cap, if the error is this refusal.
    pub fn of(error: &Error) -> Option<Millis> {
        let Error::Malformed(text) = error else { return None };
        match legacy::read_refusal(Refusal::Malformed(text.clone())) {
            Refusal::TtlTooLong { max } => Some(max),
            _ => None,
        }
    }
}
