//! A service's healthy instances, kept up to date, as a load balancer needs them.
//!
//! The watch is opened first, then the instances are listed, then each event is applied, so no change is missed. After
//! a gap the instances are listed again. Events that are already in the list are recognised by their revisions and
//! skipped.

use std::{collections::BTreeMap, time::Duration};

use futures_util::FutureExt;
use wardlock_protocol::*;

use super::Service;
use crate::{
    Client,
    watch::{Watch, WatchError, WatchEvent},
};

/// A healthy instance, with all that is needed to reach it. Its metadata is only in [`Service::instance`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The instance's id.
    pub instance: Name,
    /// The host name or IP address.
    pub address: String,
    /// The port.
    pub port: u16,
    /// The tags by which clients can select it.
    pub tags: Vec<String>,
    /// Its share of the load, relative to the other instances.
    pub weight: u16,
    /// Its health.
    pub health: Health,
}

/// A watch of a service's healthy instances, opened by [`Service::watch`].
#[derive(Debug)]
pub struct ServiceWatch {
    client: Client,
    service: String,
    tag: Option<String>,
    timeout: Duration,
    watch: Watch,
    /// Every instance, and the revision of its last change.
    instances: BTreeMap<Name, (Endpoint, Revision)>,
    /// The revision up to which the list is complete.
    listed: Revision,
    /// Whether the list must be read before the next event.
    stale: bool,
    /// The endpoints that were returned last.
    returned: Option<Vec<Endpoint>>,
}

impl Service<'_> {
    /// Watches the healthy instances: first as they are now, then after each change.
    pub async fn watch(self) -> Result<ServiceWatch, WatchError> {
        let Service { client, service, tag, timeout, .. } = self;
        let watch = open(client, &service, timeout).await?;
        Ok(ServiceWatch {
            client: client.clone(),
            service: service.into_owned(),
            tag,
            timeout,
            watch,
            instances: BTreeMap::new(),
            listed: Revision(0),
            stale: true,
            returned: None,
        })
    }
}

async fn open(client: &Client, service: &str, timeout: Duration) -> Result<Watch, WatchError> {
    client.watch().name(Kind::Service, service).timeout(timeout).open().await
}

/// Returns all instances, healthy or not, with every change that was complete before this call, or `None` if nothing has
/// changed since the last call. It reads only the changes. Do not mix it with [`ServiceWatch::next`]. Dropping the future is
/// harmless.
pub async fn changed_endpoints(watch: &mut ServiceWatch) -> Result<Option<Vec<Endpoint>>, WatchError> {
    match watch.watch.poll().await {
        Ok(events) if events.is_empty() && !watch.stale => return Ok(None),
        Ok(events) => events.iter().for_each(|event| watch.apply(event)),
        Err(WatchError::Compacted { .. } | WatchError::Restored) => watch.reopen().await?,
        Err(other) => return Err(other),
    }
    if watch.stale {
        watch.list().await?;
    }
    Ok(Some(watch.instances.values().map(|(endpoint, _)| endpoint.clone()).collect()))
}

impl ServiceWatch {
    /// Returns the healthy instances in the order of their ids: at the first call the current ones, then again after
    /// each change. After an error it can be called again and misses no change. Dropping the future is harmless.
    pub async fn next(&mut self) -> Result<Vec<Endpoint>, WatchError> {
        loop {
            if self.stale {
                self.list().await?;
            } else {
                let watched = self.watch.next().await;
                self.handle(watched).await?;
            }
            // Events that are already here make one change together.
            while !self.stale
                && let Some(watched) = self.watch.next().now_or_never()
            {
                self.handle(watched).await?;
            }
            if self.stale {
                continue;
            }
            let healthy = self.healthy();
            if self.returned.as_ref() != Some(&healthy) {
                self.returned = Some(healthy.clone());
                return Ok(healthy);
            }
        }
    }

    fn healthy(&self) -> Vec<Endpoint> {
        let wanted = |endpoint: &&Endpoint| {
            endpoint.health.is_healthy() && self.tag.as_ref().is_none_or(|tag| endpoint.tags.contains(tag))
        };
        self.instances.values().map(|(endpoint, _)| endpoint).filter(wanted).cloned().collect()
    }

    async fn list(&mut self) -> Result<(), WatchError> {
        let service = self.client.service(self.service.as_str()).timeout(self.timeout);
        let (instances, revision) = service.pages().await?;
        self.instances = instances.into_iter().map(listed).collect();
        (self.listed, self.stale) = (revision, false);
        Ok(())
    }

    async fn handle(&mut self, watched: Result<WatchEvent, WatchError>) -> Result<(), WatchError> {
        match watched {
            Ok(watched) => {
                self.apply(&watched.event);
                Ok(())
            }
            Err(WatchError::Compacted { .. }) => {
                self.stale = true;
                Ok(())
            }
            // The cluster was restored to another history, so the list may be wrong.
            Err(WatchError::Restored) => self.reopen().await,
            Err(other) => Err(other),
        }
    }

    async fn reopen(&mut self) -> Result<(), WatchError> {
        self.stale = true;
        self.watch = open(&self.client, &self.service, self.timeout).await?;
        Ok(())
    }

    fn apply(&mut self, event: &Event) {
        let revision = event.revision;
        let is_new = |instances: &BTreeMap<Name, (Endpoint, Revision)>, instance: &Name| {
            revision > instances.get(instance).map_or(self.listed, |(_, at)| *at)
        };
        match &event.what {
            EventKind::Registered { instance, address, port, tags, weight, health, .. }
                if is_new(&self.instances, instance) =>
            {
                let endpoint = Endpoint {
                    instance: instance.clone(),
                    address: address.clone(),
                    port: *port,
                    tags: tags.clone(),
                    weight: *weight,
                    health: *health,
                };
                self.instances.insert(instance.clone(), (endpoint, revision));
            }
            EventKind::Deregistered { instance, .. } if is_new(&self.instances, instance) => {
                self.instances.remove(instance);
            }
            EventKind::Health { instance, health } if is_new(&self.instances, instance) => {
                if let Some((endpoint, at)) = self.instances.get_mut(instance) {
                    (endpoint.health, *at) = (*health, revision);
                }
            }
            _ => {}
        }
    }
}

fn listed(view: InstanceView) -> (Name, (Endpoint, Revision)) {
    let InstanceView { instance, spec, health, revision, .. } = view;
    let InstanceSpec { address, port, tags, weight, .. } = spec;
    (instance.clone(), (Endpoint { instance, address, port, tags, weight, health }, revision))
}
