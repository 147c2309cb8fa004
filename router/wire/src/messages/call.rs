//! The requests.

use std::{net::IpAddr, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use wardlock_placement::{ClusterVersion, Condition, GroupId, Lineage, MapVersion, NodeId, Order, ReplicaId};
use wardlock_protocol::{Change, Command, Name, Query, RangeEpoch, SessionId};

use super::{comparison::Comparison, forward::NodeCall};
use crate::{
    Finding, IdleGroup, LeaderQuery, LeadershipClaim, Presence, Retired,
    access::{AccessCall, Credential, PolicySync},
    backup::BackupCall,
    raft::{RaftRequest, Vote},
};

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
        /// The range epoch by which the sender routes the call; zero if it routes by a session or the group alone.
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
    /// Unused.
    Retired3(Retired),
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
    /// A node's report to the placement leader, about every second.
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
    /// Like [`Body::For`], for a write that only finishes earlier work. The caller's bearer token may have expired.
    Finish(Arc<Credential>, Box<ClientCall>),
    /// A node's report to each other node, about every second.
    Memory(MemoryReport),
    /// Asks a node for the round trips and fsync times that it sees.
    Delays,
    /// Asks the placement leader to raise the cluster version to the latest that it knows, which ends rollback.
    Finalize,
    /// Unused.
    Retired21(Retired),
    /// Asks a node to pass a call on to this one, which the sender cannot reach.
    Relay(NodeId, RelayCall),
    /// A call that a node passes on, with its caller. Only nodes send it, and it is not passed on again.
    Relayed(Box<RelayedPeer>, RelayCall),
    /// The connection with this number, whose calls the sender has passed on, has ended. Only nodes send it.
    RelayClosed(u64),
    /// Asks for the clients that have lately sent the most requests to a node's shards.
    BusiestClients,
    /// Asks for a node's metrics, without the buckets of histograms and the series of single shards.
    Metrics,
    /// A linearizable read with a vote of another replica, which can spare the leader a read round. A node sends that of
    /// its own replica. A client sends the vote that it expects, and must check it with [`Body::Votes`].
    Witnessed(Witness, RelayCall),
    /// A node's measurements of itself, to each other node, about every second.
    Condition {
        /// The node's measurements of itself.
        condition: Condition,
        /// Whether it should lead only what no other node can.
        avoids_leadership: bool,
    },
    /// A router's sign of life, to each node.
    RouterHeartbeat(RouterHeartbeat),
    /// Asks a group's leader to compare the states of its replicas now.
    Compare(GroupId),
    /// Asks a replica for the digest of its state. Only nodes send it.
    Digest {
        /// The replica's group.
        group: GroupId,
        /// The replica. A node that hosts another replica of the group refuses.
        to: ReplicaId,
        /// The last log entry in the state.
        index: u64,
    },
    /// The result of a comparison, from the leader to each voter. Only nodes send it.
    Compared(Comparison),
    /// Asks a node to pass the sender's own message on to this node, which the sender cannot reach. Only nodes send it.
    Forward(NodeId, Box<NodeCall>),
    /// A message that the sender passes on for this node. Only nodes send it, and it is not passed on again.
    Forwarded(NodeId, Box<NodeCall>),
    /// Asks for the durable votes of a node's replicas of these groups, if the node has this lineage.
    Votes(Lineage, Vec<GroupId>),
}

/// Lets the nodes notice a router that has crashed, is cut off or keeps restarting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterHeartbeat {
    /// The router's HTTP port, which distinguishes the routers of one host.
    pub port: u16,
    /// A random number that changes when the router restarts.
    pub process: u64,
    /// Whether the router is shutting down, so that this is its last heartbeat.
    pub is_stopping: bool,
}

impl RouterHeartbeat {
    /// The time between two heartbeats.
    pub const PERIOD: Duration = Duration::from_secs(5);
}

/// The durable vote that a replica had at some moment after a read began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The replica.
    pub replica: ReplicaId,
    /// Its vote.
    pub vote: Vote,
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
    LeaderQuery(LeaderQuery),
    /// A step of a backup. Nothing is logged.
    Backup(BackupCall),
}

/// The calls that a client can make for a caller. It is no [`Body`], because the decoder of nested values would recurse
/// as deep as the sender likes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "it is always in a box, and nearly always the large variant")]
pub enum ClientCall {
    /// [`Body::Shard`], with its fields in their order.
    Shard(GroupId, RangeEpoch, u32, Op),
    /// [`Body::Transfer`].
    Transfer(GroupId, NodeId),
    /// [`Body::Status`].
    Status,
    /// [`Body::Clients`].
    Clients,
    /// [`Body::Members`].
    Members(Option<Order>),
    /// [`Body::Access`].
    Access(Box<AccessCall>),
    /// [`Body::Health`].
    Health,
    /// [`Body::Delays`].
    Delays,
    /// [`Body::Finalize`].
    Finalize,
    /// [`Body::BusiestClients`].
    BusiestClients,
    /// [`Body::Metrics`].
    Metrics,
    /// [`Body::Compare`].
    Compare(GroupId),
}

/// A call of a client inside another message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RelayCall {
    /// The caller's own call.
    Own(Box<ClientCall>),
    /// [`Body::For`].
    For(Arc<Credential>, Box<ClientCall>),
    /// [`Body::Finish`].
    Finish(Arc<Credential>, Box<ClientCall>),
}

/// The caller of a relayed call, as its connection to the relaying node shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedPeer {
    /// The number of that connection on the relaying node.
    pub connection: u64,
    /// The node in its certificate, if it is a node.
    pub node: Option<NodeId>,
    /// A client's identity or the reason why it has none, and its address.
    pub client: Option<(Result<Name, String>, Option<IpAddr>)>,
}

impl RelayCall {
    /// `None` if this is no call of a client.
    pub fn of(body: Body) -> Option<RelayCall> {
        match body {
            Body::For(credential, call) => Some(RelayCall::For(credential, call)),
            Body::Finish(credential, call) => Some(RelayCall::Finish(credential, call)),
            body => body.into_client_call().ok().map(RelayCall::Own),
        }
    }

    /// The call itself.
    pub fn call(&self) -> &ClientCall {
        let (RelayCall::Own(call) | RelayCall::For(_, call) | RelayCall::Finish(_, call)) = self;
        call
    }
}

impl From<RelayCall> for Body {
    fn from(call: RelayCall) -> Body {
        match call {
            RelayCall::Own(call) => Body::from(*call),
            RelayCall::For(credential, call) => Body::For(credential, call),
            RelayCall::Finish(credential, call) => Body::Finish(credential, call),
        }
    }
}

/// A node's memory budget and the sizes of its shards, from which each node works out how much the shards may grow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryReport {
    /// The budget, in bytes.
    pub budget: u64,
    /// The bytes of the shards that the node leads, as only those are sure to be current.
    pub shards: Vec<(GroupId, u64)>,
    /// Asks a placement leader of 0.6.0, which does not do that by itself, to raise the cluster to this version.
    pub wanted_version: Option<ClusterVersion>,
    /// Asks such a leader to hurry. This release neither sets nor reads it.
    pub is_urgent: bool,
}

impl From<ClientCall> for Body {
    fn from(call: ClientCall) -> Body {
        match call {
            ClientCall::Shard(group, epoch, timeout_ms, op) => Body::Shard { group, epoch, timeout_ms, op },
            ClientCall::Transfer(group, to) => Body::Transfer { group, to },
            ClientCall::Status => Body::Status,
            ClientCall::Clients => Body::Clients,
            ClientCall::Members(order) => Body::Members(order),
            ClientCall::Access(call) => Body::Access(call),
            ClientCall::Health => Body::Health,
            ClientCall::Delays => Body::Delays,
            ClientCall::Finalize => Body::Finalize,
            ClientCall::BusiestClients => Body::BusiestClients,
            ClientCall::Metrics => Body::Metrics,
            ClientCall::Compare(group) => Body::Compare(group),
        }
    }
}

impl Body {
    /// This call for the caller with this credential. Calls that have no caller stay as they are.
    pub fn on_behalf_of(self, credential: &Arc<Credential>) -> Body {
        match self.into_client_call() {
            Ok(call) => Body::For(credential.clone(), call),
            Err(body) => body,
        }
    }

    #[allow(clippy::result_large_err, reason = "it hands the argument back")]
    fn into_client_call(self) -> Result<Box<ClientCall>, Body> {
        let call = match self {
            Body::Shard { group, epoch, timeout_ms, op } => ClientCall::Shard(group, epoch, timeout_ms, op),
            Body::Transfer { group, to } => ClientCall::Transfer(group, to),
            Body::Status => ClientCall::Status,
            Body::Clients => ClientCall::Clients,
            Body::Members(order) => ClientCall::Members(order),
            Body::Access(call) => ClientCall::Access(call),
            Body::Health => ClientCall::Health,
            Body::Delays => ClientCall::Delays,
            Body::Finalize => ClientCall::Finalize,
            Body::BusiestClients => ClientCall::BusiestClients,
            Body::Metrics => ClientCall::Metrics,
            Body::Compare(group) => ClientCall::Compare(group),
            Body::Raft { .. }
            | Body::Map { .. }
            | Body::Retired3(_)
            | Body::Confirm(_)
            | Body::Hibernating(_)
            | Body::Presence(_)
            | Body::For(..)
            | Body::Finish(..)
            | Body::Memory(_)
            | Body::Findings(_)
            | Body::RouterHeartbeat(_)
            | Body::DialBack(_)
            | Body::Retired21(_)
            | Body::Condition { .. }
            | Body::Relay(..)
            | Body::Relayed(..)
            | Body::RelayClosed(_)
            | Body::Forward(..)
            | Body::Forwarded(..)
            | Body::Witnessed(..)
            | Body::Votes(..)
            | Body::Digest { .. }
            | Body::Compared(_)
            | Body::PolicySync(_) => return Err(self),
        };
        Ok(Box::new(call))
    }
}

/// Whether an operation goes first under overload, because it keeps or ends what a client has. It never waits for a lock.
pub fn is_urgent(op: &Op) -> bool {
    match op {
        Op::KeepAlive { .. }
        | Op::Write(
            Command::Release { .. }
            | Command::ReleaseHeld { .. }
            | Command::Renew { .. }
            | Command::CloseSession { .. }
            | Command::Cancel { .. }
            | Command::Retract { .. }
            | Command::Withdraw { .. }
            | Command::Claim { .. }
            | Command::Break { .. }
            | Command::BreakGrant { .. }
            | Command::EndLockDelay { .. }
            | Command::FinishRun(_)
            | Command::ConfirmRun { .. }
            | Command::GiveBackJob(_)
            | Command::Deregister { .. }
            | Command::DecideTxn(_)
            | Command::ApplyTxn(_),
        ) => true,
        Op::Write(Command::Configure(ask)) => ask.change == Change::Delete,
        Op::Write(command) => !command.is_public(),
        _ => false,
    }
}

/// The operation of a call to a shard, for whichever caller.
#[inline]
pub fn operation(body: &Body) -> Option<&Op> {
    shard_call(body).map(|(_, op)| op)
}

/// The same with the shard.
#[inline]
pub fn shard_call(body: &Body) -> Option<(GroupId, &Op)> {
    let call = match body {
        Body::Shard { group, op, .. } => return Some((*group, op)),
        Body::For(_, call) | Body::Finish(_, call) => call,
        Body::Relay(_, inner) | Body::Relayed(_, inner) | Body::Witnessed(_, inner) => inner.call(),
        _ => return None,
    };
    match call {
        ClientCall::Shard(group, _, _, op) => Some((*group, op)),
        _ => None,
    }
}
