//! Dispatches incoming calls: each goes to its group, or gets its answer at once.
//!
//! A call arrives on the thread of its connection, or of the node's gateway. Only [reports](is_report) change threads.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt;
use wardlock_link::{CallHandler, Peer, Replier};
use wardlock_machine::Machine;
use wardlock_placement::{GroupId, MapVersion, NodeId, PLACEMENT, ReplicaId};
use wardlock_protocol::{Limit, Outcome};
use wardlock_wire::{
    Body, LeaderAnswer, LeaderQuery, LeadershipClaim, Op, Refusal, Response, Standing, Witness,
    backup::BackupCall,
    min_cluster_version,
    raft::{Payload, RaftReply, RaftRequest},
};

use super::{
    admission::{needs_owner, only_nodes},
    large_answers::may_be_large,
};
use crate::{
    access::{
        Caller,
        rules::{Origin, Purpose},
    },
    barrier::stands,
    group::ShardRequest,
    host::{
        Host,
        health::delays,
        metrics::{culprits, gauges},
        peers::{conditions, detour, heartbeat, witness},
    },
    raft::Raft,
    raft_types::vote_to_wire,
};

/// The longest that a request for a newer shard map waits.
const MAP_WAIT: Duration = Duration::from_secs(60);

/// Accepts calls before the host has started, and refuses them until [`Self::open`].
#[derive(Default)]
pub struct HostService(OnceLock<Arc<Host>>);

impl HostService {
    /// Hands all further calls to the host.
    pub fn open(&self, host: Arc<Host>) {
        assert!(self.0.set(host).is_ok(), "a service has one host");
    }
}

impl CallHandler for HostService {
    fn call(&self, peer: &Peer, body: Body, reply: Replier) {
        match self.0.get() {
            // Only for nodes, because a client could queue tasks without limit.
            Some(host) if peer.node.is_some() && is_report(&body) && !host.cx.parts.workers.is_empty() => {
                let (own, peer) = (Arc::clone(host), peer.clone());
                host.runtime.spawn(async move { own.dispatch(&peer, body, reply) });
            }
            Some(host) => host.dispatch(peer, body, reply),
            None => reply.send(Err(Refusal::NoReplica { map: MapVersion(0) })),
        }
    }

    fn closed(&self, peer: &Peer) {
        let Some(host) = self.0.get() else { return };
        for caller in host.relay.closed(peer).iter().chain([peer]) {
            host.closed(caller);
        }
    }
}

impl Host {
    fn closed(&self, peer: &Peer) {
        self.health.routers.remove(peer);
        // Followers get this, too: one may be about to lead, with requests of this connection in its inbox.
        for group in self.cx.groups.iter().filter(|group| group.id != PLACEMENT) {
            group.inbox.closed(peer.connection);
        }
    }

    fn dispatch(&self, peer: &Peer, body: Body, mut reply: Replier) {
        let (witness, body) = match body {
            // The node's own client collects the vote from another node, as any client does.
            Body::Witnessed(witness, call) => {
                (Some((peer.node.filter(|node| *node != self.cx.parts.node), witness)), call.into())
            }
            body => (None, body),
        };
        let (credential, purpose, mut body) = match body {
            Body::For(credential, call) => (Some(credential), Purpose::Any, Body::from(*call)),
            Body::Finish(credential, call) => (Some(credential), Purpose::Finish, Body::from(*call)),
            body => (None, Purpose::Any, body),
        };
        // Before anything is queued, logged or recorded.
        if peer.node.is_none() && !is_open_to_clients(&body) {
            return reply.send(Err(only_nodes()));
        }
        if let Body::Shard { group, op, .. } = &body
            && let Some(answer) = malformed(*group, op)
        {
            return reply.send(answer);
        }
        // The map says where the nodes are, and whether there is a policy. A relayed call is checked at its
        // destination, and votes only confirm reads that their leaders check.
        let caller = if matches!(body, Body::Map { .. } | Body::Relay(..) | Body::Votes(..)) {
            Ok(None)
        } else {
            let creator = || self.cx.gate.creator(peer, credential.as_ref());
            let caller = self.cx.gate.caller(peer, credential.as_ref(), purpose);
            caller.map(|caller| caller.or_else(|| needs_owner(&body).then(creator).flatten()))
        };
        if let Err(refusal) =
            caller.and_then(|caller| caller.map_or(Ok(()), |caller| self.cx.admit(caller, &mut body, &mut reply)))
        {
            return reply.send(Err(refusal));
        }
        culprits::count_caller(&self.cx, &body, peer, credential.as_deref(), &reply);
        let node = || peer.node.expect("the call is not open to clients");
        match body {
            Body::Shard { group: PLACEMENT, op: Op::Backup(BackupCall::Describe), .. } => reply.send(self.describe()),
            Body::Shard { group, timeout_ms, op, .. } => self.shard(group, timeout_ms, op, witness, reply),
            Body::Relay(to, call) => self.relay.pass_on(peer, to, call, reply),
            Body::Relayed(caller, call) => {
                let caller = self.relay.caller(peer, *caller, &call);
                reply.set_connection(caller.connection);
                self.dispatch(&caller, call.into(), reply);
            }
            Body::Forward(to, call) => self.relay.forward(node(), to, call, reply),
            Body::Forwarded(from, call) => match detour::accept(&self.cx, peer, from, &call) {
                Ok(sender) => self.dispatch(&sender, call.message.into(), reply),
                Err(refusal) => reply.send(Err(refusal)),
            },
            Body::RelayClosed(connection) => {
                if let Some(caller) = self.relay.caller_left(peer, connection) {
                    self.closed(&caller);
                }
                reply.send(Ok(Response::Done));
            }
            Body::Condition { condition, avoids_leadership } => {
                conditions::take_report(&self.cx, node(), condition, avoids_leadership);
                reply.send(Ok(conditions::answer(&self.cx, node())));
            }
            Body::PolicySync(request) => {
                reply.send(Ok(Response::PolicyUpdate(Box::new(self.policies.answer_sync(node(), request)))));
            }
            Body::Access(call) => self.policies.answer_access(Origin::of(peer, credential), *call, reply),
            Body::For(..) | Body::Finish(..) | Body::Witnessed(..) => {
                reply.send(Err(Refusal::Malformed("a call has one caller".to_owned())))
            }
            Body::Raft { to, request: RaftRequest::Transfer { to: next, .. }, .. }
                if next == to && self.succession.is_draining() =>
            {
                reply.send(Ok(Response::Raft(RaftReply::TransferRefused("the node is stopping".to_owned()))));
            }
            Body::Raft { to, request: RaftRequest::Transfer { to: next, .. }, .. }
                if next == to && self.address.is_unreachable() =>
            {
                reply.send(Ok(Response::Raft(RaftReply::TransferRefused("clients cannot dial the node".to_owned()))));
            }
            // A new leader's first entry passes, or the entries before it could not be committed and purged.
            Body::Raft { group, request: RaftRequest::Append { entries, .. }, .. }
                if !entries.is_empty()
                    && entries.iter().all(|entry| matches!(entry.payload, Payload::Data(_)))
                    && self.cx.groups.get(&group).is_some_and(|group| group.is_log_full()) =>
            {
                reply.send(Err(Refusal::Overloaded));
            }
            Body::Raft { group, from, to, request } => match self.raft(group, to) {
                Some(raft) => {
                    // The first poll is here, before the next request is read. In tasks of their own, appends could
                    // overtake each other.
                    let mut answer = Box::pin(raft.answer(from, request));
                    match (&mut answer).now_or_never() {
                        Some(answer) => reply.send(answer),
                        None => drop(self.cx.tasks.spawn(async move { reply.send(answer.await) })),
                    }
                }
                None => reply.send(Err(self.cx.no_replica())),
            },
            Body::Presence(presence) if Some(presence.report.node) != peer.node => {
                reply.send(Err(Refusal::NotAllowed("a node reports for itself only".to_owned())));
            }
            Body::Presence(presence) => reply.send(self.placement.take_presence(*presence)),
            Body::DialBack(address) => self.address.dial_back(node(), address, reply),
            Body::Members(order) => self.placement.take_order(order, reply),
            Body::Finalize => self.placement.finalize(reply),
            Body::Map { known, wait_ms } => self.answer_map(known, wait_ms, reply),
            Body::Transfer { group, to } => self.transfer(group, to, reply),
            Body::Confirm(claims) => {
                let standings = claims.iter().map(|claim| self.standing(claim)).collect();
                reply.send(Ok(Response::Confirmed(standings)));
            }
            Body::Hibernating(groups) => {
                reply.send(Ok(Response::Hibernating(heartbeat::follow_idle(&self.cx, &groups))))
            }
            Body::Status if self.succession.is_draining() => reply.send(Err(Refusal::Stopping)),
            Body::Status => reply.send(Ok(Response::Status(self.status()))),
            Body::Clients => reply.send(Ok(Response::Clients(self.cx.parts.transport.clients()))),
            Body::Health => self.health.answer(reply),
            Body::Votes(lineage, groups) => witness::answer(&self.cx, lineage, &groups, reply),
            Body::Delays => delays::answer(&self.cx, reply),
            Body::Metrics => gauges::answer(&self.cx, reply),
            Body::Compare(group) => self.comparisons.answer(group, reply),
            Body::Digest { group, to, index } => self.comparisons.answer_digest(group, to, index, reply),
            Body::Compared(result) => {
                self.comparisons.record(&result);
                reply.send(Ok(Response::Done));
            }
            Body::BusiestClients => {
                reply.send(Ok(Response::BusiestClients(self.cx.clients.rates(self.cx.parts.clock.now()))));
            }
            Body::Memory(report) => {
                self.cx.budgets.take_report(node(), report);
                reply.send(Ok(Response::Done));
            }
            Body::RouterHeartbeat(heartbeat) => self.health.note_heartbeat(peer, heartbeat, reply),
            Body::Findings(findings) => reply.send(self.health.routers.put(peer, findings, self.cx.parts.clock.now())),
        }
    }

    /// Answers by the durable vote of the replica that the claim names.
    fn standing(&self, claim: &LeadershipClaim) -> Standing {
        match self.cx.groups.get(&claim.group).filter(|group| group.replica_id == claim.to) {
            Some(group) => stands(group.log.vote().map(|vote| vote_to_wire(&vote)), claim.vote),
            None => Standing::Unknown,
        }
    }

    fn raft(&self, id: GroupId, replica: ReplicaId) -> Option<Raft> {
        self.cx.groups.get(&id).filter(|group| group.replica_id == replica).map(|group| group.raft.clone())
    }

    fn shard(
        &self,
        id: GroupId,
        timeout_ms: u32,
        op: Op,
        witness: Option<(Option<NodeId>, Witness)>,
        mut reply: Replier,
    ) {
        if self.cx.stop.is_cancelled() {
            return reply.send(Err(Refusal::Stopping));
        }
        if let Err(refusal) = self.cx.restrictions.check(&op) {
            return reply.send(Err(refusal));
        }
        let Some(group) = self.cx.groups.get(&id) else {
            return reply.send(Err(self.cx.no_replica()));
        };
        if group.is_outvoted() {
            return reply.send(Err(Refusal::NotLeader { hint: None }));
        }
        if let Op::Write(command) = &op
            && min_cluster_version(command) > self.cx.cluster_version()
        {
            return reply.send(Ok(Response::Outcome(Outcome::Unsupported)));
        }
        if may_be_large(&op) {
            reply.set_pacer(self.large_answers.clone());
        }
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        if let Op::Stale { query, max_age_ms } = op {
            return self.stale.answer(&group, query, max_age_ms, timeout, reply);
        }
        if let Op::LeaderQuery(LeaderQuery::Outstanding { webhook }) = op {
            let is_seen = |machine: &Machine| {
                machine.webhook_owner(&webhook).is_none_or(|owner| Caller::viewer(&reply).sees_webhook(owner))
            };
            return match group.replica.machine(is_seen) {
                Some(false) => reply.send(Ok(Response::LeaderAnswer(LeaderAnswer::Outstanding(None)))),
                _ => self.replicas.deliverers.outstanding(id, webhook, reply),
            };
        }
        let until = self.cx.parts.clock.now() + timeout;
        group.inbox.push(ShardRequest { op, until, witness, reply });
    }

    fn answer_map(&self, known: MapVersion, wait_ms: u32, reply: Replier) {
        let map = self.cx.map();
        // Data without an inventory has no map until its placement group has a leader. "None" would let others bootstrap.
        if !map.is_bootstrapped() && self.cx.stored_groups().iter().any(|group| *group != PLACEMENT) {
            return reply.send(Err(self.cx.no_replica()));
        }
        if map.version > known || wait_ms == 0 {
            let newer = (map.version > known).then(|| (*map).clone());
            return reply.send(Ok(Response::map(newer)));
        }
        let Ok(permit) = Arc::clone(&self.map_waits).try_acquire_owned() else {
            return reply.send(Ok(Response::Map(None)));
        };
        let mut maps = self.cx.parts.maps.subscribe();
        self.cx.spawn(async move {
            let wait = Duration::from_millis(u64::from(wait_ms)).min(MAP_WAIT);
            let newer = tokio::time::timeout(wait, maps.wait_for(|map| map.version > known)).await;
            let newer = newer.ok().and_then(Result::ok).map(|map| (**map).clone());
            reply.send(Ok(Response::map(newer)));
            drop(permit);
        });
    }

    fn transfer(&self, id: GroupId, to: NodeId, reply: Replier) {
        let Some(group) = self.cx.group(id) else {
            return reply.send(Err(self.cx.no_replica()));
        };
        let succession = Arc::clone(&self.succession);
        self.cx.spawn(async move {
            let handed = succession.hand_to(&group, to).await;
            reply.send(handed.map(|()| Response::Done));
        });
    }
}

/// Whether a peer that is no node may make this call, if its rights allow. This is the only place that decides it, and it
/// has no wildcard, so the author of a new message must choose.
#[deny(clippy::wildcard_enum_match_arm)]
fn is_open_to_clients(body: &Body) -> bool {
    match body {
        Body::Shard { op, .. } => match op {
            Op::Write(command) => command.is_public(),
            Op::ReadIndex => false,
            Op::Read(_)
            | Op::KeepAlive { .. }
            | Op::Watch { .. }
            | Op::Stale { .. }
            | Op::Marked(_)
            | Op::LeaderQuery(_)
            | Op::Backup(_) => true,
        },
        // The destination of a relayed call applies this rule to what it contains.
        Body::Relay(..)
        | Body::Map { .. }
        | Body::Transfer { .. }
        | Body::Status
        | Body::Clients
        | Body::Members(_)
        | Body::Access(_)
        | Body::Health
        | Body::Findings(_)
        | Body::RouterHeartbeat(_)
        | Body::Delays
        | Body::Finalize
        | Body::BusiestClients
        | Body::Metrics
        | Body::Votes(..)
        | Body::Compare(_) => true,
        // `dispatch` has unwrapped these before it asks.
        Body::For(..) | Body::Finish(..) | Body::Witnessed(..) => false,
        Body::Raft { .. }
        | Body::Retired3(_)
        | Body::Confirm(_)
        | Body::Hibernating(_)
        | Body::Presence(_)
        | Body::PolicySync(_)
        | Body::DialBack(_)
        | Body::Memory(_)
        | Body::Retired21(_)
        | Body::Condition { .. }
        | Body::Relayed(..)
        | Body::RelayClosed(_)
        | Body::Digest { .. }
        | Body::Compared(_)
        | Body::Forward(..)
        | Body::Forwarded(..) => false,
    }
}

/// The answer to an operation that no peer can send, whatever its rights are.
fn malformed(id: GroupId, op: &Op) -> Option<Result<Response, Refusal>> {
    let refusal = match op {
        Op::Backup(BackupCall::Describe) => return None,
        _ if id == PLACEMENT => Refusal::Malformed("the placement group has no locks".to_owned()),
        Op::Write(command) if !command.is_within_bounds() => {
            return Some(Ok(Response::Outcome(Outcome::Limit(Limit::Field))));
        }
        Op::Marked(query) if !query.is_list() => Refusal::Malformed("only a list has a revision".to_owned()),
        Op::Read(query) | Op::Marked(query) | Op::Watch { query, .. } | Op::Stale { query, .. }
            if !query.is_within_bounds() =>
        {
            Refusal::Malformed("the query exceeds a limit".to_owned())
        }
        _ => return None,
    };
    Some(Err(refusal))
}

/// Whether a call changes the state of the host's own tasks. It runs on their thread, so it never comes between two of
/// their steps.
fn is_report(body: &Body) -> bool {
    matches!(
        body,
        Body::Presence(_)
            | Body::Condition { .. }
            | Body::Memory(_)
            | Body::PolicySync(_)
            | Body::DialBack(_)
            | Body::Forwarded(..)
    )
}
