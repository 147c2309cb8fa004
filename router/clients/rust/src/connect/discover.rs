//! Connecting to a server by the address that a user gives.
//!
//! `http://host:port` or `https://host:port` is a gateway. It names the nodes and, if it listens on loopback, the
//! directory of the client's certificates, so that `wardlock dev` needs no setup. It is also the [`fallback`] where UDP
//! is blocked. `host:port,host:port` are QUIC addresses of nodes; the certificates must then be given.
//!
//! `wardlock dev --insecure` hands out the certificates themselves, because its clients are outside its container.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tokio::time::Instant;
use wardlock_link::tls::Identity;
use wardlock_placement::NodeId;

use super::{
    address::split_host_port,
    fallback,
    gateway::{Gateway, fetch},
    settings::list_items,
};
use crate::{Client, ClientBuilder, ConnectError, background::in_background};

/// The reason why no client could be made from an address.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoverError {
    /// The address is invalid.
    #[error("{why}")]
    Address {
        /// The address as given.
        address: String,
        /// The reason why it is invalid.
        why: String,
    },
    /// The gateway does not answer, or does not describe a cluster.
    #[error("cannot reach {address}: {why}")]
    Gateway {
        /// The address as given.
        address: String,
        /// The reason.
        why: String,
    },
    /// The nodes cannot be reached.
    #[error("cannot reach the cluster at {seeds}: {source}")]
    Nodes {
        /// The addresses that were tried.
        seeds: String,
        /// The reason.
        source: ConnectError,
    },
}

/// The location of a cluster, and the settings that a gateway adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterLocation {
    pub(crate) seeds: Vec<String>,
    /// The numbers of the nodes, if a gateway has named them.
    nodes: Vec<NodeId>,
    cluster: Option<String>,
    certs: Option<PathBuf>,
    /// The CA, the client's certificate and its key, in PEM.
    pem: Option<[String; 3]>,
}

impl Client {
    /// Connects to the cluster at `server`: the URL of a gateway, or `host:port,…` of nodes. The
    /// certificates are in `certs`, or else in the directory that `WARDLOCK_CERTS` or the gateway names.
    pub async fn at(server: &str, certs: Option<&Path>) -> Result<Client, DiscoverError> {
        let builder = Client::builder();
        match certs {
            Some(certs) => builder.certs(certs).connect_at(server).await,
            None => builder.connect_at(server).await,
        }
    }
}

impl ClientBuilder {
    /// Connects to the cluster at `server`: the URL of a gateway, or `host:port,…` of nodes. A gateway fills
    /// in the cluster's name and the certificates if the builder has none. Must be called within a tokio runtime.
    ///
    /// If no node answers over UDP, the client reaches the nodes over TCP through the gateway, as long as it lives.
    ///
    /// Of several URLs, separated by commas, it uses the first whose gateway answers.
    pub async fn connect_at(self, server: &str) -> Result<Client, DiscoverError> {
        if !server.contains("://") {
            return self.connect_at_one(server).await;
        }
        // A wrong URL must not go unnoticed until the day on which those before it are down.
        list_items(server).try_for_each(|url| parse(url).map(drop))?;
        let mut reasons = Vec::new();
        for url in list_items(server) {
            match Box::pin(self.clone().connect_at_one(url)).await {
                Err(DiscoverError::Gateway { why, .. }) => reasons.push(why),
                connected => return connected,
            }
        }
        reasons.dedup();
        Err(DiscoverError::Gateway { address: server.to_owned(), why: reasons.join("; ") })
    }

    async fn connect_at_one(self, server: &str) -> Result<Client, DiscoverError> {
        let Some(gateway) = parse(server)? else {
            let seeds = find(server, None).await?.seeds;
            let nodes = seeds.join(", ");
            return self.connect(seeds).await.map_err(|source| DiscoverError::Nodes { seeds: nodes, source });
        };
        let identity = gateway.is_tls.then(|| self.load_identity()).transpose();
        let identity = identity.map_err(|source| DiscoverError::Nodes { seeds: server.to_owned(), source })?;
        let asked = Instant::now();
        let ClusterLocation { mut seeds, nodes, cluster, certs, pem } = find(server, identity.as_ref()).await?;
        let answered_in = asked.elapsed();
        let named = seeds.join(", ");
        // The nodes may move while the client lives, so the gateway stays among the seeds.
        seeds.push(server.to_owned());
        let (is_background, builder) = (self.is_background, self.or_else(cluster, certs));
        let connecting = Box::pin(async move {
            match pem {
                Some(pem) => fallback::connect_to_open(builder, &pem, &gateway, &nodes).await,
                None => fallback::connect(builder, seeds, &gateway, &nodes, answered_in).await,
            }
        });
        let connected = match is_background {
            true => in_background(connecting).await.map_err(ConnectError::Thread).flatten(),
            false => connecting.await,
        };
        connected.map_err(|source| DiscoverError::Nodes { seeds: named, source })
    }
}

fn parse(server: &str) -> Result<Option<Gateway>, DiscoverError> {
    Gateway::parse(server).map_err(|why| DiscoverError::Address { address: server.to_owned(), why })
}

/// Finds the cluster behind a server's address. HTTPS needs the identity.
pub(crate) async fn find(server: &str, identity: Option<&Identity>) -> Result<ClusterLocation, DiscoverError> {
    if let Some(gateway) = parse(server)? {
        let failed = |why: String| DiscoverError::Gateway { address: server.to_owned(), why };
        let document = gateway.cluster(identity).await.map_err(failed)?;
        let found = ClusterLocation::from_document(&document, gateway.is_loopback());
        if found.seeds.is_empty() {
            // A node that waits for others names them there.
            let why = Box::pin(fetch(server, "/readyz", identity, None)).await.err();
            return Err(failed(why.map_or("it names no nodes".to_owned(), |why| format!("it names no nodes; {why}"))));
        }
        return Ok(found);
    }
    let wrong = |why| DiscoverError::Address { address: server.to_owned(), why };
    let seeds: Vec<String> = list_items(server).map(str::to_owned).collect();
    if seeds.is_empty() {
        return Err(wrong("no address is given".to_owned()));
    }
    seeds.iter().try_for_each(|seed| split_host_port(seed).map(|_| ())).map_err(wrong)?;
    Ok(ClusterLocation { seeds, ..ClusterLocation::default() })
}

impl ClusterLocation {
    /// Reads a `/cluster` document. A path in it is one of the gateway's machine, so it counts only if that is this
    /// machine (`is_local`).
    fn from_document(document: &Value, is_local: bool) -> ClusterLocation {
        let text = |field| document.get(field).and_then(Value::as_str);
        let nodes = document.get("nodes").and_then(Value::as_array).into_iter().flatten();
        let ids = nodes.clone().filter_map(|node| u32::try_from(node.get("id")?.as_u64()?).ok());
        let seeds = nodes.filter_map(|node| node.get("quic")?.as_str()).filter(|at| split_host_port(at).is_ok());
        let pem = |part| Some(document.get("clientCertificate")?.get(part)?.as_str()?.to_owned());
        ClusterLocation {
            seeds: seeds.map(str::to_owned).collect(),
            nodes: ids.map(NodeId).collect(),
            cluster: text("cluster").map(str::to_owned),
            certs: text("certs").filter(|_| is_local).map(PathBuf::from),
            pem: pem("ca")
                .zip(pem("certificate"))
                .zip(pem("key"))
                .map(|((ca, certificate), key)| [ca, certificate, key]),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn addresses_are_checked_before_anything_is_asked() {
        let urls = [
            "ftp://h:1",
            "https://",
            "http://:80",
            "http://h:0",
            "http://h:65536",
            "http://u@h",
            "http://h?a",
            "http://h#a",
        ];
        for wrong in urls.into_iter().chain(["h", "h:0", "h:port", ":7401", "a:1,b", " , "]) {
            let error = find(wrong, None).await.expect_err(wrong);
            assert!(matches!(error, DiscoverError::Address { .. }), "{wrong}: {error}");
        }
        let found = find("a:1, b:2,", None).await.expect("two seeds");
        assert_eq!(
            found,
            ClusterLocation { seeds: vec!["a:1".to_owned(), "b:2".to_owned()], ..ClusterLocation::default() }
        );
    }

    #[test]
    fn only_loopback_may_say_where_certificates_are() {
        let document = json!({"cluster": "dev", "certs": "/d/certs", "nodes": [{"id": 1, "quic": "127.0.0.1:7401"}]});
        assert_eq!(ClusterLocation::from_document(&document, true).certs, Some(PathBuf::from("/d/certs")));
        assert_eq!(ClusterLocation::from_document(&document, false).certs, None);
    }

    #[test]
    fn a_gateways_answer_is_not_trusted_to_make_sense() {
        let document = json!({"cluster": 7, "nodes": [{"quic": "127.0.0.1:7401"}, {"quic": "nonsense"}, {"id": 3}, 4]});
        assert_eq!(
            ClusterLocation::from_document(&document, true),
            ClusterLocation {
                seeds: vec!["127.0.0.1:7401".to_owned()],
                nodes: vec![NodeId(3)],
                ..ClusterLocation::default()
            }
        );
        assert_eq!(ClusterLocation::from_document(&json!({"nodes": 3}), true), ClusterLocation::default());
    }
}
