//! The speed of a node's disk and CPU, drawn at each start. Work takes no simulated time, so without these a node would
//! neither overlap its syncs nor batch.

use std::time::Duration;

use tokio::time::Instant;
use wardlock_link::random;

pub(crate) fn fsync() -> Duration {
    Duration::from_millis([0, 1, 2, 10][random::within(0..4_usize)])
}

/// The longest time for a snapshot, with its rests.
pub(crate) fn snapshot_time() -> Duration {
    Duration::from_millis([200, 500, 600][random::within(0..3_usize)])
}

/// The total busy time of a thread that is idle, busy or saturated.
pub(crate) fn busy_time() -> Box<dyn FnMut() -> Duration + Send> {
    let (began, utilization) = (Instant::now(), [0.0, 0.6, 1.0][random::within(0..3_usize)]);
    Box::new(move || began.elapsed().mul_f64(utilization))
}
