//! The connections to nodes, and the choice of the connection for calls.
//!
//! Both nodes of a pair may dial, so there can be two connections: one dialed by this side and one by the other. Calls
//! use the *preferred* one. The other still carries replies until the side that dialed it closes it.
//!
//! # Invariants
//! 1. A slot holds at most one connection of each direction. A new one replaces the earlier one, which its dialer has
//!    given up, or replaces after a renewal of its certificate.
//! 2. All connections of a slot lead to the same process: a hello with another boot number closes the others.
//! 3. If two connections were made at the same time, both sides prefer the one that the lower node dialed. Otherwise
//!    they prefer the newer one, because a peer dials only when it has no connection.
//! 4. Only the dialer closes a connection that is not preferred, so the two sides never close both.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, task::AbortHandle};
use wardlock_placement::NodeId;

use super::{Shared, code::CloseCode, connection::Connection};

/// Connections that begin within this time were dialed at the same time.
const SAME_TIME: Duration = Duration::from_secs(1);
/// How long a connection that is not preferred stays open for outstanding replies.
const GRACE: Duration = Duration::from_secs(1);
/// The same for a connection that is replaced after a renewal: nearly all long polls are answered within this time.
const LONG_GRACE: Duration = Duration::from_secs(90);

pub(super) struct PeerTable {
    own_node: Option<NodeId>,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    slots: BTreeMap<NodeId, Slot>,
    /// All connections by number, with those of clients.
    connections: BTreeMap<u64, Arc<Connection>>,
}

#[derive(Default)]
struct Slot {
    dialed: Option<Arc<Connection>>,
    accepted: Option<Arc<Connection>>,
    dial_task: Option<DialTask>,
    /// Informs the dial task of a change of the connections.
    changed: Arc<Notify>,
}

/// The task that dials a node while there is no connection to it.
struct DialTask {
    address: String,
    stop: AbortHandle,
}

impl Slot {
    fn side(&mut self, dialed: bool) -> &mut Option<Arc<Connection>> {
        if dialed { &mut self.dialed } else { &mut self.accepted }
    }

    /// Returns the connection for calls.
    fn current(&self, own_node: Option<NodeId>, node: NodeId) -> Option<&Arc<Connection>> {
        let dialed = self.dialed.as_ref().filter(|connection| connection.is_open());
        let accepted = self.accepted.as_ref().filter(|connection| connection.is_open());
        match (dialed, accepted) {
            (Some(dialed), Some(accepted)) => Some(preferred(own_node < Some(node), dialed, accepted)),
            (one, other) => one.or(other),
        }
    }
}

fn preferred<'a>(lower: bool, dialed: &'a Arc<Connection>, accepted: &'a Arc<Connection>) -> &'a Arc<Connection> {
    let apart = dialed.since.max(accepted.since) - dialed.since.min(accepted.since);
    let take_dialed = if apart < SAME_TIME { lower } else { dialed.since > accepted.since };
    if take_dialed { dialed } else { accepted }
}

impl PeerTable {
    pub(super) fn new(own_node: Option<NodeId>) -> PeerTable {
        PeerTable { own_node, peers: Mutex::default() }
    }

    /// Returns the connection for calls to this node.
    pub(super) fn current(&self, node: NodeId) -> Option<Arc<Connection>> {
        self.peers.lock().slots.get(&node)?.current(self.own_node, node).cloned()
    }

    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.peers.lock().slots.get(&node).is_some_and(|slot| slot.current(self.own_node, node).is_some())
    }

    /// Returns the node to which this side has an open connection at an address.
    pub(super) fn node_at(&self, address: SocketAddr) -> Option<NodeId> {
        let peers = self.peers.lock();
        let mut dialed = peers.slots.values().filter_map(|slot| slot.dialed.as_ref());
        dialed.find(|connection| connection.is_open() && connection.remote_address() == address)?.peer.node
    }

    /// Returns every node with a connection or an address, and whether it is connected.
    pub(super) fn peers(&self) -> Vec<(NodeId, bool)> {
        let peers = self.peers.lock();
        peers.slots.iter().map(|(node, slot)| (*node, slot.current(self.own_node, *node).is_some())).collect()
    }

    pub(super) fn connections(&self) -> Vec<Arc<Connection>> {
        self.peers.lock().connections.values().cloned().collect()
    }

    /// Registers a new connection.
    pub(super) fn insert(&self, shared: &Arc<Shared>, connection: &Arc<Connection>) {
        let mut peers = self.peers.lock();
        peers.connections.insert(connection.peer.connection, connection.clone());
        let Some(node) = connection.peer.node else { return };
        let slot = peers.slots.entry(node).or_default();
        let replaced = slot.side(connection.dialed).replace(connection.clone());
        let other = slot.side(!connection.dialed);
        let restarted = other.take_if(|other| other.boot != connection.boot);
        let surplus = match (&slot.dialed, &slot.accepted) {
            (Some(dialed), Some(accepted)) => {
                let kept = preferred(self.own_node < Some(node), dialed, accepted);
                (!Arc::ptr_eq(kept, dialed)).then(|| dialed.clone())
            }
            _ => None,
        };
        slot.changed.notify_one();
        drop(peers);
        let close_after = |grace, old: Arc<Connection>, why| {
            shared.runtime.spawn(async move {
                tokio::time::sleep(grace).await;
                old.close(CloseCode::Replaced, why);
            });
        };
        const REPLACED: &str = "a newer connection has taken its place";
        match replaced {
            Some(old) if old.dialed && old.is_open() && old.boot == connection.boot => {
                close_after(LONG_GRACE, old, REPLACED);
            }
            Some(old) => old.close(CloseCode::Replaced, REPLACED),
            None => {}
        }
        if let Some(old) = restarted {
            old.close(CloseCode::Replaced, REPLACED);
        }
        if let Some(surplus) = surplus {
            close_after(GRACE, surplus, "the other connection is preferred");
        }
    }

    /// Removes a connection that has ended.
    pub(super) fn remove(&self, connection: &Arc<Connection>) {
        let mut peers = self.peers.lock();
        peers.connections.remove(&connection.peer.connection);
        let Some(node) = connection.peer.node else { return };
        let Some(slot) = peers.slots.get_mut(&node) else { return };
        slot.side(connection.dialed).take_if(|known| Arc::ptr_eq(known, connection));
        slot.changed.notify_one();
        if slot.dial_task.is_none() && slot.dialed.is_none() && slot.accepted.is_none() {
            peers.slots.remove(&node);
        }
    }

    /// Starts the dial task of a node, unless one already dials this address.
    pub(super) fn keep(&self, node: NodeId, address: String, start: impl FnOnce(Arc<Notify>) -> AbortHandle) {
        let mut peers = self.peers.lock();
        let slot = peers.slots.entry(node).or_default();
        if slot.dial_task.as_ref().is_some_and(|dial_task| dial_task.address == address) {
            return;
        }
        if let Some(old) = slot.dial_task.take() {
            old.stop.abort();
        }
        slot.dial_task = Some(DialTask { address, stop: start(slot.changed.clone()) });
    }

    pub(super) fn keeps(&self, node: NodeId) -> bool {
        self.peers.lock().slots.get(&node).is_some_and(|slot| slot.dial_task.is_some())
    }

    /// Stops dialing a node, and closes the connection that this side dialed.
    pub(super) fn forget(&self, node: NodeId) {
        let mut peers = self.peers.lock();
        let Some(slot) = peers.slots.get_mut(&node) else { return };
        if let Some(dial_task) = slot.dial_task.take() {
            dial_task.stop.abort();
        }
        let dialed = slot.dialed.take();
        if slot.accepted.is_none() {
            peers.slots.remove(&node);
        }
        drop(peers);
        if let Some(dialed) = dialed {
            dialed.close(CloseCode::Done, "no longer a peer");
        }
    }

    /// Stops all dial tasks.
    pub(super) fn stop_dialing(&self) {
        for slot in self.peers.lock().slots.values_mut() {
            if let Some(dial_task) = slot.dial_task.take() {
                dial_task.stop.abort();
            }
        }
    }
}
