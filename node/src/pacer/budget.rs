//! A node's budget for large writes, which all its shards share.
//!
//! Each byte of a value is sent to the followers, logged and written to several snapshots. Unlimited, a few writers
//! keep the disk and the node's thread so busy that heartbeats come late and leaders lose their shards. So an entry
//! with large writes takes its bytes from the budget, and returns them after its commit and a pause. The pause grows
//! with the time of the commit: a slow disk, network or CPU slows the writers down, and the other requests go on.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

/// The budget in bytes. A larger write takes all of it.
const BYTES: usize = 1 << 20;
/// The pause, in multiples of the time of the commit.
const PAUSE: u32 = 4;
/// The shortest time for which bytes stay taken. It limits a node to 10 MiB a second however quick its commits are,
/// because the snapshots follow later.
const TURN_MIN: Duration = Duration::from_millis(100);
/// The longest commit that counts, so that a shard without a quorum does not stop the writers of the others.
const COMMIT_MAX: Duration = Duration::from_millis(250);

/// The budget. Shards get their turns in the order in which they ask.
pub struct WriteBudget(Arc<Semaphore>);

/// Bytes of the budget. If it is dropped unused, they return at once.
pub struct Allowance(OwnedSemaphorePermit);

impl Default for WriteBudget {
    fn default() -> WriteBudget {
        WriteBudget(Arc::new(Semaphore::new(BYTES)))
    }
}

impl WriteBudget {
    /// Waits for these bytes, or for the whole budget if that is less.
    pub fn take(&self, bytes: usize) -> impl Future<Output = Allowance> + Send + use<> {
        let taken = Arc::clone(&self.0).acquire_many_owned(bytes.min(BYTES) as u32);
        async { Allowance(taken.await.expect("the semaphore is never closed")) }
    }
}

impl Allowance {
    /// Its size in bytes.
    pub fn bytes(&self) -> usize {
        self.0.num_permits()
    }

    /// Uses it for an entry that starts now. The result must be dropped when the entry is committed or has failed.
    pub fn spend(self) -> impl Send + use<> {
        let (in_flight, ended) = oneshot::channel::<()>();
        let began = Instant::now();
        tokio::spawn(async move {
            let _ = timeout(COMMIT_MAX, ended).await;
            let commit = began.elapsed().min(COMMIT_MAX);
            sleep((PAUSE * commit).max(TURN_MIN.saturating_sub(commit))).await;
            drop(self);
        });
        in_flight
    }
}
