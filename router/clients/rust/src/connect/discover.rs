//! Connecting to a server by the address that a user gives.
//!
//! `http://host:port` is a gateway. It names the nodes and, if it listens on loopback, the directory of the client's
//! certificates, so that `wardlock dev` needs no setup. `host:port,host:port` are QUIC addresses of nodes; the
//! certificates must then be given.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use serde_json::Value;

use crate::{Client, ClientBuilder, ConnectError, connect::address::split_host_port};

/// The timeout of the request to a gateway.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The gateway's path that names the nodes.
const CLUSTER: &str = "/api/v1/cluster";
/// The maximum size in bytes of its answer that are read.
const CLUSTER_BYTES: usize = 1 << 20;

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
    cluster: Option<String>,
    certs: Option<PathBuf>,
}

impl Client {
    /// Connects to the cluster at `server`: `http://host:port` of a gateway, or `host:port,…` of nodes. The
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
    /// Connects to the cluster at `server`: `http://host:port` of a gateway, or `host:port,…` of nodes. A gateway fills
    /// in the cluster's name and the certificates if the builder has none. Must be called within a tokio runtime, which
    /// runs the client's tasks.
    pub async fn connect_at(self, server: &str) -> Result<Client, DiscoverError> {
        let ClusterLocation { seeds, cluster, certs } = find(server).await?;
        let builder = self.or_else(cluster, certs);
        let nodes = seeds.join(", ");
        // The nodes may move while the client lives, so the gateway stays among the seeds.
        let gateway = server.starts_with("http://").then(|| server.to_owned());
        builder
            .connect(seeds.into_iter().chain(gateway))
            .await
            .map_err(|source| DiscoverError::Nodes { seeds: nodes, source })
    }
}

/// Finds the cluster behind a server's address.
pub(crate) async fn find(server: &str) -> Result<ClusterLocation, DiscoverError> {
    let wrong = |why| DiscoverError::Address { address: server.to_owned(), why };
    if let Some(rest) = server.strip_prefix("http://") {
        let gateway = rest.trim_end_matches('/');
        split_host_port(gateway).map_err(wrong)?;
        let failed = |why: String| DiscoverError::Gateway { address: server.to_owned(), why };
        let document = match tokio::time::timeout(TIMEOUT, cluster_of(gateway)).await {
            Ok(document) => document.map_err(failed)?,
            Err(_) => return Err(failed(format!("no answer within {} s", TIMEOUT.as_secs()))),
        };
        let found = ClusterLocation::from_document(&document, is_loopback(gateway));
        return if found.seeds.is_empty() { Err(failed("it names no nodes".to_owned())) } else { Ok(found) };
    }
    if server.contains("://") {
        return Err(wrong(format!("{server:?} is neither http://HOST:PORT nor HOST:PORT of a node's QUIC address")));
    }
    let seeds: Vec<String> = server.split(',').map(|seed| seed.trim().to_owned()).collect();
    seeds.iter().try_for_each(|seed| split_host_port(seed).map(|_| ())).map_err(wrong)?;
    Ok(ClusterLocation { seeds, ..ClusterLocation::default() })
}

impl ClusterLocation {
    /// Reads a `/cluster` document. A path in it is one of the gateway's machine, so it counts only if that is this
    /// machine (`is_local`).
    fn from_document(document: &Value, is_local: bool) -> ClusterLocation {
        let text = |field| document.get(field).and_then(Value::as_str);
        let nodes = document.get("nodes").and_then(Value::as_array).into_iter().flatten();
        let seeds = nodes.filter_map(|node| node.get("quic")?.as_str()).filter(|at| split_host_port(at).is_ok());
        ClusterLocation {
            seeds: seeds.map(str::to_owned).collect(),
            cluster: text("cluster").map(str::to_owned),
            certs: text("certs").filter(|_| is_local).map(PathBuf::from),
        }
    }
}

fn is_loopback(gateway: &str) -> bool {
    let Ok((host, _)) = split_host_port(gateway) else { return false };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Fetches the gateway's `/cluster` document.
async fn cluster_of(gateway: &str) -> Result<Value, String> {
    let text = |error: &hyper::Error| match error.is_parse() {
        true => "it does not speak plain HTTP; name the nodes' QUIC addresses instead".to_owned(),
        false => error.to_string(),
    };
    let stream = tokio::net::TcpStream::connect(gateway).await;
    let stream = stream.map_err(|e| format!("{e} (is it running? `wardlock dev` starts a cluster)"))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|e| text(&e))?;
    let request = http::Request::get(CLUSTER)
        .header(http::header::HOST, gateway)
        .body(Empty::<bytes::Bytes>::new())
        .map_err(|e| e.to_string())?;
    let ask = async {
        let response = sender.send_request(request).await.map_err(|e| text(&e))?;
        let status = response.status();
        if !status.is_success() {
            return Err(format!("it answers {status} to {CLUSTER}"));
        }
        Limited::new(response.into_body(), CLUSTER_BYTES).collect().await.map_err(|e| e.to_string())
    };
    // The connection is driven beside the exchange, and ends with it or just before.
    tokio::pin!(ask);
    let body = tokio::select! {
        body = &mut ask => body?,
        ended = connection => match ended {
            Ok(()) => ask.await?,
            Err(error) => return Err(text(&error)),
        },
    };
    serde_json::from_slice(&body.to_bytes()).map_err(|e| format!("its answer is not JSON: {e}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn addresses_are_checked_before_anything_is_asked() {
        for wrong in ["https://h:1", "h", "h:0", "h:port", ":7401", "http://:80", "a:1,b", "http://h:1/path"] {
            let error = find(wrong).await.expect_err(wrong);
            assert!(matches!(error, DiscoverError::Address { .. }), "{wrong}: {error}");
        }
        let found = find("a:1, b:2").await.expect("two seeds");
        assert_eq!(
            found,
            ClusterLocation { seeds: vec!["a:1".to_owned(), "b:2".to_owned()], ..ClusterLocation::default() }
        );
    }

    #[test]
    fn only_loopback_may_say_where_certificates_are() {
        for is_local in ["127.0.0.1:7400", "127.9.9.9:1", "[::1]:7400", "localhost:7400"] {
            assert!(is_loopback(is_local), "{is_local}");
        }
        for elsewhere in ["10.0.0.1:7400", "localhost.example.net:7400", "0.0.0.0:7400"] {
            assert!(!is_loopback(elsewhere), "{elsewhere}");
        }
        let document = json!({"cluster": "dev", "certs": "/d/certs", "nodes": [{"id": 1, "quic": "127.0.0.1:7401"}]});
        assert_eq!(ClusterLocation::from_document(&document, true).certs, Some(PathBuf::from("/d/certs")));
        assert_eq!(ClusterLocation::from_document(&document, false).certs, None);
    }

    #[test]
    fn a_gateways_answer_is_not_trusted_to_make_sense() {
        let document = json!({"cluster": 7, "nodes": [{"quic": "127.0.0.1:7401"}, {"quic": "nonsense"}, {"id": 3}, 4]});
        assert_eq!(
            ClusterLocation::from_document(&document, true),
            ClusterLocation { seeds: vec!["127.0.0.1:7401".to_owned()], ..ClusterLocation::default() }
        );
        assert_eq!(ClusterLocation::from_document(&json!({"nodes": 3}), true), ClusterLocation::default());
    }
}
