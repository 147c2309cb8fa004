//! Counts the acquires that fail before any node has seen them, so that the cluster's metrics show an outage in full.

use tokio::time::Instant;
use wardlock_wire::RequestKind;

use super::LockError;
use crate::routing::ShardRouter;

/// An acquire that waits within the client. Dropping this means that its caller has given up.
pub(crate) struct Unsent<'a, F: Fn() -> bool> {
    router: &'a ShardRouter,
    began: Instant,
    /// Tells whether a caller that gives up has waited for the cluster, and not for a busy lock.
    is_cluster_late: Option<F>,
}

impl<'a, F: Fn() -> bool> Unsent<'a, F> {
    pub(crate) fn new(router: &'a ShardRouter, began: Instant, is_cluster_late: F) -> Self {
        Unsent { router, began, is_cluster_late: Some(is_cluster_late) }
    }

    /// Ends the wait with its result.
    pub(crate) fn end<T>(mut self, result: Result<T, LockError>) -> Result<T, LockError> {
        self.is_cluster_late = None;
        if let Err(LockError::Call(error)) = &result
            && error.is_transient()
            && let Some(call) = self.router.measure(Some(RequestKind::Acquire), None, self.began)
        {
            call.end(Err(error));
        }
        result
    }
}

impl<F: Fn() -> bool> Drop for Unsent<'_, F> {
    fn drop(&mut self) {
        if self.is_cluster_late.as_ref().is_some_and(|is_late| is_late()) {
            drop(self.router.measure(Some(RequestKind::Acquire), None, self.began));
        }
    }
}
