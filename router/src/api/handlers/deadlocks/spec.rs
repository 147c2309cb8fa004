//! The OpenAPI descriptions of the list of deadlocks.

use serde_json::json;

use crate::api::{documents::deadlocks::Deadlocks, openapi::Operation, types::examples::SESSION_ID};

pub(crate) fn list_deadlocks(op: Operation) -> Operation {
    let step = |holder: &str, lock: &str| json!({"holder": holder, "sessionId": SESSION_ID, "waitsFor": lock});
    let deadlock = json!({
        "victim": SESSION_ID, "lockName": "b", "since": "2025-12-15T10:00:00.000Z",
        "circle": [step("worker-7", "b"), step("worker-8", "a")], "circleLength": 2,
    });
    op.summary("Lists the current deadlocks")
        .about(
            "Sessions that were opened with `serial` and wait for each other, over all shards. The cluster resolves \
             each deadlock within about two seconds: the wait of its victim fails with 409 `deadlock`.",
        )
        .reads()
        .answers::<Deadlocks>(
            200,
            "The deadlocks that two reads in a row have shown.",
            json!({"deadlocks": [deadlock]}),
        )
}
