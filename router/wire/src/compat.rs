//! The messages of version 0.4.0, for the programs that use them. They are frozen. Wardlock itself uses their successors
//! in [`internal`], which have the documentation.

#![allow(missing_docs)]

use std::sync::Arc;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use wardlock_placement::{GroupId, Level, Lineage, MapVersion, NodeId, Order, Progress, ReplicaId, ShardMap, WholeMap};
use wardlock_protocol::{
    __released_enum as released_enum, Answer, Command, Outcome, Query, RangeEpoch, Revision, SessionId,
    internal::NotReleased,
};

use crate::{
    access::{AccessAnswer, AccessCall, Credential, PolicySync, PolicyUpdate},
    backup::{BackupAnswer, BackupCall},
    frame::{self, Decoder, FrameError},
    internal::{self, legacy},
    raft::{RaftReply, RaftRequest},
    *,
};

/// The messages, which are calls and their replies, and the parts that they are made of.
///
/// A connection has a few long-lived streams, one for each [`Lane`] and direction. Every frame has one [`Message`].
/// Replies may come in any order; each has the id of its call. The caller chooses the ids, which are unique on the
/// connection.
pub mod message {
    pub use super::{Body, Message, Op, Refusal, Response};
    pub use crate::messages::parts::*;
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    Hello(Hello),
    Call { id: u64, body: Body },
    Reply { id: u64, result: Result<Response, Refusal> },
    Greeting(Hello, Lineage),
    NodeHello(Hello, Option<Lineage>, Box<Starts>),
}

released_enum! {
    /// The request.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Body {
        Raft { group: GroupId, from: ReplicaId, to: ReplicaId, request: RaftRequest },
        Shard { group: GroupId, epoch: RangeEpoch, timeout_ms: u32, op: Op },
        Map { known: MapVersion, wait_ms: u32 },
        Report(a: Report),
        Transfer { group: GroupId, to: NodeId },
        Status,
        Confirm(a: Vec<LeadershipClaim>),
        Clients,
        Hibernating(a: Vec<IdleGroup>),
        Presence(a: Box<Presence>),
        Members(a: Option<Order>),
        For(a: Arc<Credential>, b: Box<ClientCall>),
        Access(a: Box<AccessCall>),
        PolicySync(a: PolicySync),
        Health,
        Findings(a: Vec<Finding>),
        DialBack(a: String),
    }
}

released_enum! {
    /// An operation on a shard.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Op {
        Write(a: Command),
        Read(a: Query),
        KeepAlive { session: SessionId },
        Watch { query: Query, wait_ms: u32 },
        Stale { query: Query, max_age_ms: Option<u32> },
        ReadIndex,
        Marked(a: Query),
        Recall(a: LeaderQuery),
        Backup(a: BackupCall),
    }
}

released_enum! {
    /// The calls that a client can make for a caller. It is no [`Body`], because the decoder of nested values would recurse
    /// as deep as the sender likes.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[allow(clippy::large_enum_variant, reason = "it is always in a box, and nearly always the large variant")]
    pub enum ClientCall {
        Shard(a: GroupId, b: RangeEpoch, c: u32, d: Op),
        Transfer(a: GroupId, b: NodeId),
        Status,
        Clients,
        Members(a: Option<Order>),
        Access(a: Box<AccessCall>),
        Health,
    }
}

released_enum! {
    /// The response, or the refusal.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Response {
        Raft(a: RaftReply),
        Outcome(a: Outcome),
        Answer(a: Answer),
        Session { answer: Answer, pulse: Pulse },
        KeptAlive(a: KeptAlive),
        Map(a: Option<ShardMap>),
        Status(a: Status),
        Done,
        Confirmed(a: Vec<Standing>),
        Stale { answer: Answer, age_ms: Option<u64> },
        ReadIndex(a: u64),
        Marked { revision: Revision, answer: Answer },
        Recalled(a: LeaderAnswer),
        Clients(a: Vec<ClientCertificate>),
        Hibernating(a: Vec<bool>),
        WholeMap(a: Box<WholeMap>),
        Members(a: Result<Box<Progress>, String>),
        Access(a: Box<AccessAnswer>),
        PolicyUpdate(a: Box<PolicyUpdate>),
        Health(a: Box<NodeHealth>),
        Dialed(a: Result<(), String>),
        Backup(a: Box<BackupAnswer>),
    }
}

released_enum! {
    /// A request declined before it was proposed: nothing changed, so the caller may ask elsewhere or later.
    /// [`Refusal::OutcomeUnknown`] is the exception.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
    pub enum Refusal {
        #[error("not the leader")]
        NotLeader { hint: Option<NodeId> },
        #[error("no leader reaches a majority of the shard's replicas")]
        NoQuorum,
        #[error("the shard's range has changed")]
        StaleEpoch { current: RangeEpoch, map: MapVersion },
        #[error("this node has no replica of the shard")]
        NoReplica { map: MapVersion },
        #[error("overloaded")]
        Overloaded,
        #[error("the disk is nearly full")]
        DiskFull,
        #[error("not allowed: {0}")]
        NotAllowed(a: String),
        #[error("malformed: {0}")]
        Malformed(a: String),
        #[error("the node is stopping")]
        Stopping,
        #[error("the outcome is unknown: retry with the same request id")]
        OutcomeUnknown,
        #[error("the replica's state may be older than that")]
        TooStale,
        #[error("a transaction in flight uses it")]
        Locked,
        #[error("access denied: {0}")]
        Denied(a: String),
        #[error("not authenticated: {0}")]
        Unauthenticated(a: String),
        #[error("the credential has expired")]
        CredentialExpired,
        #[error("over quota: {0}")]
        OverQuota(a: String),
        #[error("the node cannot confirm that it has the newest access rules")]
        PolicyUnconfirmed,
    }
}

impl From<Box<ClientCall>> for Box<internal::ClientCall> {
    fn from(released: Box<ClientCall>) -> Self {
        Box::new((*released).into())
    }
}

#[doc(hidden)]
impl TryFrom<Box<internal::ClientCall>> for Box<ClientCall> {
    type Error = NotReleased;

    fn try_from(successor: Box<internal::ClientCall>) -> Result<Self, NotReleased> {
        (*successor).try_into().map(Box::new)
    }
}

// A program that uses the frozen types is like a peer of version 0.4.0: it says and hears the earlier forms.
impl internal::Body {
    pub fn from_released(body: Body) -> Self {
        legacy::read_call(body.into())
    }

    pub fn into_released(self) -> Result<Body, Refusal> {
        let body = legacy::write_call(&self).unwrap_or(self);
        body.try_into().map_err(|NotReleased| Refusal::NotAllowed(legacy::TOO_OLD.to_owned()))
    }
}

impl internal::Response {
    pub fn from_released(response: Response) -> Self {
        legacy::read_response(response.into())
    }

    pub fn into_released(self) -> Response {
        legacy::write_response(self).try_into().expect("a released call has a released response")
    }
}

impl internal::Refusal {
    pub fn from_released(refusal: Refusal) -> Self {
        legacy::read_refusal(refusal.into())
    }

    pub fn into_released(self) -> Refusal {
        legacy::write_refusal(self, Level::BUDGET).try_into().expect("every refusal has an earlier form")
    }
}

pub fn command_from_released(command: Command) -> wardlock_protocol::internal::Command {
    let mut command = command.into();
    legacy::read_command(&mut command);
    command
}

pub fn outcome_into_released(outcome: wardlock_protocol::internal::Outcome) -> Outcome {
    legacy::write_outcome(outcome).try_into().expect("a released command has a released outcome")
}

impl From<ClientCall> for Body {
    fn from(call: ClientCall) -> Body {
        internal::Body::from(internal::ClientCall::from(call)).try_into().expect("the variant stays")
    }
}

impl Body {
    /// This call for the caller with this credential. Calls that have no caller stay as they are.
    pub fn on_behalf_of(self, credential: &Arc<Credential>) -> Body {
        internal::Body::from(self).on_behalf_of(credential).try_into().expect("the variant stays")
    }

    /// The lowest level that reads this call.
    pub fn level(&self) -> Level {
        internal::Body::from(self.clone()).level()
    }
}

impl Op {
    /// The lowest level that reads this operation.
    pub fn level(&self) -> Level {
        internal::Op::from(self.clone()).level()
    }
}

impl Response {
    /// The answer to [`Body::Map`] with this newer map.
    pub fn map(newer: Option<ShardMap>) -> Response {
        internal::Response::map(newer).into_released()
    }

    /// The newer map in an answer to [`Body::Map`]. The error is any other response.
    pub fn into_map(self) -> Result<Option<ShardMap>, Box<Response>> {
        internal::Response::from(self).into_map().map_err(|other| Box::new(other.into_released()))
    }

    /// This response for a caller of the first level.
    pub fn at_first_level(self) -> Result<Response, Refusal> {
        legacy::write_reply(Ok(self.into()), Level::FIRST)
            .map(internal::Response::into_released)
            .map_err(internal::Refusal::into_released)
    }
}

impl Refusal {
    /// This refusal for a caller below [`Level::ACCESS`].
    pub fn below_access_level(self) -> Refusal {
        legacy::write_refusal(self.into(), Level::ELASTIC).into_released()
    }
}

impl Decoder {
    /// The next message, or `None` until more bytes are there. After an error the stream is lost.
    pub fn next(&self, buffer: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        self.decode_as(buffer)
    }
}

/// Appends the message's frame to the buffer.
pub fn encode(message: &Message, limit: usize, buffer: &mut BytesMut) -> Result<(), FrameError> {
    frame::append(message, limit, buffer)
}

/// The same as [`encode`] with a [`Message::Call`], but it borrows the body.
pub fn encode_call(id: u64, body: &Body, limit: usize, buffer: &mut BytesMut) -> Result<(), FrameError> {
    frame::append(&(frame::CALL, id, body), limit, buffer)
}
