//! Three members of etcd with their default settings, apart from a larger quota.
//!
//! Clients talk to the first member, which is made the leader before each measurement. That is the best case for etcd,
//! because a follower passes every write and every linearizable read on to the leader.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::{
    api,
    client::repository,
    cluster::spawn_logged,
    process::{self, Process, START_TIMEOUT, free_addresses, retry},
};

/// Nothing compacts the history, and on a fast machine the large puts would exceed the default of 2 GiB.
const QUOTA_BYTES: u64 = 8 << 30;

pub(super) struct Etcd {
    /// The directory with `etcd` and `etcdctl`.
    pub(super) programs: PathBuf,
    clients: [SocketAddr; 3],
    peers: [SocketAddr; 3],
}

impl Etcd {
    /// Builds the programs, unless a directory has them.
    pub(super) async fn new(programs: Option<&Path>) -> Result<Etcd> {
        let programs = match programs {
            Some(given) => given.canonicalize().with_context(|| format!("cannot use {}", given.display()))?,
            None => {
                eprintln!("building etcd");
                let checkout = repository()?;
                let built = checkout.join("target/etcd");
                process::output(process::command(checkout.join("loadtest/benchmarks/go/build")).arg(&built)).await?;
                built
            }
        };
        let [clients @ .., peer_1, peer_2, peer_3] = free_addresses::<6>()?;
        Ok(Etcd { programs, clients, peers: [peer_1, peer_2, peer_3] })
    }

    /// Returns the `ADDRESS` for a `bench`.
    pub(super) fn address(&self) -> String {
        self.clients[0].to_string()
    }

    /// Starts a new cluster with its files in a directory.
    pub(super) async fn start(&self, directory: &Path) -> Result<Vec<Process>> {
        let peers: Vec<_> = self.peers.iter().enumerate().map(|(name, peer)| format!("{name}=http://{peer}")).collect();
        let log = directory.join("etcd.log");
        let mut members = Vec::new();
        for (name, (client, peer)) in self.clients.iter().zip(self.peers).enumerate() {
            let mut command = process::command(self.programs.join("etcd"));
            command.arg(format!("--name={name}")).arg("--data-dir").arg(directory.join(format!("etcd-{name}")));
            command.arg(format!("--initial-cluster={}", peers.join(",")));
            command.arg(format!("--quota-backend-bytes={QUOTA_BYTES}"));
            command.args(["listen-client", "advertise-client"].map(|flag| format!("--{flag}-urls=http://{client}")));
            command.args(["listen-peer", "initial-advertise-peer"].map(|flag| format!("--{flag}-urls=http://{peer}")));
            members.push(spawn_logged(&mut command, &log)?);
        }
        for member in self.clients {
            let ready = retry(START_TIMEOUT, || api::probe(member, "/health")).await;
            ready.with_context(|| format!("etcd does not start:\n{}", process::log_text(&log)))?;
        }
        Ok(members)
    }

    /// Makes the first member the leader.
    pub(super) async fn place_leader(&self) -> Result<()> {
        retry(START_TIMEOUT, async || {
            let status = api::post(self.clients[0], "/v3/maintenance/status", &json!({})).await?;
            let first = &status["header"]["member_id"];
            if status["leader"] == *first {
                return Ok(());
            }
            for member in &self.clients[1..] {
                // Only the leader accepts this.
                let _ = api::post(*member, "/v3/maintenance/transfer-leadership", &json!({"targetID": first})).await;
            }
            bail!("etcd's first member does not become the leader")
        })
        .await
    }
}
