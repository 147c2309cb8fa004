//! Coordinators that stage their transactions, and the leaders that decide without them.
//!
//! The model runs such a transaction when its coordinator answers or its record commits, whichever is first. If the record
//! then aborts, or a shard drops its part, the reads differ from the model.

use std::collections::BTreeMap;

use wardlock_protocol::*;

use super::{Job, World};
use crate::{SHARDS, shard};

/// The value that each operation of a transaction has read, if it reads one.
type Reads = Vec<Option<Vec<u8>>>;

#[derive(Default)]
pub(super) struct Staged {
    txns: BTreeMap<TxnId, Txn>,
    /// The results of those that the model has run.
    results: BTreeMap<TxnId, (Ran, Reads)>,
    /// The messages for which no coordinator waits.
    on_their_way: Vec<Command>,
}

impl World {
    /// Stages most transactions, if the shards can do that.
    pub(super) fn may_stage(&mut self, id: TxnId, txn: &Txn, luck: u8) -> Option<Stamp> {
        if self.machines[0].cluster_version() < 8 || luck.is_multiple_of(4) {
            return None;
        }
        self.staged.txns.insert(id, txn.clone());
        self.machines.iter().map(|machine| machine.now()).min()
    }

    pub(super) fn is_recovered(&self, id: TxnId) -> bool {
        self.staged.results.contains_key(&id)
    }

    fn run_once(&mut self, id: TxnId) -> &(Ran, Vec<Option<Vec<u8>>>) {
        self.staged.results.entry(id).or_insert_with(|| self.model.run(&self.staged.txns[&id]))
    }

    /// Sends the parts in any order, and answers as soon as all are prepared. Some coordinators give up before that.
    pub(super) fn advance_staged(&mut self, job: Job, known: Stamp, pick: usize) {
        let first = job.shards[0];
        let apply = |success| {
            let others = job.shards[1..].iter();
            others.map(|other| Command::ApplyTxn(FinishTxn { id: job.id, key: job.key(*other), success })).collect()
        };
        if job.failed || pick >= 250 {
            match self.send(job.decide(Stamp(0), None)) {
                Outcome::Committed { .. } => assert!(self.is_recovered(job.id)),
                Outcome::TxnOver => {
                    self.staged.on_their_way.append(&mut apply(None));
                    self.jobs.push(job.again());
                }
                other => panic!("{other:?}"),
            }
        } else if let Some(next) = job.missing(pick) {
            let command = match next == first {
                true => Command::StageRecord(Box::new(StageRecord { known, begin: job.begin(), order: order(&job) })),
                false => Command::StagePart(StagePart { known, prepare: job.part(next) }),
            };
            self.prepare(job, command);
        } else {
            let results = job.results();
            assert_eq!(&results, self.run_once(job.id), "{:?}", job.txn);
            self.tally.staged += 1;
            self.staged.on_their_way.append(&mut apply(Some(results.0.success)));
            self.staged.on_their_way.push(job.decide(job.prepared[&first].since, Some(results.0)));
        }
    }

    /// Delivers or loses some of the messages for which no coordinator waits.
    pub(super) fn deliver(&mut self, pick: usize, luck: u8) {
        for _ in 0..self.staged.on_their_way.len().min(2) {
            let command = self.staged.on_their_way.swap_remove(pick % self.staged.on_their_way.len());
            if !luck.is_multiple_of(4) {
                let outcome = self.send(command);
                assert!(matches!(outcome, Outcome::Done | Outcome::Committed { .. }), "{outcome:?}");
            }
        }
    }

    /// The leaders of undecided records ask the other shards, of which one may not answer.
    pub(super) fn probe(&mut self, luck: u8) {
        let before = Stamp(self.now.saturating_sub(1_000));
        let undecided: Vec<_> = self.machines.iter().flat_map(|machine| machine.undecided_txns(before)).collect();
        for txn in undecided {
            let silent = luck.is_multiple_of(4).then_some(usize::from(luck) % SHARDS);
            let answers = |probe: &Command| Some(shard(probe.key().expect("it has a key"))) != silent;
            let outcomes: Vec<_> = txn.probes().map(|probe| answers(&probe).then(|| self.send(probe))).collect();
            let Some(decision) = txn.decide(&outcomes) else { continue };
            match (self.send(Command::DecideTxn(decision.clone())), decision.commit) {
                (Outcome::Committed { .. }, Some(ran)) => {
                    assert_eq!(ran, self.run_once(decision.id).0);
                    self.tally.recovered += 1;
                }
                (Outcome::TxnOver, None) => {
                    assert!(!self.is_recovered(decision.id), "its coordinator has answered");
                    self.tally.refused += 1;
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

fn order(job: &Job) -> StepOrder {
    let others = job.begin().others;
    let part = |step: &Step| others.iter().position(|key| shard(key) == shard(&step.key)).map_or(0, |at| at as u8 + 1);
    StepOrder {
        success: job.txn.success.iter().map(part).collect(),
        failure: job.txn.failure.iter().map(part).collect(),
    }
}
