//! The descriptions of errors, generated from [`Code`].

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::api::Code;

/// The response of a call for its codes that have this status.
pub(super) fn response(status: u16, codes: &[Code]) -> Value {
    let about: Vec<String> = codes.iter().map(|code| format!("- `{}`: {}", code.name(), code.meaning())).collect();
    let example = |code: &Code| json!({"$ref": format!("#/components/examples/{}", example_name(*code))});
    let examples: Map<String, Value> = codes.iter().map(|code| (code.name().to_owned(), example(code))).collect();
    let names: Vec<&str> = codes.iter().map(|code| code.name()).collect();
    let mut response = json!({
        "description": about.join("\n"),
        "content": {"application/problem+json": {
            "schema": {"allOf": [
                {"$ref": "#/components/schemas/Problem"},
                {"type": "object", "properties": {"code": {"enum": names}, "status": {"const": status}}},
            ]},
            "examples": examples,
        }},
    });
    if status == 401 {
        let about = "`Bearer`: send a bearer token. `Wardlock`: send a fencing token.";
        response["headers"]["WWW-Authenticate"] =
            json!({"required": true, "schema": {"type": "string"}, "description": about});
    }
    if matches!(status, 429 | 503) {
        let schema = json!({"type": "integer", "minimum": 1});
        response["headers"]["Retry-After"] =
            json!({"required": status == 503, "schema": schema, "description": "Retry after this time, in seconds."});
    }
    response
}

/// An example for each code, by its name in the document.
pub(super) fn examples() -> Map<String, Value> {
    Code::ALL.iter().map(|code| (example_name(*code), json!({"value": code.because(code.meaning())}))).collect()
}

fn example_name(code: Code) -> String {
    format!("{}-{}", code.name(), code.status().as_u16())
}

/// The schemas of problems and of their codes.
pub(super) fn schemas() -> [(String, Value); 2] {
    let codes: BTreeSet<&str> = Code::ALL.iter().map(|code| code.name()).collect();
    let mut about = "Stable, for programs.\n\n| code | status | retry | meaning |\n|---|---|---|---|\n".to_owned();
    for code in Code::ALL {
        let (status, retry) = (code.status().as_u16(), code.retry().advice());
        about += &format!("| `{}` | {status} | {retry} | {} |\n", code.name(), code.meaning());
    }
    let code = json!({"type": "string", "enum": codes, "description": about});
    let problem = json!({
        "type": "object",
        "description": "An error (RFC 9457). Further members depend on the code.",
        "required": ["type", "title", "status", "detail", "code"],
        "properties": {
            "type": {"type": "string", "pattern": "^urn:wardlock:problem:[a-z-]+$"},
            "title": {"type": "string", "description": "The same as `code`, for people."},
            "status": {"type": "integer", "minimum": 400, "maximum": 599},
            "detail": {"type": "string", "description": "Describes this case."},
            "code": {"$ref": "#/components/schemas/Code"},
            "success": {"type": "boolean", "const": false},
            "field": {"type": "string", "description": "The field, parameter or header that is wrong."},
            "limit": {"type": ["integer", "string"], "description": "The limit that is reached."},
            "outcome": {"type": "string", "const": "unknown"},
            "holder": {"type": ["string", "null"]},
            "holders": {"type": "array", "items": {"$ref": "#/components/schemas/Holder"}},
            "holderCount": {"type": "integer", "minimum": 0},
            "waiters": {"type": "integer", "minimum": 0},
            "lockDelayUntil": {"type": ["string", "null"], "format": "date-time"},
            "lockName": {"type": "string", "description": "Of several locks, the one that was refused."},
            "failures": {
                "type": "array",
                "description": "Of several locks, those that were not released.",
                "items": {"type": "object", "properties": {
                    "lockName": {"type": "string"},
                    "code": {"$ref": "#/components/schemas/Code"},
                }},
            },
            "circle": {"type": "array", "items": {"$ref": "#/components/schemas/DeadlockStep"}},
            "circleLength": {
                "type": "integer",
                "minimum": 0,
                "description": "The number of sessions in the cycle, or 0 if the deadlock is reported to a retry.",
            },
            "hierarchy": {"type": "boolean", "description": "The lock is in use in a hierarchy."},
            "lockId": {"type": "string"},
            "sessionId": {"type": "string"},
            "fencingToken": {"type": "integer", "minimum": 0},
            "mode": {"type": "string"},
            "permits": {"type": ["integer", "null"]},
            "queuePosition": {"type": "integer", "minimum": 0},
            "currentVersion": {"type": "integer", "minimum": 0},
            "leaderId": {"type": ["string", "null"]},
            "dueAt": {"type": ["string", "null"], "format": "date-time"},
            "job": {"anyOf": [{"$ref": "#/components/schemas/Job"}, {"type": "null"}]},
            "resume": {"type": "string", "description": "The watch token from which to continue the watch."},
        },
    });
    [("Code".to_owned(), code), ("Problem".to_owned(), problem)]
}
