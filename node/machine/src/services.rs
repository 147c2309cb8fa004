//! Services and their instances.
//!
//! Every instance belongs to a session. An instance with a TTL of its own has a private session, opened for it alone,
//! so the cluster has one kind of liveness, which is watched, checkpointed and expired in one way. When a shard drops a
//! session, it removes the session's instances with its grants (invariant 13).
//!
//! The last registration of an id counts, whatever session made it: a restarted process takes its id back while its old
//! session still runs. The end of the old session then does not affect the instance.

use std::ops::Bound;

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use crate::{collections::shared_map::SharedMap, heap, locks::manager::LockManager, sessions::dedup::DedupTable};

mod sample;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub(crate) spec: InstanceSpec,
    pub(crate) session: SessionId,
    /// The session was opened for this instance alone.
    pub(crate) private: bool,
    pub(crate) health: Health,
    /// The wall time of the registration.
    pub(crate) registered: WallMs,
    /// The shard's revision of the last change.
    pub(crate) revision: Revision,
}

impl Instance {
    pub(crate) fn view(&self, id: &Name, ttl: Millis) -> InstanceView {
        InstanceView {
            instance: id.clone(),
            spec: self.spec.clone(),
            session: self.session,
            private: self.private,
            ttl,
            health: self.health,
            registered: self.registered,
            revision: self.revision,
        }
    }

    /// The event of a registration, with all that a client needs to use the instance.
    pub(crate) fn told(&self, id: &Name) -> EventKind {
        EventKind::Registered {
            instance: id.clone(),
            session: self.session,
            address: self.spec.address.clone(),
            port: self.spec.port,
            tags: self.spec.tags.clone(),
            weight: self.spec.weight,
            health: self.health,
        }
    }

    /// The session, if it is private.
    pub(crate) fn own_session(&self) -> Option<SessionId> {
        self.private.then_some(self.session)
    }
}

/// The instances of one service; never empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Service {
    pub(crate) instances: SharedMap<Name, Instance>,
    /// Index: the number of instances by health.
    #[serde(skip)]
    pub(crate) tally: ByHealth,
}

/// The stored outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum CachedOutcome {
    Registered(Registered),
    Deregistered(Deregistered),
    Reported { revision: Revision },
    NoInstance,
    Foreign,
    Limit(Limit),
    Created(Registered),
}

impl From<CachedOutcome> for Outcome {
    fn from(kept: CachedOutcome) -> Outcome {
        match kept {
            CachedOutcome::Registered(done) => Outcome::Registered(done),
            CachedOutcome::Created(done) => Outcome::InstanceCreated(done),
            CachedOutcome::Deregistered(done) => Outcome::Deregistered(done),
            CachedOutcome::Reported { revision } => Outcome::HealthReported { revision },
            CachedOutcome::NoInstance => Outcome::NoInstance,
            CachedOutcome::Foreign => Outcome::ForeignInstance,
            CachedOutcome::Limit(limit) => Outcome::Limit(limit),
        }
    }
}

/// The services of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Services {
    pub(crate) services: SharedMap<Name, Service>,
    pub(crate) requests: DedupTable<CachedOutcome>,
    /// Index: the number of all instances by health.
    #[serde(skip)]
    pub(crate) tally: ByHealth,
    /// Index: the size of all instances.
    #[serde(skip)]
    pub(crate) bytes: usize,
    /// Index: their memory.
    #[serde(skip)]
    pub(crate) heap_bytes: usize,
}

impl Services {
    /// The number of services.
    pub(crate) fn len(&self) -> usize {
        self.services.len()
    }

    /// How many instances fare how.
    pub(crate) fn tally(&self) -> ByHealth {
        self.tally
    }

    /// The size of all instances.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&self, service: &Name, id: &Name) -> Option<&Instance> {
        self.services.get(service)?.instances.get(id)
    }

    /// The services from a bound on, in order.
    pub(crate) fn range(&self, from: Bound<Name>) -> impl Iterator<Item = (&Name, &Service)> {
        self.services.range((from, Bound::Unbounded))
    }

    /// Stores an instance. Returns the one that it replaces.
    pub(crate) fn put(&mut self, service: &Name, id: &Name, instance: Instance) -> Option<Instance> {
        let replaced = self.remove(service, id);
        self.count(service, id, &instance);
        let entry = self.services.get_or_insert_with(service, Service::default);
        *entry.tally.of_mut(instance.health) += 1;
        entry.instances.insert(id.clone(), instance);
        replaced
    }

    pub(crate) fn count(&mut self, service: &Name, id: &Name, instance: &Instance) {
        self.bytes += instance.spec.bytes(service, id);
        self.heap_bytes += heap::instance(service, id, &instance.spec);
        *self.tally.of_mut(instance.health) += 1;
    }

    pub(crate) fn remove(&mut self, service: &Name, id: &Name) -> Option<Instance> {
        let entry = self.services.get_mut(service)?;
        let instance = entry.instances.remove(id)?;
        *entry.tally.of_mut(instance.health) -= 1;
        // Invariant 8: a service without instances is not stored.
        if entry.instances.is_empty() {
            self.services.remove(service);
        }
        self.bytes -= instance.spec.bytes(service, id);
        self.heap_bytes -= heap::instance(service, id, &instance.spec);
        *self.tally.of_mut(instance.health) -= 1;
        Some(instance)
    }

    /// Changes the health of an existing instance.
    pub(crate) fn fare(&mut self, service: &Name, id: &Name, health: Health, revision: Revision) {
        let entry = self.services.get_mut(service).expect("an instance that was found has a service");
        let instance = entry.instances.get_mut(id).expect("an instance that was found is there");
        *entry.tally.of_mut(instance.health) -= 1;
        *self.tally.of_mut(instance.health) -= 1;
        *entry.tally.of_mut(health) += 1;
        *self.tally.of_mut(health) += 1;
        instance.health = health;
        instance.revision = revision;
    }

    /// Builds the indexes, including those of the sessions. Returns the violated rule if the decoded state is
    /// impossible.
    pub(crate) fn restore(&mut self, manager: &mut LockManager) -> Result<(), &'static str> {
        for (service, mut entry) in self.services.take_all() {
            if entry.instances.is_empty() {
                return Err("invariant 8: a service without instances is stored");
            }
            for (id, instance) in entry.instances.iter() {
                if !fields::instance(id, &instance.spec) || instance.revision > manager.counters.revision {
                    return Err("an instance's fields are out of bounds");
                }
                let Some(attachment) = manager.attached.find(&instance.session) else {
                    return Err("invariant 13: the session of an instance is not attached");
                };
                manager.attached[attachment].add_instance(&service, id);
                if manager.attached[attachment].is_over_limit() {
                    return Err("a session has too many grants, waits and instances");
                }
                *entry.tally.of_mut(instance.health) += 1;
                self.count(&service, id, instance);
            }
            self.services.insert(service, entry);
        }
        match () {
            () if self.tally.total() > limits::INSTANCES as u64 => Err("too many instances are registered"),
            () if self.bytes > limits::INSTANCE_BYTES => Err("the instances are too large"),
            () if !self.requests.is_sound(manager.counters.now) => Err("the stored outcomes of instances"),
            () => Ok(()),
        }
    }
}
