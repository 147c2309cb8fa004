//! A cluster for the gateway, without shards.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use wardlock_machine::*;
use wardlock_placement::{GroupId, NodeId, ShardMap};
use wardlock_router::{
    Committed, Error, TxnError, TxnStepResult, WatchError, WatchEvent, WatchToken,
    api::{Backend, EventSource, GatewayInfo, openapi},
    client::{AcquireSetError, AcquiredLock, AcquiredSet, LockSetRequest},
    deadlock::{Deadlock, WaitSnapshot, find},
    http::Gateway,
};
use wardlock_wire::{Heat, HotLock, Hottest, KeptAlive, Pulse, Status, Tight, Vitals};

use crate::machine;

/// A cluster with one answer after the other. It checks each request.
pub(crate) struct Fake {
    turn: AtomicUsize,
}

impl Fake {
    pub(crate) fn gateway(turn: usize) -> Gateway<Fake> {
        // Created once in a process, so it must not count for a call.
        openapi::document();
        let info = GatewayInfo {
            cluster: "fuzz".into(),
            certs_hint: None,
            ready: Arc::new(|| Ok(())),
            metrics: Arc::new(|| "wardlock_up 1\n".into()),
        };
        Gateway::new(Fake { turn: AtomicUsize::new(turn) }, info)
    }

    fn turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Some queries fail, but never with an unknown outcome.
    fn fails(&self) -> Result<(), Error> {
        self.fails_to_change().map_err(|error| match error {
            Error::OutcomeUnknown => Error::Unreachable { why: "down".into() },
            error => error,
        })
    }

    /// Some commands fail, also with an unknown outcome.
    fn fails_to_change(&self) -> Result<(), Error> {
        let why = String::from("down");
        match self.turn() % 16 {
            11 => Err(Error::Unavailable { retry_after: Duration::from_millis(10), why }),
            12 => Err(Error::OutcomeUnknown),
            13 => Err(Error::NotAllowed(why)),
            14 => Err(Error::Unreachable { why }),
            15 => Err(Error::Malformed(why)),
            _ => Ok(()),
        }
    }
}

fn grant(key: &Key) -> Grant {
    Grant {
        lock_id: LockId::new(machine::session(1), Token(limits::TOKEN_END - 1), key),
        holder: "h\"\u{1}".into(),
        mode: Mode::Semaphore { permits: 3 },
        lease: Some(limits::LEASE_MAX),
        session_ttl: Millis(1),
        acquired: WallMs(u64::MAX),
        expires: Some(WallMs(0)),
        waited: Millis(u64::MAX),
        value: Some("c".into()),
        metadata: Metadata::from([("k".into(), "\u{7f}".into())]),
        revision: Revision(u64::MAX),
    }
}

/// Checks that a command from the gateway is within the bounds of every field, so that the machine does not refuse it
/// for those.
fn check(command: &Command) {
    let mut machine = Machine::new();
    let mut outcomes = Vec::new();
    let batch = Batch { at: Stamp(1), wall: WallMs(1), epoch: RangeEpoch(0), commands: vec![command.clone()] };
    machine.apply(Term(1), batch, &mut outcomes, &mut Effects::default());
    assert_ne!(outcomes, [Outcome::Limit(Limit::Field)], "the gateway let through {command:?}");
    assert!(command.is_public(), "the gateway let through {command:?}");
}

/// Whether the machine may give this outcome: only for commands with a session, or only for commands that wait.
fn may_answer(command: &Command, outcome: &Outcome) -> bool {
    let acquires = matches!(command, Command::Acquire(_));
    let configures = matches!(command, Command::Configure(_));
    let puts = matches!(command, Command::Configure(configure) if matches!(configure.change, Change::Put { .. }));
    let registers = matches!(command, Command::Register(_) | Command::Deregister { .. } | Command::ReportHealth { .. });
    let hooks = matches!(command, Command::SetHook(_) | Command::DropHook { .. } | Command::SettleDead(_));
    let converts = matches!(command, Command::Convert(_));
    let held =
        converts || matches!(command, Command::Release { .. } | Command::Renew { .. } | Command::Proclaim { .. });
    let by_a_session = acquires || held || matches!(command, Command::Register(_));
    match outcome {
        Outcome::AlreadyHeld(_) => acquires,
        Outcome::Held(_) | Outcome::WaitTimeout(_) | Outcome::Mismatch { .. } | Outcome::Queued { .. } => {
            acquires || converts
        }
        Outcome::TooOld => by_a_session,
        Outcome::Ended | Outcome::UnknownSession => by_a_session || matches!(command, Command::CloseSession { .. }),
        Outcome::Foreign => held,
        Outcome::VersionMismatch { .. } => configures,
        Outcome::NoConfig => configures && !puts,
        Outcome::NoInstance | Outcome::ForeignInstance => registers,
        Outcome::NoHook => hooks,
        _ => true,
    }
}

/// The same events again and again.
pub(crate) struct Events(u64);

impl EventSource for Events {
    async fn next(&mut self) -> Result<WatchEvent, WatchError> {
        self.0 += 1;
        let lock = machine::key(0);
        let lock_id = LockId::new(machine::session(1), Token(self.0), &lock);
        let text = "x".repeat(limits::LABEL_BYTES);
        let election = machine::key(5);
        let leads = LockId::new(machine::session(1), Token(self.0), &election);
        let (key, what) = match self.0 % 10 {
            0 => {
                let (mode, value) = (Mode::Semaphore { permits: 3 }, Some(text.clone()));
                (lock, What::Granted { lock_id, mode, holder: text, value })
            }
            1 => (lock, What::Ended { lock_id, reason: EndReason::SessionExpired }),
            2 => {
                let value = Some(Blob::new(&[0xff; 100]));
                let what =
                    What::Configured { version: Version(self.0), deleted: false, content_type: text, size: 100, value };
                (Key::config(lock.name), what)
            }
            8 => {
                let what = What::Registered {
                    instance: Name::new(&text).expect("a name"),
                    session: machine::session(1),
                    address: text.clone(),
                    port: u16::MAX,
                    tags: vec![text],
                    weight: u16::MAX,
                    health: Health::Critical,
                };
                (Key::service(lock.name), what)
            }
            3 => return Err(WatchError::Compacted { resume: self.token() }),
            4 => {
                let (mode, value) = (Mode::Exclusive, Some(text.clone()));
                (election, What::Granted { lock_id: leads, mode, holder: text, value })
            }
            5 => {
                let (holder, value, acquired) = (text.clone(), text, WallMs(u64::MAX));
                (election, What::Proclaimed { lock_id: leads, holder, value, acquired })
            }
            6 => {
                let (session, holder, value) = (machine::session(2), text.clone(), text);
                (election, What::Enrolled { session, holder, value, priority: i32::MIN })
            }
            7 => (election, What::Ended { lock_id: leads, reason: EndReason::Released }),
            _ => std::future::pending().await,
        };
        let event = Event { revision: Revision(self.0), at: WallMs(u64::MAX), key, what };
        Ok(WatchEvent { shard: GroupId(1), event: Arc::new(event) })
    }

    fn token(&mut self) -> WatchToken {
        token()
    }
}

fn token() -> WatchToken {
    "AQEBAQU0k7EF".parse().expect("a token of the first form")
}

impl Backend for Fake {
    type Watch = Events;

    async fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        _: Duration,
    ) -> Result<Events, WatchError> {
        self.fails()?;
        let query = Query::Events { after: Revision(0), patterns, limit: 1 };
        if !query.is_within_bounds() {
            return Err(WatchError::Malformed("too many".into()));
        }
        Ok(Events(u64::from(since.is_some())))
    }

    async fn write(&self, command: Command, _: Duration) -> Result<Outcome, Error> {
        check(&command);
        self.fails_to_change()?;
        let key = command.key().cloned().unwrap_or_else(|| machine::key(0));
        let blocked = Blocked {
            holders: vec![grant(&key)],
            holder_count: 1,
            waiters: 2,
            lock_delay_until: Some(WallMs(u64::MAX)),
        };
        let like = match &command {
            Command::OpenSession { .. } => Outcome::Opened { created: WallMs(u64::MAX / 2) },
            Command::CloseSession { .. } => Outcome::Closing,
            Command::Acquire(_) | Command::Convert(_) => Outcome::Granted(grant(&key)),
            Command::Release { .. } => Outcome::Released,
            Command::Renew { .. } | Command::Proclaim { .. } => Outcome::Renewed(grant(&key)),
            Command::Break { .. } | Command::BreakGrant { .. } => Outcome::Broken(vec![grant(&key)]),
            Command::Configure(_) => Outcome::Configured(Configured {
                version: Version(u64::MAX),
                revision: Revision(u64::MAX),
                updated: WallMs(u64::MAX),
            }),
            Command::Register(_) => Outcome::Registered(Registered {
                revision: Revision(u64::MAX),
                registered: WallMs(u64::MAX),
                replaced: Some(machine::session(2)),
            }),
            Command::Deregister { .. } => {
                Outcome::Deregistered(Deregistered { revision: Revision(u64::MAX), private: Some(machine::session(2)) })
            }
            Command::ReportHealth { .. } => Outcome::HealthReported { revision: Revision(u64::MAX) },
            // The key is recorded.
            Command::DropHook { key, .. } if key.name.as_str().starts_with("key-") => Outcome::NoHook,
            Command::SetHook(_) | Command::DropHook { .. } | Command::SettleDead(_) => {
                Outcome::HookChanged { epoch: HookEpoch(u64::MAX), letters: 3 }
            }
            _ => Outcome::Done,
        };
        let outcome = match self.turn() % 24 {
            0 => Outcome::Held(blocked),
            1 => Outcome::WaitTimeout(blocked),
            2 => Outcome::AlreadyHeld(grant(&key)),
            3 => Outcome::Mismatch { mode: Mode::Shared },
            4 => Outcome::Queued { position: 3 },
            5 => Outcome::Ended,
            6 => Outcome::Limit(Limit::Waiters),
            7 => Outcome::TooOld,
            8 => Outcome::UnknownSession,
            9 => Outcome::Foreign,
            10 => Outcome::StaleEpoch { current: RangeEpoch(1) },
            11 => Outcome::VersionMismatch { current: Version(3) },
            12 => Outcome::NoConfig,
            13 => Outcome::NoInstance,
            14 => Outcome::ForeignInstance,
            15 => Outcome::NoHook,
            _ => return Ok(like),
        };
        Ok(if may_answer(&command, &outcome) { outcome } else { like })
    }

    fn cancel_acquire(&self, acquire: Acquire) {
        check(&Command::Acquire(acquire));
    }

    fn cancel_convert(&self, convert: Convert) {
        check(&Command::Convert(convert));
    }

    async fn acquire_set(&self, wanted: LockSetRequest, key: Option<u128>) -> Result<AcquiredSet, AcquireSetError> {
        let LockSetRequest { session, mut members, lease, wait, priority, lock_delay, metadata } = wanted;
        members.sort_by(|a, b| a.key.cmp(&b.key));
        let ask = Reserve {
            session,
            request: RequestId::Keyed { key: key.unwrap_or_default() },
            members: members.clone(),
            lease,
            wait: Millis(wait.as_millis() as u64),
            priority,
            lock_delay,
            metadata,
            hold: Millis(0),
        };
        check(&Command::Reserve(ask));
        self.fails_to_change()?;
        let first = members[0].key.clone();
        let refused = |why| AcquireSetError::Refused(Outcome::Hindered(FailedMember { key: first.clone(), why }));
        match self.turn() % 8 {
            0 => Err(refused(MemberFailure::AlreadyHeld(Box::new(grant(&first))))),
            1 => Err(refused(MemberFailure::Mismatch { mode: Mode::Shared })),
            2 => Err(refused(MemberFailure::Limit(Limit::Waiters))),
            3 => Err(AcquireSetError::Gone),
            _ => {
                let taken = |member: Member| AcquiredLock { grant: grant(&member.key), key: member.key, until: None };
                let locks = members.into_iter().map(taken).collect();
                Ok(AcquiredSet { locks, waited: Duration::from_secs(u32::MAX.into()) })
            }
        }
    }

    async fn read(&self, query: Query, _: Duration) -> Result<Answer, Error> {
        self.fails()?;
        Ok(machine::ask(&query))
    }

    async fn read_stale(
        &self,
        query: Query,
        max_age: Option<Duration>,
        _: Duration,
    ) -> Result<(Answer, Option<Duration>), Error> {
        self.fails()?;
        Ok((machine::ask(&query), max_age))
    }

    async fn list(&self, query: Query, _: Duration) -> Result<(Answer, WatchToken), Error> {
        self.fails()?;
        assert!(query.is_list(), "a list came from another query: {query:?}");
        Ok((machine::ask(&query), token()))
    }

    async fn fence(&self, checks: Vec<(Name, Token)>, _: Duration) -> Result<Vec<bool>, Error> {
        assert!(checks.len() <= limits::FENCE_CHECKS, "the gateway let through {} checks", checks.len());
        self.fails()?;
        Ok(checks.iter().map(|(_, token)| token.0 % 2 == 0).collect())
    }

    async fn session_view(&self, session: SessionId, _: Duration) -> Result<(Answer, Pulse), Error> {
        self.fails()?;
        let pulse = Pulse { last: Some(WallMs(u64::MAX)), silence: Some(Millis(u64::MAX)), silent: None };
        Ok((machine::ask(&Query::Session { session }), pulse))
    }

    async fn keep_alive(&self, _: SessionId, _: Duration) -> Result<KeptAlive, Error> {
        self.fails()?;
        Ok([KeptAlive::Alive, KeptAlive::Ended, KeptAlive::Unknown][self.turn() % 3])
    }

    async fn deadlocks(&self, _: Duration) -> Result<(Vec<Deadlock>, WaitSnapshot), Error> {
        self.fails()?;
        let mut seen = WaitSnapshot::default();
        seen.add(ShardId(1), machine::ring());
        Ok((find(&seen), seen))
    }

    async fn transact(&self, txn: Txn, request: Option<u128>, _: Duration) -> Result<Committed, TxnError> {
        let command = Command::Transact(Transact { request: request.unwrap_or_default(), txn: txn.clone() });
        // The client checks this before it sends the command.
        if !command.is_within_bounds() {
            return Err(TxnError::Invalid("out of bounds".into()));
        }
        self.fails_to_change()?;
        let success = self.turn().is_multiple_of(2);
        let steps = if success { &txn.success } else { &txn.failure };
        let done = |step: &Step| {
            let value = Content { content_type: "application/json".into(), value: Blob::new(b"{\"a\": [\xff]") };
            TxnStepResult { version: Version(u64::MAX), content: Some(value).filter(|_| step.act == Act::Get) }
        };
        Ok(Committed { success, steps: steps.iter().map(done).collect() })
    }

    async fn hottest(&self, _: Heat, limit: u32, _: Duration) -> Result<Hottest, Error> {
        self.fails()?;
        let lock = HotLock { name: machine::key(0).name, waits: u64::MAX, waited: Millis(u64::MAX), waiters: limit };
        Ok(Hottest { locks: vec![lock], over: Millis(1) })
    }

    async fn sessions_near_expiry(&self, _: u32, _: Duration) -> Result<Vec<Tight>, Error> {
        self.fails()?;
        let Answer::Sessions(all) = machine::ask(&Query::Sessions { after: None, limit: 9 }) else {
            panic!("the query is for sessions");
        };
        Ok(all.into_iter().map(|session| Tight { session, pulse: Pulse::default() }).collect())
    }

    fn map(&self) -> Arc<ShardMap> {
        Arc::default()
    }

    async fn status(&self, node: NodeId, _: Duration) -> Result<Status, Error> {
        self.fails()?;
        Ok(Status { node, version: String::new(), groups: Vec::new(), vitals: Vitals::default() })
    }

    async fn transfer(&self, _: GroupId, _: NodeId, _: Duration) -> Result<(), Error> {
        self.fails_to_change()
    }

    fn new_session_id(&self) -> SessionId {
        machine::session(7)
    }

    fn random_key(&self) -> u128 {
        42
    }
}
