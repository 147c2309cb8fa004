//! The reasons for closing a connection, as sent to the other end.

use quinn::VarInt;

/// The application's code in the closing frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseCode {
    /// The process stops, or no longer needs this connection.
    Done = 0,
    /// The hello has another version.
    Version = 1,
    /// The hello names another cluster.
    Cluster = 2,
    /// The certificate does not match the hello, or is not accepted here.
    Identity = 3,
    /// The peer broke the protocol.
    Protocol = 4,
    /// The limit of connected clients is reached.
    Crowded = 5,
    /// The peer sends calls and does not read the replies.
    Overflow = 6,
    /// A newer connection has replaced this one.
    Replaced = 7,
    /// There was no hello in time.
    Late = 8,
    /// The peer does not acknowledge anything.
    Silent = 9,
    /// The peer is a second process with a node's number, or runs on a copy of the node's data, and is to stop.
    Duplicate = 20,
    /// The answer to a [probe](super::probe).
    Probed = 21,
    /// The data of the two nodes have different histories, and this side cannot tell which one is the copy.
    Diverged = 22,
}

/// Closes a connection with a code and a reason.
pub(super) fn close(connection: &quinn::Connection, code: CloseCode, reason: &str) {
    connection.close(VarInt::from_u32(code as u32), reason.as_bytes());
}

/// Closes all connections of a socket, because the process stops.
pub(super) fn stop(socket: &quinn::Endpoint) {
    socket.close(VarInt::from_u32(CloseCode::Done as u32), b"stopping");
}
