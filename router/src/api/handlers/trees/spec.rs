//! The OpenAPI descriptions of the hierarchies' calls.

use serde_json::json;

use crate::api::{
    Code,
    documents::{locks::Granted, trees::Tree},
    handlers::locks::spec::{GRANT_ERRORS, QUEUE_ERRORS},
    openapi::Operation,
    types::examples::{LOCK_ID, SESSION_ID},
};

pub(crate) fn convert_lock(op: Operation) -> Operation {
    let granted = json!({
        "success": true, "lockId": LOCK_ID, "expiresAt": "2025-12-15T10:00:30.000Z", "fencingToken": 1043,
        "queuePosition": 0, "waitedMs": 0, "sessionTtl": 10, "revision": 7,
    });
    op.summary("Changes the mode of a lock without releasing it")
        .about(
            "The lock id and the fencing token are new, the old ones are no longer valid, and the lease starts \
             again. A weaker mode is granted at once. A stronger one may have to wait for other holders; until \
             then, and if the wait fails, the old grant stays. If two holders wait for each other, the later \
             request gets 409 `deadlock`.",
        )
        .example(json!({"lockId": LOCK_ID, "mode": "shared"}))
        .writes_once()
        .answers::<Granted>(200, "The lock has the new mode.", granted)
        .waits()
        .refuses(QUEUE_ERRORS)
        .refuses(GRANT_ERRORS)
}

pub(crate) fn get_lock_hierarchy(op: Operation) -> Operation {
    let holder = json!({
        "holder": "worker-7", "sessionId": SESSION_ID, "lockId": LOCK_ID, "fencingToken": 1042, "mode": "exclusive",
        "hierarchy": true, "acquiredAt": "2025-12-15T10:00:00.000Z", "expiresAt": null, "sessionTtl": 10,
        "metadata": {},
    });
    let root = json!({
        "lockName": "{warehouse}", "lockId": null, "holder": null, "acquiredAt": null, "expiresAt": null,
        "sessionId": null, "fencingToken": null, "mode": null, "holders": [], "holderCount": 0, "queue": [],
        "queueLength": 0, "lockDelayUntil": null, "revision": 0, "intents": {"shared": 0, "exclusive": 1},
    });
    let aisle = json!({
        "lockName": "{warehouse}/aisle-3", "lockId": LOCK_ID, "holder": "worker-7",
        "acquiredAt": "2025-12-15T10:00:00.000Z", "expiresAt": null, "sessionId": SESSION_ID, "fencingToken": 1042,
        "mode": "exclusive", "holders": [holder], "holderCount": 1, "queue": [], "queueLength": 0,
        "lockDelayUntil": null, "revision": 5, "intents": {"shared": 0, "exclusive": 0},
    });
    op.summary("Shows a hierarchy of locks")
        .about(
            "Shows the node and all nodes below it that are in use. A session that holds a lock of a hierarchy \
             also has an intent on each node above it; `intents` counts these.",
        )
        .example(json!({"root": "{warehouse}"}))
        .may_read_stale()
        .answers::<Tree>(
            200,
            "The nodes. `more` is true if not all fit.",
            json!({"nodes": [root, aisle], "more": false}),
        )
        .refuses(&[Code::MissingParameter])
}
