//! The report of a run, for people, programs, plots and comparisons.
//!
//! `run --json` writes a [`Report`], `compare` and `plan` read it, and the page of plots is made from it. This module
//! and those below it measure nothing.
//!
//! # Promises
//! 1. Latencies are in milliseconds. `latency_ms` counts from the time at which an operation was *due*, and
//!    `service_ms` from the time of sending. In a closed loop both are equal. Only `queue_wait` and `handoff` include
//!    the time that a caller has waited for a held lock.
//! 2. A value that could not be measured is `null`, never zero.
//! 3. An operation that was due and got no answer is an error, and counts in the latencies as at least 10 s.
//! 4. A report with another [`SCHEMA`] is refused, with both numbers in the error.

pub(crate) mod compare;
pub(crate) mod files;
#[cfg(test)]
pub(crate) mod fixture;
mod histograms;
pub(crate) mod merge;
pub(crate) mod metric;
pub(crate) mod page;
pub(crate) mod slo;
pub(crate) mod stats;
pub(crate) mod table;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::capacity::setup::Setup;

/// The version of the JSON format.
pub(crate) const SCHEMA: u32 = 2;

/// The report of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// [`SCHEMA`].
    pub(crate) schema: u32,
    /// A random id, and the default of `--namespace`; empty in reports before 0.5.0.
    #[serde(default)]
    pub(crate) run: String,
    /// The start of the measurement, in milliseconds since 1970.
    pub(crate) started_ms: Option<u64>,
    /// Why the measurement has ended early.
    pub(crate) stopped: Option<String>,
    /// The objective of `run` or `merge`, if it had one.
    pub(crate) slo: Option<String>,
    /// The generator's machine, the cluster and the time.
    pub(crate) env: Env,
    /// The cluster's shape and its nodes' cores, from its metrics. Reports up to 0.5.0 leave it empty.
    #[serde(default)]
    pub(crate) setup: Setup,
    /// The requested workload.
    pub(crate) workload: Workload,
    /// The length of the measurement in seconds, without the warm-up.
    pub(crate) seconds: f64,
    /// Answered operations per second.
    pub(crate) throughput_ops_per_s: f64,
    /// Due operations per second; `null` in a closed loop.
    pub(crate) offered_ops_per_s: Option<f64>,
    /// Latencies from the time at which operations were due.
    pub(crate) latency_ms: Latencies,
    /// Latencies from the time of sending.
    pub(crate) service_ms: Latencies,
    /// The longest time in which reads, or writes, were due and none was answered, in a shard if the shards are known.
    pub(crate) longest_stall_ms: Option<f64>,
    /// The CPU time of all server processes per operation, in microseconds.
    pub(crate) server_cpu_us_per_op: Option<f64>,
    /// The CPU usage of all server processes, in cores.
    pub(crate) server_cpu_cores: Option<f64>,
    /// The servers' threads that have worked, the busiest first.
    #[serde(default)]
    pub(crate) server_threads: Vec<ThreadCpu>,
    /// The CPU time of the generator per operation, in microseconds.
    pub(crate) generator_cpu_us_per_op: Option<f64>,
    /// The largest resident memory of a server process, in bytes.
    pub(crate) server_memory_bytes: Option<u64>,
    /// The figures of the generator.
    pub(crate) generator: Generator,
    /// Operations without an answer, including those that were never sent.
    pub(crate) errors: u64,
    /// Operations without an answer, by error text.
    pub(crate) errors_by_kind: BTreeMap<String, u64>,
    /// Acquires that were refused because of another holder.
    pub(crate) contended: u64,
    pub(crate) timed_out: u64,
    /// Grants that ended before their release, because a session or a lease had ended.
    pub(crate) lost_locks: u64,
    /// Violations of mutual exclusion, token order or lease length. Any violation fails the run.
    pub(crate) safety_violations: u64,
    /// Descriptions of the first violations.
    pub(crate) safety_examples: Vec<String>,
    /// One element per second.
    pub(crate) series: Vec<Second>,
    /// Complete histograms by the names of [`Latencies`], for merging and plotting.
    pub(crate) histograms: BTreeMap<String, Buckets>,
    /// The same from the time of sending.
    #[serde(default)]
    pub(crate) service_histograms: BTreeMap<String, Buckets>,
    /// The load of each shard, if the target knows the shards of names.
    pub(crate) shards: Vec<Shard>,
}

impl Report {
    /// The number of due operations that were answered.
    pub(crate) fn answered(&self) -> u64 {
        let keep_alives = if self.workload.kind == "keepalive" { self.latency_ms.keep_alive.count } else { 0 };
        self.latency_ms.all.count.saturating_add(keep_alives)
    }

    pub(crate) fn was_denied(&self) -> bool {
        self.errors_by_kind.contains_key(crate::drivers::Failure::DENIED)
    }

    /// The percentage of due operations without an answer.
    pub(crate) fn unanswered_percent(&self) -> f64 {
        100.0 * self.errors as f64 / (self.answered() as f64 + self.errors as f64).max(1.0)
    }

    /// Returns the JSON text.
    pub(crate) fn json(&self) -> String {
        // A report has only numbers, texts and lists, which cannot fail.
        let mut text = serde_json::to_string_pretty(self).expect("a report is plain data");
        text.push('\n');
        text
    }

    /// Parses the JSON text (promise 4).
    pub(crate) fn parse(text: &str) -> anyhow::Result<Report> {
        #[derive(Deserialize)]
        struct Version {
            schema: u32,
        }
        let Version { schema } = serde_json::from_str(text).context("this is not the report of a run")?;
        ensure!(schema == SCHEMA, "this report has schema {schema}, and this binary reads schema {SCHEMA}");
        serde_json::from_str(text).context("this is not the report of a run")
    }
}

/// The machine and the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Env {
    /// The start of the run, in RFC 3339 and UTC.
    pub(crate) started_at: String,
    /// The version of this program.
    pub(crate) version: String,
    /// The name of the processor.
    pub(crate) cpu: String,
    pub(crate) cores: u32,
    pub(crate) kernel: String,
    pub(crate) memory_bytes: u64,
    /// `wardlock`, `etcd`, `zookeeper`, `redis`.
    pub(crate) system: String,
    /// `quic`, `http` or the peer's own protocol.
    pub(crate) protocol: String,
    /// The target on the command line.
    pub(crate) target: String,
    pub(crate) nodes: u32,
    pub(crate) shards: u32,
}

/// The requested workload, complete enough to repeat the run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Workload {
    /// `mix`, `locks`, `keepalive` or `handoff`.
    #[serde(default)]
    pub(crate) kind: String,
    /// `closed`, `fixed` or `poisson`.
    pub(crate) schedule: String,
    /// Requested operations per second; `null` in a closed loop.
    pub(crate) rate: Option<f64>,
    pub(crate) clients: u32,
    pub(crate) connections: u32,
    pub(crate) sessions: u32,
    pub(crate) names: u64,
    /// `uniform` or `zipf`, and its exponent.
    pub(crate) distribution: String,
    /// The percentage of reads.
    pub(crate) reads: f64,
    /// The percentage of acquires in shared mode.
    pub(crate) shared: f64,
    /// How long a lock is held: `next` (until the client's next write), or a mean in milliseconds.
    pub(crate) hold: String,
    /// The time that an acquire waits in the queue, in seconds; 0 tries once.
    pub(crate) wait_s: f64,
    /// The lease of a lock in seconds; `null` if locks live as long as their sessions.
    pub(crate) lease_s: Option<f64>,
    /// The TTL of a session, in seconds.
    pub(crate) session_ttl_s: f64,
    /// `linearizable` or `stale`.
    pub(crate) consistency: String,
    /// The number of values that were stored before the load, and the size of each.
    #[serde(default)]
    pub(crate) values: u32,
    #[serde(default)]
    pub(crate) value_bytes: u32,
}

/// Latencies by kind of operation. A kind that did not occur has count 0 and `null` figures.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Latencies {
    /// All reads and writes.
    pub(crate) all: Figures,
    /// Reads of a lock's state.
    pub(crate) read: Figures,
    /// Acquires (also refused ones, and queued ones without their wait), renewals and releases.
    pub(crate) write: Figures,
    /// Acquires that were granted at once.
    pub(crate) acquire: Figures,
    /// Acquires that found the lock held and did not wait.
    pub(crate) refused: Figures,
    /// Acquires that waited in the queue until they were granted.
    pub(crate) queue_wait: Figures,
    /// The time from the sending of a release to the grant of the next waiter, as the clients saw both.
    pub(crate) handoff: Figures,
    pub(crate) renew: Figures,
    pub(crate) release: Figures,
    pub(crate) keep_alive: Figures,
}

/// A distribution of latencies, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// The answered operations, and the others. The distribution has both.
    pub(crate) count: u64,
    #[serde(default)]
    pub(crate) failed: u64,
    pub(crate) mean: Option<f64>,
    pub(crate) p50: Option<f64>,
    pub(crate) p90: Option<f64>,
    pub(crate) p99: Option<f64>,
    pub(crate) p999: Option<f64>,
    pub(crate) p9999: Option<f64>,
    pub(crate) max: Option<f64>,
}

/// The work of a server's thread.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ThreadCpu {
    pub(crate) process: u32,
    pub(crate) name: String,
    /// The thread's CPU time divided by all operations, also those that other threads have served, in microseconds.
    pub(crate) cpu_us_per_op: f64,
}

/// The figures of the generator.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Generator {
    /// Operations that were sent more than a millisecond late.
    pub(crate) late: u64,
    /// Due operations that were never sent, because too many were on their way.
    pub(crate) dropped: u64,
    /// Due operations that had to wait for a free client or connection.
    #[serde(default)]
    pub(crate) waited: u64,
    /// The longest delay of sending, in milliseconds.
    pub(crate) worst_lag_ms: f64,
    /// The CPU usage of the generator, in cores.
    pub(crate) cpu_cores: Option<f64>,
    /// Why the generator limited the result; `null` if it did not.
    pub(crate) limited: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Second {
    /// Seconds since the measurement began.
    pub(crate) at: f64,
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) errors: u64,
    /// The latencies of all operations that ended in this second, in milliseconds.
    pub(crate) p50: Option<f64>,
    pub(crate) p99: Option<f64>,
    pub(crate) max: Option<f64>,
}

/// A histogram of microseconds, in rising order and without empty buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Buckets {
    /// The upper bound of each bucket, in microseconds.
    pub(crate) us: Vec<u64>,
    /// The count of each bucket.
    pub(crate) count: Vec<u64>,
}

/// The load of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) id: u32,
    /// The leader at the end of the run, as far as the client knows.
    pub(crate) leader: Option<u32>,
    pub(crate) ops: u64,
    pub(crate) p50: Option<f64>,
    pub(crate) p99: Option<f64>,
    /// The shard's [`Report::longest_stall_ms`].
    #[serde(default)]
    pub(crate) longest_stall_ms: Option<f64>,
}
