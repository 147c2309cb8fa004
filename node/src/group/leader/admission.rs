//! How a leader admits requests: some are answered at once, the others join a queue.

use std::{collections::BTreeSet, time::Duration};

use wardlock_link::Replier;
use wardlock_machine::{Attachment, Machine, Viewer};
use wardlock_protocol::{
    Acquire, Answer, ClaimJob, Command, DecideTxn, FinishTxn, Limit, Millis, Outcome, Query, Register, Reserve,
    SessionId, TxnId, WallMs, limits,
};
use wardlock_wire::{LeaderAnswer, LeaderQuery, Op, Refusal, Response, SessionNearExpiry, ShardLoad};

use super::{
    super::{ShardRequest, sessions::Heard, txn_waiters::HeldRequest, unattached::Stage, weight},
    Leader, PendingRead, Recipient,
    large_writes::is_large,
    ownership::owned,
    queues::{LAZY_CLEANUP, LAZY_END},
    response_to,
};
use crate::access::Caller;

/// Maximum number of commands that wait to be proposed, and of reads that wait for a round.
const QUEUED: usize = 16_384;
/// The most bytes of these requests, as they are [weighed](weight).
const QUEUED_BYTES: usize = 8 << 20;
/// The most sessions in the list of those that came close to their end. With all their metadata they fit a frame.
const SESSIONS_NEAR_EXPIRY: usize = 200;

impl Leader {
    /// Whether the next entry can take another of the clients' writes.
    pub(in crate::group) fn has_room(&self) -> bool {
        self.queues.commands.bytes() < self.window.room() && self.queues.commands.len() < limits::BATCH_COMMANDS
    }

    /// Notes a keep-alive that cannot be acknowledged now. A client that reaches its leader must not lose its session
    /// because the leader does not reach a majority.
    pub(crate) fn note_alive(&mut self, session: SessionId, now: Duration, wall: WallMs) {
        self.sessions.heard(session, now, wall);
    }

    /// Takes a request. The answer goes to its `reply`, now or later. A read has a witness only if that confirms this
    /// leadership, and [`Leader::serve_witnessed`] must then follow.
    pub(crate) fn admit(&mut self, machine: &Machine, request: ShardRequest, now: Duration, wall: WallMs) {
        self.admit_since(machine, request, now, now, wall);
    }

    /// Takes a request that has waited for transactions since `since`.
    pub(super) fn admit_since(
        &mut self,
        machine: &Machine,
        request: ShardRequest,
        since: Duration,
        now: Duration,
        wall: WallMs,
    ) {
        if self.queues.backups.holds_back(machine, &request.op) {
            return self.queues.backups.hold(request);
        }
        let ShardRequest { op, until, reply, witness } = request;
        let bytes = weight::of(&op);
        let (count, queued) = match op {
            Op::KeepAlive { .. } => (0, 0),
            Op::Write(_) => (self.queues.commands.len(), self.queues.commands.bytes()),
            _ => (self.queues.reads.next_round.len(), self.queues.reads.next_round_bytes),
        };
        if count >= QUEUED || queued + bytes > QUEUED_BYTES {
            self.metrics.shed(1);
            return reply.send(Err(Refusal::Overloaded));
        }
        let blocked = match &op {
            Op::Write(command) if !machine.is_txn_retry(command) => machine
                .blocked_by_txn(command)
                .filter(|blocked| !self.is_ending(blocked))
                .or_else(|| self.queues.txn_waiters.blocked_by_older(command, now).map(Outcome::Conflict))
                .or_else(|| self.numbered.admit(machine, command)),
            _ => None,
        };
        match blocked {
            Some(Outcome::Locked(by)) => {
                let request = HeldRequest::Write(ShardRequest::new(op, until, reply));
                return self.queues.txn_waiters.hold(by, request, since, now);
            }
            Some(outcome) => return reply.send(response_to(outcome)),
            None => {}
        }
        if let Op::Write(command) = &op {
            self.inherit_retried(machine, command, now);
        }
        match op {
            Op::Write(
                command @ Command::Acquire(Acquire { session, .. })
                | command @ Command::ReplaceHolder { by: Acquire { session, .. }, .. }
                | command @ Command::NumberWaiter { session, .. }
                | command @ Command::ClaimJob(ClaimJob { session, .. })
                | command @ Command::Register(Register { session, .. })
                | command @ Command::StoreInstance(Register { session, .. })
                | command @ Command::Reserve(Reserve { session, .. }),
            ) => self.queue_when_attached(machine, session, command, reply, until),
            Op::Write(Command::StartRun(ask)) => {
                self.queue_when_attached(machine, ask.lock_id.session, Command::RecordStart(ask), reply, until);
            }
            Op::Write(Command::FinishRun(report)) => self.queue_for_client(Command::RecordFinish(report), reply),
            Op::Write(command @ Command::Convert(_)) => self.queue_for_client(command, reply),
            Op::Write(command @ Command::DropSession { session, .. }) => {
                self.queues.unattached.dropped(session);
                self.enqueue(command, Recipient::Reply(reply));
            }
            Op::Write(
                command @ (Command::ApplyTxn(FinishTxn { id, .. })
                | Command::FinishTxn(FinishTxn { id, .. })
                | Command::DecideTxn(DecideTxn { id, .. })),
            ) => self.queue_end_of_txn(machine, id, command, reply, now),
            Op::Write(command) if is_large(&command) => self.queues.large.push(command, reply, until),
            Op::Write(command) => self.enqueue(owned(command, Caller::of(&reply)), Recipient::Reply(reply)),
            Op::Read(query) => self.queue_read(PendingRead::Query(query, reply), bytes, witness.is_some()),
            Op::Marked(query) => self.queue_read(PendingRead::Marked(query, reply), bytes, witness.is_some()),
            Op::KeepAlive { session } => match self.keep_alive(machine, session, now, wall) {
                Heard::Round | Heard::Unknown => self.queue_read(PendingRead::KeepAlive(session, reply), 0, false),
                Heard::Expiry => self.sessions.park(session, reply),
                Heard::Clearing(number) => {
                    self.enqueue(
                        Command::Checkpoint { sessions: vec![(session, None)] },
                        Recipient::Cleared(session, number, reply),
                    );
                }
            },
            Op::Watch { query, wait_ms } => {
                self.queues.watches.subscribe(machine, query, Duration::from_millis(u64::from(wait_ms)), now, reply);
            }
            Op::ReadIndex => self.queue_read(PendingRead::Index(reply), bytes, false),
            Op::LeaderQuery(query) => {
                let answer = self.answer_from_memory(machine, query, Caller::viewer(&reply), now);
                reply.send(Ok(Response::LeaderAnswer(answer)));
            }
            Op::Backup(call) => self.admit_backup(machine, call, reply, now),
            Op::Stale { .. } => reply.send(Err(Refusal::Malformed("a stale read needs no leader".to_owned()))),
        }
    }

    /// Whether the transaction that blocks a write ends before it in the log. The machine checks the write again.
    fn is_ending(&self, blocked: &Outcome) -> bool {
        matches!(blocked, Outcome::Locked(by) | Outcome::Conflict(by) if self.queues.txn_waiters.ending.contains(by))
    }

    /// Queues a command that ends a transaction. It is lazy if the coordinator has answered already, or if it only
    /// cleans up.
    fn queue_end_of_txn(&mut self, machine: &Machine, id: TxnId, command: Command, reply: Replier, now: Duration) {
        let unlocks = machine.in_flight(id) == Some(id) && self.queues.txn_waiters.ending.insert(id);
        let lazy_for = match &command {
            Command::DecideTxn(decision) if decision.commit.is_some() && machine.is_staged(id) => {
                self.shard_calls.note_announced(id);
                Some(LAZY_END)
            }
            Command::DecideTxn(_) => None,
            Command::ApplyTxn(apply) => apply.success.map(|_| LAZY_END),
            _ => (!unlocks).then_some(LAZY_CLEANUP),
        };
        match lazy_for {
            Some(time) => self.queues.commands.push_lazy(command, Recipient::Reply(reply), now + time),
            None => self.enqueue(command, Recipient::Reply(reply)),
        }
    }

    /// Answers a query about state that the leader does not log.
    fn answer_from_memory(
        &mut self,
        machine: &Machine,
        query: LeaderQuery,
        viewer: &dyn Viewer,
        now: Duration,
    ) -> LeaderAnswer {
        match query {
            LeaderQuery::Hottest { by, limit } => {
                LeaderAnswer::Hottest(self.heat.hottest(machine, viewer, by, limit, now))
            }
            LeaderQuery::NearExpiry { limit } => {
                let seen: Option<BTreeSet<SessionId>> =
                    (!viewer.sees_session(None)).then(|| machine.sessions_seen_by(viewer).collect());
                let is_seen = |session| seen.as_ref().is_none_or(|seen| seen.contains(&session));
                let tightest = self.sessions.tightest((limit as usize).min(SESSIONS_NEAR_EXPIRY), is_seen, now);
                let view = |(session, keep_alives)| match machine.query(&Query::Session { session }) {
                    Answer::Session(Ok(session)) => Some(SessionNearExpiry { session, pulse: keep_alives }),
                    _ => None,
                };
                LeaderAnswer::NearExpiry(tightest.into_iter().filter_map(view).collect())
            }
            // The host hands these to the webhook's deliverer.
            LeaderQuery::Outstanding { .. } => LeaderAnswer::Outstanding(None),
            LeaderQuery::Load => {
                let counts = machine.counts();
                LeaderAnswer::Load(ShardLoad {
                    term: self.term,
                    led_for: Millis(now.saturating_sub(self.began).as_millis() as u64),
                    grants: counts.exclusive + counts.shared + counts.semaphore + counts.tree,
                    waiters: counts.waiters,
                    sessions: counts.sessions,
                    commits: self.commits,
                })
            }
        }
    }

    fn keep_alive(&mut self, machine: &Machine, session: SessionId, now: Duration, wall: WallMs) -> Heard {
        self.inherit_session(machine, session, now);
        if let Some(margin) = self.sessions.margin(session, now) {
            self.metrics.kept_alive(margin);
        }
        self.sessions.heard(session, now, wall)
    }

    /// Queues a command that needs its session attached to this shard, as soon as it is.
    fn queue_when_attached(
        &mut self,
        machine: &Machine,
        session: SessionId,
        command: Command,
        reply: Replier,
        until: Duration,
    ) {
        match self.queues.unattached.stage(session) {
            Some(Stage::Admitted) => self.queue_for_client(command, reply),
            Some(Stage::Asked | Stage::Dropped) => {
                self.queues.unattached.hold(session, (command, reply, until));
            }
            None if machine.attachment(session) == Attachment::Attached => self.queue_for_client(command, reply),
            None if self.queues.unattached.sessions() >= machine.room_for_sessions() => {
                reply.send(response_to(Outcome::Limit(Limit::Sessions)));
            }
            None => {
                if self.queues.unattached.hold(session, (command, reply, until)) {
                    self.begin_contact(machine, session);
                }
            }
        }
    }

    /// Queues a client's command. If it may wait for a lock, its way back goes among the waiters.
    pub(super) fn queue_for_client(&mut self, command: Command, reply: Replier) {
        let (session, request, key, wait) = match &command {
            Command::Acquire(acquire) => (acquire.session, acquire.request, &acquire.key, acquire.wait),
            Command::Reserve(reserve) if !reserve.members.is_empty() => {
                (reserve.session, reserve.request, &reserve.members[0].key, reserve.wait)
            }
            Command::Convert(convert) => (convert.lock_id.session, convert.request, &convert.key, convert.wait),
            _ => return self.enqueue(command, Recipient::Reply(reply)),
        };
        let reply = if wait > Millis(0) {
            self.queues.waiters.register(session, request, key.clone(), reply);
            None
        } else {
            self.queues.waiters.answer_orphan(session, request, reply)
        };
        self.enqueue(command, reply.map_or(Recipient::Waiter(session, request), Recipient::Reply));
    }
}
