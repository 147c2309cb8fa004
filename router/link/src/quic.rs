//! The link over QUIC. No code outside of this module names the QUIC library.
//!
//! An [`Endpoint`] is one UDP socket, with [spare ones](ports) for connections that a NAT has broken. Two nodes share
//! one connection, whichever of them dialed it, and call each other over it. A client dials nodes and is never called.
//! A connection has one stream for each lane and direction, open from its start to its end. A stream begins with the
//! number of its lane, then come frames. The first frame on the urgent lane is a hello.
//!
//! # Promises
//! 1. [`Peer`] is what the verified certificate says. A node has a node's name in its certificate and the same number
//!    in its hello.
//! 2. Every call that was sent is answered, or completes with [`CallError::Lost`] when its connection ends. A frozen or
//!    unreachable peer ends the connection after the idle timeout, a restarted one at once.
//! 3. A misbehaving peer can end only its own connection. The resources that it can take are limited: handshakes,
//!    clients, streams, frames and queues.
//! 4. A peer gets only messages of the cluster version on which the two sides have agreed in the TLS handshake.
//! 5. A connection ends with its peer's certificate, and is replaced before that if the certificate is renewed.
//! 6. A node is connected to one process of each other node, and [refuses](duplicates) a second one, and a copy.
//!
//! There is no early data, and each client has one connection to a node, because one is enough.

mod accept;
mod code;
mod connection;
mod dial;
pub(crate) mod duplicates;
mod error;
mod hello;
mod lane;
mod peer_timeout;
mod ports;
mod probe;
mod renewal;
mod resolve;
mod seeds;
mod settings;
mod silence;
#[cfg(target_os = "linux")]
mod socket;
mod table;
pub(crate) mod threads;
mod tunnel;

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use dial::Dial;
pub use error::{BindError, DialError};
use futures_util::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
pub use settings::LinkConfig;
use table::PeerTable;
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;
pub use tunnel::Tunnel;
use wardlock_placement::{ClusterVersion, Lineage, NodeId};
use wardlock_wire::{Body, ClientCertificate, FinishedRequest, Hello, Lane, Message, Refusal, Starts, VERSION};

use crate::{
    CallError, CallHandler, Peer, PendingReply, Rejection, Replier, Transport,
    address_shares::AddressShares,
    local,
    log_throttle::LogThrottle,
    pending::Pending,
    tls::{Fresh, Identity},
};

/// How long a closing endpoint waits until its queues are sent, and then until the closing frames have arrived.
const FLUSH: Duration = Duration::from_secs(1);
/// How long a probe waits for an answer from one address.
const PROBE: Duration = Duration::from_secs(2);

/// A socket and its connections. Dropping it closes them at once; [`Endpoint::close`] first sends what is queued.
pub struct Endpoint(Arc<Shared>);

/// The way of an endpoint's datagrams.
enum Carrier {
    Udp(SocketAddr),
    Tunnel(Arc<dyn quinn::AsyncUdpSocket>),
}

/// The state that the tasks of an endpoint share.
struct Shared {
    hello: Hello,
    /// The lineage of this node's cluster and the cluster version that its nodes must read, once they are known.
    restriction: Mutex<Option<(Lineage, ClusterVersion)>>,
    service: Arc<dyn CallHandler>,
    config: LinkConfig,
    quic: quinn::Endpoint,
    spare_ports: ports::SparePorts,
    /// Whether the datagrams go through a [`Tunnel`].
    is_tunneled: bool,
    dialing: Fresh<quinn::ClientConfig>,
    runtime: Handle,
    threads: threads::Threads,
    table: PeerTable,
    duplicates: duplicates::Duplicates,
    /// The node's calls to itself.
    own: Arc<Pending>,
    connections: AtomicU64,
    clients: AddressShares,
    writers: TaskTracker,
    refusals: LogThrottle,
    resolver: resolve::Resolver,
    seed_dials: seeds::SeedDials,
    /// The error of the last attempt to dial each node that has no connection.
    dial_errors: Mutex<BTreeMap<NodeId, DialError>>,
}

impl Shared {
    /// Returns the number for a new connection. Zero is that of this process's calls to itself.
    fn number(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn is_client(&self) -> bool {
        self.hello.node.is_none()
    }

    fn restriction(&self) -> Option<(Lineage, ClusterVersion)> {
        *self.restriction.lock()
    }

    /// Updates the metric for the expiry of this process's certificate.
    fn report_expiry(&self) {
        #[cfg(feature = "metrics")]
        if let Ok(expires) = self.dialing.identity().expires() {
            metrics::gauge!("wardlock_cert_expiry_timestamp_seconds").set(expires as f64);
        }
    }
}

impl Endpoint {
    /// Listens at `address` as the node `node` of `cluster`. Must be called within a runtime, which runs all tasks of
    /// the endpoint.
    pub fn bind(
        address: SocketAddr,
        identity: &Identity,
        cluster: &str,
        node: NodeId,
        service: Arc<dyn CallHandler>,
        config: LinkConfig,
    ) -> Result<Endpoint, BindError> {
        Endpoint::new(Carrier::Udp(address), identity, cluster, Some(node), service, config)
    }

    /// Opens an endpoint that only dials, from any port.
    pub fn client(identity: &Identity, cluster: &str, config: LinkConfig) -> Result<Endpoint, BindError> {
        let any =
            |ip6| Carrier::Udp(if ip6 { (Ipv6Addr::UNSPECIFIED, 0).into() } else { (Ipv4Addr::UNSPECIFIED, 0).into() });
        match Endpoint::new(any(true), identity, cluster, None, Arc::new(NoService), config.clone()) {
            // The machine has no IPv6.
            Err(BindError::Bind { .. }) => {
                Endpoint::new(any(false), identity, cluster, None, Arc::new(NoService), config)
            }
            result => result,
        }
    }

    /// Opens an endpoint that only dials, and has no UDP socket: the caller carries its datagrams. Its seeds are those
    /// of [`Tunnel::seed`].
    pub fn tunneled(identity: &Identity, cluster: &str, config: LinkConfig) -> Result<(Endpoint, Tunnel), BindError> {
        let (socket, tunnel) = tunnel::pair();
        Ok((Endpoint::new(Carrier::Tunnel(socket), identity, cluster, None, Arc::new(NoService), config)?, tunnel))
    }

    fn new(
        carrier: Carrier,
        identity: &Identity,
        cluster: &str,
        node: Option<NodeId>,
        service: Arc<dyn CallHandler>,
        config: LinkConfig,
    ) -> Result<Endpoint, BindError> {
        // A client with a node's certificate is an error too, because its peers would refuse its hello.
        if identity.node() != node {
            return Err(BindError::WrongIdentity { certificate: identity.node(), configured: node });
        }
        identity.check()?;
        let made = config.clone();
        let dialing = Fresh::new(identity, move |identity| settings::client(identity, &made))?;
        let server = node.map(|_| settings::server(identity, &config)).transpose()?;
        // Only the certificates change. The other settings stay, such as the key of the tokens that prove a client's
        // address.
        let accepting = server.clone().map(|server| {
            Fresh::new(identity, move |identity| settings::with_certificates(&server, identity).map(Arc::new))
        });
        let accepting = accepting.transpose()?;
        let (address, is_tunneled) = match carrier {
            Carrier::Udp(address) => (address, false),
            Carrier::Tunnel(_) => ((Ipv4Addr::UNSPECIFIED, 0).into(), true),
        };
        let bind = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => BindError::InUse(address),
            _ => BindError::Bind { address, source },
        };
        let endpoint = settings::endpoint(identity, &config, is_tunneled);
        let runtime = settings::runtime(&endpoint);
        let socket = match carrier {
            Carrier::Udp(address) => {
                let udp = settings::socket(address).map_err(bind)?;
                if node.is_some() && !address.ip().is_loopback() {
                    settings::report_small_buffer(&udp);
                }
                runtime.wrap_udp_socket(udp).map_err(bind)?
            }
            Carrier::Tunnel(socket) => socket,
        };
        let quic = quinn::Endpoint::new_with_abstract_socket(endpoint, server, socket, runtime);
        let quic = quic.map_err(bind)?;
        let hello = Hello { version: VERSION, cluster: cluster.to_owned(), node, boot: rand::random() };
        let shared = Arc::new(Shared {
            hello,
            restriction: Mutex::default(),
            service,
            clients: AddressShares::new(config.clients),
            config,
            quic,
            spare_ports: ports::SparePorts::default(),
            is_tunneled,
            dialing,
            runtime: Handle::current(),
            threads: threads::Threads::default(),
            table: PeerTable::new(node),
            duplicates: duplicates::Duplicates::default(),
            own: Pending::new(),
            connections: AtomicU64::new(0),
            writers: TaskTracker::new(),
            refusals: LogThrottle::new(),
            resolver: resolve::Resolver::system(),
            seed_dials: seeds::SeedDials::default(),
            dial_errors: Mutex::default(),
        });
        identity.follow_files();
        shared.report_expiry();
        if let Some(accepting) = accepting {
            shared.runtime.spawn(accept::accept(shared.clone(), Arc::new(accepting)));
        }
        Ok(Endpoint(shared))
    }

    /// Sets the starts of this node's data directory, which its hellos name from now on. Only the first call counts.
    pub fn set_starts(&self, starts: Starts) {
        self.0.duplicates.state().starts.get_or_insert(starts);
    }

    /// Replaces the starts, and tells the connected nodes. That replaces the connections, so it is for a node that stops.
    pub async fn announce_starts(&self, starts: Starts) {
        self.0.duplicates.state().starts = Some(starts);
        let tell = |node| async move {
            let address = self.0.table.current(node)?.remote_address().to_string();
            dial::dial(&self.0, &address, Some(node), FLUSH, Dial::Again).await.ok()
        };
        join_all(self.connected().into_iter().map(tell)).await;
    }

    /// Resolves with the reason when another node refuses this process as a duplicate of a node. It should stop then.
    pub async fn refused_as_duplicate(&self) -> String {
        let mut refusals = self.0.duplicates.refusal.subscribe();
        // The endpoint has the sender, so the wait does not fail.
        refusals.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Returns the certificates that this endpoint shows.
    pub fn identity(&self) -> &Identity {
        self.0.dialing.identity()
    }

    /// Returns the address that this endpoint listens at or dials from.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.quic.local_addr()
    }

    /// Keeps a connection to a node from now on. Each attempt resolves the name again, and uses the last address that
    /// worked if DNS does not answer. Another address replaces the earlier one at the next attempt.
    pub fn set_peer(&self, node: NodeId, address: String) {
        if self.0.hello.node == Some(node) {
            return;
        }
        let start = |changed| {
            let dialing_task = dial::keep(self.0.clone(), node, address.clone(), changed);
            self.0.runtime.spawn(dialing_task).abort_handle()
        };
        self.0.table.keep(node, address.clone(), start);
    }

    /// Returns whether [`Endpoint::set_peer`] has given an address of this node.
    pub fn keeps(&self, node: NodeId) -> bool {
        self.0.table.keeps(node)
    }

    /// Stops keeping a connection to a node. A connection that the node dialed stays until the node closes it.
    pub fn remove_peer(&self, node: NodeId) {
        self.0.table.forget(node);
    }

    /// Connects to the node at `address` and returns its id. The connection is not kept up; use [`Endpoint::set_peer`]
    /// for that.
    pub async fn connect_seed(&self, address: &str) -> Result<NodeId, DialError> {
        let turn = if self.0.is_client() { Some(self.0.seed_dials.turn(address).await) } else { None };
        let (shared, address) = (self.0.clone(), address.to_owned());
        let dialing = async move {
            let _turn = turn;
            dial::dial(&shared, &address, None, shared.config.handshake_timeout, Dial::Once).await
        };
        let dialing = self.0.runtime.spawn(dialing);
        match dialing.await {
            Ok(result) => result,
            Err(_) => Err(DialError::Stopping),
        }
    }

    /// Waits until a client's calls of [`Endpoint::connect_seed`] have ended, even those that were dropped.
    pub async fn seeds_settled(&self) {
        self.0.seed_dials.settled().await;
    }

    /// Returns whether calls to this node can be sent now.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.0.table.is_connected(node)
    }

    /// Returns the cause if this node has no connection because the last attempt was rejected.
    pub fn rejection(&self, node: NodeId) -> Option<Rejection> {
        self.0.dial_errors.lock().get(&node)?.rejection()
    }

    /// Returns every node with a connection or an address, and whether it is connected now.
    pub fn peers(&self) -> Vec<(NodeId, bool)> {
        self.0.table.peers()
    }

    /// Returns the number of connections, with those of clients.
    pub fn connections(&self) -> usize {
        self.0.table.connections().len()
    }

    /// Returns the part of [`LinkConfig::clients`] that is in use.
    pub fn clients_used(&self) -> f64 {
        self.0.clients.taken() as f64 / self.0.config.clients as f64
    }

    /// Closes the endpoint in order: refuses new calls, sends what is queued, and informs the peers. Takes at most two
    /// seconds.
    pub async fn close(&self) {
        self.0.table.stop_dialing();
        self.0.quic.set_server_config(None);
        self.0.table.connections().iter().for_each(|connection| connection.finish());
        self.0.writers.close();
        let _ = tokio::time::timeout(FLUSH, self.0.writers.wait()).await;
        self.halt();
        let _ = tokio::time::timeout(FLUSH, join(self.0.quic.wait_idle(), self.0.spare_ports.closed())).await;
    }

    fn halt(&self) {
        self.0.table.stop_dialing();
        code::stop(&self.0.quic);
        self.0.spare_ports.close();
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.halt();
    }
}

impl Endpoint {
    fn send_call(&self, to: NodeId, lane: Lane, body: &Body, is_measured: bool) -> PendingReply {
        if self.0.hello.node == Some(to) {
            return local::call(&*self.0.service, &self.0.own, to, body.clone());
        }
        match self.0.table.current(to) {
            Some(connection) => connection.call(lane, body, is_measured),
            None => PendingReply::failed(CallError::NotSent(match self.0.dial_errors.lock().get(&to) {
                Some(error) => format!("no connection to node {to}: {error}"),
                None => format!("no connection to node {to}"),
            })),
        }
    }
}

impl Transport for Endpoint {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        if self.0.hello.node == Some(to) {
            return local::call(&*self.0.service, &self.0.own, to, body);
        }
        self.call_borrowed(to, lane, &body)
    }

    fn call_borrowed(&self, to: NodeId, lane: Lane, body: &Body) -> PendingReply {
        self.send_call(to, lane, body, false)
    }

    fn call_measured(&self, to: NodeId, lane: Lane, body: &Body) -> PendingReply {
        self.send_call(to, lane, body, true)
    }

    fn report(&self, request: FinishedRequest) {
        // The connection to a node that has died still seems open, and would lose the report.
        let mut connections = self.0.table.connections();
        connections.sort_by_cached_key(|connection| connection.silence.duration(Instant::now()));
        let retried = Message::Retried(Box::new(request));
        connections.iter().any(|connection| connection.report(&retried));
    }

    fn clients(&self) -> Vec<ClientCertificate> {
        let connections = self.0.table.connections();
        let mut clients: Vec<_> = connections.iter().filter_map(|connection| connection.client()).collect();
        clients.sort_unstable_by_key(|client| client.expires);
        clients.truncate(ClientCertificate::MANY);
        clients
    }

    fn cluster_version(&self, node: NodeId) -> Option<ClusterVersion> {
        match self.0.hello.node == Some(node) {
            true => Some(ClusterVersion::LATEST),
            false => self.0.table.current(node).map(|connection| connection.cluster_version),
        }
    }

    fn connected(&self) -> Vec<NodeId> {
        self.peers().into_iter().filter_map(|(node, is_connected)| is_connected.then_some(node)).collect()
    }

    fn probe(&self, node: NodeId, address: String) -> BoxFuture<'static, Result<(), String>> {
        let shared = self.0.clone();
        Box::pin(async move {
            let dialed = dial::dial(&shared, &address, Some(node), PROBE, Dial::Probe).await;
            dialed.map(drop).map_err(|error| error.to_string())
        })
    }

    fn restrict(&self, lineage: Lineage, cluster_version: ClusterVersion) {
        let restriction = Some((lineage, cluster_version));
        let mut known = self.0.restriction.lock();
        if std::mem::replace(&mut *known, restriction) == restriction {
            return;
        }
        drop(known);
        for connection in self.0.table.connections() {
            let Some(node) = connection.peer.node else { continue };
            if let Err(hello::Unacceptable(code, why)) =
                hello::admit(node, connection.cluster_version, connection.lineage, restriction)
            {
                connection.close(code, &why);
            }
        }
    }
}

/// Refuses calls to a client.
struct NoService;

impl CallHandler for NoService {
    fn call(&self, _: &Peer, _: Body, reply: Replier) {
        reply.send(Err(Refusal::NotAllowed("a client answers no calls".into())));
    }

    fn closed(&self, _: &Peer) {}
}
