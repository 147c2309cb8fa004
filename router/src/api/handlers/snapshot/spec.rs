//! The OpenAPI description of snapshots.

use serde_json::json;

use crate::api::{Code, documents::snapshot::SnapshotDoc, openapi::Operation, types::examples::WATCH_TOKEN};

pub(crate) fn get_config_snapshot(op: Operation) -> Operation {
    let entry = json!({
        "path": "payments/limit", "value": "100", "version": 3, "updatedAt": "2025-12-15T10:00:00.000Z", "revision": 5,
        "contentType": "text/plain", "size": 3,
    });
    op.summary("Reads all values with a prefix in one step")
        .about(
            "The response has all of each transaction or none of it, however many paths there are. Watch from `token` \
             to get all later changes.",
        )
        .example(json!({"prefix": "payments/"}))
        .reads()
        .answers::<SnapshotDoc<'_>>(200, "The values.", json!({"configs": [entry], "token": WATCH_TOKEN}))
        .refuses(&[Code::InvalidToken, Code::TooLarge, Code::TooManyConnections, Code::TooManyWatches])
}
