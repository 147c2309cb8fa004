//! Takes a snapshot while the group goes on applying entries.
//!
//! The group stops only to freeze its state, which takes the same short time at any size. Another thread then encodes
//! the frozen state straight into the file, and frees it. That thread rests often, to leave the CPU and the disk to
//! requests.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use openraft::{RaftSnapshotBuilder, storage::Snapshot};
use tokio_util::task::task_tracker::TaskTrackerToken;
use wardlock_link::random;

use super::{
    replica::{FrozenState, Replica},
    snapshot::SnapshotData,
    store::{fatal, run_blocking},
    types::*,
};
use crate::{
    disk::{OnFatal, log::GroupLog, snapshots::Snapshots},
    metrics,
};

/// The thread works and rests for these times in turn. The rests get shorter until [`HURRY_AFTER`].
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(12);
/// The thread stops resting after this time, or when the node's logs have grown by this much: the logs and the copies
/// of changed entries stay in memory until it is done.
const HURRY_AFTER: Duration = Duration::from_secs(6);
const HURRY_BYTES: u64 = 8 << 20;
/// Maximum duration of a simulated snapshot.
const SIMULATED_MS: u64 = 200;

/// A snapshot. The state is frozen when this is made, and written to the disk by `build_snapshot`.
pub struct Builder {
    pub(super) replica: Arc<Replica>,
    pub(super) log: GroupLog,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) on_fatal: OnFatal,
    pub(super) meta: SnapshotMeta,
    pub(super) state: Option<FrozenState>,
    pub(super) _writing: TaskTrackerToken,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<openraft::alias::SnapshotOf<Types, SnapshotData>> {
        let state = self.state.take().ok_or_else(|| io::Error::other("a snapshot is built once"))?;
        let (group, began) = (self.replica.group, Instant::now());
        // Blocking work takes no simulated time, but entries and faults must be able to overtake a snapshot there too.
        if random::is_seeded() {
            tokio::time::sleep(Duration::from_millis(random::within(0..SIMULATED_MS))).await;
        }
        let (snapshots, log, meta) = (Arc::clone(&self.snapshots), self.log.clone(), snapshot_to_wire(&self.meta));
        let save = move || {
            let mut throttle = Throttle::new(Arc::clone(&snapshots), log);
            snapshots.save_pieces(group, &meta, move || throttle.rest_if_due(), |sink| state.encode(sink))
        };
        if let Some(bytes) = run_blocking(save).await?.map_err(|error| fatal(&self.on_fatal, group, error))? {
            self.replica.snapshot_bytes.store(bytes, Ordering::Relaxed);
            metrics::snapshot_saved(began.elapsed());
        }
        Ok(Snapshot { meta: self.meta.clone(), snapshot: SnapshotData::Stored(Arc::clone(&self.snapshots), group) })
    }
}

/// Slows down the thread that writes a snapshot, while nothing waits for it.
struct Throttle {
    snapshots: Arc<Snapshots>,
    log: GroupLog,
    log_bytes: u64,
    began: Instant,
    rested: Instant,
}

impl Throttle {
    fn new(snapshots: Arc<Snapshots>, log: GroupLog) -> Throttle {
        let now = Instant::now();
        Throttle { snapshots, log_bytes: log.node_bytes(), log, began: now, rested: now }
    }

    fn rest_if_due(&mut self) {
        if self.rested.elapsed() >= WORK && !self.must_hurry() && !random::is_seeded() {
            std::thread::sleep(REST.saturating_sub(REST.mul_f64(self.began.elapsed().div_duration_f64(HURRY_AFTER))));
            self.rested = Instant::now();
        }
    }

    fn must_hurry(&self) -> bool {
        self.began.elapsed() > HURRY_AFTER
            || self.log.node_bytes() > self.log_bytes + HURRY_BYTES
            || self.snapshots.has_waiting_writer()
    }
}
