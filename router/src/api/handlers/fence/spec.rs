//! The OpenAPI descriptions of fencing.

use serde_json::json;

use super::Verdicts;
use crate::api::{Code, openapi::Operation, types};

pub(crate) fn check_fencing_tokens(op: Operation) -> Operation {
    op.summary("Checks whether fencing tokens are current")
        .example(json!({"checks": [{"name": "orders/42", "fencingToken": 1042}]}))
        .reads()
        .answers::<Verdicts<'_>>(
            200,
            "A result for each token, in order.",
            json!({"valid": true, "results": [{"name": "orders/42", "fencingToken": 1042, "valid": true}]}),
        )
}

pub(crate) fn authorize_fencing_token(op: Operation) -> Operation {
    op.summary("Checks a fencing token for a proxy")
        .about(
            "For NGINX `auth_request` and Envoy `ext_authz`. It takes any method and any path below its own, \
             because Envoy sends those of the request that it guards.",
        )
        .by_proxy()
        .required_header::<types::Name>("X-Wardlock-Lock", "orders%2F42", "The lock's name, percent-encoded.")
        .required_header::<types::FencingToken>("X-Wardlock-Token", 1042, "The fencing token.")
        .succeeds("The token is current: let the request pass.")
        .guarded()
        .refuses(&[Code::NoToken, Code::StaleToken, Code::Unavailable])
}
