//! The interface through which the benchmark drives Wardlock's client and etcd's, so that both run the same workloads.

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::workload::{Feature, Workload};

/// The number of writes in flight while a workload's data is stored.
const WRITES: usize = 32;

/// A connected client.
pub(crate) trait System: Sized {
    /// The crate that makes the calls.
    const LIBRARY: &str;
    type Caller: Caller;
    /// Keeps an instance registered.
    type Registration;

    async fn connect(url: &str) -> Result<Self>;

    async fn put(&self, path: &str, value: &[u8]) -> Result<()>;

    async fn has(&self, path: &str) -> Result<bool>;

    async fn register(&self, service: &str, index: usize) -> Result<Self::Registration>;

    /// Returns the caller with this number, with its watchers.
    async fn caller(&self, workload: &Workload, number: usize) -> Result<Self::Caller>;

    /// Ends all sessions, and with them the registrations.
    async fn close(self) -> Result<()>;
}

/// One of the tasks that share a client.
pub(crate) trait Caller: Send + 'static {
    /// Uses the feature once.
    fn operate(&mut self, workload: &Workload) -> impl Future<Output = Result<()>> + Send;
}

/// Stores what a workload reads.
pub(crate) async fn fill<S: System>(system: &S, workload: &Workload) -> Result<Vec<S::Registration>> {
    let put = async |path: String| system.put(&path, &workload.value).await;
    match workload.feature {
        Feature::Get | Feature::TxnGet => {
            all((0..workload.callers).flat_map(|caller| workload.paths(caller)).map(put)).await?;
        }
        Feature::List | Feature::Cache => {
            // The last path is written last, so it proves that an earlier run has written all.
            let last = workload.path(0, workload.count - 1);
            if !system.has(&last).await? {
                all(workload.paths(0).take(workload.count - 1).map(put)).await?;
                put(last).await?;
            }
        }
        Feature::Lookup => {
            let service = workload.name(0, 0);
            return all((0..workload.count).map(|index| system.register(&service, index))).await;
        }
        _ => {}
    }
    Ok(Vec::new())
}

async fn all<T>(writes: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(writes).buffer_unordered(WRITES).try_collect().await
}
