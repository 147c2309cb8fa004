//! The connections between the replicas of a group: Raft's requests, sent over the node's [`Transport`].
//!
//! The replication stream of a replica uses the append lane, with several requests in flight that are answered in
//! order. Appends without entries use it, too, because a new commit index must not overtake the entries before it.
//! Heartbeats have a [`ReplicaClient`] of their own on the urgent lane, like votes and transfers. Snapshots use the
//! bulk lane. This module opens no connection: the requests of all groups to one node share its
//! connection, and those that are ready together leave in one write.
//!
//! Appends may wait in an [outbox](super::outbox), and each answer to one is [judged](Followers) by the entries that the follower has acknowledged before.

mod transfer;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, Stream, StreamExt};
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, StreamAppendError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{sync::Semaphore, time::Instant};
use wardlock_link::{CallError, Transport};
use wardlock_placement::{GroupId, NodeId, ReplicaId};
use wardlock_wire::{
    Body, Lane, Refusal, Response,
    raft::{RaftReply, RaftRequest},
};

use super::{
    config::ELECTION_STEP_MS,
    contacts::{Contact, Contacts},
    followers::{Follower, Followers, Meaning},
    outbox::batched,
    snapshot::{SnapshotData, Traffic},
    throttle::{payload_bytes, throttled},
};
use crate::raft_types::*;

/// A leader may call a new replica before the replica's node has the map. For this long, that is not logged.
const REPLICA_START: Duration = Duration::from_secs(2);
/// Maximum number of appends of one group to one replica in flight, and of their bytes. Small ones must not wait for a
/// round trip, but large ones would only queue at the follower.
const APPENDS_IN_FLIGHT: usize = 64;
const BYTES_IN_FLIGHT: usize = 4 << 20;
/// How long the answer to a heartbeat still counts.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes the connections of one replica.
#[derive(Clone)]
pub struct Network {
    /// The node's connections to the other nodes.
    pub transport: Arc<dyn Transport>,
    /// The group.
    pub group: GroupId,
    /// The replica here.
    pub from: ReplicaId,
    /// The entries that the other replicas have acknowledged.
    pub followers: Arc<Followers>,
    /// Results of the calls to other nodes, for the log.
    pub contacts: Contacts,
    /// The node's snapshots on their way.
    pub traffic: Arc<Traffic>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, node: &ReplicaNode) -> ReplicaClient {
        self.client(target, node.0, Lane::Append)
    }

    /// Heartbeats must arrive in time, whatever appends are in flight. They carry no entries, so they may overtake
    /// them.
    async fn new_heartbeat_client(&mut self, target: u64, node: &ReplicaNode) -> ReplicaClient {
        self.client(target, node.0, Lane::Urgent)
    }
}

impl Network {
    /// Sends a pre-vote. `None`: there is no answer.
    pub(super) async fn pre_vote(&self, target: u64, node: NodeId, request: RaftRequest) -> Option<RaftReply> {
        let client = self.client(target, node, Lane::Urgent);
        client.call(Lane::Urgent, Duration::from_millis(ELECTION_STEP_MS), request).await.ok()
    }

    fn client(&self, target: u64, node: NodeId, appends: Lane) -> ReplicaClient {
        ReplicaClient {
            transport: Arc::clone(&self.transport),
            group: self.group,
            from: self.from,
            to: ReplicaId(target),
            node,
            follower: self.followers.of(ReplicaId(target)),
            contact: self.contacts.with(node),
            traffic: Arc::clone(&self.traffic),
            appends,
            made: Instant::now(),
        }
    }
}

/// The connection to one other replica.
#[derive(Clone)]
pub struct ReplicaClient {
    transport: Arc<dyn Transport>,
    group: GroupId,
    from: ReplicaId,
    to: ReplicaId,
    node: NodeId,
    follower: Arc<Follower>,
    contact: Arc<Contact>,
    traffic: Arc<Traffic>,
    /// The lane for appends, with and without entries.
    appends: Lane,
    made: Instant,
}

impl ReplicaClient {
    async fn call(&self, lane: Lane, timeout: Duration, request: RaftRequest) -> Result<RaftReply, RPCError<Types>> {
        let kind = match &request {
            RaftRequest::Append { .. } => RPCTypes::AppendEntries,
            RaftRequest::Vote { .. } => RPCTypes::Vote,
            RaftRequest::PreVote { .. } => RPCTypes::PreVote,
            RaftRequest::Transfer { .. } => RPCTypes::TransferLeader,
            RaftRequest::Retired4(_) | RaftRequest::SnapshotPart { .. } | RaftRequest::SnapshotEnd { .. } => {
                RPCTypes::InstallSnapshot
            }
        };
        let body = Body::Raft { group: self.group, from: self.from, to: self.to, request };
        let error = match tokio::time::timeout(timeout, self.transport.call(self.node, lane, body)).await {
            Ok(Ok(Response::Raft(reply))) => {
                self.contact.answered();
                return Ok(reply);
            }
            // The link logs these itself.
            Ok(Err(error @ (CallError::NotSent(_) | CallError::Lost))) => return Err(unreachable(error)),
            Ok(Err(error @ CallError::Refused(Refusal::NoReplica { .. }))) if self.made.elapsed() < REPLICA_START => {
                return Err(unreachable(error));
            }
            Ok(Err(CallError::Refused(refusal @ Refusal::SnapshotTooLarge { .. }))) => {
                let why = refusal.to_string();
                self.follower.snapshot_refused();
                self.follower.fails_to_catch_up(self.group, self.node, why.clone());
                return Err(RPCError::Unreachable(Unreachable::from_string(why)));
            }
            Ok(Ok(other)) => unexpected(&other),
            Ok(Err(error)) => unreachable(error),
            Err(_elapsed) => RPCError::Timeout(Timeout { action: kind, id: self.from.0, target: self.to.0, timeout }),
        };
        self.contact.failed(&error);
        Err(error)
    }

    async fn append(&self, rpc: AppendEntriesRequest<Types>, option: RPCOption) -> Result<RaftReply, RPCError<Types>> {
        let request = RaftRequest::Append {
            vote: vote_to_wire(&rpc.vote),
            prev: rpc.prev_log_id.map(pos_to_wire),
            commit: rpc.leader_commit.map(pos_to_wire),
            entries: rpc.entries.iter().map(entry_to_wire).collect(),
        };
        let term = rpc.vote.leader_id.term;
        if self.appends == Lane::Urgent {
            return self.heartbeat(term, rpc.prev_log_id, request, option.hard_ttl()).await;
        }
        let too_slow = || RPCError::Unreachable(Unreachable::from_string("the log cannot be kept for it any longer"));
        let (began, timeout) = (Instant::now(), self.follower.begin_append().ok_or_else(too_slow)?);
        let reply = self.call(Lane::Append, timeout, request).await;
        self.follower.end_append(began.elapsed());
        self.note_answer(term, &reply);
        reply
    }

    /// The library sends the next heartbeat only when this one has ended. So after `wait`, a task takes the answer.
    async fn heartbeat(
        &self,
        term: u64,
        prev: Option<LogId>,
        request: RaftRequest,
        wait: Duration,
    ) -> Result<RaftReply, RPCError<Types>> {
        if let Some(vote) = self.follower.take_higher_vote(term) {
            return Ok(RaftReply::HigherVote(vote));
        }
        let client = self.clone();
        let acknowledged = self.follower.acknowledged(term);
        let mut call = Box::pin(async move {
            let reply = client.call(Lane::Urgent, HEARTBEAT_TIMEOUT, request).await;
            client.note_answer(term, &reply);
            reply
        });
        let elapsed = match tokio::time::timeout(wait, &mut call).await {
            Ok(reply) => return reply,
            Err(elapsed) => elapsed,
        };
        let follower = Arc::clone(&self.follower);
        tokio::spawn(async move {
            match (call.await, prev) {
                (Ok(RaftReply::HigherVote(vote)), _) => follower.keep_higher_vote(vote),
                (Ok(RaftReply::Conflict), Some(prev)) => {
                    follower.judge(term, acknowledged, &Err(StreamAppendError::Conflict(prev)));
                }
                _ => {}
            }
        });
        Err(RPCError::Unreachable(Unreachable::new(&elapsed)))
    }

    fn note_answer(&self, term: u64, reply: &Result<RaftReply, RPCError<Types>>) {
        if matches!(reply, Ok(RaftReply::Appended | RaftReply::AppendedTo(_))) {
            self.follower.note_answer(term, Instant::now());
        }
    }
}

impl RaftNetworkV2<Types> for ReplicaClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let prev = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(prev);
        match (self.append(rpc, option).await?, prev) {
            (RaftReply::Appended, _) => Ok(Ok(last)),
            (RaftReply::AppendedTo(pos), _) => Ok(Ok(pos.map(pos_from_wire))),
            (RaftReply::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (RaftReply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote_from_wire(vote)))),
            (other, _) => Err(unexpected(&other)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let (client, follower) = (self.clone(), Arc::clone(&self.follower));
        let window = Arc::new(Semaphore::new(BYTES_IN_FLIGHT));
        let appends = Box::pin(batched(input, Arc::clone(&follower), self.node, Arc::clone(&self.traffic)));
        let answers = throttled(appends, Arc::clone(&follower), Arc::clone(&self.traffic.load))
            .then(move |rpc| {
                let bytes = rpc.entries.iter().map(payload_bytes).sum::<usize>().min(BYTES_IN_FLIGHT);
                Arc::clone(&window).acquire_many_owned(bytes as u32).map(|permit| (rpc, permit))
            })
            .map(move |(rpc, permit)| {
                let mut client = client.clone();
                let option = option.clone();
                let term = rpc.vote.leader_id.term;
                let before = client.follower.acknowledged(term);
                async move {
                    let response = RaftNetworkV2::append_entries(&mut client, rpc, option).await;
                    drop(permit);
                    (term, before, response)
                }
            })
            .buffered(APPENDS_IN_FLIGHT)
            // The answers come in the order of the appends.
            .map(move |(term, before, answer)| check_answer(&follower, term, before, answer));
        async move { Ok(answers.boxed()) }.boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = RaftRequest::Vote {
            vote: vote_to_wire(&rpc.vote),
            last: rpc.last_log_id.map(pos_to_wire),
            transfer: rpc.leadership_transfer_from.is_some(),
        };
        voted(self.call(Lane::Urgent, option.soft_ttl(), request).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let last = snapshot.meta.last_log_id.map(|log_id| log_id.index);
        let sent = self.send_snapshot(vote_to_wire(&vote), snapshot_to_wire(&snapshot.meta), snapshot.snapshot);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            reply = sent => match reply {
                Ok(RaftReply::Installed(answered)) => {
                    let answered = vote_from_wire(answered);
                    if answered == vote {
                        self.follower.installed(vote.leader_id.term, last);
                    }
                    Ok(SnapshotResponse::new(answered))
                }
                Ok(other) => Err(unexpected(&other).into()),
                // The library would repeat any other failure at once.
                Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error)).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = RaftRequest::Transfer {
            from: vote_to_wire(req.from_leader()),
            to: ReplicaId(*req.to_node_id()),
            last: req.last_log_id().copied().map(pos_to_wire),
        };
        match self.call(Lane::Urgent, option.soft_ttl(), request).await? {
            RaftReply::Transferring => Ok(Ok(())),
            RaftReply::TransferRefused(why) => Err(RPCError::Network(NetworkError::from_string(why))),
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

/// Passes the answer on, unless it contradicts what the follower has acknowledged. The library would take that for a
/// conflict, go back less far than it knows to match, and repeat the append at once, for ever.
fn check_answer(
    follower: &Follower,
    term: u64,
    before: Option<u64>,
    answer: Result<AppendResult<Types>, RPCError<Types>>,
) -> Result<AppendResult<Types>, RPCError<Types>> {
    let answer = answer?;
    match follower.judge(term, before, &answer.clone().map_err(Into::into)) {
        Meaning::Plain => Ok(answer),
        // The library repeats it at once. This keeps the stream right even if a lane loses its order.
        Meaning::Overtook(at) => {
            let why = format!("an append overtook the entries up to {at}");
            Err(RPCError::Network(NetworkError::from_string(why)))
        }
        // The library repeats it after a pause, and does not take the answer for a sign of life. So the leader neither
        // relies on this follower nor hands over to it.
        Meaning::Lost(at) => {
            let why = format!("it has lost the entries up to {at}, which it acknowledged");
            Err(RPCError::Unreachable(Unreachable::from_string(why)))
        }
    }
}

fn voted(reply: RaftReply) -> Result<VoteResponse<Types>, RPCError<Types>> {
    match reply {
        RaftReply::Voted { vote, granted, last } => {
            Ok(VoteResponse::new(vote_from_wire(vote), last.map(pos_from_wire), granted))
        }
        other => Err(unexpected(&other)),
    }
}

/// Every failed call is reported as `Unreachable`, because the library then pauses. It repeats other failures at once,
/// and would call a dead node in a loop.
fn unreachable(error: CallError) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

fn unexpected(what: &dyn std::fmt::Debug) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(format!("an answer of the wrong kind: {what:?}")))
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use wardlock_link::PendingReply;

    use super::*;

    /// Stores the lane of each call, and sends nothing.
    #[derive(Default)]
    struct Lanes(Mutex<Vec<Lane>>);

    impl Transport for Lanes {
        fn call(&self, _: NodeId, lane: Lane, _: Body) -> PendingReply {
            self.0.lock().push(lane);
            PendingReply::failed(CallError::Lost)
        }
    }

    /// A lane keeps the order of its requests.
    #[tokio::test]
    async fn all_appends_of_a_stream_share_a_lane_and_heartbeats_have_another() {
        let lanes = Arc::new(Lanes::default());
        let mut network = Network {
            transport: Arc::clone(&lanes) as _,
            group: GroupId(1),
            from: ReplicaId(1),
            followers: Arc::default(),
            contacts: Contacts::default(),
            traffic: Arc::default(),
        };
        let entry = Entry {
            log_id: pos_from_wire(wardlock_wire::raft::LogPos { term: 1, index: 1 }),
            payload: openraft::EntryPayload::Blank,
        };
        let append = |entries| AppendEntriesRequest {
            vote: vote_from_wire(wardlock_wire::raft::Vote { term: 1, replica: ReplicaId(1), committed: true }),
            prev_log_id: None,
            entries,
            leader_commit: None,
        };
        let stream = network.new_client(2, &ReplicaNode(NodeId(2))).await;
        let heartbeats = network.new_heartbeat_client(2, &ReplicaNode(NodeId(2))).await;
        for (client, entries) in [(&stream, vec![entry]), (&stream, vec![]), (&heartbeats, vec![])] {
            assert!(client.append(append(entries), RPCOption::new(HEARTBEAT_TIMEOUT)).await.is_err());
        }
        assert_eq!(*lanes.0.lock(), [Lane::Append, Lane::Append, Lane::Urgent]);
    }
}
