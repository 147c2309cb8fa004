//! The messages that Wardlock's own crates use. This module can change in any release.
//!
//! The crate's root has types of the same names, which are frozen. These grow, at their ends.

mod call;
pub mod legacy;
mod level;
mod reply;
mod requests;

use serde::{Deserialize, Serialize};
use wardlock_placement::Lineage;

pub use self::{
    call::{Body, ClientCall, MemoryReport, Op, RelayCall, RelayedPeer, Witness, is_urgent, operation, shard_call},
    level::log_level,
    reply::{Delays, Refusal, Response},
    requests::{BUDGET_REACHED, ClientRates, CommitTiming, FinishedRequest, RequestKind, RequestOutcome, RequestTrace},
};
pub use crate::compat::{command_from_released, outcome_into_released};
use crate::{Hello, Starts};

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// The first message on every connection, from both sides, on the urgent lane.
    Hello(Hello),
    /// A call.
    Call {
        /// The id of the call.
        id: u64,
        /// The request.
        body: Body,
    },
    /// The answer to a call.
    Reply {
        /// The id of the call.
        id: u64,
        /// The response, or the refusal.
        result: Result<Response, Refusal>,
    },
    /// Takes the place of [`Message::Hello`] above the first level, from a node that belongs to a cluster.
    Greeting(Hello, Lineage),
    /// Takes the place of both between two nodes from [`Level::HEALTH`](wardlock_placement::Level::HEALTH) on.
    NodeHello(Hello, Option<Lineage>, Box<Starts>),
    /// A [`Message::Call`] that the node does not count, because its sender measures the request. This and the
    /// following messages need [`Level::EXTENSIBLE`](wardlock_placement::Level::EXTENSIBLE).
    MeasuredCall {
        /// The id of the call.
        id: u64,
        /// The request.
        body: Body,
    },
    /// Precedes the reply to a call whose log entry or read round was slow.
    Timing {
        /// The id of the call.
        id: u64,
        /// Where its time went.
        timing: CommitTiming,
    },
    /// A request that a client has retried, and so has measured itself. It has no reply.
    Retried(Box<FinishedRequest>),
}
