//! Results of a leader's calls to other shards: sessions get attached and dropped, transactions end.

use wardlock_machine::{AckTxn, Command, DecisionNotice, Outcome, SessionId};
use wardlock_wire::{Refusal, Response};

use super::{
    super::shard_calls::{ShardCall, ShardCallResult},
    Leader, Recipient,
};

impl Leader {
    /// Acts on the answer of a session's home. `None`: the home did not answer.
    fn home_answered(&mut self, session: SessionId, outcome: Option<Outcome>) {
        let answer = match outcome {
            Some(Outcome::Attached(holder)) => match self.unattached.admit(session) {
                Some(requests) => {
                    self.queue(Command::AdmitSession { session, holder }, Recipient::Attach(session));
                    return requests.into_iter().for_each(|(command, reply, _)| self.queue_for_client(command, reply));
                }
                None => Ok(Response::Outcome(Outcome::Ended)),
            },
            Some(outcome) => Ok(Response::Outcome(outcome)),
            None => Err(Refusal::NoQuorum),
        };
        self.unattached.end(session).into_iter().for_each(|(_, reply, _)| reply.send(answer.clone()));
    }

    /// Ends a first contact whose entry is applied. From now on the machine knows the session.
    pub(super) fn admitted(&mut self, session: SessionId) {
        let waiting = self.unattached.end(session);
        assert!(waiting.is_empty(), "invariant 3: the requests of session {session} follow its admission");
    }

    /// Runs a failed call again, after its pause.
    pub fn retry_shard_call(&mut self, call: ShardCall) {
        self.shard_calls.retry(call);
    }

    /// Acts on the result of a call. Returns the call if it must be repeated after a pause.
    pub fn shard_call_done(&mut self, result: ShardCallResult) -> Option<ShardCall> {
        match result {
            ShardCallResult::Attach(session, outcome) => {
                self.shard_calls.attach_answered();
                self.home_answered(session, outcome);
            }
            ShardCallResult::SessionDropped(session, shard) => {
                self.shard_calls.session_dropped(session, shard);
                self.queue(Command::Detached { session, shard }, Recipient::Nobody);
            }
            ShardCallResult::TxnDecided(finish) => {
                self.txn_waiters.decided(finish.id);
                self.queue(Command::FinishTxn(finish), Recipient::Nobody);
            }
            ShardCallResult::TxnFinished(notice, acknowledged) => {
                self.shard_calls.txn_finished(&notice);
                match (notice.finish.success, acknowledged) {
                    // A shard that misses the abort will ask. The transaction's record is gone already.
                    (None, _) => {}
                    (Some(_), false) => return Some(ShardCall::FinishTxn(notice)),
                    (Some(_), true) => {
                        let DecisionNotice { finish, record } = notice;
                        let ack = AckTxn { id: finish.id, record, by: finish.key };
                        self.queue(Command::AckTxn(ack), Recipient::Nobody);
                    }
                }
            }
        }
        None
    }
}
