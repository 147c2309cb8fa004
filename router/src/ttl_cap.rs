//! The refusal of a session whose TTL exceeds a node's `max_session_ttl_s`.
//!
//! It is a text, so that clients of every release can show it. A gateway reads the cap from it for the sessions that it
//! opens itself, so the wording must not change.

use wardlock_protocol::Millis;

use crate::Error;

const BEFORE: &str = "the TTL exceeds this cluster's max_session_ttl_s: use at most ";
const AFTER: &str = " s";

/// The text of the refusal. `cap` is a whole number of seconds.
pub fn message(cap: Millis) -> String {
    format!("{BEFORE}{}{AFTER}", cap.0 / 1_000)
}

/// Returns the cap, if the error is this refusal.
pub fn of(error: &Error) -> Option<Millis> {
    let Error::Malformed(text) = error else { return None };
    let seconds: u64 = text.strip_prefix(BEFORE)?.strip_suffix(AFTER)?.parse().ok()?;
    seconds.checked_mul(1_000).map(Millis)
}
