//! The owners of sessions and webhooks, and the sums that quotas limit. The node decides by them; `apply` never does.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::{Acquire, Command, Convert, Reserve, fields, ids::*, machine::Machine, sets::part_id, terms::Mode};

/// The things that one owner or one prefix has in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Sessions at home.
    pub sessions: u64,
    /// Grants of locks and elections.
    pub grants: u64,
    /// Waiting requests.
    pub waiters: u64,
    /// The bytes of configuration values.
    pub bytes: u64,
}

/// All owners, as a snapshot stores them.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Owners {
    home: Vec<(SessionId, Name)>,
    attached: Vec<(SessionId, Name)>,
    hooks: Vec<(Name, Name)>,
}

impl Machine {
    /// The identity that opened a session, if the session has one and is attached here or at home here.
    pub fn session_owner(&self, session: SessionId) -> Option<&Name> {
        match self.manager.attached.get(&session) {
            Some(attached) => attached.owner.as_deref(),
            None => self.home.get(session)?.owner.as_ref(),
        }
    }

    /// The identity that opened the session of an instance.
    pub fn instance_owner(&self, service: &Name, instance: &Name) -> Option<&Name> {
        self.session_owner(self.services.get(service, instance)?.session)
    }

    /// The identity that created a webhook. The outer `None`: there is no such webhook.
    pub fn hook_owner(&self, hook: &Name) -> Option<Option<&Name>> {
        self.hooks.get(hook).map(|hook| hook.owner.as_ref())
    }

    /// The open sessions at home that have an owner.
    pub fn owned_sessions(&self) -> impl Iterator<Item = (SessionId, &Name)> {
        let open = self.home.iter().filter(|(_, session)| session.closing.is_none());
        open.filter_map(|(id, session)| Some((id, session.owner.as_ref()?)))
    }

    /// The holdings of each session with an owner, in no order. A session may come twice, with different parts.
    pub fn holdings_by_owner(&self) -> impl Iterator<Item = (&Name, Holdings)> {
        let at_home = self.owned_sessions().map(|(_, owner)| (owner, Holdings { sessions: 1, ..Holdings::default() }));
        let busy = self.manager.attached.unordered().filter(|(_, attached)| attached.entries() > 0);
        at_home.chain(busy.filter_map(|(_, attached)| {
            let (grants, waiters) = (attached.held.len() as u64, attached.waits.len() as u64);
            Some((attached.owner.as_deref()?, Holdings { grants, waiters, ..Holdings::default() }))
        }))
    }

    /// The holdings under the names that start with `prefix`, in O(their number).
    pub fn holdings_under(&self, prefix: &str) -> Holdings {
        let mut sum = Holdings::default();
        for kind in [Kind::Lock, Kind::Election] {
            let from = self.locks.range(Bound::Included(Key { kind, name: Name::bound(prefix) }));
            for (_, lock) in from.take_while(|(key, _)| key.kind == kind && key.name.as_str().starts_with(prefix)) {
                sum.grants += lock.holder_count() as u64;
                sum.waiters += lock.queue.len() as u64;
            }
        }
        let values = self.configs.named(prefix, None).filter_map(|(_, entry)| entry.content.as_ref());
        Holdings { bytes: values.map(|content| content.value.len() as u64).sum(), ..sum }
    }

    /// Whether a lock or an election has a holder or a waiter.
    pub fn is_in_use(&self, key: &Key) -> bool {
        self.locks.get(key).is_some_and(|lock| !lock.is_idle())
    }

    /// Whether the session holds the lock or waits for it.
    pub fn holds_or_waits(&self, session: SessionId, key: &Key) -> bool {
        let both = self.manager.attached.get(&session).zip(self.locks.find(key));
        both.is_some_and(|(attached, at)| attached.held.get(at).is_some() || attached.waits.get(at).is_some())
    }

    /// The locks that a waiting request asks for; `key` is its first. Empty if the request does not wait.
    pub fn awaited(&self, session: SessionId, request: RequestId, key: &Key) -> Vec<(Key, Mode)> {
        if let Some(part) = self.manager.sets.get(&part_id(session, request)) {
            return part.ask.members.iter().map(|member| (member.key.clone(), member.mode)).collect();
        }
        let waiter = self.manager.attached.get(&session).and_then(|attached| self.waits_for(attached, key));
        let waiter = waiter.filter(|waiter| waiter.ask.request.is_same(&request));
        waiter.map(|waiter| (key.clone(), waiter.ask.mode)).into_iter().collect()
    }

    /// Whether a command is a request for locks that the shard has seen before, so that it starts nothing new.
    pub fn is_known_retry(&self, command: &Command) -> bool {
        let (Command::Acquire(Acquire { request, .. })
        | Command::Convert(Convert { request, .. })
        | Command::Reserve(Reserve { request, .. })) = *command
        else {
            return false;
        };
        let Some((session, key)) = command.session().zip(command.key()) else { return false };
        let Some(attached) = self.manager.attached.get(&session) else { return false };
        let held = self.locks.find(key).and_then(|at| self.locks.entry(at).1.holder(attached.held.get(at)?));
        attached.answers.peek(request).is_some()
            || held.is_some_and(|held| held.ask.request.is_same(&request))
            || !self.awaited(session, request, key).is_empty()
    }

    pub(crate) fn owners(&self) -> Owners {
        let attached = self.manager.attached.unordered();
        let mut attached: Vec<_> = attached.filter_map(|(id, session)| Some((*id, *session.owner.clone()?))).collect();
        attached.sort_unstable();
        Owners {
            home: self.home.iter().filter_map(|(id, session)| Some((id, session.owner.clone()?))).collect(),
            attached,
            hooks: self
                .hooks
                .after(None)
                .filter_map(|(name, hook)| Some((name.clone(), hook.owner.clone()?)))
                .collect(),
        }
    }

    /// `None` if an owner is too long, or belongs to nothing, or to something that has one.
    pub(crate) fn restore_owners(&mut self, owners: Owners) -> Option<()> {
        fn set<T: From<Name>>(slot: &mut Option<T>, owner: Name) -> Option<()> {
            (fields::owner(&owner) && slot.replace(owner.into()).is_none()).then_some(())
        }
        for (session, owner) in owners.home {
            set(&mut self.home.get_mut(session)?.owner, owner)?;
        }
        for (session, owner) in owners.attached {
            let at = self.manager.attached.find(&session)?;
            set(&mut self.manager.attached[at].owner, owner)?;
        }
        for (hook, owner) in owners.hooks {
            set(&mut self.hooks.get_mut(&hook)?.owner, owner)?;
        }
        Some(())
    }
}
