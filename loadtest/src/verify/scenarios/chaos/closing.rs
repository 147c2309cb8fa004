//! Closes unused names, and sends their complete histories to the checker.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};

use super::{
    checker::{Checker, CompleteHistory},
    context::ChaosContext,
    history::Name,
};
use crate::bench::workload::FastRng;

/// How often unused names are closed, and how many at once.
pub(super) const CLOSE: (Duration, usize) = (Duration::from_millis(200), 64);

/// A name that no client uses any more.
#[derive(Clone, Copy)]
pub(super) enum UnusedName {
    Lock(Name),
    Path(Name),
}

impl UnusedName {
    /// Reads the object a last time, until a read succeeds.
    async fn read_last(self, context: &Arc<ChaosContext>) {
        loop {
            let seen = match self {
                UnusedName::Lock(name) => context.read_lock(name, 0, &mut FastRng::new(name)).await.is_some(),
                UnusedName::Path(name) => context.read_path(name, 0, &mut FastRng::new(name)).await.is_some(),
            };
            if seen {
                return;
            }
            sleep(CLOSE.0).await;
        }
    }
}

/// Closes unused names after a last read, and sends their histories to the checker. With `to_the_end`, until none are
/// left. Reads may go on after this function has ended.
pub(super) async fn close_names(
    context: &Arc<ChaosContext>,
    checker: &Checker,
    reads: &mut JoinSet<UnusedName>,
    to_the_end: bool,
) {
    while !to_the_end || context.history().open_names() > 0 {
        let closing: Vec<UnusedName> = {
            let mut history = context.history();
            let locks = history.locks.closing(CLOSE.1).into_iter().map(UnusedName::Lock);
            locks.chain(history.paths.closing(CLOSE.1).into_iter().map(UnusedName::Path)).collect()
        };
        for name in closing {
            let context = Arc::clone(context);
            reads.spawn(async move {
                name.read_last(&context).await;
                name
            });
        }
        while let Some(closed) = reads.join_next().await {
            let Ok(closed) = closed else { continue };
            let mut history = context.history();
            let whole = match closed {
                UnusedName::Lock(name) => CompleteHistory::Lock(history.close(name)),
                UnusedName::Path(name) => CompleteHistory::Path(history.close_path(name)),
            };
            drop(history);
            checker.take(whole);
        }
        // Forget the objects whose events are complete.
        let _ = context.history().watches.settle();
        sleep(CLOSE.0).await;
    }
}
