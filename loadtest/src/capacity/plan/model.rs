//! Models the CPU time and the latency of an operation as a function of the cluster and its load.
//!
//! # The idea
//! Rounds are expensive and operations are cheap: a node confirms all waiting reads with one round, and a shard puts all
//! waiting writes into one entry. With `n` operations in flight over `s` shards, `s·(1 − e^(−n/s))` shards have work,
//! and the same holds for nodes. So
//!
//! ```text
//! CPU per operation = c_request + c_busy·(1 if there are writes) + writes·replicas·c_write
//!                   + (c_round·(nodes with work) + replicas·c_entry·(shards writing)) / n
//! ```
//!
//! A request costs more beside writes, because a read then finds holders to show, in memory that keeps changing.
//!
//! Latency depends on cycles. A cycle is one round of every shard that has work, and all operations in flight:
//!
//! ```text
//! cycle   = (CPU of a cycle's rounds + n·CPU of an operation without its rounds) / cores
//! latency = base + factor·cycle,  for the mean and, with a base and factor of its own, for the p99
//! ```
//!
//! Little's law, `throughput × mean latency = n`, gives both loops. In a closed loop `n` is the number of clients, and
//! the throughput follows. In an open loop the load is given, and the solution for `n` is a latency that grows by `1 /
//! (1 − load / saturation)`. Saturation is the load at which the operations alone, without rounds, would take all
//! cores.
//!
//! In a sweep all processes share the cores, so all work counts. In a plan each node has cores of its own, so only the
//! work of the busiest node counts: the requests of the shards that it leads, and the writes of those that it hosts.
//!
//! # Promises
//! 1. No coefficient is negative, because all are costs and delays.
//! 2. The generator's CPU time is fitted separately, because it shares the measured machine, and is left out of plans.

use super::least_squares::{self, FEATURES, Row, dot};

/// The number of replicas of a shard if there are enough nodes.
pub(super) const REPLICAS: f64 = 3.0;

/// The figures of a cell of a sweep. CPU times and cores are converted to the sweep's median speed of the machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) load: Load,
    pub(super) cores: f64,
    /// Operations per second.
    pub(super) throughput: f64,
    /// The CPU time per operation in microseconds, of all servers and of the generator.
    pub(super) server_us: f64,
    pub(super) generator_us: f64,
    pub(super) mean_ms: f64,
    pub(super) p99_ms: f64,
}

/// The shape of a cluster and its load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Load {
    pub(super) nodes: f64,
    pub(super) replicas: f64,
    pub(super) shards: f64,
    /// The share of reads, from 0 to 1.
    pub(super) reads: f64,
    pub(super) in_flight: f64,
}

/// The fitted coefficients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Model {
    /// In microseconds: a request; a write, per replica; a round of a node; an entry, per replica; a request's extra
    /// beside writes.
    pub(super) server: [f64; FEATURES],
    /// In microseconds: an operation; a node's share of a cycle.
    pub(super) generator: [f64; FEATURES],
    /// A base in milliseconds and a factor for the cycle, for the mean and for the p99.
    pub(super) mean: [f64; FEATURES],
    pub(super) p99: [f64; FEATURES],
}

/// CPU time in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// The time of one operation without its round.
    operation: f64,
    /// The time of one round of every shard that has work.
    rounds: f64,
}

/// The busiest node of a planned cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Busiest {
    /// The parts of all shards that it leads, and that it has a replica of.
    pub(super) led: f64,
    pub(super) hosted: f64,
    pub(super) cores: f64,
}

impl Busiest {
    /// The busiest of the nodes that are alive, if replicas and leaders are spread evenly.
    pub(super) fn of((nodes, alive): (f64, f64), shards: f64, cores: f64) -> Busiest {
        let hosted = (REPLICAS.min(nodes) * shards / nodes).ceil() / shards;
        Busiest { led: (shards / alive).ceil() / shards, hosted, cores }
    }
}

/// The number of `places` that have at least one of so many operations.
fn occupied(places: f64, operations: f64) -> f64 {
    places * (1.0 - (-operations / places).exp())
}

impl Load {
    /// The number of nodes that lead a shard.
    fn leaders(&self) -> f64 {
        self.nodes.min(self.shards)
    }

    fn server_features(&self) -> [f64; FEATURES] {
        let (writes, n) = (1.0 - self.reads, self.in_flight);
        let entries = self.replicas * occupied(self.shards, writes * n);
        [1.0, writes * self.replicas, occupied(self.leaders(), n) / n, entries / n, f64::from(writes > 0.0)]
    }

    pub(super) fn generator_features(&self) -> [f64; FEATURES] {
        [1.0, occupied(self.leaders(), self.in_flight) / self.in_flight, 0.0, 0.0, 0.0]
    }
}

impl Work {
    /// The length of a cycle in milliseconds.
    pub(super) fn cycle_ms(&self, in_flight: f64, cores: f64) -> f64 {
        (self.rounds + in_flight * self.operation) / cores / 1e3
    }
}

impl Model {
    /// Fits a model. Returns `None` if the points do not show the cost of a round.
    pub(super) fn fit(points: &[Point]) -> Option<Model> {
        let rows = |features: fn(&Load) -> [f64; FEATURES], figure: fn(&Point) -> f64| -> Vec<Row> {
            points.iter().map(|point| Row { features: features(&point.load), figure: figure(point) }).collect()
        };
        let server = least_squares::fit(&rows(Load::server_features, |point| point.server_us))?;
        let measured: Vec<Point> = points.iter().copied().filter(|point| point.generator_us > 0.0).collect();
        let generator = measured
            .iter()
            .map(|point| Row { features: point.load.generator_features(), figure: point.generator_us })
            .collect::<Vec<_>>();
        let generator = least_squares::fit(&generator).unwrap_or_default();
        let mut model = Model { server, generator, mean: [0.0; FEATURES], p99: [0.0; FEATURES] };
        let latency = |figure: fn(&Point) -> f64| {
            let row = |point: &Point| {
                let cycle = model.measured_work(&point.load).cycle_ms(point.load.in_flight, point.cores);
                Row { features: [1.0, cycle, 0.0, 0.0, 0.0], figure: figure(point) }
            };
            least_squares::fit(&points.iter().map(row).collect::<Vec<_>>())
        };
        let (mean, p99) = (latency(|point| point.mean_ms)?, latency(|point| point.p99_ms)?);
        (model.mean, model.p99) = (mean, p99);
        let explains = server[2] + server[3] > 0.0 && model.mean[1] > 0.0 && model.p99[1] > 0.0;
        explains.then_some(model)
    }

    /// The CPU time of all servers for one operation, in microseconds.
    pub(super) fn server_us(&self, load: &Load) -> f64 {
        dot(&load.server_features(), &self.server)
    }

    /// The CPU time of all servers for one operation, by the causes in [`Model::server`].
    fn server_parts(&self, load: &Load) -> [f64; FEATURES] {
        let features = load.server_features();
        std::array::from_fn(|index| features[index] * self.server[index])
    }

    /// The work of the busiest node, for each operation of the cluster (promise 2).
    fn node_work(&self, load: &Load, node: &Busiest) -> Work {
        let [request, write, round, entry, busy] = self.server_parts(load);
        let replica = node.hosted / load.replicas;
        Work {
            operation: node.led * (request + busy) + replica * write,
            rounds: load.in_flight * (round / load.leaders() + replica * entry),
        }
    }

    /// The CPU time of the busiest node for each operation of a closed loop, in microseconds.
    pub(super) fn busiest_us(&self, load: &Load) -> f64 {
        let work = self.node_work(load, &Busiest::of((load.nodes, load.nodes), load.shards, 1.0));
        work.operation + work.rounds / load.in_flight
    }

    /// The work of the servers and the generator, as on the measured machine.
    fn measured_work(&self, load: &Load) -> Work {
        let [request, write, round, entry, busy] = self.server_parts(load);
        let own = load.generator_features()[1] * self.generator[1];
        Work { operation: request + busy + write + self.generator[0], rounds: load.in_flight * (round + entry + own) }
    }

    pub(super) fn mean_ms(&self, cycle_ms: f64) -> f64 {
        self.mean[0] + self.mean[1] * cycle_ms
    }

    pub(super) fn p99_ms(&self, cycle_ms: f64) -> f64 {
        self.p99[0] + self.p99[1] * cycle_ms
    }

    /// Predicts throughput and p99 of a closed loop of `load.in_flight` clients on the measured machine.
    pub(super) fn closed_loop(&self, load: &Load, cores: f64) -> (f64, f64) {
        let cycle = self.measured_work(load).cycle_ms(load.in_flight, cores);
        (1e3 * load.in_flight / self.mean_ms(cycle), self.p99_ms(cycle))
    }

    /// Predicts an open loop of `rate` operations per second: the operations in flight, the cycle, and the share of
    /// saturation. Ignores the operations in flight of `shape`. Returns `None` from saturation on.
    pub(super) fn open_loop(&self, shape: &Load, rate: f64, node: &Busiest) -> Option<(f64, f64, f64)> {
        let ([base, factor, ..], cores) = (self.mean, node.cores);
        let operation = self.node_work(&Load { in_flight: 1.0, ..*shape }, node).operation;
        let inflation = rate * operation * factor / cores / 1e6;
        // If the fitted wait is shorter than the work itself, the work is the limit.
        let share = inflation.max(rate * operation / cores / 1e6);
        if share >= 0.99 {
            return None;
        }
        // Start low: more operations in flight keep more shards busy, so the value rises to its limit.
        let mut in_flight = 1e-3;
        for _ in 0..200 {
            let rounds = self.node_work(&Load { in_flight, ..*shape }, node).rounds;
            let next = (rate / 1e3 * (base + factor * rounds / cores / 1e3) / (1.0 - inflation)).max(1e-3);
            let change = next / in_flight - 1.0;
            in_flight = next;
            if change < 1e-6 {
                break;
            }
        }
        let cycle = self.node_work(&Load { in_flight, ..*shape }, node).cycle_ms(in_flight, cores);
        Some((in_flight, cycle, share))
    }
}
