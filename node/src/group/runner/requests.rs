//! How a runner takes requests from the inbox: a leader admits them, any other replica refuses them.

use std::{sync::Arc, time::Duration};

use wardlock_machine::{Machine, Outcome, Stamp};
use wardlock_wire::{Op, Refusal, Response};

use super::{
    super::{inbox::Arrived, range_check},
    Role, Runner, State,
};
use crate::access::Caller;

/// How long requests wait for a new leader's first entry before they are refused.
const ESTABLISHING: Duration = Duration::from_millis(250);
/// How long requests wait for the result of an election. Most elections take a few milliseconds, and a refusal that
/// names no leader makes the client back off for longer than that.
pub(super) const MAX_ELECTION_WAIT: Duration = Duration::from_millis(100);

impl Runner {
    pub(super) fn take_requests(&mut self, state: &mut State) {
        state.election_since.take_if(|since| self.clock.now().saturating_sub(*since) >= MAX_ELECTION_WAIT);
        match state.role {
            _ if state.paused_for.is_some() => {}
            Role::Follower if state.election_since.is_some() => {}
            Role::Follower => {
                let leader = self.group.raft.leadership().current().leader;
                let hint = leader.and_then(|id| self.group.raft.node_of(id));
                self.refuse_all(state, &Refusal::NotLeader { hint });
            }
            // Until then they stay in the bounded inbox, because most leaders are ready within milliseconds.
            Role::Establishing(_, since, _) => {
                if self.clock.now().saturating_sub(since) > ESTABLISHING {
                    self.refuse_all(state, &Refusal::NoQuorum);
                }
            }
            Role::Leading(_) if state.is_broken => self.refuse_all(state, &Refusal::NoQuorum),
            Role::Leading(_) => {
                let mut drained = std::mem::take(&mut state.drained);
                self.group.inbox.drain(&mut drained);
                self.admit(state, &mut drained);
                state.drained = drained;
            }
        }
    }

    pub(super) fn refuse_all(&self, state: &mut State, refusal: &Refusal) {
        self.group.inbox.drain(&mut state.drained);
        state.drained.closed.clear();
        for request in state.drained.requests.drain(..) {
            request.reply.send(Err(refusal.clone()));
        }
    }

    fn admit(&mut self, state: &mut State, drained: &mut Arrived) {
        let Role::Leading(leader) = &mut state.role else { return };
        let (now, wall) = (self.clock.now(), self.clock.wall());
        if !drained.requests.is_empty() {
            let has_quorum = self.group.raft.has_quorum(self.quorum_timeout);
            let disk_low = (self.disk_low)();
            let map = Arc::clone(&self.maps.borrow());
            leader.level = map.roster.level;
            self.group.replica.machine(|machine| {
                for mut request in drained.requests.drain(..) {
                    // The machine hides the things of others from reads.
                    let caller = if matches!(request.op, Op::Read(_)) { None } else { Caller::of(&request.reply) };
                    if let Some(answer) = caller.and_then(|caller| leader.check_owner(machine, caller, &request.op)) {
                        request.reply.send(answer);
                        continue;
                    }
                    let refusal = match () {
                        // The caller has stopped waiting, and nothing was done.
                        () if request.until <= now || !has_quorum => Some(Refusal::NoQuorum),
                        () if disk_low && matches!(&request.op, Op::Write(command) if command.grows() && !machine.is_known_retry(command)) => {
                            Some(Refusal::DiskFull)
                        }
                        () if matches!(request.op, Op::Write(_)) && request.op.level() > leader.level => {
                            Some(Refusal::NotAllowed("this works only when all nodes run this version".to_owned()))
                        }
                        () => range_check::check_op(machine.range(), machine.epoch(), &map, &request.op),
                    };
                    match refusal {
                        Some(refusal) => {
                            if let Op::KeepAlive { session } = request.op {
                                leader.inherit_session(machine, session, now);
                                leader.note_alive(session, now, wall);
                            }
                            request.reply.send(Err(refusal));
                        }
                        None => match stored_outcome(machine, &mut request.op, leader.stamp(now)) {
                            Some(outcome) => request.reply.send(Ok(Response::Outcome(outcome))),
                            None => leader.admit(machine, request, now, wall),
                        },
                    }
                }
            });
        }
        for connection in drained.closed.drain(..) {
            leader.closed(connection, now);
        }
    }
}

/// The answer to a write whose idempotency key was used before, if there is one. The term's first entry is applied, so
/// the state has the answer to every earlier request with that key.
fn stored_outcome(machine: &Machine, op: &mut Op, now: Stamp) -> Option<Outcome> {
    let Op::Write(command) = op else { return None };
    machine.look_up_key(command, now)
}
