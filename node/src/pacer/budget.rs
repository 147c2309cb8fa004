//! A node's budget for large writes, which all its shards share.
//!
//! Each byte of a value is sent to the followers, logged and written to several snapshots. Unlimited, a few writers
//! keep the disk and the node's thread so busy that heartbeats come late and leaders lose their shards. So an entry
//! with large writes takes its bytes from the budget, and returns them after its commit and the rest of
//! [background work](super::load).

use std::sync::Arc;

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

use super::load::{Load, STEP_MAX};

/// The budget in bytes. A larger write takes all of it.
const BYTES: usize = 1 << 20;

/// The budget. Shards get their turns in the order in which they ask.
pub(crate) struct WriteBudget {
    bytes: Arc<Semaphore>,
    pub(super) load: Arc<Load>,
}

/// Bytes of the budget. If it is dropped unused, they return at once.
pub(crate) struct Allowance(OwnedSemaphorePermit, Arc<Load>);

impl Default for WriteBudget {
    fn default() -> WriteBudget {
        WriteBudget { bytes: Arc::new(Semaphore::new(BYTES)), load: Arc::default() }
    }
}

impl WriteBudget {
    /// Waits for these bytes, or for the whole budget if that is less.
    pub(crate) fn take(&self, bytes: usize) -> impl Future<Output = Allowance> + Send + use<> {
        let load = Arc::clone(&self.load);
        let taken = Arc::clone(&self.bytes).acquire_many_owned(bytes.min(BYTES) as u32);
        async { Allowance(taken.await.expect("the semaphore is never closed"), load) }
    }
}

impl Allowance {
    /// Its size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.num_permits()
    }

    /// Notes that a write is covered by it.
    pub(crate) fn cover(&self) {
        self.1.discount_large();
    }

    /// Uses it for an entry that starts now, while this many bytes still wait. The result must be dropped when the entry is
    /// committed or has failed.
    pub(crate) fn spend(self, waiting_bytes: usize) -> impl Send + use<> {
        let (in_flight, ended) = oneshot::channel::<()>();
        let began = Instant::now();
        tokio::spawn(async move {
            // A shard without a quorum must not stop the writers of the others.
            let _ = timeout(STEP_MAX, ended).await;
            if let Some(rest) = self.1.part_of_rest(self.1.rest_after(began.elapsed()), waiting_bytes) {
                sleep(rest).await;
            }
            drop(self);
        });
        in_flight
    }
}
