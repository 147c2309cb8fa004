//! The opening handshake (RFC 6455, section 4.2).

use axum_core::{body::Body, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{
    HeaderName, HeaderValue, Method, StatusCode, Version,
    header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE, USER_AGENT},
    request::Parts,
};
use ring::digest;
use wardlock_wire::access::Credential;

/// RFC 6455 appends this to the client's key.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Marks a request whose server can hand its connection over to a socket.
#[derive(Clone, Copy)]
pub(crate) struct Upgradable;

/// Marks a response after which the connection is a WebSocket.
#[derive(Clone)]
pub(crate) enum Accepted {
    Socket {
        /// The credential of all its calls.
        credential: Credential,
        features: Features,
    },
    Tunnel,
}

/// The abilities that a client shows in its handshake.
#[derive(Clone, Copy, Default)]
pub(crate) struct Features {
    /// It connects again, and retries its open calls.
    pub(super) reconnects: bool,
    /// It wants to be asked to move.
    pub(super) moves: bool,
}

impl Features {
    pub(crate) fn of(head: &Parts) -> Features {
        let is_shipped = head.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"wardlock-"));
        let moves = lists(head, HeaderName::from_static("wardlock-features"), "move");
        Features { reconnects: is_shipped || moves, moves }
    }
}

/// Whether a request is a valid handshake on a connection that can be upgraded.
pub(crate) fn is_valid(head: &Parts) -> bool {
    let key = head.headers.get(SEC_WEBSOCKET_KEY).and_then(|key| STANDARD.decode(key).ok());
    head.extensions.get::<Upgradable>().is_some()
        && (&head.method, head.version) == (&Method::GET, Version::HTTP_11)
        && lists(head, CONNECTION, "upgrade")
        && lists(head, UPGRADE, "websocket")
        && lists(head, SEC_WEBSOCKET_VERSION, "13")
        && key.is_some_and(|key| key.len() == 16)
}

/// Whether a header's list has this word.
fn lists(head: &Parts, name: HeaderName, word: &str) -> bool {
    let lines = head.headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|member| member.trim().eq_ignore_ascii_case(word))
}

/// Adds the headers of the handshake to the API's response.
pub(crate) fn complete(head: &Parts, accepted: Accepted, response: &mut Response) {
    match (response.status(), head.headers.get(SEC_WEBSOCKET_KEY)) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(key)) => {
            let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX].concat());
            let accept = HeaderValue::try_from(STANDARD.encode(hash)).expect("base64 is valid in a header");
            *response.body_mut() = Body::empty();
            response.headers_mut().clear();
            response.headers_mut().insert(SEC_WEBSOCKET_ACCEPT, accept);
            response.extensions_mut().insert(accepted);
        }
        (StatusCode::UPGRADE_REQUIRED, _) => {
            response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        }
        _ => return,
    }
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static("websocket"));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
}
