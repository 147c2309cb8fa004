//! The OpenAPI descriptions of the webhooks' calls.

use serde_json::{Value, json};

use super::{DeadLetters, Listing, NewWebhookDoc, Settled};
use crate::api::{
    Code,
    documents::webhooks::WebhookDoc,
    openapi::Operation,
    types::examples::{WATCH_TOKEN, WEBHOOK_ID},
};

pub(crate) fn create_webhook(op: Operation) -> Operation {
    // Present, and not an empty list.
    let present =
        |field: &str| json!({"required": [field], "properties": {field: {"type": ["string", "array"], "minItems": 1}}});
    let watched: Vec<Value> = ["lock", "election", "config", "service", "prefix"].map(present).into();
    let unkind = json!({"properties": {"kind": {"enum": [null, []]}}});
    op.summary("Creates a webhook")
        .about(
            "The events are selected as in `/watch`, and `since` sets the first one. The gateway's configuration \
             must allow the target. Every delivery is signed with the secret.",
        )
        .example(json!({
            "url": "https://hooks.example.com/wardlock", "lock": ["orders/42"], "prefix": "payments/",
            "kind": "config",
        }))
        .demands("allOf", json!([{"anyOf": watched}, {"anyOf": [unkind, present("prefix")]}]))
        .writes_once()
        .answers::<NewWebhookDoc<'_>>(
            201,
            "The webhook is created. No other response has the secret.",
            json!({
                "webhookId": WEBHOOK_ID, "url": "https://hooks.example.com/wardlock", "patterns": patterns(),
                "secret": "0000000000000000000000000000002b0000000000000000000000000000002c",
            }),
        )
        .located("The path of the webhook.")
        .refuses(&[Code::Compacted, Code::InvalidToken, Code::MissingParameter, Code::Restored])
        .refuses(&[Code::TargetNotAllowed, Code::WebhooksOff])
}

pub(crate) fn list_webhooks(op: Operation) -> Operation {
    op.summary("Lists the webhooks")
        .about("Sorted by id, over all shards, with at most 200 in a page.")
        .reads()
        .answers::<Listing<'_>>(200, "A page.", json!({"webhooks": [webhook()], "next": null}))
}

pub(crate) fn get_webhook(op: Operation) -> Operation {
    op.summary("Shows a webhook and its state")
        .reads()
        .answers::<WebhookDoc<'_>>(200, "The webhook, without its secret.", with_outstanding(webhook()))
        .refuses(&[Code::NoSuchWebhook])
}

pub(crate) fn delete_webhook(op: Operation) -> Operation {
    op.summary("Deletes a webhook and its dead letters")
        .writes_once()
        .succeeds("The webhook is deleted.")
        .refuses(&[Code::NoSuchWebhook])
}

pub(crate) fn list_dead_letters(op: Operation) -> Operation {
    op.summary("Shows the events that a webhook's target did not accept")
        .reads()
        .answers::<DeadLetters>(200, "The dead letters that are stored.", json!({"deadLetters": [letter()]}))
        .refuses(&[Code::NoSuchWebhook])
}

pub(crate) fn delete_dead_letters(op: Operation) -> Operation {
    op.summary("Deletes the dead letters of a webhook")
        .writes_once()
        .answers::<Settled>(200, "The number of deleted dead letters.", settled())
        .refuses(&[Code::NoSuchWebhook])
}

pub(crate) fn redrive_dead_letters(op: Operation) -> Operation {
    op.summary("Sends the dead letters of a webhook again")
        .writes_once()
        .answers::<Settled>(200, "The number of dead letters that are sent again.", settled())
        .refuses(&[Code::NoSuchWebhook])
}

fn patterns() -> Value {
    json!([{"kind": "lock", "name": "orders/42"}, {"kind": "config", "prefix": "payments/"}])
}

fn webhook() -> Value {
    json!({
        "webhookId": WEBHOOK_ID, "url": "https://hooks.example.com/wardlock", "patterns": patterns(),
        "createdAt": "2025-12-15T10:00:00.000Z", "status": "delivering", "lastError": null, "delivered": 40,
        "failedAttempts": 1, "deadLetters": 0, "redriven": 0, "lostDeadLetters": 0, "token": WATCH_TOKEN,
    })
}

fn with_outstanding(mut webhook: Value) -> Value {
    webhook["status"] = "failing".into();
    webhook["outstanding"] = json!({
        "events": 3, "names": 1, "oldestAt": "2025-12-15T10:00:00.000Z", "lastError": "status 500",
        "nextAttemptAt": "2025-12-15T10:01:20.000Z",
    });
    webhook
}

fn letter() -> Value {
    json!({
        "deliveryId": "1-5", "attempts": 12, "error": "status 500", "diedAt": "2025-12-15T10:00:00.000Z",
        "event": {
            "event": "deleted", "kind": "config", "name": "payments/limit", "at": "2025-12-15T09:00:00.000Z",
            "shard": 1, "revision": 5, "version": 4,
        },
    })
}

fn settled() -> Value {
    json!({"success": true, "deadLetters": 1})
}
