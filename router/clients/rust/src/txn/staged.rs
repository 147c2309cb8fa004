//! The first attempt of a transaction, which commits in one round: [`StageRecord`] and its module have the protocol.
//!
//! It needs a recent time of each shard, so a client's first transaction takes the slower way. That suits a program which
//! ends after one transaction, and would leave it undecided.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join, join_all, try_join_all},
};
use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_placement::{ClusterVersion, GroupId, ShardMap};
use wardlock_protocol::*;

use super::{
    Committed, TxnError,
    coordinator::{Attempt, AttemptError, DECISION_TIMEOUT},
};
use crate::{Client, Error, WatchToken};

/// The age from which a shard's time is not used. The shard would refuse it after [`limits::KEY_LIFE`].
const KNOWN_FOR: Duration = Duration::from_secs(300);
/// The longest wait for the parts. After about this time, the record's leader decides without the coordinator.
const STAGING: Duration = Duration::from_secs(1);
/// The largest transaction whose parts are prepared well within that time.
const BYTES: usize = 256 << 10;
/// The most reads of a branch. More could exceed [`limits::TXN_BYTES`], which is known only when it is too late to abort.
const READS: usize = limits::TXN_BYTES / limits::CONFIG_VALUE_BYTES;

/// The times at which the shards have prepared this client's last parts, and when it has learned each.
#[derive(Default)]
pub(crate) struct ShardTimes(Mutex<BTreeMap<GroupId, (WatchToken, Stamp, Instant)>>);

impl ShardTimes {
    /// Notes a time of the cluster whose map was read before the part was sent.
    pub(super) fn note(&self, map: &ShardMap, shard: GroupId, time: Stamp) {
        self.0.lock().insert(shard, (WatchToken::of(map), time, Instant::now()));
    }

    fn recent(&self, map: &ShardMap, shard: GroupId) -> Option<Stamp> {
        let times = self.0.lock();
        let (cluster, time, learned) = times.get(&shard)?;
        (*cluster == WatchToken::of(map) && learned.elapsed() < KNOWN_FOR).then_some(*time)
    }

    fn forget(&self, shard: GroupId) {
        self.0.lock().remove(&shard);
    }
}

impl Attempt<'_> {
    /// A time of each part's shard, if this attempt can be staged.
    pub(super) fn known_times(&self, txn: &Txn) -> Option<Vec<Stamp>> {
        let reads = |steps: &[Step]| steps.iter().filter(|step| step.act == Act::Get).count();
        let fits = txn.bytes() <= BYTES && reads(&txn.success).max(reads(&txn.failure)) <= READS;
        if !fits || !self.id.is_first_attempt() || self.map.roster.cluster_version < ClusterVersion::LATEST {
            return None;
        }
        self.plan.parts.iter().map(|part| self.client.router().shard_times.recent(self.map, part.group)).collect()
    }

    /// Stages all parts at once. The result of a commit comes with the work that the caller need not wait for.
    pub(super) async fn stage(&self, known: &[Stamp]) -> Result<(Committed, BoxFuture<'static, ()>), AttemptError> {
        let (parts, raw, timeout) = (&self.plan.parts, self.client.raw(), self.left().min(STAGING));
        let record = StageRecord { known: known[0], begin: self.begin(), order: self.plan.order() };
        let first = raw.write(Command::StageRecord(Box::new(record)), timeout);
        let others = (1..parts.len()).map(async |number| {
            let part = StagePart { known: known[number], prepare: self.part(number) };
            self.staged(number, raw.write(Command::StagePart(part), timeout).await)
        });
        let (first, others) = join(first, try_join_all(others)).await;
        let has_no_record = first.as_ref().is_err_and(|error| *error != Error::OutcomeUnknown);
        let (begun, failure) = match (self.staged(0, first), others) {
            (Ok(first), Ok(others)) => return self.commit(first, others),
            (Ok(first), Err(failure)) => (Some(first.since), failure),
            (Err(failure), _) => (None, failure),
        };
        let decision =
            if has_no_record { Ok(Outcome::TxnOver) } else { self.decide(begun.unwrap_or(known[0]), None).await };
        let failure = match decision {
            Ok(Outcome::TxnOver) => failure,
            // The record's leader has found all parts. The next attempt gets the stored result.
            Ok(Outcome::Committed { .. }) => return Err(AttemptError::InDoubt),
            Ok(Outcome::TooOld) => AttemptError::InDoubt,
            Ok(_) | Err(_) => return Err(TxnError::from(Error::OutcomeUnknown).into()),
        };
        if begun.is_none() {
            // There may be no record that tells the other shards.
            tokio::spawn(send_all(self.client, self.apply_others(None).collect()));
        }
        Err(failure)
    }

    /// Converts the answer to a part. A shard that does not answer in time gets no further staged parts for now: while it
    /// has their records, they would stay locked in the other shards.
    fn staged(&self, number: usize, outcome: Result<Outcome, Error>) -> Result<Prepared, AttemptError> {
        match outcome {
            Err(Error::OutcomeUnknown | Error::Unavailable { .. } | Error::Unreachable { .. } | Error::Overloaded) => {
                self.client.router().shard_times.forget(self.plan.parts[number].group);
                Err(AttemptError::Aborted)
            }
            outcome => self.part_result(number, outcome),
        }
    }

    fn commit(
        &self,
        first: Prepared,
        others: Vec<Prepared>,
    ) -> Result<(Committed, BoxFuture<'static, ()>), AttemptError> {
        let begun = first.since;
        let prepared = std::iter::once(first).chain(others).collect();
        let (ran, found) = self.plan.results(prepared).map_err(|_| TxnError::from(Error::OutcomeUnknown))?;
        let decision = Command::DecideTxn(self.decision(begun, Some(ran.clone())));
        let commands = self.apply_others(Some(ran.success)).chain([decision]).collect();
        Ok((Committed::of(ran, found), send_all(self.client, commands)))
    }

    fn apply_others(&self, success: Option<bool>) -> impl Iterator<Item = Command> {
        let (id, others) = (self.id, &self.plan.parts[1..]);
        others.iter().map(move |part| Command::ApplyTxn(FinishTxn { id, key: part.key.clone(), success }))
    }
}

/// Sends commands whose loss only delays the end of a transaction, because the shards then ask each other.
fn send_all(client: &Client, commands: Vec<Command>) -> BoxFuture<'static, ()> {
    let client = client.clone();
    let sending = async move {
        join_all(commands.into_iter().map(|command| client.raw().finish(command, DECISION_TIMEOUT))).await;
    };
    sending.boxed()
}
