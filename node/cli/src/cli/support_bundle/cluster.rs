//! Reads findings, the state of the nodes, and metrics, by whichever way is open.

use std::{collections::BTreeSet, net::SocketAddr};

use futures_util::future::join_all;
use serde_json::{Value, json};
use wardlock_client::Client;
use wardlock_placement::ShardMap;
use wardlock_router::webhook::Origin;

use super::{Section, redact, settings::LocalNode};
use crate::{
    cli::{
        connect::{Server, admin_socket},
        doctor,
    },
    common::{cluster_view::Cluster, gateway::dialable},
};

/// Parses the value of `--metrics`.
pub(super) fn metrics_origin(url: &str) -> Result<String, String> {
    let origin = url.trim_end_matches('/');
    let origin = origin.strip_suffix("/metrics").unwrap_or(origin);
    origin.parse::<Origin>().map(|_| origin.to_owned()).map_err(|_| "expected http(s)://HOST:PORT".to_owned())
}

/// Returns the sections about the cluster, and those with metrics.
pub(super) async fn collect(server: &Server, node: &LocalNode, further: &[String]) -> (Vec<Section>, Vec<Section>) {
    let gateway =
        node.listen_http.map(|address| gateway_url(&dialable(address).to_string(), address.ip().is_loopback()));
    let probes = node.listen_probes.map(|address| format!("http://{}", dialable(address)));
    let given = server.gateway().map(str::to_owned);
    let mut origins: BTreeSet<String> = probes.or(gateway.clone()).into_iter().chain(given.clone()).collect();
    origins.extend(further.iter().cloned());
    let state = match connect(server, node).await {
        Ok(client) => {
            origins.extend(member_origins(&client.raw().shard_map(), node));
            through_client(&client).await
        }
        Err(why) => through_gateway(server, gateway.or(given), why).await,
    };
    let reads = origins.iter().map(|origin| async move {
        Section::new(format!("metrics of {origin}"), server.fetch(origin, "/metrics").await)
    });
    let mut metrics = join_all(reads).await;
    if metrics.is_empty() {
        metrics.push(Section::new("metrics", Err("no listener is known; pass --metrics URL".to_owned())));
    }
    (state, metrics)
}

/// A node's host often has no client certificate. With access control it has the admin socket, and without it the
/// gateway on loopback is open.
async fn connect(server: &Server, node: &LocalNode) -> Result<Client, String> {
    match (server.connect().await, node.data_dir.as_deref().and_then(|dir| dir.to_str())) {
        (Err(failure), Some(dir)) => admin_socket(dir).await.map_err(|_| failure.message),
        (connected, _) => connected.map_err(|failure| failure.message),
    }
}

async fn through_client(client: &Client) -> Vec<Section> {
    let (findings, cluster) = tokio::join!(doctor::report(client.clone()), Cluster::read(client));
    // The map is not included as a whole, because it has the key of the hash of names.
    let nodes = cluster.map(|Cluster { map, reported }| {
        let nodes = map.nodes.iter().map(|(id, node)| {
            json!({ "id": id, "address": node, "state": map.state(*id).name(), "status": reported.get(id) })
        });
        let nodes: Vec<Value> = nodes.collect();
        json!({ "clusterVersion": map.roster.level, "incarnation": map.incarnation, "nodes": nodes })
    });
    [("findings", findings), ("nodes", nodes)]
        .map(|(title, read)| section(title, read.map_err(|e| e.to_string())))
        .into()
}

async fn through_gateway(server: &Server, gateway: Option<String>, why: String) -> Vec<Section> {
    const DOCUMENTS: [(&str, &str); 3] = [
        ("findings", "/ui/read?/console/findings"),
        ("nodes", "/api/v1/cluster/nodes"),
        ("shards", "/api/v1/cluster/shards"),
    ];
    let read = async |path: &str| -> Result<Value, String> {
        let text = server.fetch(gateway.as_deref().unwrap_or_default(), path).await?;
        serde_json::from_str(&text).map_err(|error| error.to_string())
    };
    let sections = join_all(DOCUMENTS.map(async |(title, path)| section(title, read(path).await))).await;
    match sections.iter().any(|section| section.content.is_ok()) {
        true => sections,
        false => vec![Section::new("findings and nodes", Err(why))],
    }
}

fn section(title: &str, document: Result<Value, String>) -> Section {
    let text = document.map(|mut document| {
        redact::document(&mut document);
        format!("{document:#}")
    });
    Section::new(title, text)
}

/// The places at which the members serve their metrics.
fn member_origins(map: &ShardMap, local: &LocalNode) -> Vec<String> {
    let is_loopback =
        |at: &str| at.starts_with("localhost:") || at.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback());
    // The map has no probes listeners, but a wildcard address suggests a file that all nodes share.
    let probes = local.listen_probes.filter(|address| address.ip().is_unspecified());
    let origins = map.nodes.values().filter_map(|node| {
        if let Some(probes) = probes {
            return Some(format!("http://{}:{}", node.quic.rsplit_once(':')?.0, probes.port()));
        }
        // The loopback of another host cannot be reached.
        let http = node.http.as_deref().filter(|http| !is_loopback(http) || is_loopback(&node.quic))?;
        Some(gateway_url(http, is_loopback(http)))
    });
    origins.collect()
}

fn gateway_url(address: &str, is_loopback: bool) -> String {
    format!("{}://{address}", if is_loopback { "http" } else { "https" })
}
