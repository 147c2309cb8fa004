//! The OpenAPI descriptions of the sessions' calls.

use serde_json::{Value, json};

use super::{Accepted, KeptAliveDoc, Sessions};
use crate::api::{Code, documents::sessions::SessionDoc, openapi::Operation, types::examples::SESSION_ID};

pub(crate) fn open_session(op: Operation) -> Operation {
    op.summary("Opens a session")
        .example(json!({"clientId": "worker-7", "ttl": 10, "metadata": {"host": "a1"}}))
        .writes_once()
        .answers::<SessionDoc<'_>>(201, "The session is open. Keep it alive.", session())
        .located("The path of the session.")
        .refuses(&[Code::IdTaken, Code::SessionEnded])
}

pub(crate) fn keep_session_alive(op: Operation) -> Operation {
    op.summary("Keeps a session alive")
        .about("Send one in every third of the TTL.")
        .reads()
        .answers::<KeptAliveDoc>(
            200,
            "The session lives for another TTL.",
            json!({"success": true, "sessionId": SESSION_ID}),
        )
        .refuses(&[Code::SessionEnded, Code::UnknownSession])
}

pub(crate) fn get_session(op: Operation) -> Operation {
    op.summary("Shows a session")
        .may_read_stale()
        .answers::<SessionDoc<'_>>(200, "The session, with the times of its keep-alives.", session())
        .refuses(&[Code::SessionEnded, Code::UnknownSession])
}

pub(crate) fn close_session(op: Operation) -> Operation {
    op.summary("Closes a session and releases its locks")
        .about("Closing it again succeeds.")
        .writes()
        .succeeds("All shards have released its locks.")
        .answers::<Accepted>(
            202,
            "The session has ended, but some shards still have to release its locks.",
            json!({"success": true, "state": "closing"}),
        )
        .refuses(&[Code::UnknownSession])
}

pub(crate) fn list_sessions(op: Operation) -> Operation {
    op.summary("Lists the open sessions")
        .about("Sorted by id, over all shards. `lastHeartbeat` and `longestSilence` are null, except with `tightest`.")
        .example(json!({"tightest": false}))
        .may_read_stale()
        .answers::<Sessions<'_>>(200, "A page.", json!({"sessions": [session()], "next": null}))
}

fn session() -> Value {
    json!({
        "sessionId": SESSION_ID, "clientId": "worker-7", "createdAt": "2025-12-15T10:00:00.000Z",
        "lastHeartbeat": "2025-12-15T10:00:00.000Z", "longestSilence": 3.4, "ttl": 10, "state": "open",
        "metadata": {"host": "a1"}, "shards": [1],
    })
}
