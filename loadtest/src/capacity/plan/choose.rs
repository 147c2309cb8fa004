//! Chooses the smallest cluster for a demand, and describes it.

use std::fmt::Write;

use anyhow::ensure;
use wardlock_node::internal::{default_budget, gateway_in_node, gateway_in_router};
use wardlock_placement::limits::SHARDS;
use wardlock_protocol::limits::ATTACHMENTS;
use wardlock_router::internal::lasting_connections;

use crate::{
    capacity::{
        estimate::{Estimate, Wanted},
        layout::Shape,
        measurement::Measurement,
        state::MIB,
    },
    drivers::Protocol,
};

/// The part of a shard's limits and of a gateway's connections that a plan fills. Alerts fire beyond it.
const FILL: f64 = 0.8;
/// The part of a node's budget that the state may take. History needs the rest, and a fuller node gets no replicas.
const BUDGET_FILL: f64 = 0.5;
/// The least memory of a node or a router, and the steps in which a node's grows.
const MEMORY_MIN: u64 = 512 << 20;
const MEMORY_STEP: u64 = 256 << 20;
const MEMORY_MAX: u64 = 1 << 40;

/// A load, and the limits of the cluster for it.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) rate: f64,
    /// Its shape has only the zones, and the node that is down.
    pub(super) wanted: Wanted,
    pub(super) sessions: u32,
    /// The bytes of each node; `None` for as many as it needs.
    pub(super) memory: Option<u64>,
    pub(super) nodes_max: u32,
}

/// A cluster, and how it fares with one node lost.
pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) cores: Option<f64>,
    /// The bytes of each node, and those of the state on the fullest one.
    pub(super) memory: u64,
    state: f64,
    pub(super) routers: u32,
    pub(super) estimate: Estimate,
    /// `memory` or `capacity`, if the cluster has too little of it for the demand.
    pub(super) shortage: Option<&'static str>,
}

impl Plan {
    /// The cluster with the fewest nodes that suffices, or else the best one that is allowed.
    pub(super) fn smallest(measured: &Measurement, demand: &Demand) -> anyhow::Result<Plan> {
        let least = (demand.wanted.size.full_shards() / FILL).ceil() as u32;
        ensure!(least as usize <= SHARDS, "the values need {least} shards, and a cluster has at most {SHARDS}");
        let sessions = (FILL * ATTACHMENTS as f64) as u32;
        ensure!(
            demand.sessions <= sessions,
            "a shard should serve at most {sessions} sessions: let clients share them"
        );
        let is_enough = demand.memory.is_none_or(|bytes| bytes >= 512_000_000);
        ensure!(is_enough, "a node needs at least 512 MB of memory");
        let better = |a: &Plan, b: &Plan| {
            let rank = |plan: &Plan| (plan.fits(), plan.estimate.low.round() as u64, u32::MAX - plan.shape.shards);
            rank(a).cmp(&rank(b))
        };
        let mut best: Option<Plan> = None;
        let mut nodes = 3;
        while nodes <= demand.nodes_max && best.as_ref().is_none_or(|plan| plan.shortage.is_some()) {
            // The shards divide evenly with all nodes, or after the loss.
            let counts = [measured.shape.shards, nodes - 1, nodes, 2 * (nodes - 1), 2 * nodes];
            let counts = counts.map(|count| count.max(least.next_multiple_of(count)).min(SHARDS as u32));
            let plans = counts.into_iter().filter(|shards| *shards >= 3);
            let plans = plans.map(|shards| Plan::of(measured, demand, Shape { nodes, shards, ..demand.wanted.shape }));
            best = plans.chain(best).max_by(better);
            nodes += 1 + nodes / 30 * (nodes / 10);
        }
        Ok(best.expect("three nodes are always allowed"))
    }

    fn of(measured: &Measurement, demand: &Demand, shape: Shape) -> Plan {
        let wanted = Wanted { shape, ..demand.wanted };
        let estimate = Estimate::of(measured, &wanted);
        let state = wanted.size.bytes_on_node(demand.sessions, shape.busiest().hosts_later, shape.shards);
        let mut sizes = (MEMORY_MIN..MEMORY_MAX).step_by(MEMORY_STEP as usize);
        let memory = demand.memory.or_else(|| sizes.find(|bytes| has_room(*bytes, state))).unwrap_or(MEMORY_MAX);
        let connections = gateway_connections(measured, demand);
        let in_nodes = f64::from(shape.nodes - 1) * connections_of(gateway_in_node(memory));
        let mut routers = 0;
        if measured.protocol != Protocol::Quic && (measured.setup.routers > 0 || connections > in_nodes) {
            let gateways = if measured.setup.routers > 0 { measured.setup.routers } else { measured.shape.nodes };
            let by_rate = demand.rate / (measured.low * estimate.for_routers / f64::from(gateways));
            let by_connections = connections / connections_of(gateway_in_router(MEMORY_MIN));
            routers = (by_rate.max(by_connections).ceil() as u32).saturating_add(1);
        }
        let shortage = match (has_room(memory, state), estimate.low >= demand.rate) {
            (false, _) => Some("memory"),
            (_, false) => Some("capacity"),
            _ => None,
        };
        let cores = wanted.cores.or(measured.setup.cores_per_node);
        Plan { shape, cores, memory, state, routers, estimate, shortage }
    }

    fn fits(&self) -> bool {
        has_room(self.memory, self.state)
    }

    pub(super) fn text(&self, measured: &Measurement, demand: &Demand) -> String {
        let Plan { shape, routers, memory, .. } = *self;
        let load = format!("{:.0} operations/s within {} with one node lost", demand.rate, measured.slo);
        let mut text = match self.shortage {
            None => format!("{shape} hold {load}.\n"),
            Some(what) => {
                format!(
                    "No cluster of up to {} nodes holds {load}. The best, {shape}, lacks {what}.\n",
                    demand.nodes_max
                )
            }
        };
        let budget = default_budget(memory) as f64;
        let _ = writeln!(
            text,
            "\n{}\n  memory        the state takes {:.0} MiB on the fullest node, with {} sessions; {} give a budget of {:.0} \
             MiB, half of it for the state",
            self.estimate,
            self.state / MIB,
            demand.sessions,
            quantity(memory),
            budget / MIB
        );
        if measured.protocol != Protocol::Quic {
            let (count, kind, bytes) = match routers {
                0 => (shape.nodes - 1, "nodes", gateway_in_node(memory)),
                _ => (routers - 1, "routers", gateway_in_router(MEMORY_MIN)),
            };
            let _ = writeln!(
                text,
                "  connections   {:.0} on the {count} remaining {kind}, which take {:.0} each{}",
                gateway_connections(measured, demand),
                connections_of(bytes),
                if routers > 0 { ", and no higher rate than a measured gateway" } else { "" }
            );
        }
        if self.shortage.is_none() {
            text += &self.chart(measured);
        }
        text
    }

    fn chart(&self, measured: &Measurement) -> String {
        let cpu = self.cores.unwrap_or(measured.report.env.cores.into());
        let resources =
            |bytes| format!("{{requests: {{cpu: \"{cpu}\", memory: {0}}}, limits: {{memory: {0}}}}}", quantity(bytes));
        let zones = match self.shape.zones {
            0 => "{source: none}",
            1 | 2 => "{spread: preferred}",
            _ => "{spread: required}",
        };
        format!(
            "\n# Values for the chart\nnodes: {}\nshards: {}\nresources: {}\nzones: {zones}\nrouters: {{replicas: {}, \
             resources: {}}}\n",
            self.shape.nodes,
            self.shape.shards,
            resources(self.memory),
            self.routers,
            resources(MEMORY_MIN)
        )
    }
}

fn has_room(memory: u64, state: f64) -> bool {
    state <= BUDGET_FILL * default_budget(memory) as f64
}

fn gateway_connections(measured: &Measurement, demand: &Demand) -> f64 {
    demand.wanted.connections.unwrap_or(measured.report.workload.connections).into()
}

/// The connections that a plan gives to a gateway with this much memory.
fn connections_of(bytes: u64) -> f64 {
    (FILL * lasting_connections(bytes) as f64).floor()
}

/// Bytes as Kubernetes writes them.
fn quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 20) { format!("{}Mi", bytes >> 20) } else { format!("{}M", bytes / 1_000_000) }
}
