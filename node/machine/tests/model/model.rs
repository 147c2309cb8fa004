//! The reference model of one shard: the promises in the simplest form that can run.
//!
//! Everything is in flat vectors in the order of its creation, and is found by a linear search. There is no index and
//! no counter that could be derived. The model shares only the types of commands and answers with the machine.
//!
//! # Freedoms of the machine
//!
//! - A lock id that never existed, with the token of an ended grant: the shard does not store every grant, so
//!   *foreign*, *expired* and, for a token that the session has released, *released* are all allowed. The state must
//!   not change. Only here does the model accept the machine's outcome.
//! - The order in which one command answers different waiters. The answers are compared as a set. The tokens show the
//!   order of the grants.
//!
//! # Further agreements of replicas
//!
//! Tokens and revisions are consecutive. Deadlines of one moment are handled in this order: leases by token, then
//! lock-delays by name, then waits in the order of the queue, so that a waiter with the same deadline still gets the
//! lock. The drop of a session ends its waits, then its grants, then its instances, each in the order of names.
//! Hierarchies are served after the command: the first waiter that can be granted is granted, until there is none. A
//! broken lock loses its youngest holder first. A lock-delay that is over ends with a tick, with a new request, or when
//! a holder or waiter leaves the lock.

use wardlock_machine::*;
use wardlock_protocol::*;

use crate::{
    answers::{Evicted, ShardSession},
    configs::Past,
    locks::*,
    services::Registry,
    sets::{FollowUp, Part},
    webhooks::Webhooks,
};

/// The header of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) at: Stamp,
    pub(crate) wall: WallMs,
    pub(crate) term: Term,
    pub(crate) epoch: RangeEpoch,
}

/// A session at home in the shard.
#[derive(Clone, Debug)]
pub(crate) struct HomeSession {
    pub(crate) id: SessionId,
    pub(crate) holder: ClientInfo,
    pub(crate) created: WallMs,
    /// Its end, if it is silent.
    pub(crate) until: Option<Stamp>,
    pub(crate) shards: Vec<ShardId>,
    pub(crate) closing: Option<EndReason>,
}

/// The whole state of a shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    pub(crate) now: Stamp,
    pub(crate) range: Option<(u64, u64)>,
    pub(crate) epoch: RangeEpoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) revision: Revision,
    /// All tokens up to this one are used or skipped.
    pub(crate) last_token: Token,
    pub(crate) last_nonce: Nonce,
    pub(crate) home: Vec<HomeSession>,
    /// All ended sessions.
    pub(crate) ended: Vec<SessionId>,
    /// Sessions that are attaching.
    pub(crate) asking: Vec<(SessionId, Nonce)>,
    /// Attached sessions.
    pub(crate) shard_sessions: Vec<ShardSession>,
    /// The requests that must not run again, although their outcomes are gone.
    pub(crate) evicted: Vec<Evicted>,
    /// All grants, in the order of tokens.
    pub(crate) held: Vec<Holding>,
    /// All waiting requests, in the order of arrival.
    pub(crate) waiting: Vec<Waiter>,
    /// The number of all waiters so far.
    pub(crate) arrivals: u64,
    /// All lock-delays.
    pub(crate) delays: Vec<Delay>,
    /// All lock ids ever granted.
    pub(crate) given: Vec<LockId>,
    /// The revisions at which the holders or the value of an object changed. The last entry of a key counts.
    pub(crate) changes: Vec<(Key, Revision)>,
    /// All events.
    pub(crate) events: Vec<Event>,
    /// All ended grants, with their locks.
    pub(crate) histories: Vec<(Key, PastGrant)>,
    /// The reason of the operator that ends the next grant.
    pub(crate) broken_because: Option<String>,
    /// The configuration.
    pub(crate) past: Past,
    /// The instances of services.
    pub(crate) registry: Registry,
    /// The webhooks.
    pub(crate) webhooks: Webhooks,
    /// The parts of sets, and the work that they leave.
    pub(crate) parts: Vec<Part>,
    pub(crate) follow_ups: Vec<FollowUp>,
    /// The number of outcomes in which the machine was free.
    pub(crate) freedoms: u64,
    /// The wall time of the running command, and its effects.
    pub(crate) wall: WallMs,
    pub(crate) effects: Effects,
}

impl Model {
    /// The expected outcome and effects of a command. `seen` is the machine's outcome, for its freedoms.
    pub(crate) fn step(&mut self, header: &Header, command: &Command, seen: &Outcome) -> (Outcome, Effects) {
        self.now = self.now.max(header.at);
        self.wall = header.wall;
        self.effects = Effects::default();
        // Only keys and new sessions belong to a range.
        let placed = command.key().is_some() || matches!(command, Command::OpenSession { .. });
        let outcome = if placed && self.range.is_some() && header.epoch != self.epoch {
            Outcome::StaleEpoch { current: self.epoch }
        } else {
            self.run(header.term, command, seen)
        };
        self.run_follow_ups();
        self.serve_trees();
        (outcome, std::mem::take(&mut self.effects))
    }

    fn run(&mut self, term: Term, command: &Command, seen: &Outcome) -> Outcome {
        match command {
            Command::SetRange { first, last, epoch, incarnation } => {
                self.set_range((*first, *last), *epoch, *incarnation)
            }
            Command::Tick => self.tick(),

            Command::OpenSession { session, holder } => self.open(*session, holder),
            Command::CloseSession { session } => match self.close(*session, EndReason::SessionClosed) {
                true if self.is_at_home(*session) => Outcome::Closing,
                true => Outcome::Ended,
                false => self.not_at_home(*session),
            },
            Command::ExpireSessions { sessions, term: watched } => {
                if *watched != term {
                    return Outcome::StaleTerm;
                }
                for session in sessions {
                    self.close(*session, EndReason::SessionExpired);
                }
                Outcome::Done
            }
            Command::Checkpoint { sessions } => {
                for (session, left) in sessions {
                    for open in self.home.iter_mut().filter(|open| open.id == *session && open.closing.is_none()) {
                        open.until = left.map(|left| self.now.after(left.min(open.holder.ttl)));
                    }
                }
                Outcome::Done
            }
            Command::Attach { session, shard } => self.attach(*session, *shard),
            Command::Detached { session, shard } => self.detached(*session, *shard),

            Command::AdmitSession { holder, .. } if !is_holder(holder) => Outcome::Limit(Limit::Field),
            Command::AdmitSession { session, holder } => match self.pend(*session) {
                Outcome::Pending { nonce } => self.confirm(*session, nonce, holder),
                outcome => outcome,
            },
            Command::BeginAttach { session } => self.pend(*session),
            Command::FinishAttach { session, nonce, holder } => self.confirm(*session, *nonce, holder),
            Command::AbortAttach { session, nonce } => {
                self.asking.retain(|asking| *asking != (*session, *nonce));
                Outcome::Done
            }
            Command::DropSession { session, reason } => self.drop_session(*session, *reason),

            Command::Acquire(ask) if ask.spaced => self.skip_tokens(ask).unwrap_or_else(|| self.acquire(ask)),
            Command::Acquire(ask) => self.acquire(ask),
            Command::ReplaceHolder { token, by } => {
                self.skip_tokens(by).unwrap_or_else(|| self.replace_holder(*token, by))
            }
            Command::NumberWaiter { session, key } => self.number_waiter(*session, key),
            Command::Release { request, key, lock_id } => self.release(*request, key, *lock_id, seen),
            Command::ReleaseHeld { request, key, lock_id } => self.release_held(*request, key, *lock_id, seen),
            Command::Renew { request, key, lock_id, lease } => self.renew(*request, key, *lock_id, *lease, seen),
            Command::Break { key, reason } => self.break_open(key, reason),
            Command::BreakGrant { key, lock_id, reason } => self.break_one(key, *lock_id, reason, seen),
            Command::EndLockDelay { .. } => panic!("the tests of breaks cover it"),
            Command::Cancel { session, request, key } => self.cancel(*session, *request, key),
            Command::Retract { session, request, key } => self.retract(*session, *request, key),
            Command::BreakDeadlock(ask) => self.break_deadlock(ask),
            Command::Configure(ask) => self.configure(ask),
            Command::Proclaim { request, key, lock_id, value } => self.proclaim(*request, key, *lock_id, value, seen),
            Command::Register(ask) => self.register(ask),
            Command::StoreInstance(_) => panic!("the tests of services cover the one outcome in which it differs"),
            Command::Deregister { request, key, instance, session } => {
                self.deregister(*request, key, instance, *session)
            }
            Command::ReportHealth { request, key, instance, session, health } => {
                self.report_health(*request, key, instance, *session, *health)
            }
            Command::SetWebhook(ask) => self.set_webhook(ask),
            Command::OpenOwnedSession { .. } | Command::AdmitOwnedSession { .. } | Command::SetOwnedWebhook { .. } => {
                unreachable!("owners have tests of their own")
            }
            Command::AdmitAtHome { .. } => unreachable!("`machine::owners` compares it with its two steps"),
            Command::DropWebhook { request, key } => self.drop_webhook(*request, key),
            Command::RecordKey { request, .. } => self.record_key(*request),
            // Every history begins with it. `machine::old_data` pins the rules of earlier versions.
            Command::RaiseVersion { .. } => Outcome::Done,
            Command::RaiseTokens { .. } => unreachable!("`machine::backup` tests the floors"),
            // The histories keep less than any trim does. `machine::memory` and the scripts test larger ones.
            Command::TrimHistory { .. } => Outcome::Done,
            Command::Advance(ask) => self.advance(ask),
            Command::SettleDead(ask) => self.settle_dead(ask),
            Command::Reserve(ask) => self.reserve(ask),
            Command::Claim { session, request, key } => self.claim_part(*session, *request, key),
            Command::Withdraw { session, request, key } => self.withdraw_part(*session, *request, key),
            Command::Convert(ask) => self.convert(ask, seen),
            Command::Transact(_)
            | Command::BeginTxn(_)
            | Command::PrepareTxn(_)
            | Command::DecideTxn(_)
            | Command::CheckTxnStatus(_)
            | Command::FinishTxn(_)
            | Command::StageRecord(_)
            | Command::StagePart(_)
            | Command::ApplyTxn(_)
            | Command::ProbeTxn { .. }
            | Command::AckTxn(_) => panic!("the test `txns` has the model of transactions"),
            Command::AgreeOnTime { .. }
            | Command::ClaimJob(_)
            | Command::GiveBackJob(_)
            | Command::ConfirmRun { .. }
            | Command::StartRun(_)
            | Command::RecordStart(_)
            | Command::FinishRun(_)
            | Command::RecordFinish(_)
            | Command::MarkAbandoned { .. } => {
                unreachable!("`machine::jobs` has the model of jobs")
            }
        }
    }

    /// A range is replaced only by one with a higher epoch. A higher incarnation ends older sessions and skips their
    /// tokens.
    fn set_range(&mut self, range: (u64, u64), epoch: RangeEpoch, incarnation: Incarnation) -> Outcome {
        if range.0 > range.1 {
            return Outcome::Limit(Limit::Field);
        }
        if self.range == Some(range) && self.epoch == epoch {
            return Outcome::Done;
        }
        if self.range.is_some() && epoch <= self.epoch {
            return Outcome::StaleEpoch { current: self.epoch };
        }
        (self.range, self.epoch) = (Some(range), epoch);
        let before = self.incarnation;
        if incarnation > before {
            self.incarnation = incarnation;
            if before != Incarnation(0) {
                let leap = (u64::from(incarnation.0) * (1 << 40)).min(limits::TOKEN_END - 1);
                self.last_token = self.last_token.max(Token(leap));
            }
            let mut older: Vec<SessionId> = self.home.iter().map(|open| open.id).collect();
            older.retain(|session| session.incarnation() < incarnation);
            older.sort();
            for session in older {
                self.close(session, EndReason::SessionExpired);
            }
        }
        Outcome::Done
    }

    pub(crate) fn is_at_home(&self, session: SessionId) -> bool {
        self.home.iter().any(|open| open.id == session)
    }

    pub(crate) fn has_ended(&self, session: SessionId) -> bool {
        !self.is_at_home(session) && (self.ended.contains(&session) || session.incarnation() < self.incarnation)
    }

    fn not_at_home(&self, session: SessionId) -> Outcome {
        if self.has_ended(session) { Outcome::Ended } else { Outcome::UnknownSession }
    }

    fn open(&mut self, session: SessionId, holder: &ClientInfo) -> Outcome {
        if !is_holder(holder) {
            return Outcome::Limit(Limit::Field);
        }
        // This incarnation never had a session with such an id.
        if self.ended.contains(&session) || session.incarnation() != self.incarnation {
            return Outcome::Ended;
        }
        if let Some(known) = self.home.iter().find(|open| open.id == session) {
            return match known.closing {
                Some(_) => Outcome::Closing,
                None if known.holder.client_id != holder.client_id => Outcome::IdTaken,
                None => Outcome::Opened { created: known.created },
            };
        }
        self.home.push(HomeSession {
            id: session,
            holder: holder.clone(),
            created: self.wall,
            until: None,
            shards: Vec::new(),
            closing: None,
        });
        self.effects.opened.push(session);
        Outcome::Opened { created: self.wall }
    }

    /// Starts to close a session. Returns false if it is not at home. The first reason stays.
    fn close(&mut self, session: SessionId, reason: EndReason) -> bool {
        let Some(known) = self.home.iter_mut().find(|open| open.id == session) else { return false };
        if known.closing.is_none() {
            known.closing = Some(reason);
            known.until = None;
            self.effects.closing.push((session, reason));
            self.end_detached_sessions();
        }
        true
    }

    /// Ends closing sessions without shards.
    fn end_detached_sessions(&mut self) {
        let told = |open: &HomeSession| open.closing.is_some() && open.shards.is_empty();
        let over: Vec<SessionId> = self.home.iter().filter(|open| told(open)).map(|open| open.id).collect();
        self.home.retain(|open| !told(open));
        self.ended.extend(&over);
        self.effects.ended.extend(over);
    }

    fn attach(&mut self, session: SessionId, shard: ShardId) -> Outcome {
        let Some(known) = self.home.iter_mut().find(|open| open.id == session) else {
            return self.not_at_home(session);
        };
        if known.closing.is_some() {
            return Outcome::Closing;
        }
        if !known.shards.contains(&shard) {
            known.shards.push(shard);
        }
        Outcome::Attached(known.holder.clone())
    }

    /// Only a closing session is detached, because an open one may be attached again.
    fn detached(&mut self, session: SessionId, shard: ShardId) -> Outcome {
        for known in self.home.iter_mut().filter(|known| known.id == session && known.closing.is_some()) {
            known.shards.retain(|other| *other != shard);
        }
        self.end_detached_sessions();
        Outcome::Done
    }

    pub(crate) fn shard_session(&self, session: SessionId) -> Option<&ShardSession> {
        self.shard_sessions.iter().find(|shard_session| shard_session.id == session)
    }

    pub(crate) fn shard_session_mut(&mut self, session: SessionId) -> Option<&mut ShardSession> {
        self.shard_sessions.iter_mut().find(|shard_session| shard_session.id == session)
    }

    fn pend(&mut self, session: SessionId) -> Outcome {
        if self.shard_session(session).is_some() {
            return Outcome::Done;
        }
        if let Some((_, nonce)) = self.asking.iter().find(|asking| asking.0 == session) {
            return Outcome::Pending { nonce: *nonce };
        }
        self.last_nonce.0 += 1;
        self.asking.push((session, self.last_nonce));
        Outcome::Pending { nonce: self.last_nonce }
    }

    /// Only the confirmation of the present attempt attaches the session.
    fn confirm(&mut self, session: SessionId, nonce: Nonce, holder: &ClientInfo) -> Outcome {
        if !is_holder(holder) {
            return Outcome::Limit(Limit::Field);
        }
        if self.shard_session(session).is_some_and(|shard_session| shard_session.nonce == nonce) {
            return Outcome::Done;
        }
        if !self.asking.contains(&(session, nonce)) {
            return Outcome::NotAttached;
        }
        self.asking.retain(|asking| asking.0 != session);
        self.shard_sessions.push(ShardSession::new(session, nonce, holder.clone()));
        Outcome::Done
    }

    /// Removes everything of a session: attempts, waits, grants, instances and the attachment.
    fn drop_session(&mut self, session: SessionId, reason: EndReason) -> Outcome {
        self.asking.retain(|asking| asking.0 != session);
        let mut waits: Vec<Waiter> =
            self.waiting.iter().filter(|waiter| waiter.ask.session == session).cloned().collect();
        waits.sort_by(|a, b| a.ask.key.cmp(&b.ask.key));
        for waiter in waits {
            self.leave(&waiter, Outcome::Ended);
            self.serve(&waiter.ask.key);
        }
        let mut held: Vec<Holding> = self.held.iter().filter(|held| held.session() == session).cloned().collect();
        held.sort_by(|a, b| a.key.cmp(&b.key));
        for holding in held {
            self.end(holding.token(), reason);
            self.serve(&holding.key);
        }
        self.drop_instances(session, reason);
        self.shard_sessions.retain(|shard_session| shard_session.id != session);
        Outcome::Dropped { more: false }
    }
}

/// Whether a short text is within its bound.
pub(crate) fn is_label(text: &str) -> bool {
    text.len() <= limits::LABEL_BYTES
}

/// Whether metadata are within their bounds.
pub(crate) fn is_metadata(metadata: &Metadata) -> bool {
    let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    metadata.len() <= limits::METADATA_ENTRIES && bytes <= limits::METADATA_BYTES
}

fn is_holder(holder: &ClientInfo) -> bool {
    let ttl = holder.ttl >= limits::SESSION_TTL_MIN && holder.ttl <= limits::SESSION_TTL_MAX;
    ttl && is_label(&holder.client_id) && is_metadata(&holder.metadata)
}
