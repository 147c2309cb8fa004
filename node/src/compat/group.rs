//! The parts of a group with the frozen messages.
//!
//! A function that hands requests out panics at one that version 0.4.0 has no type for. Only a running node has those.

#![allow(missing_docs)]

use std::time::Duration;

use futures_util::FutureExt;
use wardlock_link::Replier;
use wardlock_machine::{
    AnsweredWaiter, Batch, Command, DecisionNotice, Effects, FinishTxn, Key, Machine, Millis, Name, Outcome, Query,
    RequestId, SessionId, ShardId, Stamp, Term, TxnId, WallMs,
};
use wardlock_placement::{Level, ReplicaId};
use wardlock_wire::{Op, Refusal, Response, internal, raft::RaftRequest};

use super::access::released;
use crate::{
    access::Caller,
    barrier::{Barrier, Question},
    group::{
        Freshness, Inbox, ShardRequest,
        freshness::{ProvenAge, StaleQuery, Verdict},
        inbox::Arrivals,
        leader::{Leader, PendingRead, Recipient, response_to},
        shard_calls::{ShardCall, ShardReply},
        txn_waiters::{HeldRequest, TxnWaiters},
        unattached::{HeldCommand, UnattachedRequests},
        waiters::Waiters,
        watches::Watches,
        weight,
    },
    metrics::ShardMetrics,
    pacer::Allowance,
    raft::{Raft, replica::Replica},
};

fn frozen<T: TryFrom<S>, S>(successor: S) -> T {
    successor.try_into().ok().expect("version 0.4.0 has no type for this")
}

fn convert_all<T: From<S>, S>(items: impl IntoIterator<Item = S>) -> Vec<T> {
    items.into_iter().map(T::from).collect()
}

pub struct GroupRequest {
    pub op: Op,
    pub until: Duration,
    pub reply: Replier,
}

impl GroupRequest {
    fn of(ShardRequest { op, until, reply, .. }: ShardRequest) -> GroupRequest {
        GroupRequest { op: frozen(op), until, reply }
    }

    fn successor(self) -> ShardRequest {
        ShardRequest::new(self.op.into(), self.until, self.reply)
    }
}

pub fn op(op: &Op) -> usize {
    weight::of(&op.clone().into())
}

#[derive(Default)]
#[non_exhaustive]
pub struct Arrived {
    pub requests: Vec<GroupRequest>,
    pub closed: Vec<u64>,
}

#[doc(hidden)]
impl Inbox {
    pub fn push(&self, request: GroupRequest) {
        self.enqueue(request.successor());
    }

    pub fn drain(&self, into: &mut Arrived) {
        let mut arrivals = Arrivals::default();
        self.take_all(&mut arrivals);
        into.requests.extend(arrivals.requests.into_iter().map(GroupRequest::of));
        into.closed.extend(arrivals.closed);
    }
}

pub enum Read {
    Query(Query, Replier),
    Marked(Query, Replier),
    KeepAlive(SessionId, Replier),
    Index(Replier),
    Confirm(Replier),
}

impl Read {
    fn of(read: PendingRead) -> Read {
        match read {
            PendingRead::Query(query, reply) => Read::Query(frozen(query), reply),
            PendingRead::Marked(query, reply) => Read::Marked(frozen(query), reply),
            PendingRead::KeepAlive(session, reply) => Read::KeepAlive(session, reply),
            PendingRead::Index(reply) => Read::Index(reply),
            PendingRead::Confirm(reply) => Read::Confirm(reply),
        }
    }

    fn successor(self) -> PendingRead {
        match self {
            Read::Query(query, reply) => PendingRead::Query(query.into(), reply),
            Read::Marked(query, reply) => PendingRead::Marked(query.into(), reply),
            Read::KeepAlive(session, reply) => PendingRead::KeepAlive(session, reply),
            Read::Index(reply) => PendingRead::Index(reply),
            Read::Confirm(reply) => PendingRead::Confirm(reply),
        }
    }

    pub fn into_reply(self) -> Replier {
        self.successor().into_reply()
    }

    pub fn reply(&self) -> &Replier {
        let (Read::Query(_, reply)
        | Read::Marked(_, reply)
        | Read::KeepAlive(_, reply)
        | Read::Index(reply)
        | Read::Confirm(reply)) = self;
        reply
    }

    pub fn query(&self) -> Option<&Query> {
        if let Read::Query(query, _) | Read::Marked(query, _) = self { Some(query) } else { None }
    }

    pub fn weight(&self) -> usize {
        self.query().map_or(0, Query::size)
    }
}

pub enum ShardCallResult {
    Attach(SessionId, Option<Outcome>),
    SessionDropped(SessionId, ShardId),
    TxnFinished(DecisionNotice, bool),
    TxnDecided(FinishTxn),
}

pub fn respond(outcome: Outcome) -> Result<Response, Refusal> {
    released(response_to(outcome.into())).map(frozen)
}

#[doc(hidden)]
impl Recipient {
    pub fn refuse(self, refusal: &Refusal) -> Option<Recipient> {
        self.send_refusal(&refusal.clone().into())
    }
}

#[doc(hidden)]
impl Leader {
    pub fn admit(&mut self, machine: &Machine, request: GroupRequest, now: Duration, wall: WallMs) {
        self.admit_request(machine, request.successor(), now, wall);
    }

    pub fn check_owner(&self, machine: &Machine, caller: &Caller, op: &Op) -> Option<Result<Response, Refusal>> {
        Some(released(self.check_ownership(machine, caller, &op.clone().into())?).map(frozen))
    }

    pub fn queue(&mut self, command: Command, recipient: Recipient) {
        self.enqueue(command.into(), recipient);
    }

    pub fn take_batch(&mut self, machine: &Machine) -> Option<(Vec<Command>, Vec<Recipient>)> {
        let (commands, recipients) = self.take_entry(machine)?;
        Some((commands.into_iter().map(frozen).collect(), recipients))
    }

    pub fn take_allowance(&mut self, commands: &[Command]) -> Option<Allowance> {
        self.take_allowance_for(&convert_all(commands.to_vec()))
    }

    pub fn outcomes(&mut self, recipients: Vec<Recipient>, outcomes: Vec<Outcome>) {
        self.send_outcomes(recipients, convert_all(outcomes));
    }

    pub fn effects(&mut self, machine: &Machine, effects: Effects, now: Duration, wall: WallMs) {
        self.handle_effects(machine, effects.into(), now, wall);
    }

    pub fn take_reads(&mut self) -> Vec<Read> {
        self.take_round().into_iter().map(Read::of).collect()
    }

    pub fn serve(&mut self, machine: &Machine, applied: u64, reads: Vec<Read>, now: Duration) {
        self.serve_round(machine, applied, reads.into_iter().map(Read::successor).collect(), now);
    }

    pub fn shard_call_done(&mut self, result: ShardCallResult) -> Option<ShardCall> {
        self.handle_shard_reply(match result {
            ShardCallResult::Attach(session, outcome) => ShardReply::Attach(session, outcome.map(Into::into)),
            ShardCallResult::SessionDropped(session, shard) => ShardReply::SessionDropped(session, shard),
            ShardCallResult::TxnFinished(notice, is_acknowledged) => ShardReply::TxnFinished(notice, is_acknowledged),
            ShardCallResult::TxnDecided(finish) => ShardReply::TxnDecided(finish),
        })
    }

    pub fn resign(self, refusal: &Refusal) {
        self.step_down(&refusal.clone().into());
    }
}

pub enum BlockedRequest {
    Write(GroupRequest),
    Read(Read),
}

#[doc(hidden)]
impl TxnWaiters {
    pub fn hold(&mut self, by: TxnId, request: BlockedRequest, since: Duration, now: Duration) {
        let request = match request {
            BlockedRequest::Write(request) => HeldRequest::Write(request.successor()),
            BlockedRequest::Read(read) => HeldRequest::Read(read.successor()),
        };
        self.hold_request(by, request, since, now);
    }

    pub fn ended(&mut self, id: TxnId) -> Vec<(Duration, BlockedRequest)> {
        let blocked = |(since, request)| match request {
            HeldRequest::Write(request) => (since, BlockedRequest::Write(GroupRequest::of(request))),
            HeldRequest::Read(read) => (since, BlockedRequest::Read(Read::of(read))),
        };
        self.take_blocked_by(id).into_iter().map(blocked).collect()
    }

    pub fn blocked_by_older(&self, command: &Command, now: Duration) -> Option<TxnId> {
        self.older_in_the_way(&command.clone().into(), now)
    }

    pub fn refuse_all(&mut self, refusal: &Refusal) {
        self.refuse_held(&refusal.clone().into());
    }
}

pub type UnattachedRequest = (Command, Replier, Duration);

fn unattached(requests: Vec<HeldCommand>) -> Vec<UnattachedRequest> {
    requests.into_iter().map(|(command, reply, until)| (frozen(command), reply, until)).collect()
}

#[doc(hidden)]
impl UnattachedRequests {
    pub fn set_owner(
        &mut self,
        session: SessionId,
        owner: &Name,
        rebuff: impl Fn(&Replier) -> Option<Result<Response, Refusal>>,
    ) {
        self.note_owner(session, owner, |reply| Some(rebuff(reply)?.map(Into::into).map_err(Into::into)));
    }

    pub fn hold(&mut self, session: SessionId, (command, reply, until): UnattachedRequest) -> bool {
        self.hold_command(session, (command.into(), reply, until))
    }

    pub fn admit(&mut self, session: SessionId) -> Option<Vec<UnattachedRequest>> {
        self.take_admitted(session).map(unattached)
    }

    pub fn end(&mut self, session: SessionId) -> Vec<UnattachedRequest> {
        unattached(self.take_remaining(session))
    }

    pub fn refuse_all(&mut self, refusal: &Refusal) {
        self.refuse_held(&refusal.clone().into());
    }
}

#[doc(hidden)]
impl Waiters {
    pub fn answered(&mut self, session: SessionId, request: RequestId, outcome: Outcome) {
        self.send_outcome(session, request, outcome.into());
    }

    pub fn settled(&mut self, answered: AnsweredWaiter) {
        self.handle_answered(answered.into());
    }

    pub fn due(&mut self, now: Duration) -> Vec<Command> {
        self.due_cancels(now).into_iter().map(frozen).collect()
    }

    pub fn refuse(&mut self, session: SessionId, request: RequestId, refusal: &Refusal) {
        self.send_refusal(session, request, &refusal.clone().into());
    }

    pub fn refuse_where(
        &mut self,
        refusal: impl Fn(SessionId, RequestId, &Key, &Replier) -> Option<Refusal>,
    ) -> Vec<Command> {
        let cancels =
            self.refuse_matching(|session, request, key, reply| Some(refusal(session, request, key, reply)?.into()));
        cancels.into_iter().map(frozen).collect()
    }
}

#[doc(hidden)]
impl Watches {
    pub fn subscribe(&mut self, machine: &Machine, query: Query, wait: Duration, now: Duration, reply: Replier) {
        self.add_poll(machine, query.into(), wait, now, reply);
    }
}

#[derive(Debug)]
pub struct StaleRead<W> {
    pub query: Query,
    pub max_age_ms: Option<u64>,
    pub arrived: Duration,
    pub until: Duration,
    pub reply: W,
}

impl<W> StaleRead<W> {
    fn of(StaleQuery { query, max_age_ms, arrived, until, reply }: StaleQuery<W>) -> StaleRead<W> {
        StaleRead { query: frozen(query), max_age_ms, arrived, until, reply }
    }
}

#[derive(Debug)]
pub enum Admission<W> {
    Now(StaleRead<W>, Option<u64>),
    Waits,
    Full(StaleRead<W>),
}

#[doc(hidden)]
impl<W> Freshness<W> {
    pub fn admit(&mut self, read: StaleRead<W>, bytes: usize, applied: u64) -> Admission<W> {
        let StaleRead { query, max_age_ms, arrived, until, reply } = read;
        match self.take_read(StaleQuery { query: query.into(), max_age_ms, arrived, until, reply }, bytes, applied) {
            Verdict::Now(read, age) => Admission::Now(StaleRead::of(read), age),
            Verdict::Waits => Admission::Waits,
            Verdict::Full(read) => Admission::Full(StaleRead::of(read)),
        }
    }

    pub fn end_waits(&mut self, now: Duration, applied: u64) -> Vec<(StaleRead<W>, ProvenAge)> {
        self.take_ended(now, applied).into_iter().map(|(read, age)| (StaleRead::of(read), age)).collect()
    }
}

#[doc(hidden)]
impl Barrier {
    pub fn ask(&self, question: Question) -> impl Future<Output = Result<(), Refusal>> + Send + use<> {
        self.confirm(question).map(released)
    }
}

#[doc(hidden)]
impl ShardMetrics {
    pub fn committed(&self, outcomes: &[Outcome], latency: Duration) {
        self.count_outcomes(&convert_all(outcomes.to_vec()), latency);
    }

    pub fn effects(&self, effects: &Effects, now: Stamp) {
        self.count_effects(&effects.clone().into(), now);
    }
}

#[doc(hidden)]
impl Raft {
    pub async fn answer(self, from: ReplicaId, request: RaftRequest) -> Result<Response, Refusal> {
        released(self.handle_request(from, request).await).map(internal::Response::into_released)
    }

    pub async fn propose(
        &self,
        term: Term,
        batch: &Batch,
    ) -> impl Future<Output = Result<Vec<Outcome>, Refusal>> + Send + use<> {
        // Released commands have the same form at every level.
        let applied = self.propose_batch(term, batch.clone().into(), Level::LATEST).await;
        applied.map(|outcomes| Ok(released(outcomes)?.into_iter().map(internal::outcome_into_released).collect()))
    }
}

#[doc(hidden)]
impl Replica {
    pub fn take_effects(&self, held: impl FnMut(Millis)) -> Effects {
        let mut effects = Effects::default();
        self.drain_effects(held).add_to_released(&mut effects);
        effects
    }
}
