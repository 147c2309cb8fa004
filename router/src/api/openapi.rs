//! `GET /openapi.json`: the API's description, an OpenAPI 3.1 document that is generated from this code.
//!
//! The paths and the request types come from the table of calls, the limits from the [`types`](super::types) of the
//! fields, and the errors from [`Code`](super::Code). Responses derive their schemas. The rest of a call's description
//! is in the `spec` beside its handler: the summary, examples, statuses and error codes.
//!
//! The statuses and codes in a `spec` are written by hand, so they are checked: a debug build panics if a call returns
//! a status that is not described, and `.ci/conformance` sends random requests to a cluster and checks the responses.

mod operation;
mod problems;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use serde_json::{Value, json};

pub(crate) use self::operation::Operation;
use super::{path::PREFIX, table::ROWS};

/// The groups of calls.
const TAGS: [(&str, &str); 11] = [
    ("locks", "Exclusive, shared and semaphore locks with fair queues, leases and fencing tokens."),
    ("sessions", "One for each client, for the whole cluster. When it expires or is closed, its locks are released."),
    ("elections", "Leaders, and the queues of candidates."),
    ("configuration", "Values by path, with versions, compare-and-set, history and rollback."),
    ("services", "Instances that are registered as long as they send heartbeats, or as long as a session lives."),
    ("events", "Changes, each once and in order, from any watch token on."),
    ("webhooks", "The same events, sent to a URL: signed, in order, at least once, with dead letters."),
    ("fencing", "Checks of fencing tokens."),
    ("batch", "Many calls in one request, or on one WebSocket."),
    ("transactions", "Compare, then read and write, all or nothing, over all shards."),
    ("cluster", "The cluster itself, its probes, its metrics and this document."),
];

/// The document, and the statuses of each call by its `op`.
struct Document {
    json: Vec<u8>,
    statuses: BTreeMap<&'static str, BTreeSet<u16>>,
}

static DOCUMENT: LazyLock<Document> = LazyLock::new(Document::new);

/// The document as JSON. It is generated once.
pub fn document() -> &'static [u8] {
    &DOCUMENT.json
}

/// Whether a call may return this status. A request without a call may get any.
pub(crate) fn allows(op: &str, status: u16) -> bool {
    DOCUMENT.statuses.get(op).is_none_or(|statuses| statuses.contains(&status))
}

impl Document {
    fn new() -> Document {
        let mut schemas: BTreeMap<String, Value> = problems::schemas().into();
        let mut paths: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
        let mut statuses = BTreeMap::new();
        for row in ROWS {
            let mut operation = (row.describe)(Operation::new(row));
            statuses.insert(row.op, operation.statuses());
            schemas.append(&mut operation.schemas);
            let methods = paths.entry(format!("{PREFIX}{}", row.path.replace("{*", "{"))).or_default();
            methods.insert(row.method.as_str().to_lowercase(), operation.into_json());
        }
        let tags: Vec<Value> = TAGS.iter().map(|(name, about)| json!({"name": name, "description": about})).collect();
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Wardlock",
                "version": env!("CARGO_PKG_VERSION"),
                "description": ABOUT,
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            "servers": [{"url": "/"}],
            "tags": tags,
            "paths": paths,
            "components": {"schemas": schemas, "examples": problems::examples()},
        });
        // Serialization cannot fail: the document only has strings, numbers and lists of them.
        Document { json: serde_json::to_vec(&document).unwrap_or_default(), statuses }
    }
}

const ABOUT: &str = "A distributed lock service: locks, sessions, elections, configuration, services and events.

Errors are problem documents (RFC 9457) with a stable `code`. A refused or malformed request changes nothing.

- A body is one JSON object in UTF-8 or UTF-16, with or without a byte order mark, complete and not compressed. A \
field that is `null` counts as absent, and an unknown field is refused. A number may stand in quotes.
- A flag in a query may be `1`, `0` or empty. The parameter `_` is ignored.
- Times are RFC 3339 in UTC. A duration is a number of seconds, with an optional fraction. In a request it may \
also be a string with units, such as `500ms`, `30s` or `1m30s`.
- A name in a path is opaque after decoding. A slash in it can be sent as `%2F`; a plain slash at its end is refused. \
Lengths of strings are in bytes of UTF-8.
- Every `GET` also answers `HEAD`. Other methods get 405 `method-not-allowed` with `Allow`, unknown paths get 404 \
`unknown-path`.
- Reads are linearizable, unless they have `consistency=stale`: then `Wardlock-Age` has the maximum age of \
the data.
- Client certificates are checked by TLS. With access control, a bearer token or a JWT in `Authorization: Bearer` \
can take their place; a client with neither gets 401 for every call.

Browsers may call by an IP address, as `localhost`, or by a host name in the gateway's `http_origins`, for pages of \
the gateway's own origin and of those origins. Links may be followed from anywhere. Other programs may use any host name.";
