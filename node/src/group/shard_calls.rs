//! Calls from a shard's leader to other shards.
//!
//! The leader asks the home of a session whether the session may use this shard, sends the end of a session to the
//! shards that it has used, and exchanges the decisions of transactions.
//!
//! The number of calls in flight is bounded. Calls that end sessions have a bound for each shard, so that a shard
//! without a leader does not hold up the others. A failed call is repeated after a pause, except the question to a
//! home: there the client repeats its request.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures_util::future::join_all;
use wardlock_client::Client;
use wardlock_link::random;
use wardlock_placement::GroupId;
use wardlock_protocol::{
    CheckTxnStatus, Command, DecisionNotice, EndReason, FinishTxn, Outcome, SessionId, ShardId, TxnId, UndecidedTxn,
};

/// The most sessions whose end is sent to one shard at once.
const DROPS_PER_SHARD: usize = 8;
/// The most sessions whose homes are asked at once. A fleet that starts brings thousands, and they share log entries.
const ATTACHES: usize = 4_096;
/// The most commits of transactions that are sent at once.
const FINISHES: usize = 1_024;
/// The most aborts of transactions that are sent at once. Others are not sent: a shard with a prepared part asks.
const ABORTS: usize = 1_024;
/// How long commits are gathered whose coordinators tell the other shards themselves. These notices only clean up, and
/// together they share messages and wake-ups.
const GATHERING: Duration = Duration::from_millis(20);
/// How long one call may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A call to another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardCall {
    /// Asks the session's home whether the session may use this shard.
    Attach(SessionId),
    /// Ends the session's part in another shard.
    DropSession(SessionId, ShardId, EndReason),
    /// Sends the decision about a transaction to another shard.
    FinishTxn(DecisionNotice),
    /// Asks another shard for the decision about a transaction.
    CheckTxn(CheckTxnStatus),
    /// Asks the other shards of a staged transaction for their parts.
    ProbeTxn(Box<UndecidedTxn>),
}

/// The result of a call.
pub(crate) enum ShardReply {
    /// The home's answer to an attempt to attach. `None`: the home did not answer.
    Attach(SessionId, Option<Outcome>),
    /// The shard has nothing left of the session.
    SessionDropped(SessionId, ShardId),
    /// Whether the shard has acknowledged the decision about the transaction.
    TxnFinished(DecisionNotice, bool),
    /// The decision about a transaction, as a command for this shard.
    TxnDecided(TxnId, Command),
}

/// The calls of one leader.
#[derive(Default)]
pub(crate) struct ShardCalls {
    /// Calls that are to start now.
    ready: Vec<ShardCall>,
    attaches: VecDeque<SessionId>,
    attaches_in_flight: usize,
    drops: BTreeMap<ShardId, Drops>,
    finishes: VecDeque<DecisionNotice>,
    finishes_in_flight: usize,
    /// The transactions whose coordinators have sent their commits to all shards, until they are applied here.
    announced: random::Set<TxnId>,
    /// The notices of those transactions, and when they are sent.
    gathered: Vec<DecisionNotice>,
    pub(super) gathers_until: Option<Duration>,
    aborts_in_flight: usize,
}

/// The ended sessions that one shard must drop.
#[derive(Default)]
struct Drops {
    waiting: VecDeque<(SessionId, EndReason)>,
    in_flight: random::Set<SessionId>,
}

impl ShardCalls {
    /// Asks the home of a session whether the session may use this shard.
    pub(crate) fn attach(&mut self, session: SessionId) {
        self.attaches.push_back(session);
        self.fill();
    }

    /// Sends the end of a session to these shards.
    pub(crate) fn drop_session(&mut self, session: SessionId, reason: EndReason, shards: Vec<ShardId>) {
        for shard in shards {
            self.drops.entry(shard).or_default().waiting.push_back((session, reason));
        }
        self.fill();
    }

    /// Sends the decisions about committed transactions to the other shards.
    pub(crate) fn finish_txns(&mut self, notices: Vec<DecisionNotice>) {
        self.finishes.extend(notices);
        self.fill();
    }

    /// Notes that the coordinator of a transaction has sent its commit to the other shards, too.
    pub(crate) fn note_announced(&mut self, id: TxnId) {
        self.announced.insert(id);
    }

    /// Sends the notices of a transaction that has just ended here, or gathers them if they only clean up.
    pub(crate) fn txn_ended(&mut self, id: TxnId, notices: Vec<DecisionNotice>, now: Duration) {
        if self.announced.remove(&id) {
            self.gathered.extend(notices);
            self.gathers_until.get_or_insert(now + GATHERING);
        } else {
            self.finish_txns(notices);
        }
    }

    /// Sends the gathered notices, if their time has come.
    pub(crate) fn send_gathered(&mut self, now: Duration) {
        if self.gathers_until.take_if(|until| *until <= now).is_some() {
            let notices = std::mem::take(&mut self.gathered);
            self.finish_txns(notices);
        }
    }

    /// Sends aborts, each once. They take no place from the commits, even if very many are for a shard that does not
    /// answer.
    pub(crate) fn abort_txns(&mut self, notices: Vec<DecisionNotice>) {
        let room = notices.len().min(ABORTS - self.aborts_in_flight);
        self.aborts_in_flight += room;
        self.ready.extend(notices.into_iter().take(room).map(ShardCall::FinishTxn));
    }

    /// Notes that a decision was acknowledged, or that the call failed.
    pub(crate) fn txn_finished(&mut self, notice: &DecisionNotice) {
        match notice.finish.success {
            None => self.aborts_in_flight -= 1,
            Some(_) => self.finishes_in_flight -= 1,
        }
        self.fill();
    }

    /// Makes the calls that find out how transactions end.
    pub(crate) fn resolve_txns(&mut self, calls: Vec<ShardCall>) {
        self.ready.extend(calls);
    }

    /// Repeats a failed call. Decisions go to the end of their queue, so that a shard without a leader does not hold up
    /// the others. The other calls have kept their places.
    pub(crate) fn retry(&mut self, call: ShardCall) {
        match call {
            ShardCall::FinishTxn(notice) => self.finish_txns(vec![notice]),
            call => self.ready.push(call),
        }
    }

    /// Notes that a home has answered, or that the call failed.
    pub(crate) fn attach_answered(&mut self) {
        self.attaches_in_flight -= 1;
        self.fill();
    }

    /// Notes that a shard has nothing left of a session.
    pub(crate) fn session_dropped(&mut self, session: SessionId, shard: ShardId) {
        if let Some(drops) = self.drops.get_mut(&shard) {
            drops.in_flight.remove(&session);
            if drops.in_flight.is_empty() && drops.waiting.is_empty() {
                self.drops.remove(&shard);
            }
        }
        self.fill();
    }

    /// The calls that are to start now.
    pub(crate) fn take(&mut self) -> Vec<ShardCall> {
        std::mem::take(&mut self.ready)
    }

    fn fill(&mut self) {
        for (shard, drops) in &mut self.drops {
            while drops.in_flight.len() < DROPS_PER_SHARD
                && let Some((session, reason)) = drops.waiting.pop_front()
            {
                if drops.in_flight.insert(session) {
                    self.ready.push(ShardCall::DropSession(session, *shard, reason));
                }
            }
        }
        while self.finishes_in_flight < FINISHES
            && let Some(notice) = self.finishes.pop_front()
        {
            self.finishes_in_flight += 1;
            self.ready.push(ShardCall::FinishTxn(notice));
        }
        while self.attaches_in_flight < ATTACHES
            && let Some(session) = self.attaches.pop_front()
        {
            self.attaches_in_flight += 1;
            self.ready.push(ShardCall::Attach(session));
        }
    }
}

/// Runs a call of the shard `own`. `None`: the other shard did not answer, or the transaction is undecided.
pub(super) async fn run_shard_call(client: &Client, own: GroupId, call: &ShardCall) -> Option<ShardReply> {
    match *call {
        ShardCall::FinishTxn(ref notice) => {
            let answer = client.raw().write(Command::FinishTxn(notice.finish.clone()), TIMEOUT).await;
            Some(ShardReply::TxnFinished(notice.clone(), answer.is_ok()))
        }
        ShardCall::CheckTxn(ref check) => {
            let success = match client.raw().write(Command::CheckTxnStatus(check.clone()), TIMEOUT).await.ok()? {
                Outcome::Committed { success } => Some(success),
                Outcome::TxnOver => None,
                // Undecided.
                _ => return None,
            };
            let finish = FinishTxn { id: check.id, key: check.by.clone(), success };
            Some(ShardReply::TxnDecided(check.id, Command::FinishTxn(finish)))
        }
        ShardCall::ProbeTxn(ref txn) => {
            let probes = txn.probes().map(async |probe| client.raw().write(probe, TIMEOUT).await.ok());
            let decision = txn.decide(&join_all(probes).await)?;
            Some(ShardReply::TxnDecided(decision.id, Command::DecideTxn(decision)))
        }
        ShardCall::Attach(session) => {
            let command = Command::Attach { session, shard: ShardId(own.0) };
            Some(ShardReply::Attach(session, client.raw().write(command, TIMEOUT).await.ok()))
        }
        // A shard drops a bounded number of locks with each command.
        ShardCall::DropSession(session, shard, reason) => loop {
            match client.raw().write_to(GroupId(shard.0), Command::DropSession { session, reason }, TIMEOUT).await {
                Ok(Outcome::Dropped { more: true }) => {}
                Ok(_) => return Some(ShardReply::SessionDropped(session, shard)),
                Err(_) => return None,
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::{Key, Name, WallMs};

    use super::*;

    #[test]
    fn a_shard_that_does_not_answer_holds_up_no_other() {
        let mut calls = ShardCalls::default();
        for n in 0..100 {
            calls.drop_session(SessionId(n), EndReason::SessionExpired, vec![ShardId(7), ShardId(8)]);
        }
        let mut dropped = 0;
        // Shard 7 never answers; shard 8 does at once.
        loop {
            let ready = calls.take();
            let to_8: Vec<_> =
                ready.iter().filter(|call| matches!(call, ShardCall::DropSession(_, ShardId(8), _))).collect();
            if to_8.is_empty() {
                break;
            }
            for call in to_8 {
                let ShardCall::DropSession(session, shard, _) = call else { unreachable!("filtered") };
                dropped += 1;
                calls.session_dropped(*session, *shard);
            }
        }
        assert_eq!(dropped, 100);
    }

    #[test]
    fn a_home_that_does_not_answer_makes_room_for_the_others() {
        let mut calls = ShardCalls::default();
        for n in 0..2 * ATTACHES as u64 {
            calls.attach(SessionId(n.into()));
        }
        let first = calls.take();
        assert_eq!(first.len(), ATTACHES);
        first.iter().for_each(|_| calls.attach_answered());
        assert_eq!(calls.take().len(), ATTACHES);
    }

    #[test]
    fn aborts_do_not_hold_up_commits() {
        let key = Key::config(Name::new("p").expect("a short name"));
        let notice = |n: u64, success| {
            let finish = FinishTxn { id: TxnId::new(WallMs(n), 0), key: key.clone(), success };
            DecisionNotice { finish, record: key.clone() }
        };
        let mut calls = ShardCalls::default();
        for n in 0..10 * ABORTS as u64 {
            calls.abort_txns(vec![notice(n, None)]);
        }
        let aborted = calls.take();
        assert_eq!(aborted.len(), ABORTS);
        calls.finish_txns(vec![notice(1 << 40, Some(true))]);
        assert_eq!(calls.take(), [ShardCall::FinishTxn(notice(1 << 40, Some(true)))]);
        for call in &aborted {
            let ShardCall::FinishTxn(notice) = call else { unreachable!("nothing else was asked") };
            calls.txn_finished(notice);
        }
        calls.abort_txns(vec![notice(7, None)]);
        assert_eq!(calls.take().len(), 1, "there is room again");
    }

    #[test]
    fn only_the_notices_of_announced_commits_wait_for_each_other() {
        let key = Key::config(Name::new("p").expect("a short name"));
        let id = |n| TxnId::new(WallMs(n), 0);
        let notice = |n| {
            let finish = FinishTxn { id: id(n), key: key.clone(), success: Some(true) };
            DecisionNotice { finish, record: key.clone() }
        };
        let mut calls = ShardCalls::default();
        [1, 3].into_iter().for_each(|n| calls.note_announced(id(n)));
        for n in 1..=3 {
            calls.txn_ended(id(n), vec![notice(n)], Duration::from_millis(n));
        }
        calls.send_gathered(GATHERING);
        assert_eq!(calls.take(), [ShardCall::FinishTxn(notice(2))]);
        calls.send_gathered(GATHERING + Duration::from_millis(1));
        assert_eq!(calls.take(), [1, 3].map(|n| ShardCall::FinishTxn(notice(n))));
    }

    #[test]
    fn a_shard_gets_the_end_of_a_session_once_at_a_time() {
        let mut calls = ShardCalls::default();
        for _ in 0..2 {
            calls.drop_session(SessionId(1), EndReason::SessionClosed, vec![ShardId(3)]);
        }
        assert_eq!(calls.take(), [ShardCall::DropSession(SessionId(1), ShardId(3), EndReason::SessionClosed)]);
    }
}
