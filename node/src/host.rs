//! The replicas of one node, and the tasks that keep them going.
//!
//! A [`Host`] gets all its parts from outside: a clock, a transport, an opened log, opened snapshots. It opens no
//! socket and starts no thread, and its tasks run on the runtime that started it. A process passes real parts
//! ([`crate::node`]). A test passes them to three hosts on one thread with a paused clock.
//!
//! Beside the groups' own runners these tasks run:
//! - The [`Pacer`] starts the groups' entries and read rounds together, and the [`Barrier`] runs those rounds.
//! - [`heartbeat`] sends the heartbeats of all groups at once.
//! - [`compaction`] takes snapshots, one at a time, and purges the logs.
//! - [`report`] tells the placement group's nodes which groups this node leads.
//! - [`placement_driver`] and [`deadlocks`] work where this node leads the placement group: the first executes the
//!   planner's steps, the second ends deadlocks.
//! - [`map_sync`] fetches the shard map for nodes without a replica of the placement group.
//! - [`trouble`] logs failures between the replicas.
//!
//! When the node stops, [`drain`] hands the leaderships to other nodes first. [`succession`] decides about every
//! transfer of a leadership.

mod compaction;
mod deadlocks;
mod dispatch;
mod drain;
mod gauges;
mod heartbeat;
mod map_sync;
mod placement_driver;
mod report;
mod stale;
mod status;
mod succession;
mod trouble;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use dashmap::DashMap;
use futures_util::future::join_all;
use tokio::sync::{Semaphore, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use wardlock_placement::{Goal, GroupId, NodeId, PLACEMENT, Replica, ReplicaId, ShardMap, founding_replicas};
use wardlock_router::{Client, link::Transport, random};
use wardlock_wire::{Report, Vitals};

pub use self::dispatch::HostService;
use crate::{
    barrier::Barrier,
    clock::Clock,
    config::Timing,
    disk::{OnFatal, log::SharedLog, snapshots::Snapshots},
    group::{Group, Inbox, runner::Runner},
    hooks,
    metrics::{ShardMetrics, StaleMetrics},
    pacer::Pacer,
    raft::{self, Raft, contacts::Contacts, network::Network, store::Store},
};

/// How long the other replicas of a new group leave it to the first one to initialize the group.
const INITIALIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// A leader counts as gone after a silence of this many times the longest election timeout. So a failover that succeeds
/// at once raises no alarm.
const LEADER_TIMEOUT: u32 = 3;

/// The parts that a host is made of.
pub struct Parts {
    /// This node's number.
    pub node: NodeId,
    /// The nodes in the cluster's configuration.
    pub nodes: BTreeSet<NodeId>,
    /// The addresses at which others reach this node.
    pub addresses: wardlock_placement::Node,
    /// The numbers of shards and replicas that the placement leader works towards.
    pub goal: Goal,
    /// The heartbeat and election timeouts.
    pub timing: Timing,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The connections to the other nodes, and to this one.
    pub transport: Arc<dyn Transport>,
    /// A client for calls to other shards.
    pub client: Client,
    /// The log of all groups.
    pub log: SharedLog,
    /// The snapshots of all groups.
    pub snapshots: Arc<Snapshots>,
    /// Whether the disk is nearly full.
    pub disk_low: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Called with the reason when this node must stop, because its disk failed or a group ended by itself.
    pub on_fatal: OnFatal,
    /// The newest shard map that this node knows. The placement group's replica writes it, or [`map_sync`] on a node
    /// without one.
    pub maps: watch::Sender<Arc<ShardMap>>,
    /// The settings for webhooks.
    pub webhooks: hooks::Settings,
    /// The state of the machine, for the node's status. The host adds the clock.
    pub vitals: Arc<dyn Fn() -> Vitals + Send + Sync>,
}

/// The replicas of one node.
pub struct Host {
    parts: Parts,
    config: Arc<raft::Config>,
    groups: DashMap<GroupId, Group, random::Hashing>,
    barrier: Arc<Barrier>,
    pacer: Arc<Pacer>,
    deliverers: Arc<hooks::Deliverers>,
    reports: Mutex<BTreeMap<NodeId, (Report, Duration)>>,
    /// Results of the calls to other nodes, for the log.
    contacts: Contacts,
    /// Where the logs of the groups that this node leads end.
    ends: Mutex<succession::Ends>,
    /// Notified when a group was added to `groups`.
    opened: watch::Sender<()>,
    /// Set when this node stops. From then on it takes no leadership.
    draining: AtomicBool,
    /// Bounds the requests for a newer shard map that wait here.
    held_maps: Arc<Semaphore>,
    stale_metrics: StaleMetrics,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The reasons why a host cannot start or open a group.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The consensus library refuses the timing.
    #[error("the timing is refused: {0}")]
    Timing(String),
    /// The replica's state cannot be recovered.
    #[error("group {group} cannot be recovered: {why}")]
    Group {
        /// The group.
        group: GroupId,
        /// The reason, as the library or the disk gives it.
        why: String,
    },
}

impl Host {
    /// Starts the placement group's replica, if this node has one, and each replica that the shard map gives this node.
    pub async fn start(parts: Parts) -> Result<Arc<Host>, HostError> {
        let config = raft::config(&parts.timing).map_err(HostError::Timing)?;
        let host = Arc::new(Host {
            config: Arc::new(config),
            groups: DashMap::default(),
            barrier: Arc::new(Barrier::new(Arc::clone(&parts.transport), parts.timing.election_max)),
            pacer: Arc::default(),
            deliverers: hooks::Deliverers::new(parts.webhooks.clone(), parts.client.clone(), Arc::clone(&parts.clock)),
            reports: Mutex::default(),
            contacts: Contacts::default(),
            ends: Mutex::default(),
            opened: watch::Sender::new(()),
            draining: AtomicBool::new(false),
            held_maps: Arc::new(Semaphore::new(1024)),
            stale_metrics: StaleMetrics::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            parts,
        });
        let founders = founding_replicas(&host.parts.nodes.iter().copied().collect::<Vec<_>>());
        if founders.iter().any(|replica| replica.node == host.parts.node) {
            host.open_group(PLACEMENT, &founders).await?;
        }
        host.spawn(Arc::clone(&host).follow_map());
        host.spawn(Arc::clone(&host.barrier).run());
        host.spawn(Arc::clone(&host.pacer).run());
        host.spawn(heartbeat::run(Arc::clone(&host)));
        host.spawn(compaction::run(Arc::clone(&host)));
        host.spawn(report::run(Arc::clone(&host)));
        host.spawn(trouble::run(Arc::clone(&host)));
        host.spawn(map_sync::run(Arc::clone(&host)));
        if host.groups.contains_key(&PLACEMENT) {
            host.spawn(placement_driver::run(Arc::clone(&host)));
            host.spawn(deadlocks::run(Arc::clone(&host)));
        }
        Ok(host)
    }

    /// The newest shard map that this node knows.
    pub fn map(&self) -> Arc<ShardMap> {
        Arc::clone(&self.parts.maps.borrow())
    }

    /// Resolves when the shards exist, the shard map has this node's address, and every group of this node knows a
    /// leader.
    pub async fn ready(&self) {
        let mut maps = self.parts.maps.subscribe();
        let founded = maps.wait_for(|map| map.shards().next().is_some() && self.is_found_by(map)).await;
        let Ok(map) = founded.map(|map| Arc::clone(&map)) else { return };
        let is_here = |replica: &Replica| replica.node == self.parts.node;
        let mut opened = self.opened.subscribe();
        for (id, _) in map.groups.iter().filter(|(_, group)| group.replicas.iter().any(is_here)) {
            let open = opened.wait_for(|()| self.groups.contains_key(id)).await.is_ok();
            if let Some(group) = self.groups.get(id).map(|group| group.clone()).filter(|_| open) {
                let mut news = group.raft.leader_news();
                while self.leader(&group).is_none() && news.changed().await {}
            }
        }
    }

    /// Whether the shard map has the right address of this node. After a restart at another address it does not, until
    /// the node is registered again.
    fn is_found_by(&self, map: &ShardMap) -> bool {
        map.nodes.get(&self.parts.node).is_some_and(|known| known.quic == self.parts.addresses.quic)
    }

    /// The replica that leads a group now, as far as this node knows.
    fn leader(&self, group: &Group) -> Option<ReplicaId> {
        group.raft.leader(LEADER_TIMEOUT * self.parts.timing.election_max)
    }

    /// Why this node is not ready, for probes. `None` if it is.
    pub fn not_ready(&self) -> Option<String> {
        let map = self.map();
        if map.shards().next().is_none() {
            return Some("the cluster has no shards yet".to_owned());
        }
        if !self.is_found_by(&map) {
            return Some("the shard map does not have this node's address yet".to_owned());
        }
        let without = self.groups.iter().filter(|group| self.leader(group).is_none()).count();
        (without > 0).then(|| format!("{without} groups of this node have no leader"))
    }

    /// Hands every leadership to another node, then stops the groups.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        self.halt().await;
    }

    /// Stops the groups. The leaderships stay here until other nodes time out.
    pub async fn halt(&self) {
        self.stop.cancel();
        self.tasks.close();
        let _ = tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await;
        let groups: Vec<Group> = self.groups.iter().map(|group| group.clone()).collect();
        let stops = groups.iter().map(|group| async {
            if let Err(error) = group.raft.stop().await {
                tracing::warn!("group {} did not stop cleanly: {error}", group.id);
            }
        });
        join_all(stops).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        });
    }

    async fn follow_map(self: Arc<Self>) {
        let mut maps = self.parts.maps.subscribe();
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            // So this node's own client needs no other node to learn the map, which matters most if there is no other
            // node.
            self.parts.client.update_map(Arc::clone(&map));
            for (id, group) in &map.groups {
                let is_here = group.replicas.iter().any(|replica| replica.node == self.parts.node);
                if is_here && !self.groups.contains_key(id) {
                    // A group that cannot be recovered must not look like an empty one, so the process stops.
                    if let Err(error) = self.open_group(*id, &group.replicas).await {
                        (self.parts.on_fatal)(&error.to_string());
                    }
                }
            }
            if maps.changed().await.is_err() {
                return;
            }
        }
    }

    async fn open_group(&self, id: GroupId, replicas: &[Replica]) -> Result<(), HostError> {
        let failed = |why: String| HostError::Group { group: id, why };
        let own = replicas
            .iter()
            .find(|replica| replica.node == self.parts.node)
            .ok_or_else(|| failed("the map gives this node no replica".to_owned()))?;
        let (store, replica) = Store::open(
            id,
            Arc::clone(&self.parts.snapshots),
            self.parts.maps.clone(),
            Arc::clone(&self.parts.on_fatal),
        )
        .await
        .map_err(|error| failed(error.to_string()))?;
        let network = Network {
            transport: Arc::clone(&self.parts.transport),
            group: id,
            from: own.id,
            followers: Arc::default(),
            contacts: self.contacts.clone(),
        };
        let log = self.parts.log.group(id);
        let raft = Raft::start(own.id, Arc::clone(&self.config), network, log.clone(), store).await.map_err(failed)?;
        let group = Group {
            id,
            replica_id: own.id,
            raft: raft.clone(),
            replica,
            log,
            inbox: Arc::new(Inbox::default()),
            freshness: Arc::default(),
            leader_view: Arc::default(),
        };
        if id == PLACEMENT {
            self.spawn(gauges::count_placement_leaders(raft.clone()));
        } else {
            let (hooks, hook_changes) = watch::channel(None);
            self.spawn(hooks::run(Arc::clone(&self.deliverers), group.clone(), hook_changes));
            let runner = Runner {
                group: group.clone(),
                clock: Arc::clone(&self.parts.clock),
                barrier: Arc::clone(&self.barrier),
                pacer: Arc::clone(&self.pacer),
                client: self.parts.client.clone(),
                disk_low: Arc::clone(&self.parts.disk_low),
                maps: self.parts.maps.subscribe(),
                // The library's own leader lease: it refuses proposals after this silence.
                quorum_timeout: self.parts.timing.election_max,
                metrics: ShardMetrics::new(id),
                on_fatal: Arc::clone(&self.parts.on_fatal),
                stop: self.stop.clone(),
                hooks,
            };
            self.tasks.spawn(runner.run());
        }
        self.groups.insert(id, group);
        self.opened.send_replace(());
        // The group's first replica starts at once, so that it becomes the first leader.
        let is_first = replicas.first().is_some_and(|replica| replica.node == self.parts.node);
        let replicas = replicas.to_vec();
        self.spawn(async move {
            if !is_first {
                tokio::time::sleep(INITIALIZE_TIMEOUT).await;
            }
            raft.initialize(&replicas).await;
        });
        Ok(())
    }
}
