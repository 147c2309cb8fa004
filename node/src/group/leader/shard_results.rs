//! Results of a leader's calls to other shards: sessions get attached and dropped, transactions end.

use std::time::Duration;

use wardlock_link::Replier;
use wardlock_machine::Machine;
use wardlock_protocol::{AckTxn, Command, DecisionNotice, Outcome, SessionId};
use wardlock_wire::{Op, Refusal, Response};

use super::{
    super::shard_calls::{ShardCall, ShardReply},
    Leader, Recipient,
    ownership::check_session,
    queues::LAZY_CLEANUP,
};
use crate::{access::Caller, group::ShardRequest};

impl Leader {
    /// Begins a session's first contact. If this shard is its home, there is nobody to ask.
    pub(super) fn begin_contact(&mut self, machine: &Machine, session: SessionId) {
        match self.shard {
            Some(shard) if machine.session_ttl(session).is_some() => {
                self.attach(session, Command::AdmitAtHome { session, shard });
            }
            _ => self.shard_calls.attach(session),
        }
    }

    /// Acts on the answer of a session's home. `None`: the home did not answer.
    fn home_answered(&mut self, session: SessionId, outcome: Option<Outcome>) {
        match outcome {
            Some(Outcome::AttachedOwned(holder, owner)) => {
                let reject = |reply: &Replier| check_session(Caller::of(reply)?, &owner);
                self.queues.unattached.set_owner(session, &owner, reject);
                self.attach(session, Command::AdmitOwnedSession { session, holder, owner });
            }
            Some(Outcome::Attached(holder)) => {
                self.attach(session, Command::AdmitSession { session, holder });
            }
            Some(outcome) => self.end_contact(session, &Ok(Response::Outcome(outcome))),
            None => self.end_contact(session, &Err(Refusal::NoQuorum)),
        }
    }

    /// Queues the command that attaches a session, and its requests behind it.
    fn attach(&mut self, session: SessionId, command: Command) {
        let Some(requests) = self.queues.unattached.admit(session) else {
            return self.end_contact(session, &Ok(Response::Outcome(Outcome::Ended)));
        };
        self.enqueue(command, Recipient::Attach(session));
        // They have not counted towards the size of an entry or the memory yet.
        for (command, reply, until) in requests.into_iter().rev() {
            self.queues.backlog.put_back(ShardRequest::new(Op::Write(command), until, reply));
        }
    }

    fn end_contact(&mut self, session: SessionId, answer: &Result<Response, Refusal>) {
        self.queues.unattached.take_remaining(session).into_iter().for_each(|(_, reply, _)| reply.send(answer.clone()));
    }

    /// Ends a first contact whose entry is applied. From now on the machine knows the session.
    pub(super) fn admitted(&mut self, session: SessionId) {
        let waiting = self.queues.unattached.take_remaining(session);
        assert!(waiting.is_empty(), "invariant 3: the requests of session {session} follow its admission");
    }

    /// Runs a failed call again, after its pause.
    pub(crate) fn retry_shard_call(&mut self, call: ShardCall) {
        self.shard_calls.retry(call);
    }

    /// Acts on the result of a call. Returns the call if it must be repeated after a pause.
    pub(crate) fn handle_shard_reply(&mut self, result: ShardReply, now: Duration) -> Option<ShardCall> {
        match result {
            ShardReply::Attach(session, outcome) => {
                self.shard_calls.attach_answered();
                self.home_answered(session, outcome);
            }
            ShardReply::SessionDropped(session, shard) => {
                self.shard_calls.session_dropped(session, shard);
                self.enqueue(Command::Detached { session, shard }, Recipient::Nobody);
            }
            ShardReply::TxnDecided(id, decision) => {
                self.queues.txn_waiters.decided(id);
                self.enqueue(decision, Recipient::Nobody);
            }
            ShardReply::TxnFinished(notice, acknowledged) => {
                self.shard_calls.txn_finished(&notice);
                match (notice.finish.success, acknowledged) {
                    // A shard that misses the abort will ask. The transaction's record is gone already.
                    (None, _) => {}
                    (Some(_), false) => return Some(ShardCall::FinishTxn(notice)),
                    (Some(_), true) => {
                        let DecisionNotice { finish, record } = notice;
                        let ack = AckTxn { id: finish.id, record, by: finish.key };
                        self.queues.commands.push_lazy(Command::AckTxn(ack), Recipient::Nobody, now + LAZY_CLEANUP);
                    }
                }
            }
        }
        None
    }
}
