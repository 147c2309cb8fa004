//! Three nodes of Wardlock with their default settings.
//!
//! Clients talk to the first node's own gateway, as in deploy/INSTALL.md. `wardlock dev` would put a router in between.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use super::interfaces::Listener;
use crate::{
    api,
    cluster::spawn_logged,
    process::{self, Process, START_TIMEOUT, free_addresses, retry},
};

pub(super) struct Wardlock {
    pub(super) binary: PathBuf,
    shards: u32,
    quic: [SocketAddr; 3],
    http: [SocketAddr; 3],
    etcd: SocketAddr,
    redis: SocketAddr,
    dns: SocketAddr,
}

impl Wardlock {
    pub(super) fn new(binary: &Path, shards: u32) -> Result<Wardlock> {
        let [quic @ .., http_1, http_2, http_3, etcd, redis, dns] = free_addresses::<9>()?;
        // A `bench` runs in its own folder. A name without a slash is looked up in the PATH.
        let binary = if binary.components().count() > 1 { binary.canonicalize()? } else { binary.to_owned() };
        Ok(Wardlock { binary, shards, quic, http: [http_1, http_2, http_3], etcd, redis, dns })
    }

    /// Returns the `ADDRESS` for a `bench`.
    pub(super) fn address(&self, listener: Listener) -> String {
        match listener {
            Listener::Http => self.http[0].to_string(),
            Listener::Etcd => self.etcd.to_string(),
            Listener::Redis => self.redis.to_string(),
            Listener::Dns => format!("{},{}", self.http[0], self.dns),
        }
    }

    /// Starts a new cluster with its files in a directory.
    pub(super) async fn start(&self, directory: &Path) -> Result<Vec<Process>> {
        let certs = directory.join("certs");
        let hosts = (1..).zip(self.quic).map(|(node, quic)| format!("--node={node}={}", quic.ip()));
        process::output(process::command(&self.binary).args(["certs", "--client", "--dir"]).arg(&certs).args(hosts))
            .await?;

        let peers: Vec<_> = (1..).zip(self.quic).map(|(node, quic)| format!("{node}={quic}")).collect();
        let log = directory.join("nodes.log");
        let mut nodes = Vec::new();
        for (node, (quic, http)) in (1..).zip(self.quic.into_iter().zip(self.http)) {
            let mut command = process::command(&self.binary);
            command.args(["node", "--exit-with-stdin", "--data-dir"]).arg(directory.join(format!("node-{node}")));
            command.arg("--certs").arg(&certs).arg("--certs-hint").arg(&certs);
            command.arg(format!("--node={node}")).arg(format!("--peers={}", peers.join(",")));
            command.arg(format!("--shards={}", self.shards));
            command.arg(format!("--listen-quic={quic}")).arg(format!("--listen-http={http}"));
            if node == 1 {
                let fronts = [("etcd", self.etcd), ("redis", self.redis), ("dns", self.dns)];
                command.args(fronts.map(|(front, address)| format!("--{front}-listen={address}")));
            }
            nodes.push(spawn_logged(&mut command, &log)?);
        }
        for gateway in self.http {
            let ready = retry(START_TIMEOUT, || api::probe(gateway, "/readyz")).await;
            ready.with_context(|| format!("Wardlock does not start:\n{}", process::log_text(&log)))?;
        }
        Ok(nodes)
    }
}
