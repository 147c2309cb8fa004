//! How a runner takes requests from the inbox: a leader admits them, any other replica refuses them.

use std::{sync::Arc, time::Duration};

use wardlock_machine::Machine;
use wardlock_placement::{ClusterVersion, ShardMap};
use wardlock_protocol::{Outcome, Stamp, WallMs};
use wardlock_wire::{Op, Refusal, Response, is_urgent};

use super::{
    super::{ShardRequest, leader::Leader, range_check, room::Room},
    PROPOSALS, Role, Runner, State,
};
use crate::{access::Caller, barrier::Question, metrics::ShardMetrics};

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
                self.group.inbox.drain(&mut state.drained);
                self.admit(state);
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

    /// Passes the drained requests to the leader: the clients' writes through its backlog, as far as the next entry has
    /// room for them, and all others at once.
    pub(super) fn admit(&self, state: &mut State) {
        let Role::Leading(leader) = &mut state.role else { return };
        let now = self.clock.now();
        if !state.drained.requests.is_empty() || leader.queues.backlog.bytes() > 0 {
            let map = Arc::clone(&self.maps.borrow());
            let has_quorum = self.has_quorum();
            let room = Room::of(&self.group, (self.disk_low)(), &state.reserved);
            // The requests have arrived, so the own vote is read after their witnesses' votes.
            let has_witnesses = state.drained.requests.iter().any(|request| request.witness.is_some());
            let claim = has_witnesses.then(|| self.question(leader.term)).filter(Question::own_vote_stands);
            self.group.replica.machine(|machine| {
                let (wall, knows_time) = (self.clock.wall(), &|| self.agreed_time().is_some());
                let checks = Checks { machine, map, room, has_quorum, knows_time, now, wall, metrics: &self.metrics };
                for mut request in state.drained.requests.drain(..) {
                    request.witness = request.witness.filter(|(node, witness)| {
                        claim.as_ref().is_some_and(|claim| claim.is_confirmed_by(*node, *witness))
                    });
                    self.metrics.count_client(machine, &request.op, now);
                    match &request.op {
                        Op::Write(command) if command.is_public() && has_quorum => {
                            leader.queues.backlog.push(request, now)
                        }
                        _ => checks.admit(leader, request),
                    }
                }
                let served = leader.serve_witnessed(machine, now);
                if served > 0 {
                    self.pacer.round(served);
                }
                let has_memory = self.group.replica.memory.has_room_for_requests();
                self.metrics.shed(leader.queues.backlog.shed(machine, leader.window.room(), has_memory, now));
                while state.proposals.len() < PROPOSALS
                    && leader.has_room()
                    && let Some(request) = leader.queues.backlog.pop()
                {
                    checks.admit(leader, request);
                }
            });
        }
        for connection in state.drained.closed.drain(..) {
            leader.closed(connection, now);
        }
    }
}

/// The facts by which a runner checks the requests of one turn.
struct Checks<'a> {
    machine: &'a Machine,
    map: Arc<ShardMap>,
    room: Room<'a>,
    has_quorum: bool,
    knows_time: &'a dyn Fn() -> bool,
    now: Duration,
    wall: WallMs,
    metrics: &'a ShardMetrics,
}

impl Checks<'_> {
    /// Whether an operation must wait for another node's clock, as it can in the first second after a start.
    fn lacks_time(&self, leader: &Leader, op: &Op) -> bool {
        matches!(op, Op::Write(command) if command.needs_agreed_time())
            && leader.cluster_version >= ClusterVersion::LATEST
            && !(self.knows_time)()
    }

    fn admit(&self, leader: &mut Leader, mut request: ShardRequest) {
        let Checks { machine, now, wall, .. } = *self;
        // The machine hides the things of others from reads.
        let caller = if matches!(request.op, Op::Read(_)) { None } else { Caller::of(&request.reply) };
        if let Some(answer) = caller.and_then(|caller| leader.check_ownership(machine, caller, &request.op)) {
            return request.reply.send(answer);
        }
        let refusal = match () {
            () if !self.has_quorum || self.lacks_time(leader, &request.op) => Some(Refusal::NoQuorum),
            // The caller would stop waiting before the answer, and nothing was done.
            () if request.until <= now + time_needed(leader, &request.op) => Some(Refusal::Overloaded),
            () => range_check::check_op(machine.range(), machine.epoch(), &self.map, &request.op),
        };
        if refusal.is_none()
            && let Some(outcome) = stored_outcome(machine, &mut request.op, leader.stamp(now))
        {
            return request.reply.send(Ok(Response::Outcome(outcome)));
        }
        let Some(refusal) = refusal.or_else(|| self.room.take(machine, &request.op).err()) else {
            return leader.admit(machine, request, now, wall);
        };
        if let Op::KeepAlive { session } = request.op {
            leader.inherit_session(machine, session, now);
            leader.note_alive(session, now, wall);
        }
        self.metrics.shed((refusal == Refusal::Overloaded).into());
        request.reply.send(Err(refusal));
    }
}

/// The time that a request must have left. A write that frees something is of use even if its answer comes too late.
fn time_needed(leader: &Leader, op: &Op) -> Duration {
    if matches!(op, Op::Write(_)) && !is_urgent(op) { leader.window.time_to_commit() } else { Duration::ZERO }
}

/// The answer to a write whose idempotency key was used before, if there is one. The term's first entry is applied, so
/// the state has the answer to every earlier request with that key.
fn stored_outcome(machine: &Machine, op: &mut Op, now: Stamp) -> Option<Outcome> {
    let Op::Write(command) = op else { return None };
    machine.outcome_by_key(command, now)
}
