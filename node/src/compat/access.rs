//! Access control with the frozen messages.

#![allow(missing_docs)]

use std::{sync::Arc, time::Duration};

use wardlock_link::Peer;
use wardlock_machine::{Command, Key, Machine, Name, Query, QueryTarget, WallMs};
use wardlock_wire::{
    Op, Refusal,
    access::Credential,
    internal::{self, legacy},
};

use crate::access::{
    Caller, Gate, finishing,
    jwt::{self, Issuer},
    needs::{self, Demand, Own},
    quota::{Limited, Meter},
    rule::Need,
    rules::{Identified, Origin, Purpose, Rules},
};

pub(super) fn released<T>(result: Result<T, internal::Refusal>) -> Result<T, Refusal> {
    result.map_err(internal::Refusal::into_released)
}

/// Takes the mark of [`Origin::finishing`] off a credential.
fn unmarked(credential: Option<&Arc<Credential>>) -> (Option<Arc<Credential>>, Purpose) {
    match credential.and_then(|credential| legacy::unmark_finishing(credential)) {
        Some(unmarked) => (Some(Arc::new(unmarked)), Purpose::Finish),
        None => (credential.cloned(), Purpose::Any),
    }
}

#[doc(hidden)]
impl Origin {
    pub fn is_finishing(&self) -> bool {
        unmarked(self.credential.as_ref()).1 == Purpose::Finish
    }

    pub fn finishing(&self) -> Origin {
        Origin { credential: self.credential.as_deref().map(legacy::mark_finishing).map(Arc::new), ..self.clone() }
    }
}

#[doc(hidden)]
impl Rules {
    pub fn identify(&self, origin: &Origin, now: WallMs) -> Result<Identified, Refusal> {
        let (credential, purpose) = unmarked(origin.credential.as_ref());
        released(self.identify_for(&Origin { credential, ..origin.clone() }, purpose, now))
    }
}

#[doc(hidden)]
impl Gate {
    pub fn caller(&self, peer: &Peer, credential: Option<&Arc<Credential>>) -> Result<Option<Arc<Caller>>, Refusal> {
        let (credential, purpose) = unmarked(credential);
        released(self.caller_of(peer, credential.as_ref(), purpose))
    }

    pub fn resolve(&self, origin: &Origin) -> Result<Option<Arc<Caller>>, Refusal> {
        let (credential, purpose) = unmarked(origin.credential.as_ref());
        released(self.caller_with(Origin { credential, ..origin.clone() }, purpose))
    }

    pub fn check_delivery(&self, owner: &Name, key: &Key) -> Result<(), Refusal> {
        released(self.authorize_delivery(owner, key))
    }
}

#[doc(hidden)]
impl Caller {
    pub fn check(&self, need: &Need<'_>) -> Result<(), Refusal> {
        released(self.authorize(need))
    }

    pub fn check_for(&self, need: &Need<'_>, purpose: String) -> Result<(), Refusal> {
        released(self.authorize_for(need, purpose))
    }

    pub fn check_finishing(&self, command: &Command, machine: &Machine) -> Result<(), Refusal> {
        released(self.authorize_finishing(&command.clone().into(), machine))
    }

    pub fn require(&self, need: &Need<'_>) -> Result<(), Refusal> {
        released(self.authorize_quietly(need))
    }

    pub fn exceeds(&self, meter: &Meter, limited: Limited) -> Result<(), Refusal> {
        released(self.report_excess(meter, limited))
    }
}

#[doc(hidden)]
impl Meter {
    pub fn exceeded_by(&self, command: &Command, machine: &Machine) -> Option<Limited> {
        self.limit_exceeded_by(&command.clone().into(), machine)
    }

    pub fn takes(&self, op: &Op, owns: impl Fn(&str) -> bool, now: impl FnOnce() -> Duration) -> bool {
        self.count_request(&op.clone().into(), owns, now)
    }

    pub fn watches(
        &self,
        op: &Op,
        connection: u64,
        owns: impl Fn(&str) -> bool,
        now: impl FnOnce() -> Duration,
    ) -> bool {
        self.count_watch(&op.clone().into(), connection, owns, now)
    }
}

pub fn allows(caller: &Identified, command: &Command, machine: &Machine, now: WallMs) -> bool {
    finishing::may_send(caller, &command.clone().into(), machine, now)
}

pub fn check(issuers: &[Issuer], token: &str, now: WallMs) -> Result<(Name, WallMs), Refusal> {
    released(jwt::verify_token(issuers, token, now))
}

pub fn own(op: &Op) -> Option<Own<'_>> {
    if let Op::Write(Command::Deregister { key, instance, .. }) | Op::Read(Query::Instance { key, instance }) = op {
        return Some(Own::Instance(&key.name, instance));
    }
    match needs::own_thing(&op.clone().into())? {
        Own::Session(session) => Some(Own::Session(session)),
        Own::Instance(..) => None,
    }
}

/// The successor's result borrows from a copy, so each name is looked up again in the original.
pub fn of(op: &Op) -> Demand<'_> {
    let names = names(op);
    let of_original = |Need { verb, kind, name, extent }: Need<'_>| Need {
        verb,
        kind,
        name: names.iter().copied().find(|own| *own == name).unwrap_or_default(),
        extent,
    };
    let successor = match op {
        Op::Write(command) => internal::Op::Write(internal::command_from_released(command.clone())),
        other => other.clone().into(),
    };
    match needs::demand(&successor) {
        Demand::Nodes => Demand::Nodes,
        Demand::One(need) => Demand::One(of_original(need)),
        Demand::Either(first, second) => Demand::Either(of_original(first), of_original(second)),
        Demand::Each(needs) => Demand::Each(needs.into_iter().map(of_original).collect()),
    }
}

fn names(op: &Op) -> Vec<&str> {
    let query = match op {
        Op::Write(Command::SetHook(ask)) => return ask.patterns.iter().map(|it| it.name.as_str()).collect(),
        Op::Write(command) => {
            return command.key().into_iter().chain(command.further_keys()).map(|key| key.name.as_str()).collect();
        }
        Op::Read(query) | Op::Marked(query) | Op::Watch { query, .. } | Op::Stale { query, .. } => query,
        _ => return Vec::new(),
    };
    match (query, query.target()) {
        (Query::List { prefix, .. } | Query::Configs { prefix, .. } | Query::Services { prefix, .. }, _) => {
            vec![prefix]
        }
        (Query::Events { patterns, .. }, _) => patterns.iter().map(|it| it.name.as_str()).collect(),
        (_, QueryTarget::Key(key)) => vec![key.name.as_str()],
        (_, QueryTarget::Fence(checks)) => checks.iter().map(|(key, _)| key.name.as_str()).collect(),
        _ => Vec::new(),
    }
}
