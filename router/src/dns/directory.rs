//! The cluster as a source of services, by stale reads of limited age.

use wardlock_protocol::{
    InstanceView, Key, Name,
    internal::{Answer, Query},
};

use super::{Directory, INSTANCES, InstanceRecord, MAX_AGE, TIMEOUT};
use crate::{Client, Error, random};

impl Directory for Client {
    async fn service(&self, service: Name) -> Result<Option<Vec<InstanceRecord>>, Error> {
        let key = Key::service(service);
        // A new seed for each query, so that clients that take the first record choose each instance by its weight.
        let sample = Query::Sample { key: key.clone(), count: INSTANCES, seed: random::any() };
        let Answer::Sample(drawn) = read_recent(self, sample).await? else { return Err(unexpected()) };
        if !drawn.is_empty() {
            return Ok(Some(drawn.into_iter().map(InstanceRecord::from).collect()));
        }
        let all = Query::Service { key, healthy: false, tag: None, after: None, limit: 1 };
        let Answer::Service(page) = read_recent(self, all).await? else { return Err(unexpected()) };
        Ok((page.total > 0).then(Vec::new))
    }

    async fn instance(&self, service: Name, instance: Name) -> Result<Option<InstanceRecord>, Error> {
        let query = Query::Instance { key: Key::service(service), instance };
        let Answer::Instance(found) = read_recent(self, query).await? else { return Err(unexpected()) };
        Ok(found.map(InstanceRecord::from))
    }
}

async fn read_recent(client: &Client, query: Query) -> Result<Answer, Error> {
    client.shards().read_stale(query, Some(MAX_AGE), TIMEOUT).await.map(|(answer, _)| answer)
}

impl From<InstanceView> for InstanceRecord {
    fn from(view: InstanceView) -> InstanceRecord {
        let (instance, spec) = (view.instance.as_str().to_owned(), view.spec);
        InstanceRecord { instance, address: spec.address, port: spec.port, weight: spec.weight }
    }
}

fn unexpected() -> Error {
    Error::Malformed("unexpected response from a node: the answer to another query".into())
}
