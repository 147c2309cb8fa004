//! Turns outcomes other than the requested one into messages and exit statuses.

use wardlock_client::{Error, LockError, SetError};
use wardlock_protocol::*;
use wardlock_router::api::documents;

use super::view;
use crate::common::{
    failure::{Code, Failure},
    output,
};

/// Names a lock or a leadership as the subject of a message: `lock "orders/42"`.
pub(super) fn subject(key: &Key) -> String {
    match key.kind {
        Kind::Election => format!("leadership of \"{}\"", key.name),
        kind => format!("{} \"{}\"", kind.name(), key.name),
    }
}

/// Like [`subject`], for locks that are acquired together.
pub(super) fn subject_of_all(keys: &[Key]) -> String {
    match keys {
        [key] => subject(key),
        _ => format!("the set of {} locks", keys.len()),
    }
}

/// The failure for an outcome that was not requested. `subject` names the thing that the request was about.
pub(super) fn refused(subject: &str, outcome: Outcome) -> Failure {
    let not_acquired = |why: &str| Failure::new(Code::NotAcquired, format!("{subject} was not acquired{why}"));
    match outcome {
        Outcome::Held(blocked) => not_acquired(&format!(": {}", blocked_by(&blocked))),
        Outcome::WaitTimeout(blocked) => not_acquired(&format!(" in time: {}", blocked_by(&blocked))),
        Outcome::Cancelled => not_acquired(": the wait was cancelled"),
        Outcome::Deadlock(cycle) => not_acquired(&format!(": deadlock: {cycle}; release your locks and retry")),
        Outcome::Hindered(member) => refused(&self::subject(&member.key), member.why.into()),
        Outcome::Mismatch { mode: Mode::Tree(_) } => {
            Failure::error(format!("{subject} belongs to a hierarchy; acquire it with --tree, and without --also"))
        }
        Outcome::Mismatch { mode } => Failure::error(format!(
            "{subject}, or a lock above or below it, is in use as {}; use one mode for a lock and --tree for a whole hierarchy, or retry when it is free",
            view::mode(mode)
        )),
        Outcome::AlreadyHeld(grant) => Failure::error(format!(
            "this session already holds {subject}, and locks are not reentrant; release lock id {} first",
            grant.lock_id
        )),
        Outcome::Expired | Outcome::Lapsed => {
            Failure::new(Code::Lost, format!("{subject} is no longer held; another client may have held it since"))
        }
        Outcome::Foreign => Failure::error(format!("wrong lock id: it was not issued for {subject}")),
        Outcome::Closing | Outcome::Ended => Failure::new(Code::Lost, format!("{subject}: the session has ended")),
        Outcome::UnknownSession | Outcome::NotAttached => Failure::error(format!("{subject}: session not found")),
        Outcome::Limit(limit) => Failure::error(format!("{subject}: {}", documents::bound(limit))),
        Outcome::TooOld => Failure::error(format!(
            "{subject}: the retry came too late, and the first result is no longer stored; check the current state"
        )),
        other => Failure::error(format!("internal error: unexpected outcome {other:?}")),
    }
}

/// Like [`refused`], for a request about a session itself.
pub(super) fn refused_session(session: SessionId, outcome: Outcome) -> Failure {
    let subject = format!("session {session}");
    match outcome {
        Outcome::Closing | Outcome::Ended => Failure::new(Code::Lost, format!("{subject} has ended")),
        Outcome::UnknownSession | Outcome::NotAttached => Failure::error(format!("{subject} not found")),
        Outcome::IdTaken => Failure::error(format!("{subject} already exists")),
        other => refused(&subject, other),
    }
}

/// The failure of an acquire.
pub(super) fn not_acquired(subject: &str, error: LockError) -> Failure {
    match error {
        LockError::Held(blocked) => refused(subject, Outcome::Held(blocked)),
        LockError::WaitTimeout(blocked) => refused(subject, Outcome::WaitTimeout(blocked)),
        LockError::Mismatch(mode) => refused(subject, Outcome::Mismatch { mode }),
        LockError::Cancelled => refused(subject, Outcome::Cancelled),
        LockError::Deadlock(cycle) => refused(subject, Outcome::Deadlock(cycle)),
        LockError::Expired => Failure::new(Code::NotAcquired, format!("{subject} was not acquired: {error}")),
        // Scripts take 75 for a busy lock or a job that another host runs, so an outage must have another status.
        LockError::SessionLost => Failure::error(format!("{subject} was not acquired: {error}")),
        LockError::Call(Error::OutcomeUnknown) => {
            Failure::error(format!("{subject} was not acquired: the cluster did not answer in time"))
        }
        other => Failure::error(other),
    }
}

/// The failure of an acquire of several locks.
pub(super) fn set_not_acquired(keys: &[Key], error: SetError) -> Failure {
    let blocking = keys.iter().find(|key| Some(key.name.as_str()) == error.name.as_deref());
    not_acquired(&blocking.map_or_else(|| subject_of_all(keys), subject), error.why)
}

/// Says why a lock without a holder is not free.
pub(super) fn not_held(object: &Object) -> String {
    format!("{} is not held: {}", subject(&object.key), held_by(&[], 0, object.queue_count, object.lock_delay_until))
}

fn blocked_by(blocked: &Blocked) -> String {
    held_by(&blocked.holders, blocked.holder_count, blocked.waiters, blocked.lock_delay_until)
}

/// Says who holds a lock, why, and for how long already; without a holder, what else keeps it from others.
pub(super) fn held_by(holders: &[Grant], count: u32, waiters: u32, lock_delay_until: Option<WallMs>) -> String {
    let Some(first) = holders.first() else {
        return match lock_delay_until {
            Some(until) => format!("its last holder lost it, so a lock delay blocks it until {}", view::time(until)),
            None => format!("{waiters} waiting in its queue"),
        };
    };
    let holder = output::printable(first.value.as_ref().unwrap_or(&first.holder));
    let reason = first.metadata.get("reason").map(|text| format!(" ({})", output::printable(text))).unwrap_or_default();
    let more = match count {
        0 | 1 => String::new(),
        count => format!(" and {} more", count - 1),
    };
    format!("held by {holder}{reason}{more} for {}", view::age(first.acquired))
}
