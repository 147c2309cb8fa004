//! The OpenAPI descriptions of the probes.

use serde_json::json;

use super::Health;
use crate::api::{Code, openapi::Operation};

pub(crate) fn get_liveness(op: Operation) -> Operation {
    op.summary("Reports whether the process runs").about("Also served at the root.").answers::<Health>(
        200,
        "The process runs.",
        json!({"status": "alive"}),
    )
}

pub(crate) fn get_readiness(op: Operation) -> Operation {
    op.summary("Reports whether the process can serve")
        .about("Also served at the root.")
        .answers::<Health>(200, "The process can serve.", json!({"status": "ready"}))
        .refuses(&[Code::NotReady])
}

pub(crate) fn get_metrics(op: Operation) -> Operation {
    op.summary("Returns the metrics for Prometheus")
        .about("Also served at the root.")
        .guarded()
        .refuses(&[Code::Unavailable])
        .answers_text("The metrics in the text format.", "text/plain", "wardlock_sessions 3\n")
}

pub(crate) fn get_open_api(op: Operation) -> Operation {
    op.summary("Returns this document").about("Also served at the root.").answers_as(
        200,
        "The document, in OpenAPI 3.1.",
        "application/json",
        json!({"type": "object"}),
        json!({"openapi": "3.1.0"}),
    )
}
