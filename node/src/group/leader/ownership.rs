//! Ownership: a session with all that it holds, and a webhook, obey only the identity that made them. Ids are no secrets,
//! because lists show them. Other callers need the verb `break`.
//!
//! A session has no owner if it is older than access control, and its creator's identity was not
//! [settled](crate::access::rules::Rules::settled_identity). It obeys every caller that has the rule for the call. No rule
//! covers all that a close would release, so that takes `break`, and the session otherwise ends with its TTL.

use std::time::Duration;

use wardlock_machine::Machine;
use wardlock_protocol::{Command, Key, Name, Outcome, Register, SessionId, SetWebhook, SettleDead};
use wardlock_wire::{
    KeptAlive, Op, Refusal, Response,
    access::{RuleKind, Verb},
};

use super::{Leader, Recipient};
use crate::access::{Caller, Gate, needs::to_hold, rule::Need, rules::Purpose};

/// The time after a change of the policy at which the leader looks again, for the requests that were on their way.
const SECOND_LOOK: Duration = Duration::from_millis(400);

/// The answer to a request that is not executed.
type Rejection = Result<Response, Refusal>;

/// The policy by which a leader has last checked the requests that wait.
#[derive(Default)]
pub(super) struct Reviewed {
    state: u64,
    pub(super) again: Option<Duration>,
}

/// Decides whether a caller may use a thing of this owner. `unknown` is the answer for a thing that does not exist, if
/// the request names nothing else.
fn check(caller: &Caller, kind: RuleKind, owner: Option<&Name>, unknown: Option<Response>) -> Option<Rejection> {
    if owner.is_some() && owner == caller.identity() {
        return None;
    }
    match caller.authorize(&Need::owned(Verb::Break, kind, owner)).err()? {
        Refusal::Denied(_) => Some(unknown.ok_or_else(|| {
            Refusal::Denied("this belongs to the session of another identity, and takes \"break session\"".to_owned())
        })),
        refusal => Some(Err(refusal)),
    }
}

/// Decides about a request that needs its session attached.
pub(super) fn check_session(caller: &Caller, owner: &Name) -> Option<Rejection> {
    check(caller, RuleKind::Session, Some(owner), Some(Response::Outcome(Outcome::UnknownSession)))
}

impl Leader {
    /// The answer to an operation on another identity's session, instance or webhook.
    pub(crate) fn check_ownership(&self, machine: &Machine, caller: &Caller, op: &Op) -> Option<Rejection> {
        let command = match op {
            Op::KeepAlive { session } => {
                let unknown = Response::KeptAlive(KeptAlive::Unknown);
                return check(caller, RuleKind::Session, Some(machine.session_owner(*session)?), Some(unknown));
            }
            Op::Write(command) => command,
            _ => return None,
        };
        if let Err(refusal) = caller.authorize_finishing(command, machine) {
            return Some(Err(refusal));
        }
        let owner = command.session().and_then(|session| self.owner(machine, session));
        let of_session = owner.filter(|owner| Some(*owner) != caller.identity()).and_then(|owner| match command {
            // The machine answers that the id is taken.
            Command::OpenSession { .. } => None,
            Command::CloseSession { .. }
            | Command::Acquire(_)
            | Command::ReplaceHolder { .. }
            | Command::NumberWaiter { .. }
            | Command::ClaimJob(_)
            | Command::StartRun(_)
            | Command::Reserve(_)
            | Command::Register(_)
            | Command::StoreInstance(_) => check_session(caller, owner),
            Command::Deregister { key, .. } => check_instance(caller, key, owner),
            _ => check(caller, RuleKind::Session, Some(owner), None),
        });
        of_session.or_else(|| match command {
            Command::Register(Register { key, instance, .. })
            | Command::StoreInstance(Register { key, instance, .. })
            | Command::Deregister { key, instance, session: None, .. } => {
                check_instance(caller, key, machine.instance_owner(&key.name, instance)?)
            }
            Command::CloseSession { session } if owner.is_none() && machine.session_ttl(*session).is_some() => {
                check_ownerless_close(caller)
            }
            Command::SetWebhook(SetWebhook { key, .. })
            | Command::DropWebhook { key, .. }
            | Command::SettleDead(SettleDead { key, .. }) => {
                let unknown = Response::Outcome(Outcome::NoWebhook);
                check(caller, RuleKind::Webhook, machine.webhook_owner(&key.name)?, Some(unknown))
            }
            _ => None,
        })
    }

    fn owner<'a>(&'a self, machine: &'a Machine, session: SessionId) -> Option<&'a Name> {
        machine.session_owner(session).or_else(|| self.queues.unattached.owner(session))
    }

    /// Checks the waiters, the watches and the sessions by a policy that has changed.
    pub(crate) fn review(&mut self, machine: &Machine, gate: &Gate, now: Duration) {
        let state = gate.state();
        let is_news = state != self.reviewed.state;
        if gate.is_pending() || !is_news && self.reviewed.again.is_none_or(|again| now < again) {
            return;
        }
        self.reviewed = Reviewed { state, again: is_news.then_some(now + SECOND_LOOK) };
        let Some(present) = gate.present().filter(|present| present.rules.checks_calls()) else {
            return;
        };
        // The client polls again at once, and the gate decides about that poll.
        self.queues.watches.answer_where(|reply| Caller::of(reply).is_none_or(|caller| caller.version != state));
        self.queues
            .backlog
            .refuse_where(&Refusal::Overloaded, |it| Caller::of(&it.reply).is_some_and(|it| it.version != state));
        // The gate has not seen these callers. They keep their places if it lets them repeat their requests.
        self.queues.waiters.orphan_where(now, |reply| Caller::of(reply).is_none());
        let refused = self.queues.waiters.refuse_where(|session, request, key, reply| {
            let caller = Caller::of(reply).filter(|caller| caller.version != state)?;
            let awaited = Some(machine.awaited(session, request, key)).filter(|awaited| !awaited.is_empty())?;
            let may_hold =
                |caller: &Caller| awaited.iter().try_for_each(|(key, mode)| caller.authorize(&to_hold(key, *mode)));
            // A wait goes on after its token has expired.
            gate.resolve(caller.origin.clone(), Purpose::Finish)
                .and_then(|caller| caller.as_deref().map_or(Ok(()), may_hold))
                .err()
        });
        refused.into_iter().for_each(|cancel| self.enqueue(cancel, Recipient::Nobody));
        let policy = &present.rules.policy;
        if !policy.revoked.is_empty() {
            for (session, _) in machine.owned_sessions().filter(|(_, owner)| policy.revoked.contains(*owner)) {
                self.enqueue(Command::CloseSession { session }, Recipient::Nobody);
            }
        }
    }
}

fn check_ownerless_close(caller: &Caller) -> Option<Rejection> {
    let why = "this session is older than access control and has no owner, so closing it takes \"break session *\"; \
               release its locks, or let it expire";
    match caller.authorize(&Need::owned(Verb::Break, RuleKind::Session, None)).err()? {
        Refusal::Denied(_) => Some(Err(Refusal::Denied(why.to_owned()))),
        refusal => Some(Err(refusal)),
    }
}

/// Another identity's instance takes `break` on its service, or on its owner's sessions.
fn check_instance(caller: &Caller, service: &Key, owner: &Name) -> Option<Rejection> {
    let of_service = Need::named(Verb::Break, RuleKind::Service, service.name.as_str());
    match Some(owner) != caller.identity() && caller.has(&of_service) {
        true => caller.authorize(&of_service).err().map(Err),
        false => check(caller, RuleKind::Session, Some(owner), None),
    }
}

/// The command with its caller as the owner of the thing that it makes.
pub(super) fn owned(command: Command, caller: Option<&Caller>) -> Command {
    match (command, caller.and_then(Caller::identity)) {
        (Command::OpenSession { session, holder }, Some(owner)) => {
            Command::OpenOwnedSession { session, holder, owner: owner.clone() }
        }
        (Command::SetWebhook(webhook), Some(owner)) => {
            Command::SetOwnedWebhook { webhook: Box::new(webhook), owner: owner.clone() }
        }
        (command, _) => command,
    }
}
