//! The machine: its clock, its range, and the method behind each command.

use wardlock_protocol::*;

use crate::{
    collections::table::{LockHandle, RingAt},
    config::{
        txns::Txns,
        values::{ApplyTime, Configs},
    },
    counters::Counters,
    effects::{ApplyContext, Effects},
    jobs::{Jobs, Rules},
    locks::{
        index::Locks,
        manager::{LockEntry, LockManager},
        queue::SetRole,
        sets::part_id,
    },
    services::Services,
    sessions::home::{HomeSessions, Session},
    webhooks::{WebhookWork, Webhooks},
};

mod acquire;
mod attach;
mod changes;
mod cost;
mod cut;
mod entry;
mod etcd;
mod eviction;
mod floor;
mod grants;
mod history;
mod holdings;
mod jobs;
mod lazy_outcome;
pub(crate) mod memory;
pub(crate) mod mixing;
mod numbered;
mod old;
mod owners;
mod reserve;
mod reuse;
mod same;
mod services;
mod snapshot;
mod tick;
mod trees;
mod txns;
mod usage;
mod view;
mod waits;

pub use cut::{Cut, CutPage};
pub use entry::{decode_entry, encode_entry};
pub use holdings::{CountCursor, Holdings};
pub(crate) use lazy_outcome::{LazyFailure, LazyOutcome};
pub use snapshot::{Frozen, RestoreError, SnapshotSink};
pub use usage::{LimitUse, Usage, UsageScan};

/// The replicated state of one shard. See the crate's documentation.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub(crate) locks: Locks,
    pub(crate) manager: LockManager,
    pub(crate) home: HomeSessions,
    pub(crate) configs: Configs,
    pub(crate) services: Services,
    pub(crate) webhooks: Webhooks,
    pub(crate) txns: Txns,
    pub(crate) jobs: Jobs,
}

/// The state of a session's attachment to this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attachment {
    /// The session is unknown here, or is being dropped.
    None,
    /// An old log has left this attempt to attach open.
    Pending(Nonce),
    /// The session may hold and wait here.
    Attached,
}

impl Machine {
    /// Creates a machine without a range.
    pub fn new() -> Machine {
        Machine::default()
    }

    /// Applies one log entry. Appends one outcome for each command, in order, and the effects.
    ///
    /// `term` is the entry's own log term. The result depends on nothing but the state, the term and the batch.
    pub fn apply(&mut self, term: Term, batch: Batch, outcomes: &mut Vec<Outcome>, effects: &mut Effects) {
        outcomes.reserve(batch.commands.len());
        self.run(term, batch, Some((outcomes, effects)));
    }

    /// Applies one log entry on a follower: the state changes as with [`Machine::apply`], but no outcome is built.
    pub fn follow(&mut self, term: Term, batch: Batch) {
        self.run(term, batch, None);
    }

    fn run(&mut self, term: Term, batch: Batch, asked: Option<(&mut Vec<Outcome>, &mut Effects)>) {
        let counters = &mut self.manager.counters;
        let before = counters.now;
        counters.now = before.max(batch.at);
        self.manager.evicted.expire(before, counters.now);
        self.txns.forget(counters.now);
        let (mut outcomes, effects) = asked.unzip();
        let mut cx = ApplyContext { term, wall: batch.wall, agreed_time: None, effects };
        let epoch = batch.epoch;
        for command in batch.commands {
            let lazy = match self.stale(epoch, &command) {
                Some(current) => Outcome::StaleEpoch { current }.into(),
                None => match self.outcome_after_eviction(&command).or_else(|| self.blocked_by_txn(&command)) {
                    Some(outcome) => outcome.into(),
                    None => self.execute(command, &mut cx),
                },
            };
            if let Some(outcomes) = &mut outcomes {
                outcomes.push(self.resolve(lazy));
            }
            self.run_follow_ups(&mut cx);
            self.evict_outcomes();
        }
    }

    /// The present epoch, if the range has changed since the leader checked that the command's key or new session
    /// belongs here. One entry may change the range between its commands.
    fn stale(&self, epoch: RangeEpoch, command: &Command) -> Option<RangeEpoch> {
        let counters = &self.manager.counters;
        let placed = command.key().is_some()
            || matches!(command, Command::OpenSession { .. } | Command::OpenOwnedSession { .. });
        let stale = epoch != counters.epoch;
        (placed && counters.range.is_some() && stale).then_some(counters.epoch)
    }

    fn execute(&mut self, command: Command, cx: &mut ApplyContext<'_>) -> LazyOutcome {
        let incarnation = self.incarnation();
        let outcome = match command {
            Command::SetRange { first, last, epoch, incarnation } => {
                self.set_range((first, last), epoch, incarnation, cx)
            }
            Command::RaiseVersion { cluster_version } => self.raise_version(cluster_version),
            Command::RaiseTokens { floor } => self.raise_tokens(floor),
            Command::AgreeOnTime { earliest, latest } => {
                cx.agreed_time = Some((earliest, latest));
                Outcome::Done
            }
            Command::Tick => self.tick(cx),
            Command::TrimHistory { keep } => self.trim_history(keep as usize),

            Command::OpenSession { session, holder } => self.home.open(session, holder, None, incarnation, cx),
            Command::OpenOwnedSession { session, holder, owner } => {
                self.home.open(session, holder, Some(owner), incarnation, cx)
            }
            Command::CloseSession { session } => {
                self.jobs.abandoned.remove(&session);
                let closed = self.home.close(session, EndReason::SessionClosed, cx);
                closed.unwrap_or_else(|| self.home.gone(session, incarnation))
            }
            Command::ExpireSessions { sessions, term } => {
                if term != cx.term {
                    return Outcome::StaleTerm.into();
                }
                for session in sessions {
                    self.home.close(session, EndReason::SessionExpired, cx);
                    self.jobs.abandoned.remove(&session);
                }
                Outcome::Done
            }
            Command::Checkpoint { sessions } => {
                self.home.checkpoint(sessions, self.manager.counters.now);
                Outcome::Done
            }
            Command::Attach { session, shard } => {
                self.home.attach(session, shard).unwrap_or_else(|| self.home.gone(session, incarnation))
            }
            Command::Detached { session, shard } => {
                self.home.detached(session, shard, cx);
                Outcome::Done
            }

            Command::AdmitSession { session, holder } => self.admit_session(session, holder),
            Command::AdmitAtHome { session, shard } => self.admit_at_home(session, shard),
            Command::AdmitOwnedSession { session, holder, owner } => self.admit_owned_session(session, holder, owner),
            Command::DropSession { session, reason } => self.drop_session(session, reason, cx),

            Command::Acquire(acquire) => return self.acquire(acquire, cx),
            Command::ReplaceHolder { token, by } => return self.replace_holder(token, by, cx),
            Command::NumberWaiter { session, key } => self.number_waiter(session, &key),
            Command::Release { request, key, lock_id } => return self.release(request, key, lock_id, cx),
            Command::ReleaseHeld { request, key, lock_id } => return self.release_held(request, key, lock_id, cx),
            Command::Renew { request, key, lock_id, lease } => {
                return self.renew(request, key, lock_id, lease, cx);
            }
            Command::Break { key, reason } => self.break_open(key, reason, cx),
            Command::BreakGrant { key, lock_id, reason } => return self.break_one(key, lock_id, reason, cx),
            Command::EndLockDelay { key, reason } => return self.end_delay(&key, &reason, cx),
            Command::Cancel { session, request, key } => self.cancel(session, request, key, cx),
            Command::Retract { session, request, key } => self.retract(session, request, &key, cx),

            Command::Configure(ask) if self.manager.counters.has_version_8() && self.configs.is_scratch(&ask) => {
                self.configs.change_scratch(ask, cx.wall, &mut self.manager.counters.revision)
            }
            Command::Configure(ask) => {
                let LockManager { counters: Counters { now, revision, .. }, events, .. } = &mut self.manager;
                self.configs.configure(ask, &ApplyTime { stamp: *now, wall: cx.wall }, revision, events)
            }
            Command::Proclaim { request, key, lock_id, value } => {
                return self.proclaim(request, key, lock_id, value, cx);
            }

            Command::Register(ask) => match self.register(ask, false, cx) {
                // The first attempt was a `StoreInstance`, whose outcome this caller may not know.
                Outcome::InstanceCreated(done) => Outcome::Registered(done),
                outcome => outcome,
            },
            Command::StoreInstance(ask) => self.register(ask, true, cx),
            Command::Deregister { request, key, instance, session } => {
                self.deregister(request, &key, &instance, session, cx)
            }
            Command::ReportHealth { request, key, instance, session, health } => {
                self.report_health(request, &key, &instance, session, health, cx)
            }

            Command::SetWebhook(ask) => {
                let now = self.at(cx);
                told(self.webhooks.set(ask, None, &now), cx)
            }
            Command::SetOwnedWebhook { webhook, owner } => {
                let now = self.at(cx);
                told(self.webhooks.set(*webhook, Some(owner), &now), cx)
            }
            Command::DropWebhook { request, key } => {
                let now = self.at(cx);
                told(self.webhooks.drop_webhook(request, &key, &now), cx)
            }
            Command::RecordKey { request, .. } => self.record_key(request, &self.at(cx)),
            Command::SettleDead(ask) => {
                let now = self.at(cx);
                told(self.webhooks.settle(&ask, &now, self.manager.counters.has_version_8()), cx)
            }
            Command::BreakDeadlock(ask) => self.break_deadlock(ask, cx),
            Command::Convert(ask) => return self.convert(ask, cx),
            Command::Advance(ask) => {
                let now = self.at(cx);
                self.webhooks.advance(ask, &now, self.manager.counters.has_version_8())
            }

            Command::Reserve(ask) => return self.reserve(ask, cx),
            Command::Claim { session, request, key } => return self.claim_part(session, request, &key, cx),
            Command::Withdraw { session, request, key } => return self.withdraw_part(session, request, &key, cx),

            Command::Transact(ask) => self.transact(ask, cx),
            Command::BeginTxn(ask) => self.begin_txn(ask, None),
            Command::PrepareTxn(ask) => self.prepare_txn(ask),
            Command::DecideTxn(ask) => self.decide_txn(ask, cx),
            Command::CheckTxnStatus(ask) => self.check_txn_status(&ask),
            Command::FinishTxn(ask) => {
                self.end_txn(ask.id, ask.success, cx);
                Outcome::Done
            }
            Command::AckTxn(ask) => self.ack_txn(&ask),
            Command::StageRecord(ask) => self.stage_record(*ask),
            Command::StagePart(ask) => self.stage_part(ask),
            Command::ApplyTxn(ask) => self.apply_txn(ask, cx),
            Command::ProbeTxn { id, .. } => self.probe_txn(id),

            Command::ClaimJob(ask) => self.claim_job(ask, cx),
            Command::GiveBackJob(ask) => self.give_back_job(ask, cx),
            Command::RecordStart(ask) => self.start_run(ask, Rules::Present, cx),
            Command::ConfirmRun { key, lock_id } => self.confirm_run(&key, lock_id),
            Command::RecordFinish(report) => self.finish_run(report, Rules::Present, cx),

            Command::BeginAttach { .. }
            | Command::FinishAttach { .. }
            | Command::AbortAttach { .. }
            | Command::StartRun(_)
            | Command::FinishRun(_)
            | Command::MarkAbandoned { .. } => self.execute_old(command, cx),
        };
        outcome.into()
    }

    fn at(&self, cx: &ApplyContext<'_>) -> ApplyTime {
        ApplyTime { stamp: self.now(), wall: cx.wall }
    }

    fn raise_version(&mut self, cluster_version: u16) -> Outcome {
        if cluster_version < 8 {
            return Outcome::Limit(Limit::Field);
        }
        let counters = &mut self.manager.counters;
        counters.cluster_version = counters.cluster_version.max(cluster_version);
        self.manager.trees.raise_version();
        Outcome::Done
    }

    /// Only a larger epoch takes effect. A repetition of the present range is done already.
    fn set_range(
        &mut self,
        range: (u64, u64),
        epoch: RangeEpoch,
        incarnation: Incarnation,
        cx: &mut ApplyContext<'_>,
    ) -> Outcome {
        let counters = &mut self.manager.counters;
        if range.0 > range.1 {
            return Outcome::Limit(Limit::Field);
        }
        if counters.range.is_some() && epoch <= counters.epoch {
            let repeat = counters.range == Some(range) && epoch == counters.epoch;
            return if repeat { Outcome::Done } else { Outcome::StaleEpoch { current: counters.epoch } };
        }
        counters.range = Some(range);
        counters.epoch = epoch;
        if incarnation > counters.incarnation {
            // After a restore of the cluster, tokens of the lost history must stay below all new ones. The first
            // incarnation of a shard has no history.
            if counters.incarnation > Incarnation(0) {
                let least = Token((u64::from(incarnation.0) << 40).min(limits::TOKEN_END - 1));
                counters.token = counters.token.max(least);
            }
            counters.incarnation = incarnation;
            self.home.close_older(incarnation, cx);
            self.jobs.abandoned.retain(|session| session.incarnation() >= incarnation);
        }
        Outcome::Done
    }

    /// Runs `work` on one lock, and puts its handle to rest if the lock is idle afterwards.
    pub(crate) fn with_lock<T>(
        &mut self,
        at: LockHandle,
        work: impl FnOnce(&mut LockManager, &mut LockEntry<'_>) -> T,
    ) -> T {
        let (key, lock) = self.locks.entry_mut(at);
        let mut entry = LockEntry { at, key, lock };
        let result = work(&mut self.manager, &mut entry);
        self.locks.reindex(at);
        let lock = self.locks.entry(at).1;
        if lock.is_idle() {
            self.manager.vanish(lock);
            self.locks.rest(at);
        }
        while self.manager.histories.is_too_much() {
            self.forget_oldest_history();
        }
        result
    }

    fn forget_oldest_history(&mut self) {
        let key = self.manager.histories.forget_oldest();
        if let Some(at) = self.locks.find(&key) {
            self.locks.entry_mut(at).1.history = RingAt::default();
        }
    }

    /// The shard's clock.
    pub fn now(&self) -> Stamp {
        self.manager.counters.now
    }

    /// The shard's range of the hash space, inclusive at both ends, once it has one.
    pub fn range(&self) -> Option<(u64, u64)> {
        self.manager.counters.range
    }

    /// The epoch of the range.
    pub fn epoch(&self) -> RangeEpoch {
        self.manager.counters.epoch
    }

    /// The cluster's incarnation, as the shard knows it.
    pub fn incarnation(&self) -> Incarnation {
        self.manager.counters.incarnation
    }

    /// The cluster version whose rules the shard follows, or zero before its first [`Command::RaiseVersion`].
    pub fn cluster_version(&self) -> u16 {
        self.manager.counters.cluster_version
    }

    /// The shard's revision. It rises with every event.
    pub fn revision(&self) -> Revision {
        self.manager.counters.revision
    }

    /// The first time at which a `Tick` ends something: a lease, a wait, a lock-delay, a stored outcome or a
    /// transaction. It is not after [`Machine::now`] if the last tick left work.
    pub fn next_deadline(&self) -> Option<Stamp> {
        [self.manager.deadlines.next(), self.txns.next_deadline()].into_iter().flatten().min()
    }

    /// Whether a lease, a wait, a lock-delay, a silent session or the minimum of a job runs by the shard's clock. The
    /// leader must then log the clock every few seconds.
    pub fn keeps_time(&self) -> bool {
        self.manager.deadlines.keeps_time() || self.home.keeps_time() || self.jobs.keeps_time(self.now())
    }

    /// The state of a session's attachment to this shard.
    pub fn attachment(&self, session: SessionId) -> Attachment {
        if let Some(attachment) = self.manager.attached.get(&session) {
            return if attachment.dropping { Attachment::None } else { Attachment::Attached };
        }
        self.manager.pending.get(&session).map_or(Attachment::None, |nonce| Attachment::Pending(*nonce))
    }

    /// The number of further sessions that can be attached.
    pub fn room_for_sessions(&self) -> usize {
        limits::ATTACHMENTS.saturating_sub(self.manager.attached.len() + self.manager.pending.len())
    }

    /// The logged attempts to attach that have no answer. A new leader aborts them.
    pub fn pendings(&self) -> impl Iterator<Item = (SessionId, Nonce)> {
        self.manager.pending.iter().map(|(session, nonce)| (*session, *nonce))
    }

    /// The open sessions at home, each with its TTL and, if the session was silent when the log last had news of it,
    /// the rest of the TTL.
    pub fn open_sessions(&self) -> impl Iterator<Item = (SessionId, Millis, Option<Millis>)> {
        let open = self.home.iter().filter(|(_, session)| session.closing.is_none());
        open.map(|(id, session)| (id, session.holder.ttl, self.left(session)))
    }

    /// The TTL of an open session at home, and its rest as in [`Machine::open_sessions`].
    pub fn session_ttl(&self, session: SessionId) -> Option<(Millis, Option<Millis>)> {
        let known = self.home.get(session).filter(|known| known.closing.is_none())?;
        Some((known.holder.ttl, self.left(known)))
    }

    fn left(&self, session: &Session) -> Option<Millis> {
        session.until.map(|until| until.since(self.now()))
    }

    /// The closing sessions, each with the reason and the shards that have not dropped it yet.
    pub fn closing(&self) -> impl Iterator<Item = (SessionId, EndReason, Vec<ShardId>)> {
        self.home.closing().map(|(id, reason, session)| (id, reason, session.shards.clone()))
    }

    /// The same for one session; `None` if it is not closing.
    pub fn closing_shards(&self, session: SessionId) -> Option<(EndReason, Vec<ShardId>)> {
        let known = self.home.get(session)?;
        Some((known.closing?, known.shards.clone()))
    }

    /// Whether the session has ended: its end is remembered, or it has an older incarnation.
    pub fn is_ended(&self, session: SessionId) -> bool {
        self.home.gone(session, self.incarnation()) == Outcome::Ended && self.home.get(session).is_none()
    }

    /// The attached sessions, including those that are being dropped.
    pub fn attached(&self) -> impl Iterator<Item = SessionId> {
        self.manager.attached.sorted().into_iter().map(|(session, _)| *session)
    }

    /// The slots of the attached sessions from this one on, for a scan in steps. A session keeps its slot while it is
    /// attached. Slots differ between replicas.
    pub fn attached_slots(&self, from: usize) -> impl Iterator<Item = Option<SessionId>> {
        self.manager.attached.at_places(from).map(|slot| slot.map(|(session, _)| *session))
    }

    /// The open and closing sessions at home after this one, in order.
    pub fn home_sessions(&self, after: Option<SessionId>) -> impl Iterator<Item = SessionId> {
        self.home.after(after).map(|(session, _)| session)
    }

    /// Every waiting request, by session. A set waits with its first key; a reserved one does not wait.
    pub fn waiting(&self) -> impl Iterator<Item = (SessionId, RequestId, Key)> {
        self.attached().flat_map(|session| self.waiting_of(session))
    }

    /// The same for one session.
    pub fn waiting_of(&self, session: SessionId) -> impl Iterator<Item = (SessionId, RequestId, Key)> {
        self.manager.attached.get(&session).into_iter().flat_map(move |attachment| {
            let mut waits: Vec<(SessionId, RequestId, Key)> = attachment
                .waits
                .iter()
                .filter_map(|(at, place)| {
                    let (key, lock) = self.locks.entry(at);
                    let (_, waiter) = lock.queue.find(place).expect("invariant 6: an indexed waiter waits");
                    let request = waiter.ask.request;
                    let key = match waiter.stands {
                        SetRole::Alone => key,
                        SetRole::Member => &self.manager.sets.get(&part_id(session, request))?.ask.members[0].key,
                        SetRole::Reserved => return None,
                    };
                    Some((session, request, key.clone()))
                })
                .collect();
            waits.sort_unstable_by(|a, b| a.2.cmp(&b.2));
            waits
        })
    }

    /// The notice of a gap that a webhook's target is owed, because dead letters were dropped or deleted.
    pub fn owed_notice(&self, webhook: &Name) -> Option<DeadLetter> {
        self.webhooks.get(webhook)?.owed_notice()
    }

    /// The stored events after a revision, without values of the configuration: those of locks, then all others.
    pub fn happened(&self, after: Revision) -> impl Iterator<Item = Event> {
        self.manager.events.happened(after)
    }

    /// The webhooks, each with its last change but for progress.
    pub fn webhooks(&self) -> impl Iterator<Item = (&Name, WebhookEpoch)> {
        self.webhooks.revised()
    }

    /// The work of a webhook, its secret included.
    pub fn webhook_work(&self, name: &Name) -> Option<WebhookWork> {
        self.webhooks.work(name)
    }

    /// The numbers for the metrics, in O(1).
    pub fn counts(&self) -> Counts {
        Counts {
            sessions: self.home.open_count() as u64,
            grants_total: self.manager.counters.grants_total,
            configs: self.configs.live() as u64,
            config_bytes: self.configs.bytes().0 as u64,
            config_old_bytes: self.configs.bytes().1 as u64,
            services: self.services.len() as u64,
            instances: self.services.tally(),
            instance_bytes: self.services.bytes() as u64,
            webhooks: self.webhooks.len() as u64,
            prepared: self.txns.len() as u64,
            ..self.manager.counts
        }
    }

    /// The revision at which the newest quarter of the stored events begins, of locks (`true`) or of all other objects.
    /// A watch that resumes from an older one may soon find a gap, even if its own names have not changed.
    pub fn fades(&self, locks: bool) -> Revision {
        self.manager.events.newest(locks)
    }
}

/// Notes the change of a webhook for its deliverer.
fn told((outcome, changed): (Outcome, bool), cx: &mut ApplyContext<'_>) -> Outcome {
    if changed {
        cx.note(|effects| effects.webhooks = true);
    }
    outcome
}
