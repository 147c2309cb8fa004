//! A network in memory, for tests and for a whole cluster on one thread.
//!
//! A [`MemoryNetwork`] delivers real frames between the attached parties, in order for each pair. Delays follow tokio's
//! clock, so a run with a paused clock takes no time and repeats exactly. [`LinkConditions`] delay, lose, duplicate and
//! reorder messages at random, from a seed. Two nodes can be disconnected from each other, and a node's messages can be
//! held back.
//!
//! A lost message looks as on a real network: its caller gets [`CallError::Lost`] after
//! [`MemoryNetwork::set_lost_after`], and does not learn whether the call or the reply was lost. There is no TLS; each
//! party is known by the name under which it was attached.

mod delivery;
mod lasting;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use delivery::{Call, Parcel};
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::sync::{mpsc, watch};
use wardlock_placement::{ClusterVersion, NodeId};
use wardlock_protocol::Name;
use wardlock_wire::{Body, Lane, Message, Refusal, Response, frame};

use crate::{CallError, CallHandler, ClientPeer, Peer, PendingReply, ReplySink, Transport, local, pending::Pending};

/// The most messages in flight from one party to another.
const QUEUE: usize = 1 << 16;
/// The longest delay of a duplicate.
const DUPLICATE_DELAY: Duration = Duration::from_secs(2);

/// An attached node or client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Node(NodeId),
    /// The number of the client's connection.
    Client(u64),
}

/// Connects the attached nodes and clients.
#[derive(Clone)]
pub struct MemoryNetwork(Arc<Mutex<NetworkState>>);

/// The conditions for messages between any two parties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkConditions {
    /// The least delay of a message.
    pub delay: Duration,
    /// The longest additional delay, chosen at random.
    pub jitter: Duration,
    /// The number of messages in a million that are lost.
    pub loss_ppm: u32,
    /// The number of messages in a million that are delivered twice, up to two seconds apart.
    pub duplicate_ppm: u32,
    /// Whether messages can overtake each other.
    pub reorders: bool,
}

struct NetworkState {
    attached: BTreeMap<Party, Attached>,
    links: BTreeMap<(Party, Party), mpsc::Sender<Parcel>>,
    /// The waiting calls from one party to another, until either is detached.
    waiting: BTreeMap<(Party, Party), Arc<Pending>>,
    cuts: BTreeSet<(NodeId, NodeId)>,
    held: BTreeSet<Party>,
    /// The pairs that have no connection, in both orders.
    blocked: BTreeSet<(Party, Party)>,
    /// The additional delay of the messages from and to each node.
    node_delays: BTreeMap<Party, Duration>,
    /// The nodes that stand for an earlier release.
    cluster_versions: BTreeMap<NodeId, ClusterVersion>,
    /// The connections of clients whose messages are lost.
    muted: BTreeSet<u64>,
    /// Changes when held messages can go on.
    released: watch::Sender<()>,
    conditions: LinkConditions,
    lost_after: Duration,
    random: StdRng,
    connections: u64,
}

#[derive(Clone)]
struct Attached {
    connection: u64,
    service: Option<Arc<dyn CallHandler>>,
    client: Option<Arc<ClientEnds>>,
}

/// A client as each node sees it. Nodes keep their own state in a [`ClientPeer`], so two never share one.
struct ClientEnds {
    identity: Result<Name, String>,
    by_node: Mutex<BTreeMap<u64, Arc<ClientPeer>>>,
}

impl ClientEnds {
    fn at(&self, node: &Attached) -> Arc<ClientPeer> {
        let mut by_node = self.by_node.lock();
        let new = || Arc::new(ClientPeer::new(self.identity.clone(), None));
        Arc::clone(by_node.entry(node.connection).or_insert_with(new))
    }
}

impl Default for MemoryNetwork {
    fn default() -> MemoryNetwork {
        MemoryNetwork::new()
    }
}

impl MemoryNetwork {
    /// Creates a network without delays, losses or cuts.
    pub fn new() -> MemoryNetwork {
        MemoryNetwork(Arc::new(Mutex::new(NetworkState {
            attached: BTreeMap::new(),
            links: BTreeMap::new(),
            waiting: BTreeMap::new(),
            cuts: BTreeSet::new(),
            held: BTreeSet::new(),
            blocked: BTreeSet::new(),
            node_delays: BTreeMap::new(),
            cluster_versions: BTreeMap::new(),
            muted: BTreeSet::new(),
            released: watch::Sender::new(()),
            conditions: LinkConditions::default(),
            lost_after: Duration::from_secs(4),
            random: StdRng::seed_from_u64(0),
            connections: 1 << 32,
        })))
    }

    /// Attaches a node's handler and returns the node's transport. If the node was attached before, it is detached
    /// first, as after a restart.
    pub fn attach(&self, node: NodeId, service: Arc<dyn CallHandler>) -> Arc<dyn Transport> {
        self.detach(node);
        let mut state = self.0.lock();
        state.connections += 1;
        let connection = state.connections;
        self.add(state, Party::Node(node), Attached { connection, service: Some(service), client: None })
    }

    /// Attaches a client and returns its transport. Nodes see it as this connection.
    pub fn attach_client(&self, connection: u64) -> Arc<dyn Transport> {
        self.attach_named_client(connection, "client")
    }

    /// Attaches a client whose certificate has this identity.
    pub fn attach_named_client(&self, connection: u64, identity: &str) -> Arc<dyn Transport> {
        self.detach_client(connection);
        let identity = Name::new(identity).map_err(|error| error.to_string());
        let client = Some(Arc::new(ClientEnds { identity, by_node: Mutex::default() }));
        self.add(self.0.lock(), Party::Client(connection), Attached { connection, service: None, client })
    }

    fn add(&self, mut state: MutexGuard<'_, NetworkState>, party: Party, attached: Attached) -> Arc<dyn Transport> {
        let connection = attached.connection;
        state.attached.insert(party, attached);
        Arc::new(Attachment { network: self.clone(), party, connection, own: Pending::new() })
    }

    /// Detaches a node, as if its process ended: calls from and to it are lost, and the other nodes are informed.
    pub fn detach(&self, node: NodeId) {
        self.drop_party(Party::Node(node), Some(node));
    }

    /// Detaches a client and ends its connections.
    pub fn detach_client(&self, connection: u64) {
        self.drop_party(Party::Client(connection), None);
    }

    /// Loses all messages between two nodes from now on.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Loses all messages from `from` to `to` from now on.
    pub fn cut_one_way(&self, from: NodeId, to: NodeId) {
        self.0.lock().cuts.insert((from, to));
    }

    /// Loses all messages from and to a client, until [`MemoryNetwork::unmute_client`] or [`MemoryNetwork::heal`].
    pub fn mute_client(&self, connection: u64) {
        self.0.lock().muted.insert(connection);
    }

    /// Delivers the client's messages again.
    pub fn unmute_client(&self, connection: u64) {
        self.0.lock().muted.remove(&connection);
    }

    /// Holds back all messages from and to a node until [`MemoryNetwork::heal`]. They stay in order and none is lost.
    pub fn hold(&self, node: NodeId) {
        self.0.lock().held.insert(Party::Node(node));
    }

    /// Holds back all messages from and to a client, until [`MemoryNetwork::resume_client`] or [`MemoryNetwork::heal`].
    pub fn hold_client(&self, connection: u64) {
        self.0.lock().held.insert(Party::Client(connection));
    }

    /// Delivers the client's held messages, and its later ones.
    pub fn resume_client(&self, connection: u64) {
        let mut state = self.0.lock();
        state.held.remove(&Party::Client(connection));
        state.released.send_replace(());
    }

    /// Ends all faults: cuts, held messages, losses, duplicates and reordering. The delay stays.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.cuts.clear();
        state.held.clear();
        state.blocked.clear();
        state.node_delays.clear();
        state.muted.clear();
        state.conditions = LinkConditions { delay: state.conditions.delay, ..LinkConditions::default() };
        state.released.send_replace(());
    }

    /// Sets the conditions for messages from now on.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.0.lock().conditions = conditions;
    }

    /// Sets the seed of the network's random numbers.
    pub fn set_seed(&self, seed: u64) {
        self.0.lock().random = StdRng::seed_from_u64(seed);
    }

    /// Sets the time after which a caller learns that a message was lost.
    pub fn set_lost_after(&self, lost_after: Duration) {
        self.0.lock().lost_after = lost_after;
    }

    /// Lets a node stand for a release that reads this cluster version.
    pub fn set_cluster_version(&self, node: NodeId, cluster_version: ClusterVersion) {
        self.0.lock().cluster_versions.insert(node, cluster_version);
    }

    /// The highest cluster version that two parties read.
    fn cluster_version(&self, a: Party, b: Party) -> ClusterVersion {
        let state = self.0.lock();
        let of = |party| match party {
            Party::Node(node) => state.cluster_versions.get(&node).copied().unwrap_or(ClusterVersion::LATEST),
            Party::Client(_) => ClusterVersion::LATEST,
        };
        of(a).min(of(b))
    }

    fn drop_party(&self, party: Party, node: Option<NodeId>) {
        let (gone, others, waiting) = {
            let mut state = self.0.lock();
            let Some(gone) = state.attached.remove(&party) else { return };
            state.links.retain(|(from, to), _| *from != party && *to != party);
            let mut waiting = Vec::new();
            state.waiting.retain(|(from, to), pending| {
                let stays = *from != party && *to != party;
                if !stays {
                    waiting.push(pending.clone());
                }
                stays
            });
            (gone, state.attached.values().cloned().collect::<Vec<_>>(), waiting)
        };
        waiting.iter().for_each(|pending| pending.end());
        for other in &others {
            let Some(service) = &other.service else { continue };
            let client = gone.client.as_ref().map(|client| client.at(other));
            service.closed(&Peer { node, connection: gone.connection, client });
        }
    }

    /// Returns the waiting calls from one party to another, if both are attached.
    fn waiting(&self, from: Party, connection: u64, to: Party) -> Result<Arc<Pending>, CallError> {
        let mut state = self.0.lock();
        let is_attached = state.attached.get(&from).is_some_and(|me| me.connection == connection);
        if !is_attached || !state.attached.contains_key(&to) || state.blocked.contains(&(from, to)) {
            return Err(CallError::NotSent(format!("no connection to {to:?}")));
        }
        Ok(state.waiting.entry((from, to)).or_insert_with(Pending::new).clone())
    }

    /// Sends a message, or returns why it cannot be sent.
    fn send(&self, from: Party, to: Party, lane: Lane, message: &Message, call: Call) -> Result<(), CallError> {
        let mut bytes = bytes::BytesMut::new();
        frame::write(message, lane.frame_bytes(), &mut bytes).map_err(|error| CallError::NotSent(error.to_string()))?;
        let mut state = self.0.lock();
        let LinkConditions { delay, jitter, reorders, .. } = state.conditions;
        let extra = if jitter.is_zero() { jitter } else { state.random.random_range(Duration::ZERO..=jitter) };
        let parcel = Parcel {
            due: tokio::time::Instant::now() + delay + extra + state.node_delay(from, to),
            reorders,
            is_duplicate: false,
            lane,
            bytes,
            call,
        };
        let link = state.links.entry((from, to)).or_insert_with(|| delivery::start(self, from, to));
        link.try_send(parcel).map_err(|_| CallError::NotSent("the queue to this node is full".into()))
    }

    /// Decides the fate of a message that is due.
    fn fate(&self, from: Party, to: Party) -> Fate {
        let mut state = self.0.lock();
        if let (Party::Node(from), Party::Node(to)) = (from, to)
            && state.cuts.contains(&(from, to))
        {
            return Fate::Lose;
        }
        let muted = |party| matches!(party, Party::Client(connection) if state.muted.contains(&connection));
        if muted(from) || muted(to) {
            return Fate::Lose;
        }
        let LinkConditions { loss_ppm, duplicate_ppm, .. } = state.conditions;
        if state.chance(loss_ppm) {
            return Fate::Lose;
        }
        if state.chance(duplicate_ppm) {
            return Fate::DeliverTwice { after: state.random.random_range(Duration::ZERO..=DUPLICATE_DELAY) };
        }
        Fate::Deliver
    }

    /// If messages between these parties are held back, returns a receiver for their release.
    fn held(&self, from: Party, to: Party) -> Option<watch::Receiver<()>> {
        let state = self.0.lock();
        let held = |party| state.held.contains(&party);
        (held(from) || held(to)).then(|| state.released.subscribe())
    }

    fn attached(&self, party: Party) -> Option<Attached> {
        self.0.lock().attached.get(&party).cloned()
    }
}

/// The fate of a message.
enum Fate {
    Lose,
    Deliver,
    /// The message is delivered now and once more later.
    DeliverTwice {
        after: Duration,
    },
}

impl NetworkState {
    fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.random.random_range(0..1_000_000) < ppm
    }
}

/// The transport of one party.
struct Attachment {
    network: MemoryNetwork,
    party: Party,
    connection: u64,
    /// The node's calls to itself.
    own: Arc<Pending>,
}

impl Attachment {
    fn ask(&self, to: NodeId, lane: Lane, body: Body) -> Result<PendingReply, CallError> {
        let pending = self.network.waiting(self.party, self.connection, Party::Node(to))?;
        body.check_readable(self.network.cluster_version(self.party, Party::Node(to)))?;
        let waiting = pending.enter()?;
        let id = waiting.id();
        let sent =
            self.network.send(self.party, Party::Node(to), lane, &Message::Call { id, body }, Call { pending, id });
        sent.map(|()| PendingReply::sent(waiting))
    }
}

impl Transport for Attachment {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        if self.party == Party::Node(to)
            && let Some(service) = self.network.attached(self.party).and_then(|me| me.service)
        {
            return local::call(&*service, &self.own, to, body);
        }
        self.ask(to, lane, body).unwrap_or_else(PendingReply::failed)
    }

    fn cluster_version(&self, node: NodeId) -> Option<ClusterVersion> {
        let other = Party::Node(node);
        let is_blocked = self.network.0.lock().blocked.contains(&(self.party, other));
        self.network.attached(other).filter(|_| !is_blocked).map(|_| self.network.cluster_version(self.party, other))
    }

    fn connected(&self) -> Vec<NodeId> {
        let state = self.network.0.lock();
        let other = |party: &Party| match (self.party, *party) {
            (Party::Node(own), Party::Node(node)) if own == node || state.cuts.contains(&(node, own)) => None,
            pair if state.blocked.contains(&pair) => None,
            (_, Party::Node(node)) => Some(node),
            (_, Party::Client(_)) => None,
        };
        state.attached.keys().filter_map(other).collect()
    }
}

/// The destination of the reply to one call.
struct ReplyPath {
    network: MemoryNetwork,
    from: Party,
    to: Party,
    lane: Lane,
    pending: Arc<Pending>,
}

impl ReplySink for ReplyPath {
    // Only the metrics depend on this, so it takes no part in the network's faults.
    fn announce_queued(&self, id: u64) {
        self.pending.set_queued(id);
    }

    fn reply(&self, id: u64, result: Result<Response, Refusal>) {
        let call = Call { pending: self.pending.clone(), id };
        // The connection of the call may have ended, and another one begun.
        if self.pending.is_open()
            && self.network.send(self.from, self.to, self.lane, &Message::Reply { id, result }, call.clone()).is_err()
        {
            delivery::lose(&self.network, call);
        }
    }
}
