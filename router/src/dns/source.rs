//! Reads one service from the cluster: a small one whole from any replica, and a large one by its changes.

use std::sync::Arc;

use wardlock_client::{Client, Endpoint, Error, ServiceWatch, WatchError, internal::changed_endpoints};
use wardlock_protocol::{Answer, InstanceView, Key, Name, Query};

use super::{InstanceRecord, MAX_AGE, REFRESH_INTERVAL, Service, TIMEOUT};

/// Maximum number of instances of a small service.
const SMALL: u32 = 32;

pub(super) struct Source {
    name: Name,
    /// The label under which the service is served.
    label: Name,
    /// Only a large service has one.
    watch: Option<ServiceWatch>,
    /// The last state. It stays while nothing changes, because it has the encoded records.
    service: Option<Arc<Service>>,
}

impl Source {
    pub(super) fn new(name: Name, label: Name) -> Source {
        Source { name, label, watch: None, service: None }
    }

    /// Returns the service, or `None` if it has no instance at all. Dropping the future is harmless.
    pub(super) async fn read(&mut self, client: &Client) -> Result<Option<Arc<Service>>, Error> {
        let watch = match &mut self.watch {
            Some(watch) => watch,
            no_watch => {
                let key = Key::service(self.name.clone());
                let query = Query::Service { key, healthy: false, tag: None, after: None, limit: SMALL };
                let Answer::Service(page) = read_recent(client, query).await? else { return Err(unexpected()) };
                if !page.more {
                    self.update(page.instances.into_iter().map(InstanceRecord::from).collect());
                    return Ok(self.service.clone());
                }
                no_watch.insert(client.service(self.name.as_str()).timeout(TIMEOUT).watch().await.map_err(cause)?)
            }
        };
        if let Some(endpoints) = changed_endpoints(watch).await.map_err(cause)? {
            self.update(endpoints.into_iter().map(record_of).collect());
        }
        Ok(self.service.clone())
    }

    fn update(&mut self, instances: Vec<InstanceRecord>) {
        if instances.len() <= SMALL as usize {
            self.watch = None;
        }
        if self.service.as_ref().is_none_or(|service| service.instances() != instances) {
            self.service = (!instances.is_empty()).then(|| Arc::new(Service::new(self.label.as_str(), instances)));
        }
    }
}

/// Reads from a replica whose data is still recent enough when the next read is due.
pub(super) async fn read_recent(client: &Client, query: Query) -> Result<Answer, Error> {
    client.raw().read_stale(query, Some(MAX_AGE - REFRESH_INTERVAL), TIMEOUT).await.map(|(answer, _)| answer)
}

pub(super) fn unexpected() -> Error {
    Error::Malformed("unexpected response from a node: the answer to another query".into())
}

fn cause(error: WatchError) -> Error {
    match error {
        WatchError::Cluster(error) => error,
        _ => Error::TooStale,
    }
}

impl From<InstanceView> for InstanceRecord {
    fn from(view: InstanceView) -> InstanceRecord {
        let (instance, is_healthy, spec) = (view.instance.to_string(), view.health.is_healthy(), view.spec);
        InstanceRecord { instance, address: spec.address, port: spec.port, weight: spec.weight, is_healthy }
    }
}

fn record_of(endpoint: Endpoint) -> InstanceRecord {
    let Endpoint { instance, address, port, weight, health, .. } = endpoint;
    InstanceRecord { instance: instance.to_string(), address, port, weight, is_healthy: health.is_healthy() }
}
