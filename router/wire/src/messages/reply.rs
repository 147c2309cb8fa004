//! The responses and the refusals.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use wardlock_placement::{MapVersion, NodeId, Progress, ShardMap, WholeMap};
use wardlock_protocol::{Answer, Millis, Outcome, RangeEpoch, Revision, WallMs};

#[cfg(doc)]
use super::{Body, Op};
use super::{
    ClientRates,
    call::Witness,
    comparison::{Comparison, Digest, Skipped},
};
use crate::{
    ClientCertificate, KeepAliveStats, KeptAlive, LeaderAnswer, NodeHealth, Standing, Status,
    access::{AccessAnswer, PolicyUpdate},
    backup::BackupAnswer,
    raft::RaftReply,
};

/// The response to a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    /// To [`Body::Raft`].
    Raft(RaftReply),
    /// To [`Op::Write`].
    Outcome(Outcome),
    /// To [`Op::Read`] and [`Op::Watch`].
    Answer(Answer),
    /// To [`Op::Read`] of a session, with the leader's record of its keep-alives.
    Session {
        /// The answer from the state.
        answer: Answer,
        /// The record of its keep-alives.
        keep_alives: KeepAliveStats,
    },
    /// To [`Op::KeepAlive`].
    KeptAlive(KeptAlive),
    /// To [`Body::Map`]; `None` if there is no newer one. The map has no roster.
    Map(Option<ShardMap>),
    /// To [`Body::Status`].
    Status(Status),
    /// To [`Body::Presence`], [`Body::Transfer`], [`Body::Findings`], and the other notices.
    Done,
    /// To [`Body::Confirm`], one for each claim, in order.
    Confirmed(Vec<Standing>),
    /// To [`Op::Stale`].
    Stale {
        /// The answer from this replica's state.
        answer: Answer,
        /// The age of the state: it has every change that was acknowledged this many milliseconds before the arrival.
        /// `None` if the replica does not know.
        age_ms: Option<u64>,
    },
    /// To [`Op::ReadIndex`]: the applied index.
    ReadIndex(u64),
    /// To [`Op::Marked`].
    Marked {
        /// The shard's revision of the state.
        revision: Revision,
        /// The answer, as with [`Op::Read`].
        answer: Answer,
    },
    /// To [`Op::LeaderQuery`].
    LeaderAnswer(LeaderAnswer),
    /// To [`Body::Clients`]: at most [`ClientCertificate::MANY`], in the order in which they expire.
    Clients(Vec<ClientCertificate>),
    /// To [`Body::Hibernating`]: whether the follower agrees, for each group, in order.
    Hibernating(Vec<bool>),
    /// To [`Body::Map`]: a newer one, with its roster.
    WholeMap(Box<WholeMap>),
    /// To [`Body::Members`] and [`Body::Finalize`]: the progress after the order, or the reason why it was declined.
    Members(Result<Box<Progress>, String>),
    /// To [`Body::Access`].
    Access(Box<AccessAnswer>),
    /// To [`Body::PolicySync`].
    PolicyUpdate(Box<PolicyUpdate>),
    /// To [`Body::Health`].
    Health(Box<NodeHealth>),
    /// To [`Body::DialBack`]: success, or the reason for the failure.
    Dialed(Result<(), String>),
    /// To [`Op::Backup`].
    Backup(Box<BackupAnswer>),
    /// To [`Body::Delays`].
    Delays(Box<Delays>),
    /// To [`Body::BusiestClients`], the busiest first.
    BusiestClients(Vec<ClientRates>),
    /// To [`Body::Metrics`], in the text format of Prometheus.
    Metrics(String),
    /// To [`Body::Compare`]; `None` if the node does not lead the group.
    Comparison(Option<Comparison>),
    /// To [`Body::Digest`].
    Digest(Result<Digest, Skipped>),
    /// To [`Body::Condition`], from cluster version 8 on: the time on the node's wall clock.
    Clock(WallMs),
    /// To [`Body::Votes`], one for each group, in order.
    Votes(Vec<Option<Witness>>),
}

impl Response {
    /// The answer to [`Body::Map`] with this newer map.
    pub fn map(newer: Option<ShardMap>) -> Response {
        newer.map_or(Response::Map(None), |map| Response::WholeMap(Box::new(map.into())))
    }

    /// The newer map in an answer to [`Body::Map`]. The error is any other response.
    pub fn into_map(self) -> Result<Option<ShardMap>, Box<Response>> {
        match self {
            Response::Map(map) => Ok(map),
            Response::WholeMap(map) => Ok(Some((*map).into())),
            other => Err(Box::new(other)),
        }
    }
}

/// The delays that one node sees, as medians.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delays {
    /// The time of its log's recent syncs, if there were any.
    pub fsync: Option<Duration>,
    /// The round trip to each other node that answers.
    pub round_trips: BTreeMap<NodeId, Duration>,
}

/// A request declined before it was proposed: nothing changed, so the caller may ask elsewhere or later.
/// [`Refusal::OutcomeUnknown`] is the exception.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// This replica does not lead the group.
    #[error("not the leader")]
    NotLeader {
        /// The leader's node, as far as this replica knows.
        hint: Option<NodeId>,
    },
    /// The group has no leader that reaches a majority.
    #[error("no leader reaches a majority of the shard's replicas")]
    NoQuorum,
    /// The name is outside the shard's range.
    #[error("the shard's range has changed")]
    StaleEpoch {
        /// The present epoch of the range.
        current: RangeEpoch,
        /// The version of the refusing node's map.
        map: MapVersion,
    },
    /// This node hosts no replica of the group.
    #[error("this node has no replica of the shard")]
    NoReplica {
        /// The version of the refusing node's map.
        map: MapVersion,
    },
    /// The queue is full.
    #[error("overloaded")]
    Overloaded,
    /// The disk is nearly full, so commands that grow the state must wait.
    #[error("the disk is nearly full")]
    DiskFull,
    /// The certificate does not allow this.
    #[error("not allowed: {0}")]
    NotAllowed(String),
    /// The message is invalid.
    #[error("malformed: {0}")]
    Malformed(String),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// **Not** a plain refusal: the write was proposed, and its outcome is lost. Repeat it with the same request id.
    #[error("the outcome is unknown: retry with the same request id")]
    OutcomeUnknown,
    /// The replica cannot show in time that its state is young enough. Another one may.
    #[error("the replica's state may be older than that")]
    TooStale,
    /// An undecided transaction blocks the request. The next attempt waits for it.
    #[error("a transaction in flight uses it")]
    Locked,
    /// No rule allows this to the caller.
    #[error("access denied: {0}")]
    Denied(String),
    /// The caller's credential cannot be checked, or is revoked.
    #[error("not authenticated: {0}")]
    Unauthenticated(String),
    /// The caller's token or JWT has ended.
    #[error("the credential has expired")]
    CredentialExpired,
    /// A quota of the caller or of the name is used up.
    #[error("over quota: {0}")]
    OverQuota(String),
    /// The node has no policy yet, or none that is confirmed recently enough for this call.
    #[error("the node cannot confirm that it has the newest access rules")]
    PolicyUnconfirmed,
    /// The TTL of a new session exceeds the node's `max_session_ttl_s`.
    #[error("the TTL exceeds this cluster's max_session_ttl_s: use at most {} s", .max.0 / 1_000)]
    TtlTooLong {
        /// The longest TTL, a whole number of seconds.
        max: Millis,
    },
    /// The replica has no memory for the snapshot, so a retry would be refused again.
    #[error("the snapshot is too large for the node's {memory_mib} MiB of memory")]
    SnapshotTooLarge {
        /// The memory of the replica's node.
        memory_mib: u64,
    },
    /// A call was not passed on, because the node does not reach its destination either.
    #[error("no other node reaches it either")]
    Unreachable,
    /// The request needs a higher cluster version, which is about to come. A retry gets the answer.
    #[error("the cluster is raising its version")]
    RaisingVersion,
}
