//! Summarizes outages: the cost of each fault, and the availability that follows.

use std::time::Duration;

use serde::Serialize;

use super::inject::Injected;
use crate::{
    bench::OpSample,
    cluster::{
        FaultKind,
        outage::{Outage, failed_or_late, outages},
    },
    report::stats::Spread,
};

/// The downtime that 99.9 % allows in a month of 30 days, in seconds.
pub(super) const BUDGET_S: f64 = 30.0 * 86_400.0 * 0.001;

/// A fault and its effect.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) node: u32,
    pub(super) at_s: f64,
    /// Seconds until the cluster had recovered.
    pub(super) well_after_s: f64,
    /// The outages of the shards that the node led.
    pub(super) outage_s: Spread,
    pub(super) others_max_s: Option<f64>,
    /// The operations until the next fault, and how many of them failed or were late.
    pub(super) operations: u64,
    pub(super) failed_or_late: u64,
    /// The outage of each shard.
    pub(super) shards: Vec<Outage>,
    /// The latency of each operation that began during the outage of its shard, in seconds. Only shards that the node
    /// led count.
    #[serde(skip)]
    pub(super) waits_s: Vec<f64>,
}

/// The totals of one kind of fault.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Sum {
    /// `kill`, `pause`, `cut`, `restart` or `all`.
    pub(super) kind: &'static str,
    pub(super) faults: usize,
    /// The outages of all shards that the struck nodes led.
    pub(super) outage_s: Spread,
    /// The latency of all operations that began in such an outage, including failed ones: the effect that clients see.
    pub(super) waits_s: Spread,
    /// The number of such faults in a month that 99.9 % allows, by the median and by the worst outage.
    pub(super) allowed_a_month_median: Option<f64>,
    pub(super) allowed_a_month_worst: Option<f64>,
}

/// The availability over the whole run.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Availability {
    pub(super) operations: u64,
    pub(super) failed_or_late: u64,
    /// The percentage of operations that were answered in time.
    pub(super) by_operations_percent: Option<f64>,
    /// The percentage of time that shards were available.
    pub(super) by_time_percent: Option<f64>,
}

/// Returns each fault with its outages. The time of a fault ends where the next one begins, or with the load.
pub(super) fn faults(injected: &[Injected], operations: &[OpSample], late: Duration, end: Duration) -> Vec<Fault> {
    let until = |n: usize| injected.get(n + 1).map_or(end, |next| next.at);
    let fault = |(n, fault): (usize, &Injected)| {
        let shards = outages(operations, &fault.led, fault.at, until(n));
        let of = |led: bool| shards.iter().filter(move |one| one.led == led).map(|one| one.seconds);
        let within = |one: &&OpSample| fault.at <= one.started && one.started < until(n);
        let within: Vec<OpSample> = operations.iter().filter(within).copied().collect();
        let (operations, missed) = failed_or_late(&within, late);
        Fault {
            kind: fault.kind,
            node: fault.node,
            at_s: fault.at.as_secs_f64(),
            well_after_s: fault.well_after.as_secs_f64(),
            outage_s: Spread::of(of(true).collect()),
            others_max_s: of(false).reduce(f64::max),
            operations,
            failed_or_late: missed,
            waits_s: waits(&shards, &within, fault.at),
            shards,
        }
    };
    injected.iter().enumerate().map(fault).collect()
}

/// Returns the latency of the operations that began during the outage of a shard that the struck node led.
fn waits(shards: &[Outage], within: &[OpSample], at: Duration) -> Vec<f64> {
    let out = |shard: u32| shards.iter().find(|one| one.led && one.shard == shard).and_then(|one| one.first_success_s);
    let began_out = |one: &&OpSample| out(one.shard).is_some_and(|out| (one.started - at).as_secs_f64() <= out);
    within.iter().filter(began_out).map(|one| one.ended.saturating_sub(one.started).as_secs_f64()).collect()
}

/// Returns the totals of each kind of fault, and of all faults if there are several kinds.
pub(super) fn sums(faults: &[Fault]) -> Vec<Sum> {
    let sum = |name: &'static str, of: &dyn Fn(&Fault) -> bool| {
        let of: Vec<&Fault> = faults.iter().filter(|fault| of(fault)).collect();
        let struck = of.iter().flat_map(|fault| fault.shards.iter().filter(|one| one.led).map(|one| one.seconds));
        let outage_s = Spread::of(struck.collect());
        let allowed = |seconds: Option<f64>| seconds.filter(|seconds| *seconds > 0.0).map(|seconds| BUDGET_S / seconds);
        Sum {
            kind: name,
            faults: of.len(),
            outage_s,
            waits_s: Spread::of(of.iter().flat_map(|fault| fault.waits_s.iter().copied()).collect()),
            allowed_a_month_median: allowed(outage_s.median),
            allowed_a_month_worst: allowed(outage_s.max),
        }
    };
    let mut sums: Vec<Sum> = [FaultKind::Kill, FaultKind::Pause, FaultKind::Unheard, FaultKind::Restart]
        .iter()
        .map(|kind| sum(kind.name(), &|fault: &Fault| fault.kind == *kind))
        .filter(|sum| sum.faults > 0)
        .collect();
    if sums.len() > 1 {
        sums.push(sum("all", &|_| true));
    }
    sums
}

/// Returns the availability of `shards` shards until `end`.
pub(super) fn availability(
    faults: &[Fault],
    operations: &[OpSample],
    late: Duration,
    shards: u32,
    end: Duration,
) -> Availability {
    let (operations, missed) = failed_or_late(operations, late);
    // For a shard that the node did not lead, the time to its next operation is no outage.
    let out = |one: &Outage| if one.led { one.seconds } else { one.longest_gap_s };
    let out: f64 = faults.iter().flat_map(|fault| fault.shards.iter().map(out)).sum();
    let whole = f64::from(shards) * end.as_secs_f64();
    Availability {
        operations,
        failed_or_late: missed,
        by_operations_percent: (operations > 0).then(|| 100.0 * (1.0 - missed as f64 / operations as f64)),
        by_time_percent: (whole > 0.0).then(|| 100.0 * (1.0 - out / whole)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn injected(kind: FaultKind, at: u64, led: &[u32]) -> Injected {
        Injected { kind, node: 1, at: ms(at), led: led.to_vec(), well_after: ms(4_000) }
    }

    /// Two shards with an operation every 10 ms. Those on shard 1 during `out` are answered at its end.
    fn operations(out: std::ops::Range<u64>, until: u64) -> Vec<OpSample> {
        let one = |shard: u32, at: u64| {
            let ended = if shard == 1 && out.contains(&(at + 1)) { out.end } else { at + 1 };
            OpSample { shard, started: ms(at), ended: ms(ended), answered: true }
        };
        (0..until / 10).flat_map(|n| [one(1, n * 10), one(2, n * 10)]).collect()
    }

    #[test]
    fn a_fault_costs_the_outages_of_the_shards_it_struck() {
        let operations = operations(2_000..3_500, 20_000);
        let injected = [injected(FaultKind::Kill, 2_000, &[1]), injected(FaultKind::Pause, 12_000, &[2])];
        let faults = faults(&injected, &operations, ms(1_000), ms(20_000));
        assert_eq!(
            faults[0].outage_s,
            Spread { count: 1, median: Some(1.5), p90: Some(1.5), p99: Some(1.5), max: Some(1.5) }
        );
        assert!(faults[0].others_max_s.unwrap() < 0.02, "{:?}", faults[0]);
        // The operations of the first half second waited for more than a second.
        assert_eq!((faults[0].operations, faults[0].failed_or_late), (2_000, 50));
        assert!(faults[1].outage_s.max.unwrap() < 0.02);

        let sums = sums(&faults);
        let named: Vec<(&str, usize, usize)> =
            sums.iter().map(|sum| (sum.kind, sum.faults, sum.outage_s.count)).collect();
        assert_eq!(named, [("kill", 1, 1), ("pause", 1, 1), ("all", 2, 2)]);
        assert_eq!(sums[0].allowed_a_month_worst, Some(2_592.0 / 1.5));
        // There is an operation every 10 ms from the fault to the answer.
        assert_eq!((sums[0].waits_s.count, sums[0].waits_s.max), (151, Some(1.5)));

        let whole = availability(&faults, &operations, ms(1_000), 2, ms(20_000));
        assert_eq!(whole.failed_or_late, 50);
        assert_eq!(whole.by_operations_percent, Some(100.0 * (1.0 - 50.0 / 4_000.0)));
        let by_time = whole.by_time_percent.unwrap();
        assert!((96.1..96.3).contains(&by_time), "1.5 s of 40 s: {by_time}");
    }

    #[test]
    fn a_run_without_faults_or_operations_has_no_figures() {
        assert!(sums(&[]).is_empty());
        let nothing = availability(&[], &[], ms(1_000), 0, Duration::ZERO);
        assert_eq!((nothing.by_operations_percent, nothing.by_time_percent), (None, None));
    }
}
