//! The commands of instances, and their removal at the end of a session.

use wardlock_protocol::*;

use crate::{
    collections::table::SessionHandle,
    effects::ApplyContext,
    machine::Machine,
    services::{CachedOutcome, Instance},
};

impl Machine {
    fn answered(&mut self, request: u128) -> Option<Outcome> {
        let kept = self.services.requests.look_up(request, self.manager.counters.now);
        kept.map(Outcome::from)
    }

    fn keep(&mut self, request: u128, kept: CachedOutcome) -> Outcome {
        self.services.requests.keep(request, self.manager.counters.now, kept);
        kept.into()
    }

    /// Records an event of an instance.
    fn tell(&mut self, key: &Key, what: EventKind, cx: &ApplyContext<'_>) -> Revision {
        let manager = &mut self.manager;
        manager.counters.revision.0 += 1;
        let revision = manager.counters.revision;
        manager.events.push(Event { revision, at: cx.wall, key: key.clone(), what });
        revision
    }

    /// Registers an instance, or replaces the one with the same id. A missing attachment is not stored, so a retry
    /// tries again.
    pub(crate) fn register(&mut self, ask: Register, reports_new: bool, cx: &ApplyContext<'_>) -> Outcome {
        if !fields::register(&ask) {
            return Outcome::Limit(Limit::Field);
        }
        let Some(attachment) = self.manager.attached_session(ask.session) else { return Outcome::NotAttached };
        if let Some(outcome) = self.answered(ask.request) {
            return outcome;
        }
        let request = ask.request;
        let is_new = reports_new && self.services.get(&ask.key.name, &ask.instance).is_none();
        let kept = match self.enter(ask, attachment, cx) {
            CachedOutcome::Registered(done) if is_new => CachedOutcome::Created(done),
            kept => kept,
        };
        self.keep(request, kept)
    }

    fn enter(&mut self, ask: Register, attachment: SessionHandle, cx: &ApplyContext<'_>) -> CachedOutcome {
        let Register { key, instance: id, session, private, spec, health, .. } = ask;
        let present = self.services.get(&key.name, &id);
        let own = present.filter(|present| present.session == session);
        if let Some(own) = own.filter(|own| own.spec == spec && own.private == private) {
            // The description is the same, but the health may differ.
            let registered = own.registered;
            let revision = self.report(&key, &id, health, cx);
            return CachedOutcome::Registered(Registered { revision, registered, replaced: None });
        }
        if own.is_none() && self.manager.attached[attachment].is_at_limit() {
            return CachedOutcome::Limit(Limit::GrantsPerSession);
        }
        let before = present.map_or(0, |present| present.spec.bytes(&key.name, &id));
        if self.services.bytes - before + spec.bytes(&key.name, &id) > limits::INSTANCE_BYTES {
            return CachedOutcome::Limit(Limit::InstanceBytes);
        }
        if present.is_none() && self.services.tally.total() >= limits::INSTANCES as u64 {
            return CachedOutcome::Limit(Limit::Instances);
        }
        let revision = Revision(self.manager.counters.revision.0 + 1);
        let registered = cx.wall;
        let instance = Instance { spec, session, private, health, registered, revision };
        self.tell(&key, instance.told(&id), cx);
        let replaced = self.services.put(&key.name, &id, instance);
        if let Some(replaced) = &replaced {
            let before = self.manager.attached.find(&replaced.session);
            let before = before.expect("invariant 13: the session of an instance is attached");
            self.manager.attached[before].remove_instance(&key.name, &id);
        }
        self.manager.attached[attachment].add_instance(&key.name, &id);
        let replaced = replaced.and_then(|replaced| replaced.own_session()).filter(|other| *other != session);
        CachedOutcome::Registered(Registered { revision, registered, replaced })
    }

    /// Removes an instance. With a session, only if the instance is that session's.
    pub(crate) fn deregister(
        &mut self,
        request: u128,
        key: &Key,
        id: &Name,
        session: Option<SessionId>,
        cx: &ApplyContext<'_>,
    ) -> Outcome {
        if !fields::id(key, id) {
            return Outcome::Limit(Limit::Field);
        }
        if let Some(outcome) = self.answered(request) {
            return outcome;
        }
        let kept = match self.services.get(&key.name, id) {
            None => CachedOutcome::NoInstance,
            Some(present) if session.is_some_and(|session| session != present.session) => CachedOutcome::Foreign,
            Some(present) => {
                let (session, private) = (present.session, present.own_session());
                let attachment = self.manager.attached.find(&session);
                let attachment = attachment.expect("invariant 13: the session of an instance is attached");
                self.manager.attached[attachment].remove_instance(&key.name, id);
                let revision = self.remove_instance_of(key, id, session, EndReason::Released, cx);
                CachedOutcome::Deregistered(Deregistered { revision, private })
            }
        };
        self.keep(request, kept)
    }

    /// Removes an instance that is not in its session's index any more.
    pub(crate) fn remove_instance_of(
        &mut self,
        key: &Key,
        id: &Name,
        session: SessionId,
        reason: EndReason,
        cx: &ApplyContext<'_>,
    ) -> Revision {
        let instance = self.services.remove(&key.name, id).expect("invariant 6: an indexed instance is registered");
        assert!(instance.session == session, "invariant 6: {id} of {} is indexed as another session's", key.name);
        self.tell(key, EventKind::Deregistered { instance: id.clone(), reason }, cx)
    }

    /// Records the health that the instance's session reports.
    pub(crate) fn report_health(
        &mut self,
        request: u128,
        key: &Key,
        id: &Name,
        session: SessionId,
        health: Health,
        cx: &ApplyContext<'_>,
    ) -> Outcome {
        if !fields::id(key, id) {
            return Outcome::Limit(Limit::Field);
        }
        if let Some(outcome) = self.answered(request) {
            return outcome;
        }
        let kept = match self.services.get(&key.name, id) {
            None => CachedOutcome::NoInstance,
            Some(present) if present.session != session => CachedOutcome::Foreign,
            Some(_) => CachedOutcome::Reported { revision: self.report(key, id, health, cx) },
        };
        self.keep(request, kept)
    }

    /// Records the health of an instance. Returns the revision of the instance's last change.
    fn report(&mut self, key: &Key, id: &Name, health: Health, cx: &ApplyContext<'_>) -> Revision {
        let present = self.services.get(&key.name, id).expect("it was just found");
        if present.health == health {
            return present.revision;
        }
        let revision = self.tell(key, EventKind::Health { instance: id.clone(), health }, cx);
        self.services.fare(&key.name, id, health, revision);
        revision
    }
}
