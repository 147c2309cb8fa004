//! The counters behind `wardlock_requests_total` and `wardlock_request_latency_seconds`.
//!
//! They bypass the `metrics` crate, whose histograms store each sample until another thread sorts it into its bucket.
//! Here a request costs two atomic additions, and every series exists from the start.

use std::{
    fmt::Write,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use wardlock_wire::{RequestKind, RequestOutcome};

use super::Protocol;

/// The upper bounds of the buckets, in microseconds. One more bucket has no bound.
const BOUNDS: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000,
];
const BUCKETS: usize = BOUNDS.len() + 1;
/// The most that one request adds to the sum, because a client reports the latency of its retried requests itself.
const LATENCY_MAX: Duration = Duration::from_secs(3_600);

const REQUESTS: &str = "wardlock_requests_total";
const LATENCY: &str = "wardlock_request_latency_seconds";

/// The requests of one protocol and kind.
struct Counts {
    buckets: [[AtomicU64; BUCKETS]; RequestOutcome::ALL.len()],
    micros: AtomicU64,
}

struct Table([[Counts; RequestKind::ALL.len()]; Protocol::ALL.len()]);

static TABLE: Table = Table::new();

pub(super) fn add(protocol: Protocol, kind: RequestKind, outcome: RequestOutcome, latency: Duration, count: u64) {
    TABLE.add(protocol, kind, outcome, latency, count);
}

/// The requests that have entered at this process, in the text format of Prometheus.
pub fn render() -> String {
    TABLE.render()
}

impl Counts {
    const fn new() -> Counts {
        Counts { buckets: [const { [const { AtomicU64::new(0) }; _] }; _], micros: AtomicU64::new(0) }
    }
}

impl Table {
    const fn new() -> Table {
        Table([const { [const { Counts::new() }; _] }; _])
    }

    fn add(&self, protocol: Protocol, kind: RequestKind, outcome: RequestOutcome, latency: Duration, count: u64) {
        let latency = latency.min(LATENCY_MAX);
        let micros = latency.as_secs() * 1_000_000 + u64::from(latency.subsec_micros());
        let bucket = BOUNDS.iter().take_while(|bound| **bound < micros).count();
        let counts = &self.0[protocol as usize][kind as usize];
        counts.buckets[outcome as usize][bucket].fetch_add(count, Relaxed);
        if is_timed(outcome) {
            counts.micros.fetch_add(count * micros, Relaxed);
        }
    }

    #[allow(unused_must_use, reason = "writing to a string cannot fail")]
    fn render(&self) -> String {
        let mut totals =
            format!("# HELP {REQUESTS} Requests of clients that entered here\n# TYPE {REQUESTS} counter\n");
        let mut latencies = format!(
            "# HELP {LATENCY} Duration of those requests, without waits and client errors\n# TYPE {LATENCY} histogram\n"
        );
        let all = Protocol::ALL.into_iter().flat_map(|protocol| RequestKind::ALL.map(|kind| (protocol, kind)));
        for (protocol, kind) in all.filter(|(protocol, kind)| *protocol != Protocol::Dns || *kind == RequestKind::Read)
        {
            let labels = format!("protocol=\"{}\",kind=\"{}\"", protocol.name(), kind.name());
            let counts = &self.0[protocol as usize][kind as usize];
            let buckets = counts.buckets.each_ref().map(|row| row.each_ref().map(|count| count.load(Relaxed)));
            for (outcome, row) in RequestOutcome::ALL.into_iter().zip(buckets) {
                writeln!(totals, "{REQUESTS}{{{labels},outcome=\"{}\"}} {}", outcome.name(), row.iter().sum::<u64>());
            }
            let mut count = 0;
            for bucket in 0..BUCKETS {
                let timed = RequestOutcome::ALL.into_iter().zip(&buckets).filter(|(outcome, _)| is_timed(*outcome));
                count += timed.map(|(_, row)| row[bucket]).sum::<u64>();
                let bound = BOUNDS.get(bucket).map_or("+Inf".to_owned(), |micros| seconds(*micros).to_string());
                writeln!(latencies, "{LATENCY}_bucket{{{labels},le=\"{bound}\"}} {count}");
            }
            writeln!(latencies, "{LATENCY}_sum{{{labels}}} {}", seconds(counts.micros.load(Relaxed)));
            writeln!(latencies, "{LATENCY}_count{{{labels}}} {count}");
        }
        totals + &latencies
    }
}

/// A client could otherwise improve the latency with a flood of errors, which cost the cluster nothing.
fn is_timed(outcome: RequestOutcome) -> bool {
    outcome != RequestOutcome::ClientError
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_starts_at_zero_and_a_bucket_includes_its_bound() {
        let table = Table::new();
        let empty = table.render();
        assert!(empty.lines().all(|line| line.starts_with('#') || line.ends_with(" 0")));
        table.add(Protocol::Redis, RequestKind::Acquire, RequestOutcome::Served, Duration::from_millis(10), 1);
        table.add(Protocol::Redis, RequestKind::Acquire, RequestOutcome::Failed, Duration::MAX, 1);
        table.add(Protocol::Redis, RequestKind::Acquire, RequestOutcome::ClientError, Duration::from_millis(1), 1);
        let text = table.render();
        assert_eq!(text.lines().count(), empty.lines().count());
        for (name, last_label, value) in [
            ("requests_total", r#",outcome="served""#, "1"),
            ("requests_total", r#",outcome="client_error""#, "1"),
            ("requests_total", r#",outcome="refused""#, "0"),
            ("requests_total", r#",outcome="failed""#, "1"),
            ("request_latency_seconds_bucket", r#",le="0.005""#, "0"),
            ("request_latency_seconds_bucket", r#",le="0.01""#, "1"),
            ("request_latency_seconds_bucket", r#",le="10""#, "1"),
            ("request_latency_seconds_bucket", r#",le="+Inf""#, "2"),
            ("request_latency_seconds_sum", "", "3600.01"),
            ("request_latency_seconds_count", "", "2"),
        ] {
            let line = format!(r#"wardlock_{name}{{protocol="redis",kind="acquire"{last_label}}} {value}"#);
            assert!(text.lines().any(|it| it == line), "{line}");
        }
    }
}
