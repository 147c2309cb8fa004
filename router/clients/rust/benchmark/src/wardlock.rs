//! Wardlock's client with its default settings. It asks the gateway for the nodes, and then talks to them over QUIC.

use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::try_join_all;
use wardlock_client::{
    Client, Content, EventKind, Kind, Registration, Session, Transaction, Watch, raw::protocol::ScanDetail,
};

use crate::{
    system::{Caller, System},
    workload::{Feature, INSTANCE_HOST, INSTANCE_PORT, Workload},
};

const WAIT: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub(crate) struct Wardlock {
    client: Client,
    /// The session of all registrations, like the lease that they share in etcd.
    session: Session,
}

impl System for Wardlock {
    const LIBRARY: &str = "wardlock-client";
    type Caller = WardlockCaller;
    type Registration = Registration;

    async fn connect(url: &str) -> Result<Wardlock> {
        let client = Client::at(url, None).await?;
        Ok(Wardlock { session: client.session("bench").open().await?, client })
    }

    async fn put(&self, path: &str, value: &[u8]) -> Result<()> {
        self.client.config(path).put(Content::BYTES, value).await?;
        Ok(())
    }

    async fn has(&self, path: &str) -> Result<bool> {
        Ok(self.client.config(path).get().await?.is_some())
    }

    async fn register(&self, service: &str, index: usize) -> Result<Registration> {
        Ok(self.session.register(service, index.to_string()).address(INSTANCE_HOST).port(INSTANCE_PORT).open().await?)
    }

    async fn caller(&self, workload: &Workload, number: usize) -> Result<WardlockCaller> {
        let watchers = if workload.feature == Feature::Watch { workload.count } else { 0 };
        let watches = (0..watchers).map(|_| self.client.watch().prefix(Kind::Config, &workload.prefix).open());
        Ok(WardlockCaller { system: self.clone(), number, watches: try_join_all(watches).await? })
    }

    async fn close(self) -> Result<()> {
        Ok(self.client.close().await?)
    }
}

pub(crate) struct WardlockCaller {
    system: Wardlock,
    number: usize,
    watches: Vec<Watch>,
}

impl Caller for WardlockCaller {
    async fn operate(&mut self, workload: &Workload) -> Result<()> {
        let (system, client, number) = (&self.system, &self.system.client, self.number);
        match workload.feature {
            Feature::Lock => client.lock(&workload.name(number, 0)).wait(WAIT).acquire().await?.release().await?,
            Feature::Contend => client.lock(&workload.name(0, 0)).wait(WAIT).acquire().await?.release().await?,
            Feature::LockSet => client.locks(workload.names(number)).wait(WAIT).acquire().await?.release().await?,
            Feature::Campaign => {
                let name = workload.name(number, 0);
                client.election(&name).candidate("candidate").campaign(WAIT).await?.resign().await?;
            }
            Feature::Session => client.session("bench").open().await?.close().await?,
            Feature::Register => system.register(&workload.name(number, 0), 0).await?.deregister().await?,
            Feature::Get => {
                let entry = client.config(workload.path(number, 0)).get().await?;
                workload.expect_value(entry.and_then(|entry| entry.value).as_deref())?;
            }
            Feature::Put => system.put(&workload.path(number, 0), &workload.value).await?,
            Feature::TxnPut => {
                let put = |txn, path: String| Transaction::put(txn, &path, Content::BYTES, &workload.value);
                workload.expect_items(workload.paths(number).fold(client.txn(), put).commit().await?.steps.len())?;
            }
            Feature::TxnGet => {
                let get = |txn, path: String| Transaction::get(txn, &path);
                workload.expect_items(workload.paths(number).fold(client.txn(), get).commit().await?.steps.len())?;
            }
            // Unlike the pages of `Client::configs`, these paths are of one state, as etcd's are.
            Feature::List => {
                workload.expect_items(
                    client.raw().snapshot(&workload.prefix, ScanDetail::Paths, WAIT).await?.paths.len(),
                )?;
            }
            Feature::Cache => {
                let last = client.cache_values(&workload.prefix).await?.get(&workload.path(0, workload.count - 1));
                workload.expect_value(last.as_ref().and_then(|entry| entry.value.as_deref()))?;
            }
            Feature::Watch => {
                system.put(&workload.path(number, 0), &workload.value).await?;
                for watch in &mut self.watches {
                    match &watch.next().await?.event.what {
                        EventKind::Configured { value, .. } => workload.expect_value(value.as_deref())?,
                        other => bail!("got the event {other:?}"),
                    }
                }
            }
            Feature::Lookup => workload.expect_items(client.service(workload.name(0, 0)).list().await?.len())?,
        }
        Ok(())
    }
}
