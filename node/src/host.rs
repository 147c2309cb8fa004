//! The replicas of one node, and the tasks that keep them going.
//!
//! A [`Host`] gets all its [`Parts`] from outside: a clock, a transport, an opened log, opened snapshots. It opens no
//! socket and starts no thread, and its tasks run on the runtime that started it, or on the workers that it is given. A
//! process passes real parts ([`crate::node`]). A test passes them to three hosts on one thread with a paused clock.
//!
//! Each module uses only those before it:
//! - [`context`] has the state that all share: the open groups, the shard map, and the tasks.
//! - [`peers`] deals with the other nodes: heartbeats, their health, detours, and transfers of leadership.
//! - [`placement`] follows the shard map and the access policy, and changes them where this node leads.
//! - [`replicas`] opens, moves, compacts, compares and erases this node's replicas.
//! - [`metrics`] reads the gauges.
//! - [`health`] answers probes and `wardlock doctor`.
//! - [`calls`] checks each incoming call, and hands it to its part. No other module uses the [`Host`] itself.

mod calls;
mod context;
mod health;
mod metrics;
mod peers;
mod placement;
mod replicas;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::Semaphore};
use wardlock_client::Client;
use wardlock_placement::{GroupId, Membership, NodeId, ShardMap};
use wardlock_process::findings::Findings;
use wardlock_wire::Status;

pub use self::{
    calls::dispatch::HostService,
    context::parts::{Parts, Start},
    replicas::lifecycle::HostError,
};
use self::{
    calls::{large_answers::LargeAnswers, relay::Relay, stale::StaleReads},
    context::{Context, restrictions::Restrictions},
    health::{doctor::HealthReport, readiness::Readiness, status},
    metrics::gauges::Gauges,
    peers::{
        address_check::{self, AddressCheck},
        conditions, heartbeat,
        succession::Succession,
        witness,
    },
    placement::{
        leader::PlacementLeader,
        map_sync,
        policy::{self, Policies},
    },
    replicas::{budget, compaction, comparison::Comparisons, lifecycle::Replicas, moves, report, trouble},
};
use crate::{
    access::Gate,
    disk,
    environment::Environment,
    memory::Memory,
    metrics::Sample,
    pacer::load::{Load, Times},
    raft::replica::Replica,
};

/// The maximum number of requests that wait here for a newer shard map. It is twice the limit on connected clients,
/// each of which has one such request.
const MAP_WAITS: usize = 8_192;

/// The replicas of one node.
pub struct Host {
    cx: Arc<Context>,
    succession: Arc<Succession>,
    address: Arc<AddressCheck>,
    placement: Arc<PlacementLeader>,
    policies: Arc<Policies>,
    replicas: Arc<Replicas>,
    comparisons: Arc<Comparisons>,
    gauges: Gauges,
    readiness: Arc<Readiness>,
    health: Arc<HealthReport>,
    stale: Arc<StaleReads>,
    relay: Relay,
    large_answers: Arc<LargeAnswers>,
    map_waits: Arc<Semaphore>,
    /// The runtime of the host's own tasks.
    runtime: Handle,
}

impl Host {
    /// Starts the placement group's replica, if this node has one, and each replica that the shard map gives this node.
    pub fn start(parts: Parts, environment: Environment) -> BoxFuture<'static, Result<Arc<Host>, HostError>> {
        Box::pin(Host::assemble(parts, environment))
    }

    /// The nodes to which this one would give no leadership now.
    pub fn avoided_nodes(&self) -> BTreeSet<NodeId> {
        conditions::avoided(&self.cx)
    }

    /// From now on this node leads only what no other node can.
    pub fn avoid_leadership(&self) {
        self.cx.contacts.avoid_leadership();
    }

    async fn assemble(parts: Parts, environment: Environment) -> Result<Arc<Host>, HostError> {
        let cx = Arc::new(Context::new(parts, environment));
        if let Some(policy) = disk::policy::load(&cx.parts.snapshots)? {
            cx.gate.install(policy);
        }
        witness::install(&cx);
        let succession = Arc::new(Succession::new(cx.clone()));
        let address = Arc::new(AddressCheck::new(cx.clone(), succession.clone()));
        let placement = Arc::new(PlacementLeader::new(cx.clone(), address.clone()));
        let policies = Arc::new(Policies::new(cx.clone(), placement.clone()));
        let replicas = Replicas::start(cx.clone(), placement.clone()).await?;
        let comparisons = Arc::new(Comparisons::new(cx.clone(), succession.clone()));
        let gauges = Gauges::new(cx.clone(), placement.clone(), comparisons.clone());
        let readiness = Arc::new(Readiness::new(cx.clone(), replicas.clone(), address.clone()));
        let health = Arc::new(HealthReport::new(cx.clone(), readiness.clone(), comparisons.clone()));
        let stale = Arc::new(StaleReads::new(cx.clone()));
        let large_answers = Arc::<LargeAnswers>::default();
        cx.spawn(Arc::clone(&large_answers).run(Arc::clone(&cx.pacer.load)));
        cx.spawn(heartbeat::run(cx.clone(), succession.clone()));
        cx.spawn(conditions::run(cx.clone()));
        cx.spawn(compaction::run(cx.clone()));
        cx.spawn(Arc::clone(&comparisons).run());
        cx.spawn(budget::run(cx.clone()));
        cx.spawn(address_check::run(address.clone()));
        cx.spawn(report::run(cx.clone(), replicas.clone(), address.clone(), succession.clone()));
        cx.spawn(trouble::run(cx.clone(), replicas.clone()));
        cx.spawn(map_sync::run(cx.clone()));
        cx.spawn(moves::run(cx.clone(), succession.clone()));
        cx.spawn(policy::run(policies.clone()));
        let map_waits = Arc::new(Semaphore::new(MAP_WAITS));
        Ok(Arc::new(Host {
            relay: Relay::new(cx.clone()),
            cx,
            succession,
            address,
            placement,
            policies,
            replicas,
            comparisons,
            gauges,
            readiness,
            health,
            stale,
            large_answers,
            map_waits,
            runtime: Handle::current(),
        }))
    }

    /// The node's access control.
    pub fn gate(&self) -> &Arc<Gate> {
        &self.cx.gate
    }

    /// The findings of this node alone. The nodes of `wardlock dev` share those of [`Findings::process`].
    pub fn findings(&self) -> &Findings {
        &self.cx.findings
    }

    pub(crate) fn client(&self) -> &Client {
        &self.cx.parts.client
    }

    pub(crate) fn memory(&self) -> &Arc<Memory> {
        &self.cx.memory
    }

    /// The bytes that count towards the budget.
    pub fn memory_used(&self) -> u64 {
        self.cx.memory.state.get()
    }

    /// Adds a simulated thread to the load. The function returns its total busy time, part of which is spent waiting
    /// for a core.
    pub fn watch_thread(&self, mut busy: Box<dyn FnMut() -> Duration + Send>) {
        self.load().watch(Box::new(move || {
            let busy = busy();
            Times { running: busy / 2, waiting: busy / 4 }
        }));
    }

    pub(crate) fn load(&self) -> &Arc<Load> {
        &self.cx.pacer.load
    }

    /// Sets the memory limit of the process and the budget, in bytes. It takes effect at once.
    pub fn set_memory(&self, limit: Option<u64>, budget: Option<u64>) {
        self.cx.memory.set(limit, budget);
        budget::set_ceilings(&self.cx);
    }

    pub(crate) fn restrictions(&self) -> &Restrictions {
        &self.cx.restrictions
    }

    /// The newest shard map that this node knows.
    pub fn map(&self) -> Arc<ShardMap> {
        self.cx.map()
    }

    /// The current status of this node and its groups.
    pub fn status(&self) -> Status {
        status::of_node(&self.cx)
    }

    /// Adds this node's gauges to a sample. Any thread may call it.
    pub fn sample(&self, sample: &mut Sample) {
        self.gauges.sample(sample);
    }

    /// The number of hibernating groups that this node leads.
    pub fn hibernating(&self) -> usize {
        self.cx.groups.iter().filter(|group| group.raft.hibernates()).count()
    }

    /// This node's replica of a group, for tests that compare replicas.
    pub fn replica(&self, group: GroupId) -> Option<Arc<Replica>> {
        Some(Arc::clone(&self.cx.groups.get(&group)?.replica))
    }

    /// The committed membership of a group, as the replica here knows it, for tests.
    pub fn membership(&self, group: GroupId) -> Option<Membership> {
        self.cx.groups.get(&group)?.raft.committed_members()
    }

    /// The groups with data on this node's disk.
    pub fn stored_groups(&self) -> BTreeSet<GroupId> {
        self.cx.stored_groups()
    }

    /// Resolves when [`Self::not_ready`] has no reason.
    pub async fn ready(&self) {
        self.readiness.ready().await;
    }

    /// Why this node is not ready, for probes. `None` if it is.
    pub fn not_ready(&self) -> Option<String> {
        self.readiness.not_ready()
    }

    /// Resolves when the cluster has removed this node, and its replicas are erased.
    pub async fn removed(&self) {
        self.replicas.removed().await;
    }

    /// Takes a snapshot of the replica here and purges the log up to it, even if little is gained. Followers that lag
    /// then get the snapshot. False: there is no such replica here, or the snapshot failed.
    pub async fn compact(&self, group: GroupId) -> bool {
        compaction::compact(&self.cx, group).await
    }

    /// Hands every leadership to another node, then stops the groups.
    pub async fn shutdown(&self) {
        self.succession.hand_over(&self.replicas.deliverers).await;
        self.halt().await;
    }

    /// Stops the groups. The leaderships stay here until other nodes time out.
    pub async fn halt(&self) {
        self.cx.halt().await;
    }
}
