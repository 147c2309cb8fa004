//! Runs a transaction that only reads paths, without a lock or a log entry.
//!
//! Every shard evaluates its part, and then all are asked again whether those paths have changed. If none has, the
//! results were all true at the moment between the two rounds. Half of another transaction cannot show, because a
//! shard answers only when no prepared transaction may write one of the paths.
//!
//! The second round is not needed if no path has changed since a revision that its shard had [reached](crate::snapshot::reached)
//! before the call. The results were then all true when the call began.

use std::time::Duration;

use tokio::time::Instant;
use wardlock_protocol::*;
use wardlock_wire::{Op, Response};

use super::{Committed, plan::Plan};
use crate::{
    Client, Error, WatchToken,
    routing::{request::ShardRequest, unpack::unexpected},
};

impl Client {
    /// Returns `None` if a path has changed meanwhile or the values are too large. The transaction must then lock its
    /// paths, so that writers cannot starve it.
    pub(super) async fn read_without_locks(&self, txn: &Txn, until: Instant) -> Result<Option<Committed>, Error> {
        let plan = Plan::of(&self.router().routes(), txn).ok_or_else(|| Error::unavailable("no shard map yet"))?;
        let left = || until.saturating_duration_since(Instant::now());
        let mut seen = WatchToken::of(self.router().routes().map());
        let reached = self.router().reached.positions(&seen);
        let first = self.evaluate(&plan, limits::TXN_BYTES / plan.parts.len(), left()).await?;
        let shards = || plan.parts.iter().map(|part| part.group).zip(&first);
        seen.positions.extend(shards().map(|(shard, part)| (shard, part.revision)));
        self.router().reached.note(&seen);
        let is_unchanged = shards().all(|(shard, part)| reached.get(&shard) >= Some(&part.changed));
        let (versions, results): (Vec<_>, Vec<_>) =
            first.into_iter().map(|part| (part.next_versions, part.results)).unzip();
        let Some(results) = results.into_iter().collect() else { return Ok(None) };
        if plan.parts.len() > 1 && !is_unchanged {
            let second = self.evaluate(&plan, 0, left()).await?;
            if !second.iter().map(|part| &part.next_versions).eq(&versions) {
                return Ok(None);
            }
        }
        let (ran, found) = plan.results(results)?;
        Ok(Some(Committed::of(ran, found)))
    }

    /// Asks for all parts at once, and for the results of each that reads at most `bytes`.
    async fn evaluate(&self, plan: &Plan, bytes: usize, timeout: Duration) -> Result<Vec<Evaluated>, Error> {
        let requests = plan.parts.iter().map(|part| {
            let (txn, first) = (part.txn.clone(), plan.parts[0].key.clone());
            ShardRequest::op(Op::Read(Query::Evaluate { txn, first, bytes: bytes as u32 }))
        });
        let responses = self.router().read_shards(requests.collect(), timeout).await?;
        let parts = responses.into_iter().map(|response| match response {
            Response::Answer(Answer::Evaluated { next_versions, results, changed, revision }) => {
                Ok(Evaluated { next_versions, results: results.map(|results| *results), changed, revision })
            }
            other => Err(unexpected(&other)),
        });
        parts.collect()
    }
}

/// An [`Answer::Evaluated`].
struct Evaluated {
    next_versions: Vec<Version>,
    results: Option<Prepared>,
    changed: Revision,
    revision: Revision,
}
