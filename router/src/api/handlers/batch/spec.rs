//! The OpenAPI descriptions of batches.

use serde_json::json;
use utoipa::ToSchema;

use crate::api::{openapi::Operation, types};

pub(crate) fn run_batch(op: Operation) -> Operation {
    op.summary("Runs many calls at once")
        .about(
            "The calls run concurrently, in no order: a batch is not a transaction. It cannot contain streams, \
             batches, transactions, reads of configuration values, `/fence/auth`, metrics and this document. An \
             Idempotency-Key counts for each call.",
        )
        .example(json!({"requests": [{"method": "GET", "path": "/locks/orders%2F42"}]}))
        .writes_once()
        .answers::<BatchResponse>(
            200,
            "The responses, in the order of the requests.",
            json!({"responses": [{"status": 200, "body": {"success": true}}]}),
        )
}

/// The responses.
#[derive(ToSchema)]
#[expect(dead_code, reason = "the handler assembles this response from parts")]
struct BatchResponse {
    /// In the order of the requests.
    responses: Vec<BatchItemResponse>,
}

/// The response to a call.
#[derive(ToSchema)]
#[expect(dead_code, reason = "the handler assembles this response from parts")]
struct BatchItemResponse {
    /// The status that the call alone would have.
    status: u16,
    /// For a stale read, the maximum age of the data in milliseconds; null if it is unknown.
    #[schema(value_type = Option<types::Count>, rename = "ageMs")]
    age_ms: (),
    /// The body that the call alone would have.
    #[schema(value_type = serde_json::Value)]
    body: (),
}
