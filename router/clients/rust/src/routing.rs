//! The shard router of a client: its connections and its newest shard map, shared by all handles.
//!
//! One task per client keeps the map fresh: it always has a request for a newer map open at some node. A call that is
//! refused because of an old map wakes the task, which then asks again at once. However many calls wait for a newer
//! map, one request serves them all.
//!
//! A cluster may be bootstrapped again at the same addresses. The versions of its maps begin at 1, so the first request
//! to a node, also after a lost connection, asks for the map of any version. The client follows the new cluster when no
//! node of the old one answers.

mod attempts;
pub(crate) mod credentials;
mod detour;
mod leader_reach;
pub(crate) mod measure;
mod read_shards;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod retry_budget;
pub(crate) mod route_table;
pub(crate) mod token_reader;
pub(crate) mod unpack;
pub(crate) mod witness;

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt, TryFutureExt,
    future::{BoxFuture, ready},
    stream::FuturesUnordered,
};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use wardlock_link::{Backoff, PendingReply, Rejection, Transport, log_queue, quic::DialError, random};
use wardlock_placement::{MapVersion, NodeId, ShardMap};
use wardlock_wire::{Body, Lane, Response};

use self::{
    credentials::Credentials,
    request::{SILENCE, millis},
    retry_budget::RetryBudget,
    route_table::RouteTable,
};
use crate::{
    Error, WatchToken,
    clock::{Clock, WallClock},
    closing::Closing,
    lock::window::Window,
    snapshot::reached::Reached,
    txn::staged::ShardTimes,
    watch::backlog::WatchMemory,
};

/// How long a node may hold the request for a newer map.
const MAP_POLL: Duration = Duration::from_secs(30);
/// The backoff after a request for the map that has failed.
const MAP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), MAP_PAUSE);
/// The longest pause after such a request, or after one that a node could not hold.
const MAP_PAUSE: Duration = Duration::from_secs(1);

/// The number of seeds that are dialed at once.
const SEEDS_AT_ONCE: usize = 4;
/// The time after which a seed counts as silent. It exceeds that of a handshake, so that a slow one is not wasted.
const SEED_TIMEOUT: Duration = Duration::from_millis(4_500);

/// A [`Transport`] that can learn the addresses of nodes.
pub trait Dialer: Transport {
    /// Sets the address of a node.
    fn set_peer(&self, node: NodeId, address: String);

    /// Sets the address of a node unless the dialer has one, which may be newer.
    fn suggest_peer(&self, _: NodeId, _: String) {}

    /// Stops connecting to a node that has left the cluster.
    fn remove_peer(&self, _: NodeId) {}

    /// Connects to an address, and learns from the certificate which node answers there. Calls to that node then work
    /// for a moment at least; [`Dialer::set_peer`] makes them work for long.
    fn connect_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, wardlock_link::CallError>>;

    /// Like [`Dialer::connect_seed`], with an error that tells a rejection from silence. The default reports every
    /// failure as silence.
    fn dial_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, DialError>> {
        self.connect_seed(address).map_err(|error| DialError::Unreachable(error.to_string())).boxed()
    }

    /// Returns the cause if the last attempt to connect to a node was rejected.
    fn rejection(&self, _: NodeId) -> Option<Rejection> {
        None
    }
}

/// A dialer for transports that reach nodes by their numbers alone, within a process for example. Its seeds are node
/// numbers.
pub struct DirectDialer(pub Arc<dyn Transport>);

impl Transport for DirectDialer {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        self.0.call(to, lane, body)
    }
}

impl Dialer for DirectDialer {
    fn set_peer(&self, _: NodeId, _: String) {}

    fn connect_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, wardlock_link::CallError>> {
        let node = address
            .parse()
            .map_err(|_| wardlock_link::CallError::NotSent(format!("{address:?} is not a node's number")));
        ready(node).boxed()
    }
}

/// Sends the calls of one caller.
pub(crate) struct ShardRouter {
    routing: Arc<Routing>,
    pub(crate) credentials: Credentials,
}

impl Deref for ShardRouter {
    type Target = Routing;

    fn deref(&self) -> &Routing {
        &self.routing
    }
}

/// The connections, the clock and the shard map of a client, which all its callers share.
pub(crate) struct Routing {
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) wall_clock: WallClock,
    pub(crate) closing: Closing,
    pub(crate) watch_memory: Arc<WatchMemory>,
    pub(crate) reached: Reached,
    pub(crate) shard_times: ShardTimes,
    retry_budget: RetryBudget,
    pub(crate) window: Window,
    routes: RwLock<Arc<RouteTable>>,
    /// The node that this client runs in, if any, and the address at which others reach it.
    home: OnceLock<(NodeId, String)>,
    witnesses: OnceLock<witness::Witnesses>,
    known_votes: read_shards::KnownVotes,
    /// The address that the dialer has for each node.
    peers: Mutex<BTreeMap<NodeId, String>>,
    relays: detour::Relays,
    pub(crate) reporting: measure::Reporting,
    seeds: Vec<String>,
    /// The node to ask for the next map; 0 if there is none.
    pub(crate) map_source: AtomicU32,
    /// The node whose last answer showed the cluster of the client's map; 0 if there is none.
    verified_source: AtomicU32,
    /// [`WatchToken::of`] the newest map. When it changes, no watch can go on.
    pub(crate) origin: watch::Sender<WatchToken>,
    /// The number of nodes in a row that have not answered a request for the map.
    silent: AtomicU32,
    /// The number of map fetches that were requested.
    requested: AtomicU64,
    wake: Notify,
    /// The number of requested fetches that are done, and the result of the last one.
    served: watch::Sender<(u64, Result<(), Error>)>,
}

impl ShardRouter {
    pub(crate) fn new(
        dialer: Arc<dyn Dialer>,
        clock: Arc<dyn Clock>,
        wall_clock: WallClock,
        seeds: Vec<String>,
    ) -> ShardRouter {
        let routing = Routing {
            dialer,
            clock,
            wall_clock,
            closing: Closing::default(),
            watch_memory: WatchMemory::unlimited(),
            reached: Reached::default(),
            shard_times: ShardTimes::default(),
            retry_budget: RetryBudget::default(),
            window: Window::default(),
            routes: RwLock::new(Arc::new(RouteTable::new(Arc::default(), None))),
            home: OnceLock::new(),
            witnesses: OnceLock::new(),
            known_votes: read_shards::KnownVotes::default(),
            peers: Mutex::default(),
            relays: detour::Relays::new(),
            reporting: measure::Reporting::default(),
            seeds,
            map_source: AtomicU32::new(0),
            verified_source: AtomicU32::new(0),
            origin: watch::Sender::new(WatchToken::of(&ShardMap::default())),
            silent: AtomicU32::new(0),
            requested: AtomicU64::new(0),
            wake: Notify::new(),
            served: watch::Sender::new((0, Ok(()))),
        };
        ShardRouter { routing: Arc::new(routing), credentials: Credentials::Own }
    }

    /// Returns a router over the same connections for another caller.
    pub(crate) fn acting_for(&self, credentials: Credentials) -> ShardRouter {
        ShardRouter { routing: Arc::clone(&self.routing), credentials }
    }

    /// Returns the call with the caller's credential, if there is one.
    pub(crate) fn for_caller(&self, body: Body) -> Body {
        match self.credentials.current() {
            Some(credential) => body.on_behalf_of(&credential),
            None => body,
        }
    }

    /// Returns the newest route table.
    pub(crate) fn routes(&self) -> Arc<RouteTable> {
        self.routes.read().clone()
    }

    /// Takes a map, unless the current one is of the same cluster and as new.
    pub(crate) fn update_map(&self, map: Arc<ShardMap>) {
        let mut routes = self.routes.write();
        let known = routes.map();
        if is_other_cluster(&map, known) {
            log_queue::emit(move || {
                tracing::warn!("the cluster was bootstrapped again: all sessions of the old one are lost")
            });
        } else if (map.incarnation, map.version) <= (known.incarnation, known.version) {
            return;
        }
        let origin = WatchToken::of(&map);
        self.relays.dialing_since.get_or_init(Instant::now);
        let mut peers = self.peers.lock();
        for (id, node) in &map.nodes {
            if self.has_old_addresses(&map) {
                self.dialer.suggest_peer(*id, node.quic.clone());
            } else if peers.get(id) != Some(&node.quic) {
                peers.insert(*id, node.quic.clone());
                self.dialer.set_peer(*id, node.quic.clone());
            }
        }
        for id in map.roster.removed.iter().chain(known.nodes.keys()).filter(|id| !map.nodes.contains_key(id)) {
            peers.remove(id);
            self.dialer.remove_peer(*id);
            // A removed node has no newer maps.
            let _ = self.map_source.compare_exchange(id.0, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
        let next = Arc::new(RouteTable::new(map, Some(&routes)));
        *routes = next;
        self.origin.send_if_modified(|known| std::mem::replace(known, origin) != *known);
    }

    /// See [`Raw::set_local_node`](crate::Raw::set_local_node).
    pub(crate) fn set_local_node(&self, node: NodeId, address: String) {
        // A process has one address, so the first call counts.
        let _ = self.home.set((node, address));
    }

    /// Returns whether a map was made before this client's own node moved to its address. Other nodes may have moved
    /// too, so the addresses that the dialer got at its start are newer than those of the map.
    fn has_old_addresses(&self, map: &ShardMap) -> bool {
        self.home.get().is_some_and(|(node, at)| map.nodes.get(node).is_none_or(|known| known.quic != *at))
    }

    /// Returns the result of the last request for a newer map.
    pub(crate) fn connectivity(&self) -> Result<(), Error> {
        self.served.borrow().1.clone()
    }

    /// Fetches the map by a request that is sent after this call begins.
    pub(crate) async fn refresh(&self) -> Result<(), Error> {
        self.fetched(|| false).await
    }

    /// Completes when the map is newer than `known`, or when a fetch has found no newer one.
    pub(crate) async fn newer_than(&self, known: MapVersion) -> Result<(), Error> {
        let newer = || self.routes().map().version > known;
        if newer() { Ok(()) } else { self.fetched(newer).await }
    }

    /// Waits for a map fetch that begins after this call, or for `enough` after an earlier one.
    async fn fetched(&self, enough: impl Fn() -> bool) -> Result<(), Error> {
        let number = self.requested.fetch_add(1, Ordering::AcqRel) + 1;
        self.wake.notify_one();
        let mut served = self.served.subscribe();
        let done = served.wait_for(|(upto, _)| *upto >= number || enough()).await;
        done.map_or_else(|_| Err(Error::unavailable("the client is closing")), |served| served.1.clone())
    }

    /// Keeps the map fresh while it is polled.
    pub(crate) async fn keep_map(&self) {
        let mut backoff = MAP_BACKOFF;
        loop {
            let requested = self.requested.load(Ordering::Acquire);
            let urgent = requested > self.served.borrow().0;
            // Without a working node, ask for an answer at once: the client must learn whether another node answers.
            let lost = self.connectivity().is_err();
            let none = self.routes().map().version == MapVersion(0);
            let wait = if urgent || lost || none { Duration::ZERO } else { MAP_POLL };
            let fetched = tokio::select! {
                biased;
                fetched = self.fetch_map(wait) => fetched,
                // Drop the long poll and send a request that is answered at once.
                () = self.wake.notified(), if !urgent => continue,
            };
            let failed = fetched.is_err();
            self.served.send_modify(|served| *served = (requested.max(served.0), fetched));
            if failed || (none && !urgent) {
                tokio::time::sleep(backoff.next_jittered()).await;
            } else {
                backoff.reset();
            }
        }
    }

    /// Requests a newer map from one node: the one that should have it, else any of the map's, else a seed.
    async fn fetch_map(&self, wait: Duration) -> Result<(), Error> {
        let source = match NodeId(self.map_source.load(Ordering::Relaxed)) {
            NodeId(0) => self.find_source().await?,
            node => node,
        };
        match self.fetch_from(source, wait).await {
            Ok(()) => {
                self.silent.store(0, Ordering::Relaxed);
                // A node outside the map waits to join, and may wait for this client's map itself.
                let is_member = self.routes().map().nodes.contains_key(&source);
                self.map_source.store(if is_member { source.0 } else { 0 }, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => {
                self.verified_source.store(0, Ordering::Relaxed);
                self.map_source.store(0, Ordering::Relaxed);
                self.silent.fetch_add(1, Ordering::Relaxed);
                Err(error)
            }
        }
    }

    async fn fetch_from(&self, source: NodeId, wait: Duration) -> Result<(), Error> {
        let known = self.routes().map().clone();
        let map = match self.verified_source.load(Ordering::Relaxed) == source.0 {
            true => self.poll_for_map(source, known.version, wait).await?,
            false => match self.ask_for_map(source, MapVersion(0), Duration::ZERO).await? {
                None if known.version > MapVersion(0) => {
                    return Err(Error::no_answer(format!("node {source} has no cluster yet")));
                }
                map => map,
            },
        };
        let Some(map) = map else { return Ok(()) };
        // A node's own client stays with the node's cluster, which the node may have chosen during the call.
        let is_foreign = match self.home.get() {
            Some(_) => is_other_cluster(&map, self.routes().map()),
            None => is_other_cluster(&map, &known) && self.is_alive(&known).await,
        };
        if is_foreign {
            return Err(Error::no_answer(format!("node {source} belongs to another cluster")));
        }
        self.verified_source.store(source.0, Ordering::Relaxed);
        self.update_map(Arc::new(map));
        Ok(())
    }

    /// Waits for a map that is newer than `known`. A node that holds too many such requests answers at once, so the
    /// client then waits for a while itself. Otherwise it would ask again without a pause.
    async fn poll_for_map(&self, node: NodeId, known: MapVersion, wait: Duration) -> Result<Option<ShardMap>, Error> {
        let asked = Instant::now();
        let map = self.ask_for_map(node, known, wait).await?;
        if map.is_none() && !wait.is_zero() && asked.elapsed() < MAP_PAUSE {
            tokio::time::sleep(random::within(MAP_PAUSE / 2..=MAP_PAUSE)).await;
        }
        Ok(map)
    }

    /// Returns whether any node of a map still belongs to that map's cluster.
    async fn is_alive(&self, known: &ShardMap) -> bool {
        let asked = known.nodes.keys().map(|node| self.ask_for_map(*node, MapVersion(0), Duration::ZERO));
        let answers: FuturesUnordered<_> = asked.collect();
        answers.any(|answer| ready(matches!(answer, Ok(Some(map)) if !is_other_cluster(&map, known)))).await
    }

    async fn ask_for_map(&self, node: NodeId, known: MapVersion, wait: Duration) -> Result<Option<ShardMap>, Error> {
        let body = Body::Map { known, wait_ms: millis(wait) };
        let answered = timeout(wait + SILENCE, self.dialer.call(node, Lane::Client, body)).await;
        match answered.map(|answered| answered.map(Response::into_map)) {
            Ok(Ok(Ok(map))) => Ok(map),
            Ok(Ok(_)) => {
                Err(Error::Malformed(format!("node {node} sent an unexpected answer to a request for the map")))
            }
            Ok(Err(error)) => Err(Error::not_connected(format!("node {node}: {error}"), self.dialer.rejection(node))),
            Err(_) => Err(Error::no_answer(format!("node {node} does not answer"))),
        }
    }

    /// Asks a node without a map what it waits for.
    pub(crate) async fn why_not_ready(&self) -> Option<String> {
        let ask = async { self.ask(self.find_source().await?, Body::Health, SILENCE).await };
        match timeout(SILENCE, ask).await {
            Ok(Ok(Response::Health(health))) => health.not_ready,
            _ => None,
        }
    }

    /// Picks a node to ask: usually one of the map's, and now and then a seed, in case all nodes have moved. After
    /// several nodes without an answer a seed is as likely as all nodes together.
    async fn find_source(&self) -> Result<NodeId, Error> {
        let map = self.routes().map().clone();
        let known = map.nodes.len();
        let pick = random::within(0..=known);
        let have_moved = self.silent.load(Ordering::Relaxed) > 1 && random::within(0..=1) == 0;
        if let Some(node) = map.nodes.keys().nth(pick).copied().filter(|_| !have_moved) {
            return Ok(node);
        }
        let (mut why, mut rejection) = ("no seed was given".to_owned(), None);
        let first = random::within(0..self.seeds.len().max(1));
        let mut seeds = self.seeds.iter().cycle().skip(first).take(self.seeds.len());
        // Dial several at once, so that a dead seed costs no time.
        let mut dialed = FuturesUnordered::new();
        loop {
            while dialed.len() < SEEDS_AT_ONCE
                && let Some(seed) = seeds.next()
            {
                dialed.push(self.dial(seed));
            }
            match dialed.next().await {
                Some(Ok(node)) => return Ok(node),
                // A node that rejects this client says more than a seed that is down.
                Some(Err(_)) if rejection.is_some() => {}
                Some(Err(failure)) => (why, rejection) = failure,
                None => break,
            }
        }
        map.nodes.keys().next().copied().ok_or_else(|| Error::not_connected(why, rejection))
    }

    async fn dial(&self, seed: &str) -> Result<NodeId, (String, Option<Rejection>)> {
        match timeout(SEED_TIMEOUT, self.dialer.dial_seed(seed)).await {
            Ok(Ok(node)) => Ok(node),
            Ok(Err(error)) => Err((format!("{seed}: {error}"), error.rejection())),
            Err(_) => Err((format!("{seed} does not answer"), None)),
        }
    }
}

/// Returns whether two maps come from different bootstraps, each of which draws its own key, or recoveries.
fn is_other_cluster(map: &ShardMap, known: &ShardMap) -> bool {
    map.is_bootstrapped() && known.is_bootstrapped() && (map.hash_key != known.hash_key || map.is_other_recovery(known))
}
