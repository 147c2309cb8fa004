//! Passes calls on for a client or a node that cannot reach their destination.
//!
//! A node's own reports [take the same way](crate::host::peers::detour). They leave no state here, so only promises 1 and
//! 4 apply.
//!
//! # Promises
//! 1. A call is passed on once at most.
//! 2. The destination checks it as if the caller were connected there, with the caller's identity and address.
//! 3. The destination learns when the caller's connection ends, so the caller's waiters leave their queues.
//! 4. [`Refusal::Unreachable`] means that the call was not passed on.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use metrics::{Counter, counter};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};
use wardlock_link::{CallError, ClientPeer, Peer, Replier};
use wardlock_placement::NodeId;
use wardlock_wire::{Body, ClientCall, Lane, NodeCall, Op, Refusal, RelayCall, RelayedPeer, is_urgent};

use crate::{group::Group, host::context::Context};

/// The most calls in flight through this node. Urgent calls have as many places of their own.
const CALLS: usize = 16_384;
/// The timeout of a call that names none.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a node's own message.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The numbers of relayed connections begin here, far above those of real ones.
const FIRST_CONNECTION: u64 = 1 << 63;

/// Both ends of the relayed calls.
pub(crate) struct Relay {
    cx: Arc<Context>,
    calls: Arc<Semaphore>,
    urgent_calls: Arc<Semaphore>,
    relayed: Counter,
    /// The nodes to which the calls of each connection were passed on.
    destinations: Mutex<BTreeMap<u64, BTreeSet<NodeId>>>,
    /// The callers behind other nodes, by that node's connection and by their own connection to it.
    callers: Mutex<BTreeMap<(u64, u64), Peer>>,
    next_connection: AtomicU64,
}

impl Relay {
    pub(crate) fn new(cx: Arc<Context>) -> Relay {
        Relay {
            cx,
            calls: Arc::new(Semaphore::new(CALLS)),
            urgent_calls: Arc::new(Semaphore::new(CALLS)),
            relayed: counter!("wardlock_relayed_requests_total"),
            destinations: Mutex::default(),
            callers: Mutex::default(),
            next_connection: AtomicU64::new(FIRST_CONNECTION),
        }
    }

    /// Sends a call of `peer` to another node, and its answer back.
    pub(super) fn pass_on(&self, peer: &Peer, to: NodeId, call: RelayCall, reply: Replier) {
        let (timeout, calls) = match call.call() {
            ClientCall::Shard(group, _, timeout_ms, op) => {
                // A call to a leader that has just died would wait for the end of its connection, and miss the next
                // leader.
                let leads = |group: Group| {
                    group.raft.leader(self.cx.timeouts().lease()).and_then(|it| group.raft.node_of(it)) == Some(to)
                };
                if !self.cx.group(*group).is_none_or(leads) {
                    return reply.send(Err(Refusal::Unreachable));
                }
                let calls = if is_urgent(op) { &self.urgent_calls } else { &self.calls };
                (Duration::from_millis(u64::from(*timeout_ms)), calls)
            }
            _ => (TIMEOUT, &self.calls),
        };
        let lane = if is_keep_alive(&call) { Lane::Urgent } else { Lane::Client };
        let client = peer.client.as_ref().map(|client| (client.identity.clone(), client.address));
        let caller = Box::new(RelayedPeer { connection: peer.connection, node: peer.node, client });
        if self.send(to, lane, Body::Relayed(caller, call), timeout, calls, reply) {
            self.destinations.lock().entry(peer.connection).or_default().insert(to);
        }
    }

    /// Sends a message of the node `from` to another node, and its answer back.
    pub(super) fn forward(&self, from: NodeId, to: NodeId, call: Box<NodeCall>, reply: Replier) {
        self.send(to, call.message.lane(), Body::Forwarded(from, call), NODE_TIMEOUT, &self.urgent_calls, reply);
    }

    /// Returns whether the call was sent. It holds a permit of `calls` until its answer.
    fn send(
        &self,
        to: NodeId,
        lane: Lane,
        body: Body,
        timeout: Duration,
        calls: &Arc<Semaphore>,
        reply: Replier,
    ) -> bool {
        let Ok(permit) = Arc::clone(calls).try_acquire_owned() else {
            reply.send(Err(Refusal::Overloaded));
            return false;
        };
        let mut answer = self.cx.parts.transport.call(to, lane, body);
        if let Some(failure) = answer.failure() {
            let is_overloaded = matches!(failure, CallError::Refused(Refusal::Overloaded));
            reply.send(Err(if is_overloaded { Refusal::Overloaded } else { Refusal::Unreachable }));
            return false;
        }
        self.relayed.increment(1);
        let deadline = Instant::now() + self.cx.timeouts().extend(timeout);
        self.cx.spawn(async move {
            let answered = poll_fn(|context| {
                let (had_queued, polled) = (answer.has_queued(), answer.poll_by(context, Some(deadline)));
                if answer.has_queued() && !had_queued {
                    reply.announce_queued();
                }
                polled
            });
            let answered = answered.await;
            reply.send(match answered {
                Some(Ok(response)) => Ok(response),
                Some(Err(CallError::Refused(refusal))) => Err(refusal),
                Some(Err(CallError::NotSent(_))) => Err(Refusal::Unreachable),
                Some(Err(CallError::Lost)) | None => Err(Refusal::OutcomeUnknown),
            });
            drop(permit);
        });
        true
    }

    /// The caller of a call that came through the node `relay` (promise 2).
    pub(crate) fn caller(&self, relay: &Peer, caller: RelayedPeer, call: &RelayCall) -> Peer {
        let key = (relay.connection, caller.connection);
        let mut callers = self.callers.lock();
        if let Some(known) = callers.get(&key) {
            return known.clone();
        }
        let client = caller.client.map(|(identity, address)| Arc::new(ClientPeer::new(identity, address)));
        let peer = Peer { node: caller.node, connection: self.next_connection.fetch_add(1, Relaxed), client };
        // A keep-alive has another lane, so it can arrive after the end of its connection.
        if !is_keep_alive(call) {
            callers.insert(key, peer.clone());
        }
        peer
    }

    /// Forgets a caller whose connection to the node `relay` has ended.
    pub(super) fn caller_left(&self, relay: &Peer, connection: u64) -> Option<Peer> {
        self.callers.lock().remove(&(relay.connection, connection))
    }

    /// Notes the end of a connection (promise 3). Returns the callers that were behind it.
    pub(super) fn closed(&self, peer: &Peer) -> Vec<Peer> {
        let destinations = self.destinations.lock().remove(&peer.connection);
        for node in destinations.into_iter().flatten() {
            drop(self.cx.parts.transport.call(node, Lane::Client, Body::RelayClosed(peer.connection)));
        }
        let behind = (peer.connection, 0)..=(peer.connection, u64::MAX);
        let mut callers = self.callers.lock();
        let keys = Vec::from_iter(callers.range(behind).map(|(key, _)| *key));
        keys.iter().filter_map(|key| callers.remove(key)).collect()
    }
}

fn is_keep_alive(call: &RelayCall) -> bool {
    matches!(call.call(), ClientCall::Shard(.., Op::KeepAlive { .. }))
}
