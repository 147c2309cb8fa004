//! The messages, which are calls and their replies. Their enums grow at their ends.
//!
//! A connection has a few long-lived streams, one for each [`Lane`](crate::Lane) and direction. Every frame has one [`Message`].
//! Replies may come in any order; each has the id of its call. The caller chooses the ids, which are unique on the
//! connection.

pub(crate) mod call;
pub(crate) mod cluster_version;
pub(crate) mod comparison;
pub(crate) mod forward;
pub(crate) mod parts;
pub(crate) mod reply;
pub(crate) mod requests;

use serde::{Deserialize, Serialize};
use wardlock_placement::Lineage;

use self::{
    call::{Body, Op, operation},
    reply::{Refusal, Response},
    requests::{ClientRates, CommitTiming, FinishedRequest},
};
use crate::{Hello, Retired, starts::StartHistory};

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
    /// Takes the place of [`Message::Hello`] from a node that belongs to a cluster.
    Greeting(Hello, Lineage),
    /// Unused.
    Retired4(Retired),
    /// A [`Message::Call`] that the node does not count, because its sender measures the request.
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
    /// Takes the place of [`Message::Hello`] and [`Message::Greeting`] between two nodes.
    NodeHello(Hello, Option<Lineage>, Box<StartHistory>),
    /// Tells the caller that its call now waits in the queue of a lock, so that it can tell that wait from an outage.
    Queued {
        /// The id of the call.
        id: u64,
    },
}
