//! Scales a measured rate to another cluster, by factors that a reader can check.
//!
//! Each difference between the two gives a factor for the rate to count on, and one for the most that can be hoped for.
//! The constants are cautious estimates from the measurements of `loadtest/benchmarks` on one machine.

use std::fmt;

use super::{
    layout::{Busiest, Shape},
    measurement::Measurement,
    state::StateSize,
};

/// The part of a gain from less work for each node that is real: its batches get smaller.
const NODE_GAIN: f64 = 0.75;
/// The same for further cores.
const CORE_GAIN: f64 = 0.5;
/// A follower's work compared with its leader's, if all operations are reads. With only writes it counts as the same.
const FOLLOWER_WORK: f64 = 0.375;
/// Factors for the rate when a node has twice the replicas, ten times the connections, or a larger state.
const PER_TWICE_THE_REPLICAS: f64 = 0.85;
const PER_TENFOLD_CONNECTIONS: f64 = 0.45;
const LARGER_STATE: f64 = 0.8;
/// Once each call has system calls of its own, further connections cost little.
const MANY_CONNECTIONS: f64 = 0.15;
/// A difference in the state below this many bytes costs nothing.
const SMALL_STATE: f64 = 10e6;

/// The cluster and the load to which a measurement is scaled. `None` is as measured.
#[derive(Clone, Copy, Default)]
pub(super) struct Wanted {
    pub(super) shape: Shape,
    pub(super) cores: Option<f64>,
    pub(super) connections: Option<u32>,
    pub(super) reads: Option<f64>,
    pub(super) size: StateSize,
}

/// The range of rates that a cluster holds within the objective.
pub(super) struct Estimate {
    pub(super) low: f64,
    pub(super) high: f64,
    /// `low` without its reserve.
    pub(super) held: f64,
    /// The rate that the measured cluster holds with the wanted load and cores, without a reserve.
    pub(super) held_as_measured: f64,
    /// The part of `low` that is due to the connections and the cores, and so also applies to routers.
    pub(super) for_routers: f64,
    rows: Vec<String>,
}

struct Factor {
    low: f64,
    high: f64,
    why: String,
}

impl Estimate {
    pub(super) fn of(measured: &Measurement, wanted: &Wanted) -> Estimate {
        let (low, high, workload) = (measured.low, measured.high, &measured.report.workload);
        let down = if measured.setup.shape.is_some() { "" } else { " as far as the file shows" };
        let mut rows = vec![
            format!("  {:<14}{:>10}{:>10}", "operations/s", "at least", "at most"),
            format!("  {:<14}{low:>10.0}{high:>10.0}  {}", "measured", measured.why),
            format!(
                "  {:<36}{}, {} down{down}; {} % reads, {} connections, for {}",
                "", measured.shape, measured.shape.down, workload.reads, workload.connections, measured.slo
            ),
        ];
        rows.extend(measured.lower_bound.iter().map(|why| format!("  {:<36}a lower bound, because {why}", "")));
        let (then, now) = (measured.shape.busiest(), wanted.shape.busiest());
        let of_shape =
            [shards(measured, wanted), nodes(measured, wanted, then, now), replicas(then.hosts, now.hosts_later)];
        let of_load = [writes(measured, wanted), state(measured, wanted)];
        let shared = [cores(measured, wanted), connections(measured, wanted)];
        let for_routers = shared.iter().flatten().map(|factor| factor.low.min(1.0)).product();
        let held_as_measured = of_load.iter().chain(&shared).flatten().fold(measured.held, |held, it| held * it.low);
        let mut estimate = Estimate { low, high, held: measured.held, held_as_measured, for_routers, rows };
        for Factor { low, high, why } in of_shape.into_iter().chain(of_load).chain(shared).flatten() {
            estimate.low *= low;
            estimate.high *= high;
            estimate.held *= low;
            let [low, high] = [low, high].map(|factor| format!("× {factor:.2}"));
            estimate.rows.push(format!("  {:<14}{low:>10}{high:>10}  {why}", "extrapolated"));
        }
        estimate
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}\n  {:<14}{:>10.0}{:>10.0}  with one node lost",
            self.rows.join("\n"),
            "capacity",
            self.low,
            self.high
        )
    }
}

/// A loss counts in full, and a gain only with this part.
fn discounted(factor: f64, part: f64) -> f64 {
    factor.min(1.0 + part * (factor - 1.0))
}

/// A shard runs on one thread, so with fewer shards some of a node's cores may have none.
fn shards(measured: &Measurement, wanted: &Wanted) -> Option<Factor> {
    let (then, now) = (measured.shape.shards, wanted.shape.shards);
    let cores = measured.setup.cores_per_node.unwrap_or(f64::INFINITY);
    let low = (f64::from(now) / f64::from(then).min(cores)).min(1.0);
    (then != now).then(|| Factor { low, high: 1.0, why: format!("{now} shards, not {then}") })
}

/// The busiest node's work follows the share of the shards that it leads, and the share that it hosts.
fn nodes(measured: &Measurement, wanted: &Wanted, then: Busiest, now: Busiest) -> Option<Factor> {
    let (shards_then, shards) = (measured.shape.shards, wanted.shape.shards);
    let gain = |then: f64, now: f64| then * f64::from(shards) / (now * f64::from(shards_then));
    let writes = 1.0 - wanted.reads.unwrap_or(measured.report.workload.reads) / 100.0;
    let follower = FOLLOWER_WORK + (1.0 - FOLLOWER_WORK) * writes;
    let work = |leads: u32, hosts: u32| f64::from(leads) + follower * f64::from(hosts - leads);
    let by_leads = gain(then.leads.into(), now.leads.into());
    let low = by_leads.min(gain(work(then.leads, then.hosts), work(now.leads, now.hosts_later)));
    let high = by_leads.max(gain(then.hosts.into(), now.hosts.into()));
    let why = format!(
        "the busiest node leads {} of {shards} shards and hosts up to {}; the measured one led {} of {shards_then} and hosted {}",
        now.leads, now.hosts_later, then.leads, then.hosts
    );
    (low != 1.0 || high != 1.0).then(|| Factor { low: discounted(low, NODE_GAIN), high, why })
}

/// Each replica has its own log entries.
fn replicas(then: u32, now: u32) -> Option<Factor> {
    let low = PER_TWICE_THE_REPLICAS.powf((f64::from(now) / f64::from(then)).log2());
    (now > then).then(|| Factor { low, high: 1.0, why: format!("{now} replicas on a node, not {then}") })
}

fn cores(measured: &Measurement, wanted: &Wanted) -> Option<Factor> {
    let cores = wanted.cores?;
    let Some(had) = measured.setup.cores_per_node else {
        let why = format!("{cores} cores, taken to be what the measured nodes had; the file does not show theirs");
        return Some(Factor { low: 1.0, high: 1.0, why });
    };
    if cores < had {
        // The work that does not shrink with the load takes a larger part of a smaller CPU.
        let used = measured.usage.node_cores.unwrap_or(had).min(had);
        let high = (cores / used).min(1.0);
        return Some(Factor {
            low: high * high,
            high,
            why: format!("{cores} cores; the measured node used {used:.2}"),
        });
    }
    let threads = [&measured.usage.node_thread, &measured.usage.gateway_thread];
    let busiest = threads.into_iter().flatten().map(|thread| thread.running).reduce(f64::max);
    let (high, why) = match busiest {
        _ if measured.is_limited_by_delay => (1.0, "they do not shorten the delays that were the limit".to_owned()),
        Some(busy) => ((cores / had).min(1.0 / busy).max(1.0), format!("the busiest thread used {busy:.2} of its one")),
        None => (1.0, "the file does not show whether threads could use them".to_owned()),
    };
    let why = format!("{cores} cores, not {had}; {why}");
    (cores > had).then(|| Factor { low: discounted(high, CORE_GAIN), high, why })
}

/// Calls that share a connection also share its system calls.
fn connections(measured: &Measurement, wanted: &Wanted) -> Option<Factor> {
    let (then, now) = (measured.report.workload.connections.max(1), wanted.connections?);
    let low = PER_TENFOLD_CONNECTIONS.powf((f64::from(now) / f64::from(then)).log10()).max(MANY_CONNECTIONS);
    (now > then).then(|| Factor { low, high: 1.0, why: format!("{now} connections, not {then}") })
}

/// At worst, writes are all the work.
fn writes(measured: &Measurement, wanted: &Wanted) -> Option<Factor> {
    let (then, now) = (100.0 - measured.report.workload.reads, 100.0 - wanted.reads?);
    let factor = then.max(1.0) / now.max(1.0);
    let why = format!("{now} % writes, not {then} %");
    // A write costs about four reads.
    (then != now).then(|| Factor { low: factor.clamp(0.25, 1.0), high: factor.clamp(1.0, 4.0), why })
}

/// Snapshots grow with the state.
fn state(measured: &Measurement, wanted: &Wanted) -> Option<Factor> {
    let workload = &measured.report.workload;
    let then = StateSize { values: workload.values, value_size: workload.value_bytes, held_locks: 0 };
    let [then, now] = [then, wanted.size].map(|size| size.bytes_on_node(0, 1, 1));
    let why = format!("{:.0} MB of values and locks, not {:.0}", now / 1e6, then / 1e6);
    (now > then + SMALL_STATE).then_some(Factor { low: LARGER_STATE, high: 1.0, why })
}
