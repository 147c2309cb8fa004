//! Describes a history as text.

use std::fmt::Write;

use super::{History, LockOp, Model, Session};

/// The maximum number of operations that are shown of a violation.
const LINES: usize = 40;

/// Describes a history without an order.
pub(super) fn of_violation<W: Model>(history: &History<W>) -> String {
    list(history, "no order of these operations is possible", LINES)
}

/// Describes a history without a verdict.
pub(super) fn of_undecided<W: Model>(history: &History<W>) -> String {
    list(history, "the search for an order of these operations reached its limit", usize::MAX)
}

fn list<W: Model>(history: &History<W>, title: &str, lines: usize) -> String {
    let mut text = format!("{} {}: {title}\n", W::KIND, history.name);
    for op in history.ops.iter().take(lines) {
        let returned = match op.returned {
            Some(at) => format!("{:>12.6}", at.as_secs_f64()),
            None => format!("{:>12}", "…"),
        };
        let invoked = op.invoked.as_secs_f64();
        let _ = writeln!(
            text,
            "  {invoked:>12.6} to {returned} s  session {}  {}",
            name(op.session),
            op.what.describe(op.returned.is_some())
        );
    }
    if history.ops.len() > lines {
        let _ = writeln!(text, "  and {} more", history.ops.len() - lines);
    }
    let mut sessions: Vec<Session> = history.ops.iter().map(|op| op.session).collect();
    sessions.sort_unstable();
    sessions.dedup();
    for session in sessions.into_iter().take(lines) {
        if let Some(until) = history.sessions.get(&session) {
            let _ = writeln!(text, "  session {} cannot end before {:.6} s", name(session), until.as_secs_f64());
        }
    }
    text
}

/// The part of a session's id that distinguishes it from others.
fn name(session: Session) -> String {
    format!("{:08x}", session as u32)
}

/// Describes an operation on a lock.
pub(super) fn of_lock(what: &LockOp, known: bool) -> String {
    let lease = |lease: &Option<std::time::Duration>| lease.map_or_else(String::new, |lease| format!(" for {lease:?}"));
    let known = if known { "" } else { " (perhaps)" };
    match what {
        LockOp::Granted { token, lease: own } => format!("acquire: granted token {token}{}{known}", lease(own)),
        LockOp::Unknown => "acquire: outcome unknown".to_owned(),
        LockOp::Refused { by: Some(token) } => format!("acquire: refused, token {token} holds it"),
        LockOp::Refused { by: None } => "acquire: refused, others hold it".to_owned(),
        LockOp::Holds { token } => format!("acquire: already held, token {token}"),
        LockOp::Renewed { token, lease: own } => format!("renew token {token}: done{}", lease(own)),
        LockOp::Released { token } => format!("release token {token}: done{known}"),
        LockOp::Lost { token } => format!("renew or release token {token}: no longer held"),
        LockOp::Read { held: Some((session, token)) } => format!("read: session {} by token {token}", name(*session)),
        LockOp::Read { held: None } => "read: no holder".to_owned(),
    }
}
