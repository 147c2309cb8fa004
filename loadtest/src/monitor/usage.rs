//! Finds what a cluster was busy with between two readings, and which part of it limits the rate.

use serde::{Deserialize, Serialize};

use super::{Process, Snapshot};

/// A part counts as the limit from this score on; 1 is saturation.
const SIGNIFICANT: f64 = 0.6;

/// The most loaded parts of a cluster during a measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// The busiest thread that runs shards, and the busiest one of a gateway.
    pub(crate) node_thread: Option<Thread>,
    pub(crate) gateway_thread: Option<Thread>,
    /// The longest mean fsync, and the longest round trip to a majority, in milliseconds, each with its node.
    pub(crate) fsync_ms: Option<(f64, String)>,
    pub(crate) round_trip_ms: Option<(f64, String)>,
    /// The CPU usage of the busiest node.
    pub(crate) node_cores: Option<f64>,
}

/// The shares of time in which a thread ran, and waited for a core.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Thread {
    pub(crate) name: String,
    pub(crate) running: f64,
    pub(crate) waiting: f64,
}

/// The part that keeps the rate from being higher.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bottleneck {
    pub(crate) part: Part,
    /// The evidence.
    pub(crate) why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    Thread,
    Gateway,
    Disk,
    Network,
    Generator,
    Unknown,
}

impl Thread {
    fn busy(&self) -> f64 {
        self.running + self.waiting
    }

    fn evidence(&self) -> String {
        let (running, waiting) = (100.0 * self.running, 100.0 * self.waiting);
        format!("{} ran {running:.0} % of the time, and waited {waiting:.0} % for a core", self.name)
    }
}

impl Usage {
    pub(crate) fn between(before: &Snapshot, now: &Snapshot) -> Usage {
        let pairs = Vec::from_iter(now.processes.iter().filter_map(|it| Some((it, before.same_as(it)?))));
        let (gateways, shards): (Vec<_>, Vec<_>) =
            pairs.iter().flat_map(|(now, before)| threads(now, before)).partition(|(is_gateway, _)| *is_gateway);
        let busiest =
            |all: Vec<(bool, Thread)>| all.into_iter().map(|it| it.1).max_by(|a, b| a.busy().total_cmp(&b.busy()));
        let highest = |figure: &dyn Fn(&Process, &Process) -> Option<f64>| {
            let nodes = pairs.iter().filter(|(now, _)| now.is_node());
            let figures = nodes.filter_map(|(now, before)| Some((figure(now, before)?, now.name.clone())));
            figures.filter(|(figure, _)| figure.is_finite()).max_by(|a, b| a.0.total_cmp(&b.0))
        };
        let syncs =
            |now: &Process, before: &Process, part| now.rate(before, &format!("log_fsync_duration_seconds_{part}"));
        Usage {
            node_thread: busiest(shards),
            gateway_thread: busiest(gateways),
            fsync_ms: highest(&|now, before| Some(1e3 * syncs(now, before, "sum")? / syncs(now, before, "count")?)),
            round_trip_ms: highest(&|now, _| Some(1e3 * now.get(r#"node_delay_seconds{what="round_trip"}"#)?)),
            node_cores: highest(&|now, before| now.rate(before, "process_cpu_seconds_total")).map(|(cores, _)| cores),
        }
    }

    /// The part that is closest to saturation, for an objective of this many milliseconds.
    ///
    /// A log is always busy, because it syncs whatever has arrived. So disks and links count by their delay: a write can
    /// wait for two fsyncs and two round trips, which saturate when they take the whole objective. Round trips grow when
    /// threads are busy, so those come first.
    pub(crate) fn bottleneck(&self, objective_ms: f64) -> Bottleneck {
        let thread = |part, thread: &Option<Thread>| thread.as_ref().map(|it| (it.busy(), part, it.evidence()));
        let delay = |part, what: &str, delay: &Option<(f64, String)>| {
            delay.as_ref().map(|(ms, node)| (2.0 * ms / objective_ms, part, format!("{what} {node} took {ms:.2} ms")))
        };
        let mut parts = Vec::from_iter(thread(Part::Thread, &self.node_thread));
        parts.extend(thread(Part::Gateway, &self.gateway_thread));
        parts.extend(delay(Part::Disk, "an fsync on", &self.fsync_ms));
        parts.sort_by(|a, b| b.0.total_cmp(&a.0));
        parts.extend(delay(Part::Network, "a round trip from", &self.round_trip_ms));
        if let Some((_, part, why)) = parts.iter().find(|(score, ..)| *score >= SIGNIFICANT) {
            return Bottleneck { part: *part, why: why.clone() };
        }
        let why = match parts.is_empty() {
            true => "the cluster's metrics could not be read".to_owned(),
            false => Vec::from_iter(parts.into_iter().map(|(.., why)| why)).join("; "),
        };
        Bottleneck { part: Part::Unknown, why }
    }
}

impl std::fmt::Display for Bottleneck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let part = match self.part {
            Part::Thread => "a node's thread",
            Part::Gateway => "a gateway",
            Part::Disk => "a disk",
            Part::Network => "the network",
            Part::Generator => "the load generator, not the cluster",
            Part::Unknown => "nothing that is seen to be saturated",
        };
        write!(f, "{part}: {}", self.why)
    }
}

/// The threads of a process, each with whether it belongs to a gateway.
fn threads(now: &Process, before: &Process) -> Vec<(bool, Thread)> {
    let thread = |series: &String| {
        let name =
            series.strip_prefix(r#"thread_busy_seconds_total{thread=""#)?.strip_suffix(r#"",state="running"}"#)?;
        let running = now.rate(before, series)?;
        let waiting = now.rate(before, &series.replace("running", "waiting"))?;
        let is_gateway = !now.is_node() || ["http", "redis", "etcd"].contains(&name);
        Some((is_gateway, Thread { name: format!("thread {name} of {}", now.name), running, waiting }))
    };
    now.samples.keys().filter_map(thread).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn limit(main: f64, http: f64, fsync_s: f64, round_trip_s: f64) -> Bottleneck {
        let began = Instant::now();
        let after = |seconds: f64| {
            let thread = |name, share: f64| {
                let line = |state| format!("thread_busy_seconds_total{{thread=\"{name}\",state=\"{state}\"}}");
                format!("{} {}\n{} 0\n", line("running"), share * seconds, line("waiting"))
            };
            let node = format!(
                "{}memory_used_bytes 0\nmemory_budget_bytes 1\nlog_fsync_duration_seconds_count {seconds}\n\
                 log_fsync_duration_seconds_sum {}\nnode_delay_seconds{{what=\"round_trip\"}} {round_trip_s}",
                thread("main", main),
                fsync_s * seconds
            );
            Snapshot::of(
                began + Duration::from_secs_f64(seconds),
                &[("node 2", &node), ("router", &thread("main", http))],
            )
        };
        Usage::between(&after(1.0), &after(5.0)).bottleneck(10.0)
    }

    #[test]
    fn the_part_that_is_closest_to_saturation_is_named() {
        assert!(limit(0.9, 0.7, 0.001, 0.009).to_string().contains("thread main of node 2 ran 90 %"));
        assert_eq!(limit(0.7, 0.95, 0.001, 0.0).part, Part::Gateway);
        assert_eq!(limit(0.7, 0.1, 0.005, 0.0).to_string(), "a disk: an fsync on node 2 took 5.00 ms");
        assert_eq!(limit(0.2, 0.1, 0.001, 0.004).part, Part::Network);
        assert_eq!(limit(0.2, 0.1, 0.001, 0.001).part, Part::Unknown);
    }
}
