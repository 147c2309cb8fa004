//! The OpenAPI descriptions of the WebSocket handshakes.

use crate::api::{Code, openapi::Operation};

pub(crate) fn open_socket(op: Operation) -> Operation {
    op.summary("Opens a WebSocket for many calls at once")
        .about(
            "Each message is a JSON array of calls, such as `[{\"id\": 1, \"method\": \"GET\", \"path\": \"/locks/a\"}]`, \
             or of their answers, such as `[{\"id\": 1, \"status\": 200, \"body\": {}}]`. Answers come in any order. \
             SOCKET.md in the manual has the protocol.",
        )
        .guarded()
        .refuses(&[Code::TooManyConnections, Code::Unavailable, Code::UpgradeRequired])
        .answers_nothing(101, "The connection is a WebSocket now.")
}

pub(crate) fn open_tunnel(op: Operation) -> Operation {
    op.summary("Opens a WebSocket that relays QUIC to the nodes")
        .about("The Rust client and the command line use it where UDP is blocked. Other clients use `/socket`.")
        .refuses(&[Code::TooManyConnections, Code::UpgradeRequired])
        .answers_nothing(101, "The connection is a WebSocket now.")
}
