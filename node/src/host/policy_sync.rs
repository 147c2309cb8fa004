//! Keeps this node's policy of access control the newest.
//!
//! The node asks the placement leader four times a second. The request says which version the node has on its disk and
//! its part of each quota. The answer brings a newer version and the sums, and confirms the version. If the leader is
//! out of reach, any other node may have a newer one. A cluster that never had a policy sends nothing.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, timeout};
use wardlock_machine::{Holdings, Machine, Name};
use wardlock_placement::{NodeId, PLACEMENT};
use wardlock_wire::{
    Body, Lane, Response,
    access::{PolicySync, PolicyUpdate, QuotaUse},
    policy::Policy,
};

use super::{Host, placement_driver::leads};
use crate::{
    access::{
        gate::Generation,
        quota::{Limited, Meter, Scope},
    },
    disk::policy,
    group::Group,
    raft::store::run_blocking,
};

/// How often the node asks.
const PERIOD: Duration = Duration::from_millis(250);
/// How often the shards are counted for quotas. It takes a time that grows with their sessions and locks.
const COUNTING: Duration = Duration::from_millis(500);
/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node's part of the quotas counts.
const FRESH: Duration = Duration::from_secs(2);

/// The last request of each node, and its time.
pub(super) type Synced = BTreeMap<NodeId, (PolicySync, Duration)>;

/// Runs until the host stops.
pub(super) async fn run(host: Arc<Host>) {
    let (gate, clock) = (&host.gate, &host.parts.clock);
    let mut saved = gate.version();
    if saved == 0 {
        gate.news.notified().await;
    }
    let (mut asked, mut second) = (host.parts.node, clock.now());
    let (mut used, mut counted) = (Vec::new(), (0, Duration::ZERO));
    for turn in 0_usize.. {
        let next = Instant::now() + PERIOD;
        host.take_logged_policy();
        let present = gate.present();
        if let Some(present) = &present {
            let version = present.rules.policy.version;
            if version > saved {
                host.save_policy(&present.rules.policy).await;
                saved = version;
            }
            if counted.0 != version || clock.now() >= counted.1 + COUNTING {
                (used, counted) = (host.count(present).await, (version, clock.now()));
            }
        }
        let (sent, request) = (clock.now(), Body::PolicySync(PolicySync { known: saved, used: used.clone() }));
        let update = match timeout(TIMEOUT, host.parts.transport.call(asked, Lane::Client, request)).await {
            Ok(Ok(Response::PolicyUpdate(update))) => *update,
            _ => PolicyUpdate { newer: None, totals: None, leader: None },
        };
        let is_news = update.newer.is_some_and(|newer| host.take_policy(newer));
        match update.totals {
            Some(totals) => {
                gate.records.confirm(sent);
                let meters = present.iter().flat_map(|present| &present.meters).filter(|_| !is_news);
                meters.zip(&used).zip(&totals).for_each(|((meter, own), totals)| meter.set_totals(own, totals));
            }
            None => asked = update.leader.filter(|leader| *leader != asked).unwrap_or_else(|| host.any_node(turn)),
        }
        if clock.now() >= second + Duration::from_secs(1) {
            second = clock.now();
            gate.records.next_second();
        }
        host.end_trial().await;
        // A node without any policy refuses its clients, so it asks the next node sooner.
        let next = if gate.is_pending() { next - PERIOD * 9 / 10 } else { next };
        let _ = tokio::time::timeout_at(next, gate.news.notified()).await;
    }
}

impl Host {
    /// One member for each turn.
    fn any_node(&self, turn: usize) -> NodeId {
        let map = self.map();
        // Every other turn may follow a hint, and must not hide half of the members.
        map.nodes.keys().nth(turn / 2 % map.nodes.len().max(1)).copied().unwrap_or(self.parts.node)
    }

    /// Uses a policy from now on if it is newer, and returns whether it is.
    pub(super) fn take_policy(&self, policy: Policy) -> bool {
        let (version, mode) = (policy.version, policy.mode.name());
        let is_newer = self.gate.install(policy);
        if is_newer {
            tracing::info!("access control: this node has version {version} of the policy, with mode {mode}");
            // Each leader checks its waiters and watches again.
            self.groups.iter().for_each(|group| group.replica.applied.notify_one());
        }
        is_newer
    }

    /// Takes the policy of this node's replica of the placement group, if that is newer.
    pub(super) fn take_logged_policy(&self) {
        let logged = self.group(PLACEMENT).and_then(|group| group.replica.policy_after(self.gate.version()));
        match logged.map(|logged| Policy::decode(&logged.data)) {
            Some(Some(policy)) => drop(self.take_policy(policy)),
            Some(None) => (self.parts.on_fatal)("the policy of access control is not one that this version reads"),
            None => {}
        }
    }

    async fn save_policy(&self, policy: &Policy) {
        let (data, file) = (policy.encode().data, Arc::clone(&self.parts.snapshots));
        let saved = run_blocking(move || policy::save(&file, data)).await;
        if let Err(error) = saved.map_err(|error| error.to_string()).and_then(|saved| saved.map_err(|e| e.to_string()))
        {
            (self.parts.on_fatal)(&format!("the policy of access control cannot be saved: {error}"));
        }
    }

    /// This node's part of each quota.
    async fn count(&self, present: &Generation) -> Vec<QuotaUse> {
        let mut used = vec![QuotaUse::default(); present.meters.len()];
        if present.meters.iter().any(|meter| limits_holdings(meter)) {
            let led: Vec<Group> = self.groups.iter().filter(|group| group.is_serving()).map(|g| g.clone()).collect();
            for group in led {
                group.replica.machine(|machine| count_shard(machine, &present.meters, &mut used));
                // Calls get their turn between two shards.
                tokio::task::yield_now().await;
            }
        }
        for (meter, used) in present.meters.iter().zip(&mut used) {
            (used[Limited::Watches as usize], used[Limited::Requests as usize]) = meter.traffic(self.parts.clock.now());
        }
        used
    }

    pub(super) fn synced(&self) -> MutexGuard<'_, Synced> {
        self.synced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers another node's request, or this node's own.
    pub(super) fn answer_sync(&self, node: NodeId, request: PolicySync) -> PolicyUpdate {
        let group = self.group(PLACEMENT);
        let is_leader =
            group.as_ref().is_some_and(|group| leads(group) && group.raft.has_quorum(self.parts.timing.election_max));
        // After the look at the leadership, so that a leader's answer has every committed version.
        self.take_logged_policy();
        let (present, now) = (self.gate.present(), self.parts.clock.now());
        let version = present.as_ref().map_or(0, |present| present.rules.policy.version);
        let newer = present.as_ref().filter(|_| version > request.known).map(|present| present.rules.policy.clone());
        let totals = present.filter(|_| is_leader).map(|present| {
            let (map, mut synced) = (self.map(), self.synced());
            synced.insert(node, (request, now));
            synced.retain(|node, _| map.nodes.contains_key(node));
            let mut totals = vec![QuotaUse::default(); present.meters.len()];
            for (part, _) in synced.values().filter(|(part, at)| part.known == version && now < *at + FRESH) {
                let counts = totals.iter_mut().flatten().zip(part.used.iter().flatten());
                counts.for_each(|(total, count)| *total = total.saturating_add(*count));
            }
            totals
        });
        let leader = group.and_then(|group| group.raft.node_of(self.leader(&group)?));
        PolicyUpdate { newer, totals, leader }
    }
}

fn limits_holdings(meter: &Meter) -> bool {
    [Limited::Sessions, Limited::Locks, Limited::Waiters, Limited::Bytes]
        .into_iter()
        .any(|limited| meter.limits(limited))
}

fn count_shard(machine: &Machine, meters: &[Arc<Meter>], used: &mut [QuotaUse]) {
    let add = |sum: &mut QuotaUse, Holdings { sessions, grants, waiters, bytes }| {
        sum.iter_mut().zip([sessions, grants, waiters, 0, bytes]).for_each(|(sum, count)| *sum += count);
    };
    let mut by_owner: Option<BTreeMap<&Name, QuotaUse>> = None;
    for (meter, used) in meters.iter().zip(used).filter(|(meter, _)| limits_holdings(meter)) {
        match &meter.quota.scope {
            Scope::Prefix(prefix) => add(used, machine.holdings_under(prefix)),
            Scope::Identities(identities) => {
                let by_owner = by_owner.get_or_insert_with(|| {
                    let mut sums = BTreeMap::new();
                    machine.holdings_by_owner().for_each(|(owner, part)| add(sums.entry(owner).or_default(), part));
                    sums
                });
                for (_, sum) in by_owner.iter().filter(|(owner, _)| identities.has_identity(owner.as_str())) {
                    used.iter_mut().zip(sum).for_each(|(used, count)| *used += count);
                }
            }
        }
    }
}
