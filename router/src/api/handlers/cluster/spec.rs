//! The OpenAPI descriptions of the cluster's calls.

use serde_json::{Value, json};

use super::{ClusterDoc, Nodes, Shards};
use crate::api::{Code, openapi::Operation};

pub(crate) fn get_cluster(op: Operation) -> Operation {
    op.summary("Shows the cluster").answers::<ClusterDoc<'_>>(
        200,
        "The name, the version of the shard map, and the addresses of the nodes.",
        json!({"cluster": "production", "mapVersion": 3, "incarnation": 1, "shards": 16, "nodes": [address()]}),
    )
}

pub(crate) fn list_nodes(op: Operation) -> Operation {
    op.summary("Shows the nodes and whether they are reachable").guarded().answers::<Nodes<'_>>(
        200,
        "All nodes.",
        json!({"mapVersion": 3, "nodes": [node()]}),
    )
}

pub(crate) fn list_shards(op: Operation) -> Operation {
    op.summary("Shows the shards with their leaders and replicas").guarded().answers::<Shards>(
        200,
        "The placement group and all shards.",
        json!({"mapVersion": 3, "placement": null, "shards": [shard()]}),
    )
}

pub(crate) fn transfer_leadership(op: Operation) -> Operation {
    op.summary("Moves the leadership of a shard to another node")
        .example(json!({"to": 2}))
        .reads()
        .succeeds("The transfer has begun.")
        .refuses(&[Code::OutcomeUnknown, Code::UnknownShard])
}

fn address() -> Value {
    json!({"id": 1, "quic": "wl1.example.net:7401", "http": null, "domain": "zone-a"})
}

fn node() -> Value {
    let mut node = address();
    node["state"] = "active".into();
    node["reachable"] = true.into();
    node["version"] = "0.2.0".into();
    node["leads"] = 6.into();
    node["replicas"] = 17.into();
    node
}

fn shard() -> Value {
    let replica = json!({
        "node": 1, "replica": 4, "reachable": true, "lag": 0, "lastLog": 100, "applied": 100, "snapshot": null,
    });
    json!({"id": 1, "epoch": 1, "leader": 1, "term": 4, "replicas": [replica]})
}
