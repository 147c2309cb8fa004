//! The task that runs one replica of a shard.
//!
//! It sleeps until something happens: a wave of the [`Pacer`] while it has requests, an apply, a change of leadership, the
//! end of a round, a deadline. Then it takes in all that has happened. Entries and read rounds start only with a wave,
//! and at most [`PROPOSALS`] and [`ROUNDS`] of them are in flight at once. [`Leader`] makes all decisions. This file only
//! moves things between it, the consensus library and the network.

mod leadership;
mod requests;

use std::{
    future::{Future, pending},
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::{sync::watch, time::Instant};
use wardlock_client::Client;
use wardlock_placement::{ClusterVersion, ShardMap};
use wardlock_protocol::{Batch, Command, Outcome, Term};
use wardlock_wire::{CommitTiming, Refusal};

use super::{
    Group, blocked_jobs, breaks,
    inbox::Arrivals,
    leader::{Leader, PendingRead, Recipient},
    shard_calls::{ShardCall, ShardReply, run_shard_call},
};
use crate::{
    access::Gate,
    barrier::{Barrier, Question},
    clock::{
        Clock,
        peers::{AgreedTime, PeerClocks},
    },
    disk::OnFatal,
    memory::Charge,
    metrics::ShardMetrics,
    pacer::{Allowance, Pacer, Wave},
};

/// Maximum number of entries and of read rounds of one group in flight. They bound the memory while a quorum hangs.
const PROPOSALS: usize = 64;
const ROUNDS: usize = 64;
/// No further round starts while this many reads are in flight.
const READS: usize = 4_096;
/// On fast machines, a proposal older than this means that the disk or the quorum hangs.
const STALLED: Duration = Duration::from_secs(1);
/// How often a leader with waiters or watches checks that it still has a quorum.
const QUORUM_CHECK: Duration = Duration::from_secs(1);
/// How often a replica that cannot go on tries again.
const RETRY: Duration = Duration::from_millis(100);
/// The resolution of the runtime's timers.
const TIMER_GRAIN: Duration = Duration::from_millis(1);
/// An entry or a round that is faster is not the main cause of a slow request, so its clients do not get its timing.
const BRIEF: Duration = Duration::from_millis(50);
/// The pause after a failed call to another shard.
const SHARD_CALL_PAUSE: Duration = Duration::from_millis(500);

/// `None` while the replica does not lead. Otherwise a number that rises when the shard's webhooks may have changed.
pub(crate) type Leads = Option<u64>;

/// The parts that a runner works with.
pub(crate) struct Runner {
    /// The replica.
    pub(crate) group: Group,
    /// The node's clock.
    pub(crate) clock: Arc<dyn Clock>,
    /// The other nodes' wall clocks.
    pub(crate) peer_clocks: Arc<PeerClocks>,
    /// Confirms the leaderships of all groups of the node at once.
    pub(crate) barrier: Arc<Barrier>,
    /// Starts the entries and rounds of all groups of the node together.
    pub(crate) pacer: Arc<Pacer>,
    /// A client for calls to other shards.
    pub(crate) client: Client,
    /// Whether the disk is nearly full.
    pub(crate) disk_low: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The newest shard map that this node knows.
    pub(crate) maps: watch::Receiver<Arc<ShardMap>>,
    /// A leader that no majority has answered for this time, and for its own timeout, refuses requests at once.
    pub(crate) quorum_timeout: Duration,
    /// The shard's metrics.
    pub(crate) metrics: ShardMetrics,
    /// Called when the consensus library ends by itself: the node must then stop.
    pub(crate) on_fatal: OnFatal,
    /// Shows the deliverers of webhooks whether this replica leads, and when webhooks have changed.
    pub(crate) webhooks: watch::Sender<Leads>,
    /// The node's access control.
    pub(crate) gate: Arc<Gate>,
}

/// The earliest time at which a replica may take over. A leader that broke is replaced after a pause, because the
/// reason (a transfer of the leadership) has usually not passed yet.
type NotBefore = Duration;

enum Role {
    Follower,
    /// Elected in this term, at this time, but not ready: the term's first entry is not applied yet, or the shard has
    /// no range, or no majority answers. Requests wait for a short time.
    Establishing(Term, Duration, NotBefore),
    Leading(Box<Leader>),
}

enum Event {
    /// The number of a proposal, and since when its first command has waited.
    Proposed(u64, Duration, Vec<Recipient>, Result<Vec<Outcome>, Refusal>),
    /// The start of a round.
    Round(Duration, Vec<PendingRead>, Result<(), Refusal>),
    /// The other tasks of the node have had a turn, so deferred work goes on.
    Turn,
    /// Large writes may go on.
    Allowed(Allowance),
    ShardCall(Box<(ShardCall, Option<ShardReply>)>),
    /// The pause after a failed call is over.
    RetryShardCall(ShardCall),
}

/// Futures of a leader, with its number. An event for an earlier leader is dropped.
type Running = FuturesUnordered<Pin<Box<dyn Future<Output = (u64, Event)> + Send>>>;

struct Proposal {
    number: u64,
    began: Duration,
    bytes: usize,
    /// The memory that it will add to the state.
    _reserved: Charge,
}

struct State {
    role: Role,
    /// Whether this replica knew a leader at the last turn.
    knows_leader: bool,
    /// When it saw an election begin, while requests wait for the result.
    election_since: Option<Duration>,
    /// How much longer requests wait for the end of a transfer of the leadership.
    paused_for: Option<Duration>,
    running: Running,
    /// Calls to other shards. They are dropped with their leader.
    shard_calls: Running,
    /// The proposals in flight, oldest first.
    proposals: Vec<Proposal>,
    last_proposal: u64,
    /// Since when commands wait to be proposed.
    queued_since: Option<Duration>,
    rounds: usize,
    /// The reads in those rounds.
    reads: usize,
    /// Whether an [`Event::Turn`] is on its way.
    awaits_turn: bool,
    /// Counts the leaders of this task, one for each time that the replica takes over.
    leader: u64,
    /// A proposal of this leader was refused, or its outcome was lost, although the term goes on. The leader's memory
    /// of that entry is now wrong. Once none of its proposals is in flight, a new leader is built from the machine's
    /// state.
    is_broken: bool,
    /// The quorum is lost, and the clients that waited have been refused.
    lost_quorum: bool,
    drained: Arrivals,
    /// The memory that the next entry will add to the state, and that of the requests which wait.
    reserved: Charge,
    requests: Charge,
}

impl State {
    fn has_room_for_round(&self) -> bool {
        self.rounds < ROUNDS && self.reads < READS
    }
}

impl Runner {
    /// Runs until the replica closes.
    pub(crate) async fn run(mut self) {
        let mut leadership = self.group.raft.leadership();
        let mut state = State {
            role: Role::Follower,
            knows_leader: false,
            election_since: None,
            paused_for: None,
            running: FuturesUnordered::new(),
            shard_calls: FuturesUnordered::new(),
            proposals: Vec::new(),
            last_proposal: 0,
            queued_since: None,
            rounds: 0,
            reads: 0,
            awaits_turn: false,
            leader: 0,
            is_broken: false,
            lost_quorum: false,
            drained: Arrivals::default(),
            reserved: self.group.replica.memory.state.charge(),
            requests: self.group.replica.memory.requests.charge(),
        };
        // These outlive the turns of the loop, because each new one would cost a registration.
        let mut stopped = pin!(self.group.stop.clone().cancelled_owned());
        let mut timer = pin!(tokio::time::sleep(RETRY));
        let mut wave = None;
        loop {
            self.follow_leadership(&mut state, leadership.current());
            self.take_effects(&mut state);
            while let Some((leader, event)) = ready(&mut state.running).or_else(|| ready(&mut state.shard_calls)) {
                self.finished(&mut state, leader, event);
            }
            self.take_requests(&mut state);
            self.start(&mut state, wave.take()).await;
            self.publish(&state);
            let wake = self.next_wake(&state).map(|wait| Instant::now() + wait);
            // A timer that fires early only costs a turn.
            if let Some(wake) = wake.filter(|wake| timer.is_elapsed() || *wake + TIMER_GRAIN <= timer.deadline()) {
                timer.as_mut().reset(wake);
            }
            let (wanted, follows) = (wanted_wave(&state), matches!(state.role, Role::Follower));
            let (running, shard_calls) = (next(&mut state.running), next(&mut state.shard_calls));
            // `biased` here and in every other `select!`, so that one seed gives one run. It favours none: the next
            // turn takes in all that has happened.
            tokio::select! {
                biased;
                () = &mut stopped => break,
                runs = leadership.changed() => if !runs {
                    if !self.group.stop.is_cancelled() {
                        (self.on_fatal)(&format!("group {} has stopped", self.group.id));
                    }
                    break;
                },
                started = self.next_wave(wanted) => wave = Some(started),
                (leader, event) = running => self.finished(&mut state, leader, event),
                (leader, event) = shard_calls => self.finished(&mut state, leader, event),
                () = self.group.replica.applied.notified(), if !follows => {}
                () = &mut timer, if wake.is_some() => {}
            }
        }
        self.step_down(&mut state, &Refusal::Stopping);
        self.refuse_all(&mut state, &Refusal::Stopping);
    }

    /// Waits for the wave that is `wanted`, or for any wave once there are new requests.
    async fn next_wave(&self, wanted: Option<Wave>) -> Wave {
        let for_requests = async {
            self.group.inbox.arrived().await;
            self.pacer.wave(Wave::Reads).await
        };
        match wanted {
            None => for_requests.await,
            Some(Wave::Reads) => self.pacer.wave(Wave::Reads).await,
            Some(Wave::Full) => tokio::select! {
                biased;
                wave = self.pacer.wave(Wave::Full) => wave,
                wave = for_requests => wave,
            },
        }
    }

    fn has_quorum(&self) -> bool {
        self.group.raft.has_quorum(self.quorum_timeout.max(self.group.raft.timeouts().quorum()))
    }

    /// The time of day by the nodes' clocks. A shard with several replicas never relies on this node's clock alone.
    fn agreed_time(&self) -> Option<AgreedTime> {
        let map = self.maps.borrow();
        let replicas = map.groups.get(&self.group.id)?.replicas.len();
        self.peer_clocks.agree(&*self.clock, &map, replicas.min(2))
    }

    /// The command that must precede these commands in their entry, if they need the agreed time.
    fn time_for(&self, leader: &Leader, commands: &[Command]) -> Option<Command> {
        if leader.cluster_version < ClusterVersion::LATEST || !commands.iter().any(Command::needs_agreed_time) {
            return None;
        }
        let AgreedTime { earliest, latest } = self.agreed_time()?;
        Some(Command::AgreeOnTime { earliest, latest })
    }

    fn take_effects(&mut self, state: &mut State) {
        self.replace_broken(state);
        self.establish(state);
        let Role::Leading(leader) = &mut state.role else { return };
        self.raise_version(leader);
        let (now, wall) = (self.clock.now(), self.clock.wall());
        let effects = self.group.replica.take_effects(|length| self.metrics.held(length));
        self.metrics.count_effects(&effects, leader.stamp(now));
        if effects.webhooks {
            self.webhooks.send_modify(|leads| *leads = leads.map(|number| number + 1));
        }
        self.group.replica.machine(|machine| {
            // First, so that no event goes out by rules that are replaced.
            leader.review(machine, &self.gate, now);
            leader.handle_effects(machine, effects, now, wall);
        });
    }

    /// Starts proposals, a read round and calls to other shards, as far as they may.
    async fn start(&mut self, state: &mut State, wave: Option<Wave>) {
        let Role::Leading(leader) = &mut state.role else { return };
        let now = self.clock.now();
        let lost_quorum = !self.has_quorum();
        match (state.lost_quorum, lost_quorum) {
            (false, true) => leader.refuse_waiting(now),
            (true, false) => leader.restart_grace(now),
            _ => {}
        }
        state.lost_quorum = lost_quorum;
        if state.is_broken || lost_quorum || state.paused_for.is_some() {
            return;
        }
        let oldest = state.proposals.first().map(|first| now.saturating_sub(first.began));
        let stalled = oldest.is_some_and(|age| age > self.group.raft.timeouts().extend(STALLED));
        self.group.replica.machine(|machine| {
            leader.advance_backups(machine, now, self.clock.wall());
            leader.tick(machine, now, stalled);
        });
        state.queued_since = leader.has_commands().then(|| state.queued_since.unwrap_or(now));
        if wave.is_some() {
            self.start_round(state);
        }
        if wave == Some(Wave::Full) {
            self.propose(state, now).await;
        }
        self.start_shard_calls(state, now);
        self.pace(state);
    }

    /// Waits for the turn of deferred work, and for the budget of large writes.
    fn pace(&mut self, state: &mut State) {
        let Role::Leading(leader) = &mut state.role else { return };
        let number = state.leader;
        if leader.has_deferred() && !std::mem::replace(&mut state.awaits_turn, true) {
            state.running.push(Box::pin(tokio::task::yield_now().map(move |()| (number, Event::Turn))));
        }
        if let Some(bytes) = leader.wanted_allowance() {
            let allowed = self.pacer.budget.take(bytes);
            state.running.push(Box::pin(allowed.map(move |allowance| (number, Event::Allowed(allowance)))));
        }
    }

    async fn propose(&mut self, state: &mut State, now: Duration) {
        while state.proposals.len() < PROPOSALS
            && let Role::Leading(leader) = &mut state.role
            && let Some((mut commands, recipients)) =
                self.group.replica.machine(|machine| leader.take_batch(machine)).flatten()
        {
            let epoch = self.group.replica.machine(|machine| machine.epoch()).unwrap_or_default();
            let time = self.time_for(leader, &commands);
            let has_time = time.is_some();
            if let Some(time) = time {
                commands.insert(0, time);
            }
            let batch = Batch { at: leader.stamp(now), wall: self.clock.wall(), epoch, commands };
            leader.proposed(now);
            state.last_proposal += 1;
            let reserved = std::mem::replace(&mut state.reserved, self.group.replica.memory.state.charge());
            let bytes = batch.commands.iter().map(Command::size).sum();
            leader.window.proposed(bytes);
            state.proposals.push(Proposal { number: state.last_proposal, began: now, bytes, _reserved: reserved });
            let (proposal, number) = (state.last_proposal, state.leader);
            self.metrics.proposed(recipients.len());
            let since = state.queued_since.take().unwrap_or(now);
            let (breaks, jobs) = (breaks::find(&batch.commands), blocked_jobs::find(&batch.commands));
            self.pacer.entry(batch.commands.iter().filter(|command| !command.ends_txn()).count());
            let spent = leader.spend_allowance(&batch.commands);
            let proposed = self.group.raft.propose(leader.term, batch).await;
            state.running.push(Box::pin(async move {
                let mut outcome = proposed.await;
                drop(spent);
                if let Ok(outcomes) = &mut outcome {
                    breaks::log(&breaks, outcomes);
                    blocked_jobs::log(&jobs, outcomes);
                    // The time has no recipient.
                    outcomes.drain(..usize::from(has_time));
                }
                (number, Event::Proposed(proposal, since, recipients, outcome))
            }));
            self.admit(state);
        }
    }

    fn start_round(&mut self, state: &mut State) {
        let has_room = state.has_room_for_round();
        let Role::Leading(leader) = &mut state.role else { return };
        if !has_room || !leader.has_reads() {
            return;
        }
        let reads = leader.take_reads();
        self.pacer.round(reads.len());
        state.rounds += 1;
        state.reads += reads.len();
        let question = self.question(leader.term);
        let (confirmed, number) = (self.barrier.ask(question), state.leader);
        let began = self.clock.now();
        state.running.push(Box::pin(confirmed.map(move |confirmed| (number, Event::Round(began, reads, confirmed)))));
    }

    fn question(&self, term: Term) -> Question {
        let Group { id, replica_id, raft, log, .. } = &self.group;
        Question { group: *id, replica: *replica_id, term, members: raft.membership(), log: log.clone() }
    }

    fn start_shard_calls(&mut self, state: &mut State, now: Duration) {
        let Role::Leading(leader) = &mut state.role else { return };
        for call in leader.take_shard_calls(now) {
            let (client, own, number) = (self.client.clone(), self.group.id, state.leader);
            state.shard_calls.push(Box::pin(async move {
                let result = run_shard_call(&client, own, &call).await;
                (number, Event::ShardCall(Box::new((call, result))))
            }));
        }
    }

    fn finished(&mut self, state: &mut State, number: u64, event: Event) {
        // First, because outcomes may refer to sessions that the same entry opened.
        if !matches!(event, Event::ShardCall(_)) {
            self.take_effects(state);
        }
        let leader = match &mut state.role {
            Role::Leading(leader) if state.leader == number => leader,
            // The clients of an earlier leader have been refused, or learn from the dropped replier.
            _ => return,
        };
        match event {
            Event::Proposed(proposal, since, mut recipients, result) => {
                for done in state.proposals.extract_if(.., |other| other.number == proposal) {
                    let took = self.clock.now().saturating_sub(done.began);
                    if result.is_ok() {
                        leader.window.committed(done.bytes, took, self.clock.wall());
                        leader.window.times.record(done.began, took);
                    }
                    if took > BRIEF {
                        leader.explain(&mut recipients, CommitTiming::new(took, self.group.log.disk_time(took)));
                    }
                }
                match result {
                    Ok(outcomes) => {
                        let latency = self.clock.now().saturating_sub(since);
                        self.metrics.count_outcomes(&outcomes, latency);
                        leader.commits.record(outcomes.len(), latency);
                        leader.send_outcomes(recipients, outcomes);
                    }
                    Err(refusal) => {
                        self.metrics.failed();
                        recipients.into_iter().for_each(|recipient| drop(recipient.refuse(&refusal)));
                        state.is_broken = true;
                    }
                }
            }
            Event::Round(began, mut reads, result) => {
                let now = self.clock.now();
                let took = now.saturating_sub(began);
                if took > BRIEF {
                    reads.iter_mut().for_each(|read| read.explain(CommitTiming::new(took, Duration::ZERO)));
                }
                state.rounds -= 1;
                state.reads -= reads.len();
                match result {
                    Ok(()) => {
                        // The index is read before the state, which then has at least that entry.
                        let applied = self.group.replica.applied_index();
                        self.group.replica.machine(|machine| leader.serve(machine, applied, reads, now));
                    }
                    Err(refusal) => {
                        for read in reads {
                            read.into_reply().send(Err(refusal.clone()));
                        }
                    }
                }
            }
            Event::Turn => {
                state.awaits_turn = false;
                self.group.replica.machine(|machine| leader.serve_deferred(machine, self.clock.now()));
            }
            Event::Allowed(allowance) => leader.allow(allowance, self.clock.now()),
            Event::ShardCall(done) => {
                let (call, result) = *done;
                let retry = result.map_or(Some(call), |result| leader.handle_shard_reply(result, self.clock.now()));
                if let Some(call) = retry {
                    state.shard_calls.push(Box::pin(async move {
                        tokio::time::sleep(SHARD_CALL_PAUSE).await;
                        (number, Event::RetryShardCall(call))
                    }));
                }
            }
            Event::RetryShardCall(call) => leader.retry_shard_call(call),
        }
    }

    fn publish(&self, state: &State) {
        let leader = if let Role::Leading(leader) = &state.role { Some(leader) } else { None };
        *self.group.leader_view.lock() = leader.map(|leader| leader.view(state.proposals.len()));
        state.requests.set(leader.map_or(0, |leader| leader.queues.bytes() as u64));
        if !leader.is_some_and(|leader| leader.has_commands()) {
            state.reserved.set(0);
        }
    }

    /// How long the task may sleep.
    fn next_wake(&self, state: &State) -> Option<Duration> {
        let leader = match &state.role {
            _ if state.paused_for.is_some() => return state.paused_for,
            Role::Follower => {
                return Some((state.election_since? + requests::MAX_ELECTION_WAIT).saturating_sub(self.clock.now()));
            }
            Role::Establishing(..) => return Some(RETRY),
            Role::Leading(_) if state.is_broken || state.lost_quorum => return Some(RETRY),
            Role::Leading(leader) => leader,
        };
        let at = self.group.replica.machine(|machine| leader.next_tick(machine)).flatten();
        // Nothing wakes the task when the quorum gets lost.
        let now = self.clock.now();
        let check = leader.has_waiting_clients().then(|| now + QUORUM_CHECK);
        // If something is due but cannot start, because proposals stall, the task must not spin.
        let wait = at.into_iter().chain(check).min().map(|at| if at <= now { RETRY } else { at - now });
        wait.into_iter().chain(leader.lazy_wait(now)).min()
    }
}

/// The next event. Without futures it never comes.
async fn next(running: &mut Running) -> (u64, Event) {
    match running.next().await {
        Some(event) => event,
        None => pending().await,
    }
}

/// The next event, if there is one already.
fn ready(running: &mut Running) -> Option<(u64, Event)> {
    running.next().now_or_never()?
}

/// The least wave in which the leader can start something.
fn wanted_wave(state: &State) -> Option<Wave> {
    match &state.role {
        _ if state.is_broken || state.lost_quorum || state.paused_for.is_some() => None,
        Role::Leading(leader) if leader.has_reads() && state.has_room_for_round() => Some(Wave::Reads),
        Role::Leading(leader) if leader.has_commands() && state.proposals.len() < PROPOSALS => Some(Wave::Full),
        _ => None,
    }
}
