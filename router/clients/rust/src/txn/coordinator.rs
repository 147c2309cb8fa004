//! The coordinator of a transaction over several shards: a two-phase commit.
//!
//! The coordinator begins the transaction's record, every shard prepares its part, and the record decides. The client
//! can die after any step: an undecided transaction is aborted within seconds, and the shards finish a decided one
//! themselves. The first attempt is [staged](super::staged) if possible, which takes one round instead of three.
//!
//! # Promises
//! 1. Nothing is committed before every part is prepared. The results of the comparisons still hold at the commit.
//! 2. A transaction that gives way to an older one starts again with its original age, once the older one has ended.
//! 3. A transaction that has begun goes on if its caller disconnects.

use std::time::Duration;

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::Instant;
use wardlock_link::random;
use wardlock_placement::ShardMap;
use wardlock_protocol::*;

use super::{Committed, TxnError, plan::Plan, refused};
use crate::{Client, Error};

/// The least time for the decision, however little is left of the timeout: without its answer the outcome is unknown.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Repeats the transaction until it is committed or fails. A staged one also returns the work that is left.
    pub(super) async fn coordinate(
        &self,
        txn: Txn,
        request: u128,
        is_new: bool,
        mut until: Instant,
    ) -> Result<(Committed, Option<BoxFuture<'static, ()>>), TxnError> {
        let mut id = TxnId::new((self.router().wall_clock)(), random::any());
        let mut is_in_doubt = false;
        loop {
            let routes = self.router().routes();
            let plan = Plan::of(&routes, &txn).ok_or_else(|| Error::unavailable("no shard map yet"))?;
            let attempt =
                Attempt { client: self, map: routes.map(), id, request, is_new, is_in_doubt, plan: &plan, until };
            let result = match attempt.known_times(&txn) {
                Some(known) => attempt.stage(&known).await.map(|(committed, rest)| (committed, Some(rest))),
                None => attempt.run().await.map(|committed| (committed, None)),
            };
            is_in_doubt = false;
            match result {
                Ok(committed) => return Ok(committed),
                Err(AttemptError::Error(error)) => return Err(error),
                Err(AttemptError::AlreadyCommitted(ran)) => {
                    return Ok((self.rebuild_result(&txn, ran, attempt.left().max(DECISION_TIMEOUT)).await?, None));
                }
                Err(AttemptError::Conflict(key, other)) => {
                    // Returns when the other transaction has ended. The next attempt shows the result.
                    let _ = self.raw().read(Query::TxnEnded { key, id: other }, attempt.left()).await;
                }
                Err(AttemptError::InDoubt) => {
                    is_in_doubt = true;
                    until = until.max(Instant::now() + DECISION_TIMEOUT);
                }
                Err(AttemptError::Aborted) => {}
            }
            if until <= Instant::now() {
                return Err(Error::unavailable("conflicting transactions or a shard did not finish in time").into());
            }
            id = id.again();
        }
    }
}

/// The reason why an attempt has not committed.
pub(super) enum AttemptError {
    /// An older transaction in the shard of this key goes first.
    Conflict(Key, TxnId),
    /// The attempt took too long and was aborted.
    Aborted,
    /// A staged attempt has ended, and only the record's shard can tell whether it was committed.
    InDoubt,
    /// An earlier call with the same request has committed.
    AlreadyCommitted(Ran),
    /// An error that a further attempt does not change.
    Error(TxnError),
}

impl From<TxnError> for AttemptError {
    fn from(error: TxnError) -> AttemptError {
        AttemptError::Error(error)
    }
}

pub(super) struct Attempt<'a> {
    pub(super) client: &'a Client,
    pub(super) map: &'a ShardMap,
    pub(super) id: TxnId,
    request: u128,
    /// Whether no earlier call can have had the same request id.
    is_new: bool,
    /// Whether the last attempt has ended [in doubt](AttemptError::InDoubt).
    is_in_doubt: bool,
    pub(super) plan: &'a Plan,
    until: Instant,
}

impl Attempt<'_> {
    pub(super) fn left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    pub(super) fn part(&self, number: usize) -> PrepareTxn {
        let (part, record) = (&self.plan.parts[number], self.plan.parts[0].key.clone());
        PrepareTxn { id: self.id, part: number as u8, key: part.key.clone(), record, txn: part.txn.clone() }
    }

    pub(super) fn begin(&self) -> BeginTxn {
        let bytes = self.plan.parts.iter().map(|part| part.txn.bytes()).sum::<usize>() as u32;
        BeginTxn { request: self.request, others: self.plan.others(), bytes, prepare: self.part(0) }
    }

    async fn run(&self) -> Result<Committed, AttemptError> {
        let (prepared, read) = match self.prepare().await {
            Ok(prepared) => prepared,
            Err(failed @ AttemptError::AlreadyCommitted(_)) => return Err(failed),
            Err(failed) => {
                // Without this the record aborts by itself, which takes longer.
                let _ = self.decide(Stamp(0), None).await;
                return Err(failed);
            }
        };
        let success = prepared.iter().all(|part| part.holds);
        let begun = prepared[0].since;
        if read[usize::from(success)] > limits::TXN_BYTES {
            let _ = self.decide(Stamp(0), None).await;
            return Err(AttemptError::Error(TxnError::TooLarge));
        }
        let (ran, found) = self.plan.results(prepared).map_err(TxnError::from)?;
        match self.decide(begun, Some(ran.clone())).await.map_err(TxnError::from)? {
            Outcome::Committed { .. } => Ok(Committed::of(ran, found)),
            Outcome::TxnOver => Err(AttemptError::Aborted),
            other => Err(AttemptError::Error(refused(other))),
        }
    }

    /// Begins the record, and prepares all other parts at once. Also returns the bytes that each branch reads: first
    /// the branch for a failed comparison, then the other. The values of a branch that reads too much are dropped.
    async fn prepare(&self) -> Result<(Vec<Prepared>, [usize; 2]), AttemptError> {
        let parts = &self.plan.parts;
        let first = match self.client.raw().write(Command::BeginTxn(self.begin()), self.left()).await {
            // An earlier call or attempt with this request may have committed.
            Err(error) if self.is_in_doubt || error == Error::OutcomeUnknown && !self.is_new => {
                return Err(AttemptError::Error(Error::OutcomeUnknown.into()));
            }
            first => first,
        };
        let mut read = [0; 2];
        let mut limit_reads = |mut part: Prepared| {
            for (steps, read) in [&mut part.failure, &mut part.success].into_iter().zip(&mut read) {
                *read += steps.found.iter().flatten().map(|content| content.value.len()).sum::<usize>();
                if *read > limits::TXN_BYTES {
                    steps.found.fill(None);
                }
            }
            part
        };
        let mut prepared = vec![limit_reads(self.part_result(0, first)?)];
        let mut others: FuturesUnordered<_> = (1..parts.len())
            .map(async |number| {
                let outcome = self.client.raw().write(Command::PrepareTxn(self.part(number)), self.left()).await;
                (number, self.part_result(number, outcome))
            })
            .collect();
        let mut rest: Vec<Option<Prepared>> = parts.iter().map(|_| None).collect();
        while let Some((number, part)) = others.next().await {
            rest[number] = Some(limit_reads(part?));
        }
        drop(others);
        prepared.extend(rest.into_iter().flatten());
        Ok((prepared, read))
    }

    /// Converts the answer to a prepared part. Before the decision nothing has happened, even if a call's outcome is
    /// unknown.
    pub(super) fn part_result(&self, number: usize, outcome: Result<Outcome, Error>) -> Result<Prepared, AttemptError> {
        let part = &self.plan.parts[number];
        match outcome {
            Ok(Outcome::Prepared(prepared)) => {
                self.client.router().shard_times.note(self.map, part.group, prepared.since);
                Ok(prepared)
            }
            Ok(Outcome::Conflict(other)) => Err(AttemptError::Conflict(part.key.clone(), other)),
            Ok(Outcome::TxnOver) => Err(AttemptError::Aborted),
            Ok(Outcome::Transacted { ran, .. }) => Err(AttemptError::AlreadyCommitted(ran)),
            Ok(other) => Err(AttemptError::Error(refused(other))),
            Err(Error::OutcomeUnknown) => {
                Err(AttemptError::Error(Error::unavailable("a shard did not answer in time").into()))
            }
            Err(error) => Err(AttemptError::Error(error.into())),
        }
    }

    pub(super) fn decision(&self, begun: Stamp, commit: Option<Ran>) -> DecideTxn {
        DecideTxn { id: self.id, request: self.request, record: self.plan.parts[0].key.clone(), begun, commit }
    }

    pub(super) async fn decide(&self, begun: Stamp, commit: Option<Ran>) -> Result<Outcome, Error> {
        self.client
            .raw()
            .finish(Command::DecideTxn(self.decision(begun, commit)), self.left().max(DECISION_TIMEOUT))
            .await
    }
}
