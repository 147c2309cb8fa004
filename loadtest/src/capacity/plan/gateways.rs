//! Sizes the gateways for clients that use HTTP or sockets, and adds their effect on the nodes to the model.
//!
//! Gateways share no state, so their number is the load divided by the capacity of one. They affect the nodes in two
//! ways. Requests arrive in smaller batches than from one shared Rust client, so each costs the nodes more. And the
//! wait at the gateway takes a part of the objective.
//!
//! # Promises
//! 1. The other gateways carry the load and all connections after the loss of one, each at most [`BUSY`].
//! 2. A gateway is not assumed to use more cores than its threads did in the sweep.

use wardlock_router::http::ServerConfig;

use super::{
    choose::{BUSY, Demand},
    model::{Load, Model, REPLICAS},
    sweep::Fitted,
};
use crate::{capacity::sweep_file::GatewayCell, drivers::Protocol};

/// The gateways of a plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gateways {
    pub(super) count: u32,
    /// The measurement that they are sized by.
    pub(super) measured: GatewayCell,
    /// The CPU time of a gateway for one operation, in microseconds.
    pub(super) cpu_us: f64,
    /// The cores that one gateway can use (promise 2).
    pub(super) cores: f64,
    /// The operations per second and the connections that one gateway may get (promise 1).
    pub(super) capacity: f64,
    pub(super) connections: f64,
    /// The CPU time that an operation costs the nodes beyond one of the shared Rust client, in microseconds.
    pub(super) nodes_extra_us: f64,
}

impl Gateways {
    /// Sizes the gateways by the measurement with the nearest share of reads, or returns why there is none.
    pub(super) fn size(
        cells: &[GatewayCell],
        fitted: &Fitted,
        demand: &Demand,
        (protocol, connections): (Protocol, u32),
    ) -> Result<Gateways, String> {
        let distance = |cell: &GatewayCell| (cell.reads - demand.reads).abs();
        let usable = |cell: &&GatewayCell| {
            cell.protocol == protocol && cell.busiest_thread_us > 0.0 && cell.gateway_us >= cell.busiest_thread_us
        };
        let Some(&measured) = cells.iter().filter(usable).min_by(|a, b| distance(a).total_cmp(&distance(b))) else {
            return Err("this sweep has not measured a gateway: repeat its command with --gateways --resume".to_owned());
        };
        let speed = fitted.reference_us.zip(measured.reference_us).map_or(1.0, |(median, own)| median / own);
        let cpu_us = measured.gateway_us * speed;
        let cores = demand.cores_per_node.min(measured.gateway_us / measured.busiest_thread_us);
        let capacity = BUSY * cores * 1e6 / cpu_us;
        let each = BUSY * ServerConfig::default().connections as f64;
        let needed = (demand.load / capacity).max(f64::from(connections) / each).ceil();
        let nodes = f64::from(measured.nodes);
        let direct = fitted.model.server_us(&Load {
            nodes,
            replicas: nodes.min(REPLICAS),
            shards: f64::from(measured.shards),
            reads: measured.reads / 100.0,
            in_flight: f64::from(measured.clients),
        });
        let nodes_extra_us = (measured.nodes_us * speed - direct).max(0.0);
        let count = (needed as u32).saturating_add(1);
        Ok(Gateways { count, measured, cpu_us, cores, capacity, connections: each, nodes_extra_us })
    }

    /// The mean and the p99 of the time in a gateway that is [`BUSY`], in milliseconds. Each core is an M/M/1 queue.
    pub(super) fn delay_ms(&self) -> (f64, f64) {
        let mean = self.cpu_us / 1e3 / (1.0 - BUSY);
        (mean, mean * 100_f64.ln())
    }

    /// Adds the nodes' extra cost and the gateway's delay to a model.
    pub(super) fn add_to(&self, model: &mut Model) {
        let (mean, p99) = self.delay_ms();
        model.server[0] += self.nodes_extra_us;
        model.mean[0] += mean;
        model.p99[0] += p99;
    }
}
