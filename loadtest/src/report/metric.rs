//! Finds the figures of a report by name, for objectives and for `compare`.

use crate::report::{Figures, Latencies, Report};

/// A figure of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    Throughput,
    /// The latency of a kind of operation, from the time at which it was due.
    Latency(&'static str, Rank),
    ServerCpu,
    ServerMemory,
    Errors,
    Contended,
    TimedOut,
    LostLocks,
    SafetyViolations,
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    PerSecond,
    Milliseconds,
    Microseconds,
    Bytes,
    Count,
}

/// A field of [`Figures`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    Mean,
    P50,
    P90,
    P99,
    P999,
    P9999,
    Max,
}

const RANKS: [(&str, Rank); 7] = [
    ("mean", Rank::Mean),
    ("p50", Rank::P50),
    ("p90", Rank::P90),
    ("p99", Rank::P99),
    ("p999", Rank::P999),
    ("p9999", Rank::P9999),
    ("max", Rank::Max),
];

const OTHERS: [(&str, Metric); 8] = [
    ("throughput", Metric::Throughput),
    ("server_cpu_us_per_op", Metric::ServerCpu),
    ("server_memory_bytes", Metric::ServerMemory),
    ("errors", Metric::Errors),
    ("contended", Metric::Contended),
    ("timed_out", Metric::TimedOut),
    ("lost_locks", Metric::LostLocks),
    ("safety_violations", Metric::SafetyViolations),
];

/// The names of all metrics, for the help.
pub(crate) const NAMES: &str = "throughput, mean, p50, p90, p99, p999, p9999, max (of all operations, or of one kind: \
     read.p99; kinds: read, write, acquire, refused, queue_wait, handoff, renew, release, keep_alive), \
     server_cpu_us_per_op, server_memory_bytes, errors, contended, timed_out, lost_locks, safety_violations";

/// The rows of the table. A row without a figure on both sides is left out.
pub(crate) const SHOWN: [Metric; 20] = [
    Metric::Throughput,
    Metric::Latency("all", Rank::P50),
    Metric::Latency("all", Rank::P99),
    Metric::Latency("all", Rank::P999),
    Metric::Latency("all", Rank::Max),
    Metric::Latency("read", Rank::P50),
    Metric::Latency("read", Rank::P99),
    Metric::Latency("write", Rank::P50),
    Metric::Latency("write", Rank::P99),
    Metric::Latency("queue_wait", Rank::P50),
    Metric::Latency("queue_wait", Rank::P99),
    Metric::Latency("handoff", Rank::P50),
    Metric::Latency("handoff", Rank::P99),
    Metric::Latency("keep_alive", Rank::P99),
    Metric::ServerCpu,
    Metric::ServerMemory,
    Metric::Errors,
    Metric::TimedOut,
    Metric::LostLocks,
    Metric::SafetyViolations,
];

impl Metric {
    /// Finds a metric by its name, for example `throughput`, `p99` or `read.p99`.
    pub(crate) fn named(name: &str) -> Option<Metric> {
        let other = || OTHERS.iter().find(|(known, _)| *known == name).map(|(_, metric)| *metric);
        let rank = |name| RANKS.iter().find(|(known, _)| *known == name).map(|(_, rank)| *rank);
        let kind = |name| kinds().into_iter().find(|known| *known == name);
        match name.split_once('.') {
            Some((of, figure)) => Some(Metric::Latency(kind(of)?, rank(figure)?)),
            None => other().or_else(|| Some(Metric::Latency("all", rank(name)?))),
        }
    }

    /// The name that [`Metric::named`] accepts.
    pub(crate) fn name(self) -> String {
        let rank_name = |rank| RANKS.iter().find(|(_, known)| *known == rank).map_or("", |(name, _)| name);
        match self {
            Metric::Latency("all", rank) => rank_name(rank).to_owned(),
            Metric::Latency(kind, rank) => format!("{kind}.{}", rank_name(rank)),
            other => OTHERS.iter().find(|(_, known)| *known == other).map_or("", |(name, _)| name).to_owned(),
        }
    }

    pub(crate) fn unit(self) -> Unit {
        match self {
            Metric::Throughput => Unit::PerSecond,
            Metric::Latency(..) => Unit::Milliseconds,
            Metric::ServerCpu => Unit::Microseconds,
            Metric::ServerMemory => Unit::Bytes,
            _ => Unit::Count,
        }
    }

    /// The figure; none where it could not be measured or did not occur.
    pub(crate) fn of(self, report: &Report) -> Option<f64> {
        match self {
            Metric::Throughput => Some(report.throughput_ops_per_s),
            Metric::Latency(kind, rank) => rank.of(&report.latency_ms.named(kind)?),
            Metric::ServerCpu => report.server_cpu_us_per_op,
            Metric::ServerMemory => report.server_memory_bytes.map(|bytes| bytes as f64),
            Metric::Errors => Some(report.errors as f64),
            Metric::Contended => Some(report.contended as f64),
            Metric::TimedOut => Some(report.timed_out as f64),
            Metric::LostLocks => Some(report.lost_locks as f64),
            Metric::SafetyViolations => Some(report.safety_violations as f64),
        }
    }
}

pub(super) fn kinds() -> [&'static str; 10] {
    Latencies::default().by_name().map(|(name, _)| name)
}

impl Rank {
    fn of(self, figures: &Figures) -> Option<f64> {
        match self {
            Rank::Mean => figures.mean,
            Rank::P50 => figures.p50,
            Rank::P90 => figures.p90,
            Rank::P99 => figures.p99,
            Rank::P999 => figures.p999,
            Rank::P9999 => figures.p9999,
            Rank::Max => figures.max,
        }
    }
}

impl Unit {
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Unit::PerSecond => "ops/s",
            Unit::Milliseconds => "ms",
            Unit::Microseconds => "µs",
            Unit::Bytes => "bytes",
            Unit::Count => "",
        }
    }

    /// The factor from the unit `suffix` to this one, or `None` if they do not fit.
    pub(crate) fn factor(self, suffix: &str) -> Option<f64> {
        match (self, suffix) {
            (_, "") => Some(1.0),
            (Unit::Milliseconds, "us" | "µs") => Some(1e-3),
            (Unit::Milliseconds, "ms") | (Unit::Microseconds, "us" | "µs") => Some(1.0),
            (Unit::Milliseconds, "s") | (Unit::Microseconds, "ms") => Some(1e3),
            (Unit::PerSecond | Unit::Count, "K" | "k") => Some(1e3),
            (Unit::PerSecond | Unit::Count, "M") => Some(1e6),
            (Unit::Bytes, "KiB") => Some(1024.0),
            (Unit::Bytes, "MiB") => Some(1024.0 * 1024.0),
            (Unit::Bytes, "GiB") => Some(1024.0 * 1024.0 * 1024.0),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_found_by_its_name_and_listed_in_the_help() {
        let latencies = kinds().into_iter().flat_map(|kind| RANKS.map(|(_, rank)| Metric::Latency(kind, rank)));
        for metric in latencies.chain(OTHERS.iter().map(|(_, metric)| *metric)) {
            assert_eq!(Metric::named(&metric.name()), Some(metric));
        }
        assert_eq!(Metric::named("all.p99"), Metric::named("p99"));
        assert_eq!([Metric::named("p98"), Metric::named("reads.p99"), Metric::named("")], [None; 3]);
        let is_listed =
            |name: &str| NAMES.split(|other: char| !other.is_alphanumeric() && other != '_').any(|word| word == name);
        for name in
            kinds().into_iter().chain(RANKS.iter().map(|(name, _)| *name)).chain(OTHERS.iter().map(|(name, _)| *name))
        {
            assert!(is_listed(name), "{name} is not in the help");
        }
    }
}
