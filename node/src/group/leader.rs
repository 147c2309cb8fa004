//! The state that a shard's leader keeps in memory only, and the decisions that depend on it.
//!
//! A [`Leader`] is a function of events. Requests, outcomes, effects and the time go in. Commands to propose, reads to
//! serve and calls to other shards come out. It starts no task and reads no clock.
//!
//! # Invariants
//! 1. Time stamps rise: each is the last applied stamp when the term began, plus the time since.
//! 2. Only a round that began after a read or a keep-alive arrived can answer it, or a read's own witness.
//! 3. An acquire or a registration is proposed only if its session is attached here, or behind the command that
//!    attaches it.
//! 4. The leader sends the end of a session to each of the session's shards until the shard acknowledges it.
//! 5. No session is admitted behind its end in the log. [`unattached`](super::unattached) has the proof.

mod admission;
mod backups;
mod large_writes;
mod ownership;
mod queues;
mod reads;
mod shard_results;
mod takeover;

use std::time::Duration;

use wardlock_link::Replier;
use wardlock_machine::{Effects, Machine};
use wardlock_placement::{ClusterVersion, MapVersion};
use wardlock_protocol::{Command, Millis, Outcome, RequestId, SessionId, ShardId, Stamp, Term, TxnId, WallMs, limits};
use wardlock_wire::{CommitTiming, Commits, KeptAlive, Refusal, Response};

pub(super) use self::large_writes::is_large;
use self::queues::Queues;
pub(crate) use self::reads::PendingRead;
use super::{
    heat::HeatTracker,
    numbered::NumberedRequests,
    sessions::Deadlines,
    shard_calls::{ShardCall, ShardCalls},
    txn_waiters::HeldRequest,
    window::Window,
};
use crate::metrics::ShardMetrics;

/// An entry ends with the command that reaches this size, which is well under that of a frame.
const ENTRY_BYTES: usize = 1 << 20;
/// How often the clock is logged while a lease, a lock-delay or a session depends on it. A failover can lengthen a
/// lease by this and the time without a leader.
const CLOCK_PERIOD: Duration = Duration::from_secs(2);
/// The shortest such period. A new leader logs the clock more often, so that a series of short leaderships loses at
/// most a tenth of its time.
const CLOCK_PERIOD_MIN: Duration = Duration::from_millis(100);

/// The recipient of a proposed command's outcome.
pub(crate) enum Recipient {
    /// None: a command of the leader's own.
    Nobody,
    /// The client.
    Reply(Replier),
    /// The client of a request that may queue. Its way back is among the [`Waiters`](super::waiters::Waiters).
    Waiter(SessionId, RequestId),
    /// The leader, which admits this session.
    Attach(SessionId),
    /// The client of a keep-alive that waited until the session's checkpoint of this number was cleared.
    Cleared(SessionId, u64, Replier),
    /// The leader's clock.
    Tick,
    /// The leader, which gives the shard its range.
    Range,
}

impl Recipient {
    /// Sends the refusal to the client, if this recipient knows the way back. Returns any other recipient.
    pub(crate) fn refuse(self, refusal: &Refusal) -> Option<Recipient> {
        match self {
            Recipient::Reply(reply) | Recipient::Cleared(_, _, reply) => {
                reply.send(Err(refusal.clone()));
                None
            }
            other => Some(other),
        }
    }
}

/// The part of a leader's memory that the metrics show.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderView {
    /// The proposals in flight.
    pub(crate) proposals: usize,
    /// The part of the limit of subscriptions that is in use.
    pub(crate) subscriptions: f64,
    base: Stamp,
    began: Duration,
}

impl LeaderView {
    /// The age of a stamp at `now`. The machine cannot know it: its clock moves only with entries.
    pub(crate) fn age(&self, stamp: Stamp, now: Duration) -> Duration {
        (Duration::from_millis(self.base.0) + now.saturating_sub(self.began))
            .saturating_sub(Duration::from_millis(stamp.0))
    }
}

/// The leader of a shard in one term.
pub(crate) struct Leader {
    /// Its term.
    pub(crate) term: Term,
    /// Its commits since it took over.
    pub(crate) commits: Commits,
    /// Its shard, once the runner has named it.
    pub(super) shard: Option<ShardId>,
    /// The cluster version whose rules the shard follows once the queued commands are applied.
    pub(super) cluster_version: ClusterVersion,
    /// The last applied stamp when the leader began.
    base: Stamp,
    began: Duration,
    pub(super) queues: Queues,
    pub(super) window: Window,
    shard_calls: ShardCalls,
    sessions: Deadlines,
    numbered: NumberedRequests,
    heat: HeatTracker,
    reviewed: ownership::Reviewed,
    takeover: takeover::Takeover,
    tick_in_flight: bool,
    /// When the last entry was proposed: it had the clock's time.
    logged: Duration,
    metrics: ShardMetrics,
}

impl Leader {
    /// Takes over from the machine's state, after the first entry of the term is applied. Sessions and waiters beyond
    /// the first `page` are left for [`Leader::serve_deferred`].
    pub(super) fn new(machine: &Machine, term: Term, now: Duration, metrics: ShardMetrics, page: usize) -> Leader {
        let mut leader = Leader {
            term,
            commits: Commits::default(),
            shard: None,
            cluster_version: ClusterVersion(machine.cluster_version()).max(ClusterVersion::OLDEST),
            base: machine.now(),
            began: now,
            queues: Queues::new(machine),
            window: Window::default(),
            shard_calls: ShardCalls::default(),
            sessions: Deadlines::default(),
            numbered: NumberedRequests::default(),
            heat: HeatTracker::new(now),
            reviewed: ownership::Reviewed::default(),
            takeover: takeover::Takeover::new(page),
            tick_in_flight: false,
            logged: now,
            metrics,
        };
        leader.take_over(machine, now);
        for (session, nonce) in machine.pendings() {
            leader.enqueue(Command::AbortAttach { session, nonce }, Recipient::Nobody);
        }
        for id in machine.decided() {
            leader.shard_calls.finish_txns(machine.pending_notices(id));
        }
        leader
    }

    /// The shard's clock at `now`.
    pub(crate) fn stamp(&self, now: Duration) -> Stamp {
        self.base.after(Millis(now.saturating_sub(self.began).as_millis() as u64))
    }

    /// The view for the metrics.
    pub(crate) fn view(&self, proposals: usize) -> LeaderView {
        LeaderView { proposals, subscriptions: self.queues.watches.used(), base: self.base, began: self.began }
    }

    /// Puts a command at the end of the queue.
    pub(crate) fn enqueue(&mut self, command: Command, recipient: Recipient) {
        self.queues.commands.push(command, recipient);
    }

    /// The commands of the next entry, and the recipient of each outcome. An entry ends at most about a page of
    /// grants in bulk, because each replica applies it without a pause.
    pub(crate) fn take_batch(&mut self, machine: &Machine) -> Option<(Vec<Command>, Vec<Recipient>)> {
        if !self.has_commands() {
            return None;
        }
        let count = self.queues.commands.len().min(limits::BATCH_COMMANDS);
        let (mut commands, mut recipients) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let (queued, mut cost) = (self.queues.commands.bytes(), 0);
        while queued - self.queues.commands.bytes() < ENTRY_BYTES
            && cost < limits::PAGE
            && commands.len() < limits::BATCH_COMMANDS
        {
            let Some((command, recipient)) = self.queues.commands.pop() else { break };
            cost += machine.command_cost(&command);
            commands.push(command);
            recipients.push(recipient);
        }
        self.queues.backups.proposing(machine, &commands);
        (!commands.is_empty()).then_some((commands, recipients))
    }

    /// Whether commands are to be proposed now. Lazy ones are if a request waits for a transaction, which they may end.
    pub(crate) fn has_commands(&self) -> bool {
        let Queues { commands, txn_waiters, .. } = &self.queues;
        commands.len() > 0 && (commands.lazy_until.is_none() || !txn_waiters.is_empty())
    }

    /// The time for which lazy commands or notices still wait for others.
    pub(crate) fn lazy_wait(&self, now: Duration) -> Option<Duration> {
        let until = self.queues.commands.lazy_until.into_iter().chain(self.shard_calls.gathers_until).min()?;
        Some(until.saturating_sub(now))
    }

    /// The calls to other shards that are to start now.
    pub(crate) fn take_shard_calls(&mut self, now: Duration) -> Vec<ShardCall> {
        self.shard_calls.send_gathered(now);
        self.shard_calls.take()
    }

    /// Notes that an entry was proposed.
    pub(crate) fn proposed(&mut self, now: Duration) {
        self.logged = now;
    }

    /// Tells the clients of a slow entry where its time went.
    pub(crate) fn explain(&mut self, recipients: &mut [Recipient], timing: CommitTiming) {
        for recipient in recipients {
            let reply = match recipient {
                Recipient::Reply(reply) | Recipient::Cleared(_, _, reply) => Some(reply),
                Recipient::Waiter(session, request) => self.queues.waiters.reply(*session, *request),
                _ => None,
            };
            if let Some(reply) = reply {
                reply.explain(timing);
            }
        }
    }

    /// Sends the outcomes of an applied entry, one for each recipient, in order.
    pub(crate) fn send_outcomes(&mut self, recipients: Vec<Recipient>, outcomes: Vec<Outcome>) {
        assert_eq!(recipients.len(), outcomes.len(), "every command of a batch has one outcome");
        self.queues.backups.applied(outcomes.len());
        for (recipient, outcome) in recipients.into_iter().zip(outcomes) {
            match recipient {
                Recipient::Nobody | Recipient::Range => {}
                Recipient::Tick => self.tick_in_flight = false,
                Recipient::Reply(reply) => reply.send(response_to(outcome)),
                Recipient::Waiter(session, request) => self.queues.waiters.send_outcome(session, request, outcome),
                Recipient::Attach(session) => self.admitted(session),
                // The outcome of the expiry is still to come, unless the client has closed the session before.
                Recipient::Cleared(session, _, reply) if self.sessions.is_expiring(session) => {
                    self.sessions.park(session, reply);
                }
                Recipient::Cleared(session, number, reply) => {
                    self.sessions.cleared(session, number);
                    let kept = if self.sessions.is_alive(session) { KeptAlive::Alive } else { KeptAlive::Ended };
                    reply.send(Ok(Response::KeptAlive(kept)));
                }
            }
        }
    }

    /// Acts on the effects of an applied entry.
    pub(crate) fn handle_effects(&mut self, machine: &Machine, effects: Effects, now: Duration, wall: WallMs) {
        for answered in effects.settled {
            self.numbered.settled(machine, &answered);
            self.inherit_answered(&answered, now);
            self.queues.waiters.handle_answered(answered);
        }
        self.queues.watches.applied(machine);
        self.shard_calls.abort_txns(effects.aborted);
        if !effects.transactions.is_empty() {
            self.txns_ended(machine, effects.transactions, now, wall);
        }
        self.heat.record(effects.contended, now);
        for session in effects.opened {
            if let Some((ttl, left)) = machine.session_ttl(session) {
                self.sessions.open(session, ttl, left, now, Some(wall));
            }
        }
        for (session, reason) in effects.closing {
            self.sessions.close(session);
            if let Some((_, shards)) = machine.closing_shards(session) {
                self.shard_calls.drop_session(session, reason, shards);
            }
        }
    }

    /// Sends the decisions of ended transactions to the other shards, and goes on with the requests that waited for
    /// them.
    fn txns_ended(&mut self, machine: &Machine, mut ended: Vec<TxnId>, now: Duration, wall: WallMs) {
        ended.sort_unstable();
        ended.dedup();
        for id in ended {
            self.shard_calls.txn_ended(id, machine.pending_notices(id), now);
            for (since, blocked) in self.queues.txn_waiters.take_blocked_by(id) {
                match blocked {
                    HeldRequest::Write(request) => self.admit_since(machine, request, since, now, wall),
                    // Its round is complete, so an answer from the state of now is linearizable.
                    HeldRequest::Read(read) => self.answer(machine, None, read.cost(machine), read, since, now),
                }
            }
        }
    }

    /// Cleans up after a connection that has ended.
    pub(crate) fn closed(&mut self, connection: u64, now: Duration) {
        self.queues.closed(connection, now);
    }

    /// Ends all waits, because this leader has lost its quorum and another may serve the clients.
    pub(crate) fn refuse_waiting(&mut self, now: Duration) {
        self.queues.refuse_unproposed(&Refusal::NoQuorum);
        self.queues.waiters.orphan_all(now);
    }

    /// Gives orphaned waiters a whole grace again, because the quorum is back.
    pub(crate) fn restart_grace(&mut self, now: Duration) {
        self.queues.waiters.restart_grace(now);
    }

    /// Whether clients wait that must learn soon if the quorum gets lost.
    pub(crate) fn has_waiting_clients(&self) -> bool {
        !self.queues.waiters.is_empty() || !self.queues.watches.is_empty()
    }

    /// Queues the commands that are due at `now`. While proposals stall no session expires: a leader whose disk or
    /// quorum hangs must not end sessions that it cannot hear.
    pub(crate) fn tick(&mut self, machine: &Machine, now: Duration, stalled: bool) {
        self.queues.watches.end_expired(machine, now);
        self.queues.commands.lazy_until.take_if(|until| *until <= now);
        let stamp = self.stamp(now);
        self.shard_calls.resolve_txns(self.queues.txn_waiters.due(machine, now, stamp));
        self.queues.unattached.drop_expired(now);
        if stalled {
            return;
        }
        let due = machine.next_deadline().is_some_and(|at| at <= stamp);
        let must_log_clock = machine.keeps_time() && self.clock_due() <= now;
        if (due || must_log_clock) && !self.tick_in_flight {
            self.tick_in_flight = true;
            self.enqueue(Command::Tick, Recipient::Tick);
        }
        let due = self.sessions.due(now);
        if !due.checkpoint.is_empty() {
            self.enqueue(Command::Checkpoint { sessions: due.checkpoint }, Recipient::Nobody);
        }
        if !due.expire.is_empty() {
            let term = self.term;
            self.enqueue(Command::ExpireSessions { sessions: due.expire, term }, Recipient::Nobody);
        }
        for cancel in self.queues.waiters.due_cancels(now) {
            self.enqueue(cancel, Recipient::Nobody);
        }
    }

    /// When the clock must be logged again, if anything depends on it.
    fn clock_due(&self) -> Duration {
        let lasted = self.logged.saturating_sub(self.began);
        self.logged + (lasted / 10).clamp(CLOCK_PERIOD_MIN, CLOCK_PERIOD)
    }

    /// When [`Self::tick`] has something to do next, by what is known now.
    pub(crate) fn next_tick(&self, machine: &Machine) -> Option<Duration> {
        let (_, in_doubt) = self.queues.txn_waiters.next(machine);
        let in_doubt = in_doubt.map(|at| self.began + Duration::from_millis(at.since(self.base).0));
        let next = [self.queues.next_deadline(machine), self.sessions.next(), self.reviewed.again, in_doubt];
        let mut next = next.into_iter().flatten().min();
        if !self.tick_in_flight {
            if let Some(at) = machine.next_deadline() {
                next = earlier(next, self.began + Duration::from_millis(at.since(self.base).0));
            }
            if machine.keeps_time() {
                next = earlier(next, self.clock_due());
            }
        }
        next
    }

    /// Ends the leadership. Requests that were not proposed get `refusal`. Proposed ones have an unknown outcome, and
    /// their clients learn that from the dropped replier.
    pub(crate) fn step_down(mut self, refusal: &Refusal) {
        self.queues.refuse_unproposed(refusal);
    }
}

/// The response to an outcome. If the shard's range has changed under a command, that is a refusal: nothing was done.
pub(crate) fn response_to(outcome: Outcome) -> Result<Response, Refusal> {
    match outcome {
        Outcome::StaleEpoch { current } => Err(Refusal::StaleEpoch { current, map: MapVersion(0) }),
        // The transaction was prepared in the same entry. The client's next attempt waits for its end.
        Outcome::Locked(_) => Err(Refusal::Locked),
        outcome => Ok(Response::Outcome(outcome)),
    }
}

fn earlier(a: Option<Duration>, b: Duration) -> Option<Duration> {
    Some(a.map_or(b, |a| a.min(b)))
}

#[cfg(test)]
mod tests;
