//! The queries of services.

use std::ops::Bound;

use wardlock_protocol::*;

use crate::{
    budget::AnswerBudget,
    machine::Machine,
    services::{Instance, Service},
    viewer::{Viewer, seen},
};

impl Machine {
    fn service(&self, key: &Key) -> Option<&Service> {
        self.services.services.get(&key.name).filter(|_| key.kind == Kind::Service)
    }

    fn show_instance(&self, id: &Name, instance: &Instance) -> InstanceView {
        let attachment = self.manager.attached.get(&instance.session);
        let attachment = attachment.expect("invariant 13: the session of an instance is attached");
        instance.view(id, attachment.holder.ttl())
    }

    /// A page of a service's instances, in the order of their ids.
    pub(crate) fn service_page(
        &self,
        key: &Key,
        healthy: bool,
        tag: Option<&str>,
        after: Option<&str>,
        limit: usize,
    ) -> ServicePage {
        let tally = self.service(key).map(|service| service.tally).unwrap_or_default();
        let mut page = ServicePage {
            instances: Vec::new(),
            total: tally.total() as u32,
            healthy: tally.healthy() as u32,
            more: false,
            revision: self.revision(),
        };
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(Name::bound(after)));
        let instances = self.service(key).map(|service| service.instances.range((from, Bound::Unbounded)));
        let wanted = instances.into_iter().flatten().filter(|(_, instance)| {
            let tagged = |tag: &str| instance.spec.tags.iter().any(|has| has == tag);
            (!healthy || instance.health.is_healthy()) && tag.is_none_or(tagged)
        });
        let mut room = AnswerBudget::default();
        for (id, instance) in wanted {
            let view = self.show_instance(id, instance);
            if page.instances.len() >= limit || !room.take(view.size()) {
                page.more = true;
                break;
            }
            page.instances.push(view);
        }
        page
    }

    /// One instance.
    pub(crate) fn instance(&self, key: &Key, id: &Name) -> Option<InstanceView> {
        let instance = self.service(key)?.instances.get(id)?;
        Some(self.show_instance(id, instance))
    }

    /// At most `count` healthy instances, drawn by weight.
    pub(crate) fn sample(&self, key: &Key, count: u32, seed: u64) -> Vec<InstanceView> {
        let count = (count as usize).min(limits::SAMPLE);
        let drawn = self.service(key).map(|service| service.sample(count, seed)).unwrap_or_default();
        drawn.into_iter().map(|(id, instance)| self.show_instance(id, instance)).collect()
    }

    /// A page of the services, in the order of their names.
    pub(crate) fn service_list(
        &self,
        prefix: &str,
        after: Option<&str>,
        viewer: &dyn Viewer,
        limit: usize,
    ) -> Vec<ServiceView> {
        let named = seen(viewer, Kind::Service, prefix, after, |from| self.services.range(from)).take(limit);
        let view = |(name, service): (&Name, &Service)| ServiceView {
            service: name.clone(),
            total: service.tally.total() as u32,
            healthy: service.tally.healthy() as u32,
        };
        named.map(view).collect()
    }
}
