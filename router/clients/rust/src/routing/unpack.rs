//! Unpacks the answers of nodes. An answer of an unexpected kind is an error, never a panic.

use wardlock_protocol::Answer;
use wardlock_wire::{Response, access::AccessAnswer};

use crate::Error;

/// Takes the payload of the expected kind of [`Response`] or [`Answer`]: `unpack!(Answer::List, answer)`. Any other
/// kind becomes an [`Error`].
macro_rules! unpack {
    ($kind:path, $answer:expr) => {
        match $answer {
            $kind(payload) => Ok(payload),
            other => Err($crate::routing::unpack::unexpected(&other)),
        }
    };
}
pub(crate) use unpack;

/// An answer whose kind can be named in an error.
pub(crate) trait Received {
    fn kind(&self) -> &'static str;
}

/// The error for an answer that does not fit its request.
pub(crate) fn unexpected(received: &impl Received) -> Error {
    Error::Malformed(format!("unexpected response from a node: {}", received.kind()))
}

impl Received for Answer {
    fn kind(&self) -> &'static str {
        "the answer to another query"
    }
}

impl Received for AccessAnswer {
    fn kind(&self) -> &'static str {
        "the answer to another call about access control"
    }
}

impl Received for Response {
    fn kind(&self) -> &'static str {
        match self {
            Response::Raft(_) => "a Raft reply",
            Response::Outcome(_) => "the outcome of a write",
            Response::Answer(_) => "the answer to a query",
            Response::Session { .. } => "a session",
            Response::KeptAlive(_) => "the answer to a keep-alive",
            Response::Map(_) | Response::WholeMap(_) => "a shard map",
            Response::Members(_) => "the progress of the members",
            Response::Status(_) => "a status",
            Response::Health(_) => "the health of a node",
            Response::Delays(_) => "the delays of a node",
            Response::BusiestClients(_) => "the busiest clients",
            Response::Votes(_) => "the votes of a node",
            Response::Clock(_) => "the time of a node",
            Response::Metrics(_) => "the metrics of a node",
            Response::Comparison(_) => "a comparison of replicas",
            Response::Digest(_) => "the digest of a replica",
            Response::Dialed(_) => "the check of an address",
            Response::Backup(_) => "a part of a backup",
            Response::Done => "a confirmation",
            Response::Confirmed(_) | Response::Hibernating(_) => "confirmed leaderships",
            Response::Stale { .. } => "a stale answer",
            Response::ReadIndex(_) => "a log index",
            Response::Marked { .. } => "a list with its revision",
            Response::LeaderAnswer(_) => "statistics of a leader",
            Response::Clients(_) => "a list of clients",
            Response::Access(_) | Response::PolicyUpdate(_) => "an answer about access control",
        }
    }
}
