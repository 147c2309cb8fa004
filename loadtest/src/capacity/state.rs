//! Estimates the shards, memory and snapshot CPU time that a state of a given size needs.
//!
//! The runs of a sweep end before their first snapshot, so these costs are constants, measured on a 2 GHz Xeon.
//! `loadtest/figures` compares the memory with that of its long runs.

use wardlock_protocol::limits::{CONFIG_BYTES, CONFIG_ENTRY_BYTES, CONFIGS};

use crate::args::value_size;

const MIB: f64 = (1 << 20) as f64;
/// The memory of a busy node with 10,000 sessions, without its state and logs.
const BASE_MEMORY: f64 = 60e6;
/// The resident memory for each byte of the values.
const VALUE_MEMORY: f64 = 1.25;
/// The bytes of a held lock in resident memory and in a snapshot, and of a write in the log.
const LOCK_MEMORY: f64 = 400.0;
const LOCK_ENCODED: f64 = 72.0;
const WRITE_ENCODED: f64 = 52.0;
/// The CPU time of a snapshot for each of its bytes, and in addition for each held lock, in seconds.
const BYTE_CPU: f64 = 5e-9;
const LOCK_CPU: f64 = 2e-6;
/// The log entries per second of a busy shard.
const ENTRY_RATE: f64 = 1_000.0;
/// As in the node's `compaction.rs`, a snapshot is due after this many entries at the latest.
const SNAPSHOT_ENTRIES: f64 = 10_000.0;

/// The size of a cluster's state.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct StateSize {
    /// Number of configuration values, with the earlier versions that are kept.
    #[arg(long, value_name = "COUNT", default_value_t = 0, help_heading = "State")]
    pub(crate) values: u32,
    /// Mean size of a value.
    #[arg(long, value_name = "BYTES", default_value_t = 10_000, value_parser = value_size, requires = "values", help_heading = "State")]
    pub(crate) value_size: u32,
    /// Number of locks that are held at the same time.
    #[arg(long, value_name = "COUNT", default_value_t = 0, help_heading = "State")]
    pub(crate) held_locks: u32,
}

/// The cost of the state on one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateCost {
    pub(crate) memory_bytes: f64,
    /// The size of one snapshot of each of its replicas.
    pub(crate) snapshot_bytes: f64,
    /// The number of snapshots that each replica takes in a second, and the cores that all of them need.
    pub(crate) snapshot_rate: f64,
    pub(crate) cores: f64,
}

impl StateSize {
    fn value_bytes(&self) -> f64 {
        f64::from(self.values) * (f64::from(self.value_size) + CONFIG_ENTRY_BYTES as f64)
    }

    /// The number of shards that the values fill to their limits.
    pub(crate) fn full_shards(&self) -> f64 {
        (self.value_bytes() / CONFIG_BYTES as f64).max(f64::from(self.values) / CONFIGS as f64)
    }

    /// The cost on a node with replicas of `hosted` of the `shards`, if the cluster gets so many writes a second.
    pub(crate) fn cost(&self, hosted: f64, shards: f64, writes: f64) -> StateCost {
        let [values, locks, writes] = [self.value_bytes(), f64::from(self.held_locks), writes].map(|all| all / shards);
        let snapshot = values + locks * LOCK_ENCODED;
        // The size of the log at which `compaction.rs` takes a snapshot. The node also hosts the meta group.
        let part = |node_mib: f64| (node_mib / (hosted + 1.0)).clamp(1.0, 32.0) * MIB;
        let log = (1.5 * snapshot).clamp(part(32.0), part(256.0)) / 2.0;
        let snapshot_rate = (writes * WRITE_ENCODED / log).max(writes.min(ENTRY_RATE) / SNAPSHOT_ENTRIES);
        StateCost {
            memory_bytes: BASE_MEMORY + hosted * (values * VALUE_MEMORY + locks * LOCK_MEMORY + log),
            snapshot_bytes: hosted * snapshot,
            snapshot_rate,
            cores: hosted * snapshot_rate * (snapshot * BYTE_CPU + locks * LOCK_CPU),
        }
    }
}
