//! The crate `etcd-client`, with etcd's services for locks and elections, and the endpoints of its Go client.

use std::{collections::HashMap, sync::Mutex};

use anyhow::{Context, Result, ensure};
use etcd_client::{
    Client, GetOptions, KeyValue, KvClient, LockOptions, PutOptions, ResignOptions, Txn, TxnOp, WatchOptions,
    WatchStream,
};
use serde::{Deserialize, Serialize};

use crate::{
    system::{Caller, System},
    workload::{Feature, INSTANCE_HOST, INSTANCE_PORT, Workload},
};

/// The TTL of a lease in seconds. It outlasts a measurement, so that no keep-alive is needed.
const TTL_S: i64 = 3600;

/// The value of an instance's key.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    addr: String,
}

pub(crate) struct Etcd {
    client: Client,
    /// The lease that all callers share, unless they compete for a lock.
    lease: i64,
    own_leases: Mutex<Vec<i64>>,
}

impl System for Etcd {
    const LIBRARY: &str = "etcd-client";
    type Caller = EtcdCaller;
    type Registration = ();

    async fn connect(url: &str) -> Result<Etcd> {
        let mut client = Client::connect([url], None).await?;
        let lease = client.lease_grant(TTL_S, None).await?.id();
        Ok(Etcd { client, lease, own_leases: Mutex::default() })
    }

    async fn put(&self, path: &str, value: &[u8]) -> Result<()> {
        self.client.kv_client().put(path, value, None).await?;
        Ok(())
    }

    async fn has(&self, path: &str) -> Result<bool> {
        Ok(self.client.kv_client().get(path, Some(GetOptions::new().with_count_only())).await?.count() > 0)
    }

    async fn register(&self, service: &str, index: usize) -> Result<()> {
        register(&mut self.client.kv_client(), &format!("{service}/{index}"), self.lease).await
    }

    async fn caller(&self, workload: &Workload, number: usize) -> Result<EtcdCaller> {
        let (mut client, mut lease, mut watches) = (self.client.clone(), self.lease, None);
        if workload.feature == Feature::Contend {
            lease = client.lease_grant(TTL_S, None).await?.id();
            self.own_leases.lock().unwrap().push(lease);
        }
        if workload.feature == Feature::Watch {
            watches = Some(watch(&mut client, &workload.prefix, WatchOptions::new(), workload.count).await?);
        }
        let kv = client.kv_client().max_decoding_message_size(usize::MAX);
        Ok(EtcdCaller { client, kv, number, lease, watches })
    }

    async fn close(mut self) -> Result<()> {
        for lease in self.own_leases.into_inner()?.into_iter().chain([self.lease]) {
            self.client.lease_revoke(lease).await?;
        }
        Ok(())
    }
}

async fn register(kv: &mut KvClient, key: &str, lease: i64) -> Result<()> {
    let endpoint = serde_json::to_vec(&Endpoint { addr: format!("{INSTANCE_HOST}:{INSTANCE_PORT}") })?;
    kv.put(key, endpoint, Some(PutOptions::new().with_lease(lease))).await?;
    Ok(())
}

/// Opens watches of a prefix. They share one stream, as in etcd's Go client.
async fn watch(client: &mut Client, prefix: &str, options: WatchOptions, count: usize) -> Result<WatchStream> {
    let options = Some(options.with_prefix());
    let mut stream = client.watch(prefix, options.clone()).await?;
    for opened in 1..=count {
        ensure!(stream.message().await?.is_some_and(|response| response.created()), "the watch is not confirmed");
        if opened < count {
            stream.watch(prefix, options.clone()).await?;
        }
    }
    Ok(stream)
}

pub(crate) struct EtcdCaller {
    client: Client,
    /// Unlike `client`, it takes responses above 4 MiB.
    kv: KvClient,
    number: usize,
    lease: i64,
    watches: Option<WatchStream>,
}

impl Caller for EtcdCaller {
    async fn operate(&mut self, workload: &Workload) -> Result<()> {
        let (number, value) = (self.number, workload.value.as_slice());
        match workload.feature {
            Feature::Lock | Feature::LockSet => self.lock_all(workload.names(number)).await?,
            Feature::Contend => self.lock_all(workload.names(0)).await?,
            Feature::Campaign => {
                let mut won = self.client.campaign(workload.name(number, 0), "candidate", self.lease).await?;
                let leader = won.take_leader().context("the campaign has no leader")?;
                self.client.resign(Some(ResignOptions::new().with_leader(leader))).await?;
            }
            Feature::Session => {
                let lease = self.client.lease_grant(TTL_S, None).await?.id();
                self.client.lease_revoke(lease).await?;
            }
            Feature::Register => {
                let key = format!("{}/0", workload.name(number, 0));
                register(&mut self.kv, &key, self.lease).await?;
                self.kv.delete(key, None).await?;
            }
            Feature::Get => {
                let response = self.kv.get(workload.path(number, 0), None).await?;
                workload.expect_value(response.kvs().first().map(KeyValue::value))?;
            }
            Feature::Put => drop(self.kv.put(workload.path(number, 0), value, None).await?),
            Feature::TxnPut => self.commit(workload.paths(number).map(|path| TxnOp::put(path, value, None))).await?,
            Feature::TxnGet => self.commit(workload.paths(number).map(|path| TxnOp::get(path, None))).await?,
            Feature::List => {
                let options = GetOptions::new().with_prefix().with_keys_only();
                let response = self.kv.get(workload.prefix.as_str(), Some(options)).await?;
                let paths = response.kvs().iter().map(KeyValue::key_str).collect::<Result<Vec<_>, _>>()?;
                workload.expect_items(paths.len())?;
            }
            Feature::Cache => self.start_cache(workload).await?,
            Feature::Watch => {
                self.kv.put(workload.path(number, 0), value, None).await?;
                let watches = self.watches.as_mut().context("the caller has no watches")?;
                for _ in 0..workload.count {
                    let response = watches.message().await?.context("the watch has ended")?;
                    workload.expect_value(response.events().first().and_then(|it| it.kv()).map(KeyValue::value))?;
                }
            }
            Feature::Lookup => {
                let response = self.kv.get(workload.name(0, 0) + "/", Some(GetOptions::new().with_prefix())).await?;
                let endpoints = response.kvs().iter().map(|entry| serde_json::from_slice(entry.value()));
                workload.expect_items(endpoints.collect::<Result<Vec<Endpoint>, _>>()?.len())?;
            }
        }
        Ok(())
    }
}

impl EtcdCaller {
    /// Takes the locks in order, because etcd has no call for a set.
    async fn lock_all(&mut self, names: impl Iterator<Item = String>) -> Result<()> {
        let mut held = Vec::new();
        for name in names {
            held.push(self.client.lock(name, Some(LockOptions::new().with_lease(self.lease))).await?);
        }
        for lock in held {
            self.client.unlock(lock.key()).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, operations: impl Iterator<Item = TxnOp>) -> Result<()> {
        let response = self.kv.txn(Txn::new().and_then(operations.collect::<Vec<_>>())).await?;
        ensure!(response.succeeded(), "the transaction has failed");
        Ok(())
    }

    /// Reads the prefix into a map, and watches it from that revision.
    async fn start_cache(&mut self, workload: &Workload) -> Result<()> {
        let mut response = self.kv.get(workload.prefix.as_str(), Some(GetOptions::new().with_prefix())).await?;
        let revision = response.header().context("the response has no header")?.revision();
        let entries = response.take_kvs().into_iter().map(KeyValue::into_key_value);
        let values: HashMap<_, _> =
            entries.map(|(path, value)| Ok((String::from_utf8(path)?, value))).collect::<Result<_>>()?;
        watch(&mut self.client, &workload.prefix, WatchOptions::new().with_start_revision(revision + 1), 1).await?;
        workload.expect_items(values.len())
    }
}
