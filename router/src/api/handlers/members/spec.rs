//! The OpenAPI descriptions of the membership changes.

use serde_json::{Value, json};

use crate::api::{Code, documents::moves::MovesDoc, openapi::Operation};

pub(crate) fn list_moves(op: Operation) -> Operation {
    op.summary("Shows which replicas move, and what they wait for").reads().answers::<MovesDoc<'_>>(
        200,
        "The members, the moves, and the changes that cannot begin.",
        moves(),
    )
}

pub(crate) fn drain_node(op: Operation) -> Operation {
    change(op.summary("Moves all replicas off a node")).refuses(&[Code::UnknownNode])
}

pub(crate) fn activate_node(op: Operation) -> Operation {
    change(op.summary("Lets a node take replicas again")).refuses(&[Code::UnknownNode])
}

pub(crate) fn remove_node(op: Operation) -> Operation {
    change(op.summary("Moves all replicas off a node, and removes it"))
        .example(json!({"with": 4}))
        .refuses(&[Code::UnknownNode])
}

pub(crate) fn move_replica(op: Operation) -> Operation {
    change(op.summary("Moves one replica of a shard to another node"))
        .example(json!({"from": 2, "to": 4}))
        .refuses(&[Code::UnknownShard])
}

pub(crate) fn set_replica_count(op: Operation) -> Operation {
    change(op.summary("Sets the number of replicas of each shard")).example(json!({"replicas": 3}))
}

fn change(op: Operation) -> Operation {
    let about = "The change is logged. The cluster carries it out by itself: see /cluster/moves.";
    op.reads().answers::<MovesDoc<'_>>(200, about, moves()).refuses(&[Code::Declined, Code::OutcomeUnknown])
}

fn moves() -> Value {
    json!({
        "settled": false, "level": 2, "replicas": 3,
        "nodes": [{"id": 2, "state": "draining", "silentFor": null, "replicas": 5, "lost": []}],
        "moves": [{"shard": 11, "from": [2], "to": [4], "age": 1, "waitsFor": "node 4 to catch up: 120 entries"}],
        "blocked": [],
    })
}
