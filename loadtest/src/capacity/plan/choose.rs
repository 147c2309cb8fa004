//! Chooses the number of nodes and shards for a load.
//!
//! # Promises
//! 1. The chosen cluster meets the objective after the loss of one node: the other nodes carry the load, and the
//!    busiest leads as many shards as it then has to.
//! 2. Predictions are raised by the model's median error before they are compared with the objective.
//! 3. Work that batching cannot save takes at most [`BUSY`] of the busiest node.
//! 4. The state fills at most [`BUSY`] of a shard's limits and of a node's memory, and its snapshots get their CPU time.

use super::{
    model::{Busiest, Load, Model, REPLICAS},
    sweep::{Fitted, Ranges},
};
use crate::capacity::state::{StateCost, StateSize};

/// The largest share of a node's cores that may be busy after the loss of another node.
pub(super) const BUSY: f64 = 0.8;

/// The most shards for each node that are tried. More spread the load more evenly, and cost more entries.
const SHARDS_PER_NODE: u32 = 4;

/// The requested load and objective.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    /// Operations per second.
    pub(super) load: f64,
    /// The percentage of reads.
    pub(super) reads: f64,
    pub(super) p99_ms: f64,
    pub(super) cores_per_node: f64,
    pub(super) nodes_max: u32,
    pub(super) size: StateSize,
    /// The bytes of memory of each node; `None` for as much as it needs.
    pub(super) memory_per_node: Option<f64>,
    /// The delays beyond those of the sweep.
    pub(super) round_trip_ms: f64,
    pub(super) fsync_ms: f64,
}

impl Demand {
    /// The p99 that no cluster can beat: a round trip to the leader, one to a follower, and for a write an fsync.
    pub(super) fn floor_ms(&self) -> f64 {
        2.0 * self.round_trip_ms + if self.reads <= 99.0 { self.fsync_ms } else { 0.0 }
    }

    /// Raises a predicted p99 by an error of the model, which does not apply to the floor.
    pub(super) fn with_error(&self, p99_ms: f64, error: f64) -> f64 {
        p99_ms + (p99_ms - self.floor_ms()) * error
    }

    /// The least number of shards that hold the values (promise 4).
    pub(super) fn least_shards(&self) -> u32 {
        (self.size.full_shards() / BUSY).ceil() as u32
    }

    /// The cost of the state on the node with the most replicas.
    pub(super) fn state_cost(&self, nodes: u32, shards: u32) -> StateCost {
        let hosted = (REPLICAS * f64::from(shards) / f64::from(nodes)).ceil();
        self.size.cost(hosted, f64::from(shards), self.load * (1.0 - self.reads / 100.0))
    }

    pub(super) fn fits_memory(&self, nodes: u32, shards: u32) -> bool {
        self.memory_per_node.is_none_or(|bytes| self.state_cost(nodes, shards).memory_bytes <= BUSY * bytes)
    }
}

/// A possible cluster, with the model's predictions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) nodes: u32,
    pub(super) shards: u32,
    /// With all nodes; `None` if they cannot carry the load.
    pub(super) whole: Option<State>,
    /// After the loss of one node.
    pub(super) degraded: Option<State>,
    /// The highest load within the objective after the loss of one node, or 0.
    pub(super) most: f64,
    pub(super) fits_memory: bool,
    pub(super) suffices: bool,
}

/// A cluster under a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    pub(super) p99_ms: f64,
    pub(super) mean_ms: f64,
    /// The share of the busiest node's cores that operations take without their rounds.
    pub(super) busy: f64,
    pub(super) server_us: f64,
    pub(super) in_flight: f64,
}

/// Returns the best number of shards for each number of nodes, starting with three and ending with the first cluster
/// that suffices.
pub(super) fn candidates(fitted: &Fitted, demand: &Demand) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for nodes in 3..=demand.nodes_max {
        // Each node leads at least one shard, and the shards divide evenly before or after the loss.
        let least = demand.least_shards();
        let best = (1..=SHARDS_PER_NODE)
            .flat_map(|each| [nodes - 1, nodes].map(|step| (each * step).max(least.next_multiple_of(step))))
            .chain([least])
            .filter(|shards| *shards >= nodes && *shards as usize <= wardlock_placement::limits::SHARDS)
            .map(|shards| candidate(fitted, demand, nodes, shards))
            .max_by(|a, b| {
                a.fits_memory.cmp(&b.fits_memory).then(a.most.total_cmp(&b.most)).then(b.shards.cmp(&a.shards))
            });
        candidates.extend(best);
        if best.is_some_and(|best| best.suffices) {
            break;
        }
    }
    candidates
}

fn candidate(fitted: &Fitted, demand: &Demand, nodes: u32, shards: u32) -> Candidate {
    let with = |alive| state(&fitted.model, demand, (nodes, alive), shards, 1.0);
    let degraded = with(nodes - 1);
    let fits_memory = demand.fits_memory(nodes, shards);
    let is_fast = degraded.is_some_and(|state| {
        demand.with_error(state.p99_ms, fitted.p99_error.median) <= demand.p99_ms && state.busy <= BUSY
    });
    let most = most(&fitted.model, demand, nodes, shards, 1.0);
    Candidate { nodes, shards, whole: with(nodes), degraded, most, fits_memory, suffices: is_fast && fits_memory }
}

/// The highest load within the objective and promise 3 after the loss of one node, without a margin. `speed` is that of
/// the machine, compared with the sweep.
pub(super) fn most(model: &Model, demand: &Demand, nodes: u32, shards: u32, speed: f64) -> f64 {
    // Latency rises with load, so bisection finds it.
    let (mut low, mut high) = (0.0, 1e9);
    for _ in 0..40 {
        let load = f64::midpoint(low, high);
        match state(model, &Demand { load, ..*demand }, (nodes, nodes - 1), shards, speed) {
            Some(state) if state.p99_ms <= demand.p99_ms && state.busy <= BUSY => low = load,
            _ => high = load,
        }
    }
    low
}

/// Predicts the state of a cluster under an open loop. Returns `None` if the cluster is saturated.
fn state(model: &Model, demand: &Demand, (nodes, alive): (u32, u32), shards: u32, speed: f64) -> Option<State> {
    // Without workers a node runs all its shards on one thread. The model cannot tell how much workers gain. Snapshots
    // run on another thread, so they first take the other cores.
    let cores = (demand.cores_per_node - demand.state_cost(nodes, shards).cores).min(1.0) * speed;
    if cores <= 0.0 {
        return None;
    }
    let (nodes, alive, shards) = (f64::from(nodes), f64::from(alive), f64::from(shards));
    let busiest = Busiest::of((nodes, alive), shards, cores);
    let shape = Load { nodes: alive, replicas: REPLICAS, shards, reads: demand.reads / 100.0, in_flight: 1.0 };
    let (in_flight, cycle, busy) = model.open_loop(&shape, demand.load, &busiest)?;
    Some(State {
        p99_ms: model.p99_ms(cycle) + demand.floor_ms(),
        mean_ms: model.mean_ms(cycle) + 2.0 * demand.round_trip_ms + (1.0 - shape.reads) * demand.fsync_ms,
        busy,
        server_us: model.server_us(&Load { in_flight, ..shape }),
        in_flight,
    })
}

/// Describes the values that lie outside the measured range.
pub(super) fn extrapolations(ranges: &Ranges, demand: &Demand, chosen: &Candidate) -> Vec<String> {
    let mut words = Vec::new();
    let mut beyond = |what: &str, value: f64, (low, high): (f64, f64)| {
        if value < low * 0.999 || value > high * 1.001 {
            words.push(format!("{what} {value:.0} lies outside the measured {low:.0} to {high:.0}"));
        }
    };
    let whole = |(low, high): (u32, u32)| (f64::from(low), f64::from(high));
    beyond("nodes:", f64::from(chosen.nodes), whole(ranges.nodes));
    beyond("shards:", f64::from(chosen.shards), whole(ranges.shards));
    beyond("reads, percent:", demand.reads, ranges.reads);
    beyond("load, operations/s:", demand.load, (0.0, ranges.throughput.1));
    if let Some(state) = chosen.degraded {
        beyond("operations in flight after the loss of a node:", state.in_flight, ranges.in_flight);
    }
    words
}
