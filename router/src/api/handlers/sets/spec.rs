//! The OpenAPI descriptions of the calls for several locks.

use serde_json::json;

use crate::api::{
    Code,
    documents::sets::GrantedSet,
    handlers::locks::spec::{GRANT_ERRORS, QUEUE_ERRORS},
    openapi::Operation,
    types::examples::{LOCK_ID, SESSION_ID},
};

pub(crate) fn acquire_locks(op: Operation) -> Operation {
    let lock = |name: &str| {
        json!({
            "lockName": name, "lockId": LOCK_ID, "fencingToken": 1042, "mode": "exclusive",
            "expiresAt": "2025-12-15T10:00:30.000Z", "sessionTtl": 10, "revision": 5,
        })
    };
    op.summary("Acquires several locks, all or none")
        .about(
            "The locks may be in different shards. A request reserves its locks in the order of their names, so \
             that requests for the same locks never wait for each other. A refusal names the lock that is in the \
             way as `lockName`, and no lock is held. Request together what you need together: a session that \
             already holds one of the locks gets 409 `already-held`, and if two requests of a session wait for \
             the same lock, only one of them goes on.",
        )
        .example(json!({
            "sessionId": SESSION_ID, "locks": [{"lockName": "accounts/7"}, {"lockName": "rates", "mode": "shared"}],
            "timeout": 30, "wait": 5,
        }))
        .writes_once()
        .answers::<GrantedSet<'_>>(
            200,
            "The session holds all locks.",
            json!({"success": true, "locks": [lock("accounts/7"), lock("rates")], "waitedMs": 0}),
        )
        .waits()
        .refuses(QUEUE_ERRORS)
        .refuses(&[Code::AlreadyHeld, Code::IdTaken])
        .refuses(GRANT_ERRORS)
}

pub(crate) fn release_locks(op: Operation) -> Operation {
    op.summary("Releases several locks")
        .about(
            "Each lock is released by itself. If some are not released, `failures` has their names and codes, and \
             the response is the refusal of one of them: if possible of one that may still be held.",
        )
        .example(json!({"locks": [{"lockName": "accounts/7", "lockId": LOCK_ID}]}))
        .writes_once()
        .succeeds("All locks are released.")
        .refuses(GRANT_ERRORS)
}
