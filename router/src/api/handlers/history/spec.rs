//! The OpenAPI descriptions of the list of contended locks.

use serde_json::json;

use crate::api::{documents::history::HotLocks, openapi::Operation};

pub(crate) fn list_hot_locks(op: Operation) -> Operation {
    let lock = json!({"lockName": "orders/42", "waits": 1204, "waited": 87.5, "waiters": 3});
    let top = json!({"by": "waits", "seconds": 93.2, "locks": [lock]});
    op.summary("Lists the most contended locks")
        .about(
            "Over all shards, in the last minute or two. The leaders of the shards count in memory, so a new \
             leader starts at zero. The counts of the first locks are nearly exact.",
        )
        .example(json!({"by": "waited", "limit": 100}))
        .reads()
        .answers::<HotLocks<'_>>(200, "The most contended locks.", top)
}
