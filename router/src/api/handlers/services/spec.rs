//! The OpenAPI descriptions of the services' calls.

use serde_json::{Value, json};

use crate::api::{
    Code,
    documents::services::{DeregisteredDoc, HeartbeatDoc, InstanceDoc, Page, RegisteredDoc, ServiceList},
    openapi::Operation,
    types::examples::{SESSION_ID, WATCH_TOKEN},
};

pub(crate) fn register_instance(op: Operation) -> Operation {
    op.summary("Registers an instance")
        .about(
            "The request has all fields of the instance, and is idempotent. The last client that registers an \
             id has it.",
        )
        .example(json!({
            "address": "10.0.0.7", "port": 8080, "tags": ["v2"], "weight": 1, "metadata": {"zone": "a"},
            "health": "passing", "ttl": 10,
        }))
        .demands(
            "anyOf",
            json!([
                {
                    "properties": {"sessionId": {"type": "string"}, "ttl": {"type": "null"}},
                    "required": ["sessionId"],
                },
                {"properties": {"sessionId": {"type": "null"}, "ttl": {"type": "number"}}, "required": ["ttl"]},
            ]),
        )
        .writes_once()
        .answers::<RegisteredDoc<'_>>(200, "The instance has replaced another one.", registered())
        .answers::<RegisteredDoc<'_>>(201, "The instance is new.", registered())
        .located("The path of the instance.")
        .refuses(&[Code::ForeignInstance, Code::IdTaken, Code::NoSuchInstance, Code::RequestTooOld])
        .refuses(&[Code::SessionEnded, Code::UnknownSession])
}

pub(crate) fn send_heartbeat(op: Operation) -> Operation {
    op.summary("Keeps an instance alive")
        .about("For an instance with a `ttl`. Send one in every third of this time.")
        .example(json!({"health": "passing"}))
        .writes_once()
        .answers::<HeartbeatDoc<'_>>(
            200,
            "The instance lives for another `ttl`.",
            json!({
                "success": true, "service": "payments", "instanceId": "payments-1", "sessionId": SESSION_ID,
                "ttl": 10, "health": "passing", "revision": 5,
            }),
        )
        .refuses(&[Code::ForeignInstance, Code::InstanceEnded, Code::NoSuchInstance, Code::SessionBound])
}

pub(crate) fn deregister_instance(op: Operation) -> Operation {
    op.summary("Removes an instance")
        .example(json!({"sessionId": SESSION_ID}))
        .writes_once()
        .answers::<DeregisteredDoc<'_>>(
            200,
            "The instance is removed.",
            json!({"success": true, "service": "payments", "instanceId": "payments-1", "revision": 6}),
        )
        .refuses(&[Code::ForeignInstance, Code::NoSuchInstance])
}

pub(crate) fn get_instance(op: Operation) -> Operation {
    op.summary("Shows an instance")
        .may_read_stale()
        .answers::<InstanceDoc<'_>>(200, "The instance.", instance())
        .refuses(&[Code::NoSuchInstance])
}

pub(crate) fn list_instances(op: Operation) -> Operation {
    op.summary("Lists a service's instances")
        .about(
            "Sorted by id. `total` and `healthy` count all instances of the service. Watch from `token` to get \
             all later changes. An unknown service has no instances.",
        )
        .example(json!({"healthy": true, "tag": "v2"}))
        .may_read_stale()
        .answers::<Page<'_>>(
            200,
            "A page.",
            json!({
                "service": "payments", "total": 1, "healthy": 1, "instances": [instance()], "next": null,
                "revision": 5, "token": WATCH_TOKEN,
            }),
        )
}

pub(crate) fn list_services(op: Operation) -> Operation {
    op.summary("Lists the services that have instances")
        .about(
            "Sorted by name, over all shards. Watch from `token` to get all later changes; if there are more \
             pages, use the token of the first.",
        )
        .example(json!({"prefix": "pay"}))
        .may_read_stale()
        .answers::<ServiceList<'_>>(
            200,
            "A page.",
            json!({
                "services": [{"service": "payments", "total": 1, "healthy": 1}], "next": null, "token": WATCH_TOKEN,
            }),
        )
}

fn instance() -> Value {
    json!({
        "service": "payments", "instanceId": "payments-1", "address": "10.0.0.7", "port": 8080, "tags": ["v2"],
        "weight": 1, "metadata": {"zone": "a"}, "health": "passing", "sessionId": SESSION_ID, "boundTo": "ttl",
        "ttl": 10, "registeredAt": "2025-12-15T10:00:00.000Z", "revision": 5,
    })
}

fn registered() -> Value {
    let mut registered = instance();
    registered["success"] = true.into();
    registered
}
