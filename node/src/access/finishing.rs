//! Lets an expired bearer token finish work of its identity, but start nothing.
//!
//! A gateway or a client owes its caller the cancel of a wait, the release of a late grant and the end of a set or a
//! transaction, whenever the caller's token expires. It sends these commands as `Body::Finish`. The caller of a gateway
//! cannot, so a new HTTP request with an expired token is refused whatever it asks for.
//!
//! Lists show the ids of sessions and grants, so a leaked token could end them. Commands that name only these are
//! therefore accepted for [`GRACE`]. The id of a transaction or of a gateway's request is known only to its sender, so
//! commands that name one are accepted for as long as a wait may last.

use wardlock_machine::Machine;
use wardlock_protocol::{Acquire, Command, Convert, Millis, RequestId, Reserve, WallMs};

use super::rules::Identified;

/// How long after its expiry a token can release, deregister and close.
pub(crate) const GRACE: Millis = Millis(600_000);

/// Whether a caller whose token may have expired can send this command.
pub(crate) fn may_send(caller: &Identified, command: &Command, machine: &Machine, now: WallMs) -> bool {
    let owner = command.session().and_then(|session| machine.session_owner(session));
    if owner.is_some_and(|owner| *owner != caller.identity) {
        return false;
    }
    let is_recent = caller.expires.is_none_or(|expires| now.0 < expires.0.saturating_add(GRACE.0));
    let may_name = |request: &RequestId| is_recent || matches!(request, RequestId::Keyed { .. });
    match command {
        Command::Release { .. }
        | Command::ReleaseHeld { .. }
        | Command::FinishRun(_)
        | Command::ConfirmRun { .. }
        | Command::GiveBackJob(_)
        | Command::CloseSession { .. }
        | Command::Deregister { session: Some(_), .. } => is_recent,
        Command::Cancel { request, .. } | Command::Withdraw { request, .. } | Command::Claim { request, .. } => {
            may_name(request)
        }
        Command::Retract { request, .. } => may_name(request),
        Command::DecideTxn(_) | Command::ApplyTxn(_) => true,
        Command::Acquire(Acquire { request, .. })
        | Command::ReplaceHolder { by: Acquire { request, .. }, .. }
        | Command::Convert(Convert { request, .. })
        | Command::Reserve(Reserve { request, .. }) => may_name(request) && machine.is_lock_retry(command),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::{Key, Name, SessionId};

    use super::*;

    #[test]
    fn after_the_grace_period_only_a_secret_request_id_is_accepted() {
        let name = Name::new("a").unwrap();
        let caller = Identified { identity: name.clone(), is_vouched: false, expires: Some(WallMs(0)) };
        let session = SessionId(1);
        let cancel = |request| Command::Cancel { session, request, key: Key::lock(name.clone()) };
        let commands = [
            Command::CloseSession { session },
            cancel(RequestId::Native { seq: 1, low: 1 }),
            cancel(RequestId::Keyed { key: 7 }),
        ];
        let at = |now| commands.each_ref().map(|command| may_send(&caller, command, &Machine::new(), WallMs(now)));
        assert_eq!(at(GRACE.0 - 1), [true; 3]);
        assert_eq!(at(GRACE.0), [false, false, true]);
    }
}
