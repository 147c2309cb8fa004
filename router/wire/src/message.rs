//! The messages: calls and their replies.
//!
//! A connection has a few long-lived streams, one for each [`Lane`] and direction. Every frame has one [`Message`].
//! Replies may come in any order; each has the id of its call. The caller chooses the ids, which are unique on the
//! connection.

use std::{net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};
use wardlock_placement::{GroupId, Lineage, MapVersion, NodeId, Order, Progress, ReplicaId, ShardMap, WholeMap};
use wardlock_protocol::{Answer, Command, Outcome, Query, RangeEpoch, Revision, SessionId};

use crate::{
    access::{AccessAnswer, AccessCall, ClientCall, Credential, PolicySync, PolicyUpdate},
    backup::{BackupAnswer, BackupCall},
    health::{Finding, NodeHealth},
    presence::Presence,
    raft::{RaftReply, RaftRequest, Vote},
    starts::Starts,
    stats::{LeaderAnswer, LeaderQuery, Pulse, Vitals},
};

/// The number in every [`Hello`]. Peers with another one are refused, so it stays: new messages get a
/// [`Level`](wardlock_placement::Level), on which the two sides of a connection agree.
pub const VERSION: u16 = 5;

/// The cluster name of a client that accepts any cluster.
pub const ANY_CLUSTER: &str = "";

/// The stream of a connection that a message uses. Urgent messages have a lane of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Lane {
    /// Heartbeats, votes, leadership transfers, reports: small and urgent.
    Urgent = 0,
    /// Log entries.
    Append = 1,
    /// Calls of clients and routers.
    Client = 2,
    /// Snapshots: large and rare.
    Bulk = 3,
}

impl Lane {
    /// Every lane, in the order of its number.
    pub const ALL: [Lane; 4] = [Lane::Urgent, Lane::Append, Lane::Client, Lane::Bulk];

    /// The lane with this number.
    pub fn from_number(number: u8) -> Option<Lane> {
        Lane::ALL.get(usize::from(number)).copied()
    }
}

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
}

/// The sender's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's [`VERSION`].
    pub version: u16,
    /// The sender's cluster, or the one that it wants.
    pub cluster: String,
    /// The sender's node id; `None` for clients and routers. The certificate must have the same.
    pub node: Option<NodeId>,
    /// Random for each process, so that a restarted peer differs from a reconnecting one.
    pub boot: u64,
}

/// The request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// A Raft message between two replicas.
    Raft {
        /// The replicas' group.
        group: GroupId,
        /// The sending replica.
        from: ReplicaId,
        /// The receiving replica. A node that hosts another replica of the group refuses.
        to: ReplicaId,
        /// The message.
        request: RaftRequest,
    },
    /// An operation on a shard, sent to its leader.
    Shard {
        /// The group of the shard.
        group: GroupId,
        /// The range epoch that the sender used to find the shard; zero if it used a session or the group alone.
        epoch: RangeEpoch,
        /// The time that the sender waits, in milliseconds from the arrival.
        timeout_ms: u32,
        /// The message.
        op: Op,
    },
    /// Asks for the shard map, if it is newer than `known`. Otherwise the reply waits for a newer one, or for
    /// `wait_ms`.
    Map {
        /// The version of the sender's map.
        known: MapVersion,
        /// The longest wait, in milliseconds.
        wait_ms: u32,
    },
    /// A node's report to the placement leader, about every second.
    Report(Report),
    /// Asks a node to transfer the leadership of a group.
    Transfer {
        /// The group.
        group: GroupId,
        /// The next leader's node.
        to: NodeId,
    },
    /// Asks for a node's state and its groups, for `/cluster`.
    Status,
    /// Asks whether leaderships still stand, by the votes of the replicas on this node. Only nodes send it.
    Confirm(Vec<LeadershipClaim>),
    /// Asks for the certificates of connected clients, those that expire first.
    Clients,
    /// A node's heartbeat for all hibernating groups that it leads. Only nodes send it.
    Hibernating(Vec<IdleGroup>),
    /// Takes the place of [`Body::Report`] above the first level.
    Presence(Box<Presence>),
    /// Gives the placement leader an order, if there is one, and asks for the progress of all changes of membership.
    Members(Option<Order>),
    /// A call that the sender makes for another caller.
    For(Arc<Credential>, Box<ClientCall>),
    /// A call about access control.
    Access(Box<AccessCall>),
    /// Asks for a newer policy of access control. Only nodes send it.
    PolicySync(PolicySync),
    /// Asks for a node's own findings, its links and its limits.
    Health,
    /// A router's current findings. They replace its earlier ones, and expire unless it sends them again.
    Findings(Vec<Finding>),
    /// Asks a node to check that it reaches the sender at this `host:port`. Only nodes send it.
    DialBack(String),
}

/// A hibernating group, as its leader describes it to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleGroup {
    /// The leadership.
    pub claim: LeadershipClaim,
    /// The index of the last entry. The follower agrees only if it has applied that entry.
    pub last: u64,
}

/// A leadership that needs the confirmation of another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipClaim {
    /// The group.
    pub group: GroupId,
    /// The replica that confirms.
    pub to: ReplicaId,
    /// The leader's vote.
    pub vote: Vote,
}

/// A replica's answer to a [`LeadershipClaim`], by its durable vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The replica has voted for this leader in this term, and in no later one.
    Stands,
    /// The replica has voted in a later term.
    Deposed,
    /// The replica has voted for neither, or is not on this node.
    Unknown,
}

/// An operation on a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// A command, which is logged.
    Write(Command),
    /// A linearizable query.
    Read(Query),
    /// A keep-alive of a session, sent to its home.
    KeepAlive {
        /// The session.
        session: SessionId,
    },
    /// Asks for the next events. The reply waits for the first one, or for `wait_ms`. It is [`Query::Events`] without a
    /// read round, so the events are true but may be late.
    Watch {
        /// The events, as a [`Query::Events`].
        query: Query,
        /// The longest wait, in milliseconds.
        wait_ms: u32,
    },
    /// A query that any replica answers from its present state. The answer has a bound for its age.
    Stale {
        /// The query; neither events nor fences.
        query: Query,
        /// The highest age in milliseconds, counted back from the arrival; 0 makes the query linearizable. `None`
        /// accepts any age.
        max_age_ms: Option<u32>,
    },
    /// Asks for the leader's applied index, confirmed by a read round that starts after the call. Only nodes send it.
    ReadIndex,
    /// A page of a list as with [`Op::Read`], with the shard's revision of the same state. A watch from that revision
    /// delivers every later change. It is a variant of its own, not a query around a query, because the decoder of
    /// nested values would recurse as deep as the sender likes.
    Marked(Query),
    /// Asks for the leader's statistics. It needs no read round, so a deposed leader may answer with old ones.
    Recall(LeaderQuery),
    /// A step of a backup. Nothing is logged.
    Backup(BackupCall),
}

/// The response, or the refusal.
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
        pulse: Pulse,
    },
    /// To [`Op::KeepAlive`].
    KeptAlive(KeptAlive),
    /// To [`Body::Map`]; `None` if there is no newer one. The map has no roster.
    Map(Option<ShardMap>),
    /// To [`Body::Status`].
    Status(Status),
    /// To [`Body::Report`], [`Body::Presence`], [`Body::Transfer`] and [`Body::Findings`].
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
    /// To [`Op::Recall`].
    Recalled(LeaderAnswer),
    /// To [`Body::Clients`]: at most [`ClientCertificate::MANY`], in the order in which they expire.
    Clients(Vec<ClientCertificate>),
    /// To [`Body::Hibernating`]: whether the follower agrees, for each group, in order.
    Hibernating(Vec<bool>),
    /// To [`Body::Map`]: a newer one, with its roster.
    WholeMap(Box<WholeMap>),
    /// To [`Body::Members`]: the progress after the order, or the reason why it was declined.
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

/// The answer to a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptAlive {
    /// The session has its full TTL, counted from the time when the keep-alive was sent.
    Alive,
    /// The session has ended or is closing.
    Ended,
    /// The shard does not know the session.
    Unknown,
}

/// The report of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// The node's addresses.
    pub addresses: wardlock_placement::Node,
    /// The groups that the node leads.
    pub leads: Vec<GroupId>,
    /// Those of them that may be part of a deadlock, because a serial session waits there.
    pub waits: Vec<GroupId>,
}

/// The state of a node, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node.
    pub node: NodeId,
    /// The version of its software.
    pub version: String,
    /// Its groups.
    pub groups: Vec<GroupStatus>,
    /// The state of its machine.
    pub vitals: Vitals,
}

/// The state of a replica, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The replica on this node.
    pub replica: ReplicaId,
    /// The replica's term.
    pub term: u64,
    /// The node of the present leader: the replica hears it, or is the leader and reaches a majority.
    pub leader: Option<NodeId>,
    /// The last index of its log.
    pub last_log: Option<u64>,
    /// The last applied index.
    pub applied: Option<u64>,
    /// The last index in its snapshot.
    pub snapshot: Option<u64>,
    /// On the leader: the last index in each member's log. A member that has lost acknowledged entries is there twice:
    /// with nothing, and with the lost index.
    pub matched: Vec<(NodeId, Option<u64>)>,
}

/// The certificate of a connected client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCertificate {
    /// The client's address and port.
    pub from: SocketAddr,
    /// The time when it expires, in Unix time.
    pub expires: u64,
}

impl ClientCertificate {
    /// The most certificates in one answer, some kilobytes.
    pub const MANY: usize = 100;
}

impl GroupStatus {
    /// On the leader: the members that have lost acknowledged entries.
    pub fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.matched.windows(2).filter(|two| two[0].0 == two[1].0).map(|two| two[0].0)
    }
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
}
