//! The script of the fake cluster: it checks each request, and cycles through failures and extreme answers.

use std::{
    sync::{
        Arc, Once,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures_util::{FutureExt, stream};
use wardlock_client::{Error, WatchError, WatchEvent, WatchToken};
use wardlock_machine::*;
use wardlock_placement::GroupId;
use wardlock_protocol::*;
use wardlock_router::{
    fake::{Fake, FakeWatch, Request, TOKEN},
    http::Gateway,
};
use wardlock_wire::{HotLock, Hottest, KeepAliveStats, KeptAlive, SessionNearExpiry};

use crate::machine;

/// A gateway whose cluster starts its cycle of answers at `turn`.
pub(crate) fn gateway(turn: u8) -> Gateway<Fake> {
    // The first call of a debug build parses the API's description, which must not count for a fuzzed call.
    static FIRST_CALL: Once = Once::new();
    FIRST_CALL.call_once(|| {
        let probe = http::Request::get("/livez").body(Default::default()).expect("the request is valid");
        wardlock_router::fake::fronts::handle(&Fake::new().gateway(), probe)
            .now_or_never()
            .expect("a probe does not wait");
    });
    let script = Script { turn: AtomicUsize::new(turn.into()) };
    let fake = Fake::scripted(move |fake, request| script.prepare(fake, request));
    // Half of the gateways have not learned the shard map yet.
    *fake.map.lock().unwrap() = turn.is_multiple_of(2).then(Arc::default);
    fake.gateway()
}

struct Script {
    turn: AtomicUsize,
}

impl Script {
    fn prepare(&self, fake: &Fake, request: Request<'_>) -> Result<(), Error> {
        if !matches!(request, Request::Write(_) | Request::Cancel(_) | Request::Transfer | Request::Fence(_)) {
            self.fails()?;
        }
        match request {
            Request::Write(command) => _ = fake.will(self.write(command)?),
            Request::Cancel(command) => check(command),
            Request::Transfer => self.fails_to_change()?,
            Request::Fence(checks) => {
                assert!(checks.len() <= limits::FENCE_CHECKS, "the gateway let through {} checks", checks.len());
                self.fails()?;
                *fake.fence.lock().unwrap() = Some(Ok(checks.iter().map(|(_, token)| token.0 % 2 == 0).collect()));
            }
            Request::Read(query) => _ = fake.answers(machine::ask(query)),
            Request::ReadStale(query, age) => fake.answers(machine::ask(query)).ages.lock().unwrap().push_back(age),
            Request::List(query) => {
                assert!(query.is_list(), "a list came from another query: {query:?}");
                fake.answers(machine::ask(query));
            }
            Request::Session(session) => {
                let keep_alives =
                    KeepAliveStats { last: Some(WallMs(u64::MAX)), silence: Some(Millis(u64::MAX)), silent: None };
                *fake.views.lock().unwrap() = [Ok((machine::ask(&Query::Session { session }), keep_alives))].into();
            }
            Request::KeepAlive => {
                let kept = [KeptAlive::Alive, KeptAlive::Ended, KeptAlive::Unknown][self.turn() % 3];
                *fake.kept.lock().unwrap() = Some(Ok(kept));
            }
            Request::Watch(patterns, since) => fake.watches.lock().unwrap().push_back(watch(patterns, since.is_some())),
            Request::Stats => prepare_stats(fake),
        }
        Ok(())
    }

    fn write(&self, command: &Command) -> Result<Outcome, Error> {
        // The client, not the gateway, checks the bounds of a transaction and sorts the locks of a set.
        match command {
            Command::Transact(_) if !command.is_within_bounds() => return Ok(Outcome::Limit(Limit::Field)),
            Command::Transact(_) => {}
            Command::Reserve(set) => {
                let mut sorted = set.clone();
                sorted.members.sort_by(|a, b| a.key.cmp(&b.key));
                check(&Command::Reserve(sorted));
            }
            _ => check(command),
        }
        self.fails_to_change()?;
        Ok(match command {
            Command::Transact(transact) => txn_outcome(&transact.txn, self.turn().is_multiple_of(2)),
            Command::Reserve(set) => set_outcome(&set.members, self.turn()),
            _ => outcome(command, self.turn()),
        })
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
    let puts = matches!(command, Command::Configure(configure) if configure.change.content().is_some());
    let registers = matches!(
        command,
        Command::Register(_) | Command::StoreInstance(_) | Command::Deregister { .. } | Command::ReportHealth { .. }
    );
    let webhooks = matches!(command, Command::SetWebhook(_) | Command::DropWebhook { .. } | Command::SettleDead(_));
    let converts = matches!(command, Command::Convert(_));
    let held = converts
        || matches!(
            command,
            Command::Release { .. } | Command::ReleaseHeld { .. } | Command::Renew { .. } | Command::Proclaim { .. }
        );
    let by_a_session = acquires || held || matches!(command, Command::Register(_) | Command::StoreInstance(_));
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
        Outcome::NoWebhook => webhooks,
        _ => true,
    }
}

fn outcome(command: &Command, turn: usize) -> Outcome {
    let key = command.key().cloned().unwrap_or_else(|| machine::key(0));
    let blocked =
        Blocked { holders: vec![grant(&key)], holder_count: 1, waiters: 2, lock_delay_until: Some(WallMs(u64::MAX)) };
    let like = match command {
        Command::OpenSession { .. } => Outcome::Opened { created: WallMs(u64::MAX / 2) },
        Command::CloseSession { .. } => Outcome::Closing,
        Command::Acquire(_) | Command::Convert(_) => Outcome::Granted(grant(&key)),
        Command::Release { .. } | Command::ReleaseHeld { .. } => Outcome::Released,
        Command::Renew { .. } | Command::Proclaim { .. } => Outcome::Renewed(grant(&key)),
        Command::Break { .. } | Command::BreakGrant { .. } => Outcome::Broken(vec![grant(&key)]),
        Command::EndLockDelay { .. } => Outcome::Cleared,
        Command::Configure(_) => Outcome::Configured(Configured {
            version: Version(u64::MAX),
            revision: Revision(u64::MAX),
            updated: WallMs(u64::MAX),
        }),
        Command::Register(_) | Command::StoreInstance(_) => Outcome::Registered(Registered {
            revision: Revision(u64::MAX),
            registered: WallMs(u64::MAX),
            replaced: Some(machine::session(2)),
        }),
        Command::Deregister { .. } => {
            Outcome::Deregistered(Deregistered { revision: Revision(u64::MAX), private: Some(machine::session(2)) })
        }
        Command::ReportHealth { .. } => Outcome::HealthReported { revision: Revision(u64::MAX) },
        Command::RecordKey { .. } => Outcome::KeyRecorded,
        Command::SetWebhook(_) | Command::DropWebhook { .. } | Command::SettleDead(_) => {
            Outcome::WebhookChanged { epoch: WebhookEpoch(u64::MAX), letters: 3 }
        }
        _ => Outcome::Done,
    };
    let outcome = match turn % 24 {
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
        15 => Outcome::NoWebhook,
        _ => return like,
    };
    if may_answer(command, &outcome) { outcome } else { like }
}

fn set_outcome(members: &[Member], turn: usize) -> Outcome {
    let first = &members[0].key;
    let why = match turn % 8 {
        0 => MemberFailure::AlreadyHeld(Box::new(grant(first))),
        1 => MemberFailure::Mismatch { mode: Mode::Shared },
        2 => MemberFailure::Limit(Limit::Waiters),
        3 => return Outcome::Lapsed,
        _ => return Outcome::Claimed(members.iter().map(|member| grant(&member.key)).collect()),
    };
    Outcome::Hindered(FailedMember { key: first.clone(), why })
}

fn txn_outcome(txn: &Txn, success: bool) -> Outcome {
    let steps = if success { &txn.success } else { &txn.failure };
    let value = || Content { content_type: "application/json".into(), value: Blob::new(b"{\"a\": [\xff]") };
    let found = Some(steps.iter().map(|step| (step.act == Act::Get).then(value)).collect());
    Outcome::Transacted { ran: Ran { success, versions: vec![Version(u64::MAX); steps.len()] }, found }
}

fn prepare_stats(fake: &Fake) {
    let lock = HotLock { name: machine::key(0).name, waits: u64::MAX, waited: Millis(u64::MAX), waiters: u32::MAX };
    *fake.hottest.lock().unwrap() = Hottest { locks: vec![lock], over: Millis(1) };
    let Answer::Sessions(all) = machine::ask(&Query::Sessions { after: None, limit: 9 }) else {
        panic!("the query is for sessions");
    };
    *fake.near_expiry.lock().unwrap() =
        all.into_iter().map(|session| SessionNearExpiry { session, pulse: KeepAliveStats::default() }).collect();
}

fn watch(patterns: &[Pattern], resumes: bool) -> Result<FakeWatch, WatchError> {
    let query = Query::Events { after: Revision(0), patterns: patterns.to_vec(), limit: 1 };
    if !query.is_within_bounds() {
        return Err(WatchError::Malformed("too many".into()));
    }
    let mut number = u64::from(resumes);
    let events = stream::poll_fn(move |_| {
        number += 1;
        Poll::Ready(event(number))
    });
    Ok(FakeWatch { events: Box::pin(events), token: token() })
}

/// A cycle of events, with one compaction and one pause (`None`).
fn event(number: u64) -> Option<Result<WatchEvent, WatchError>> {
    let lock = machine::key(0);
    let lock_id = LockId::new(machine::session(1), Token(number), &lock);
    let text = "x".repeat(limits::LABEL_BYTES);
    let election = machine::key(5);
    let leads = LockId::new(machine::session(1), Token(number), &election);
    let (key, what) = match number % 10 {
        0 => {
            let (mode, value) = (Mode::Semaphore { permits: 3 }, Some(text.clone()));
            (lock, EventKind::Granted { lock_id, mode, holder: text, value })
        }
        1 => (lock, EventKind::Ended { lock_id, reason: EndReason::SessionExpired }),
        2 => {
            let value = Some(Blob::new(&[0xff; 100]));
            let what = EventKind::Configured {
                version: Version(number),
                deleted: false,
                content_type: text,
                size: 100,
                value,
            };
            (Key::config(lock.name), what)
        }
        8 => {
            let what = EventKind::Registered {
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
        3 => return Some(Err(WatchError::Compacted { resume: token() })),
        4 => {
            let (mode, value) = (Mode::Exclusive, Some(text.clone()));
            (election, EventKind::Granted { lock_id: leads, mode, holder: text, value })
        }
        5 => {
            let (holder, value, acquired) = (text.clone(), text, WallMs(u64::MAX));
            (election, EventKind::Proclaimed { lock_id: leads, holder, value, acquired })
        }
        6 => {
            let (session, holder, value) = (machine::session(2), text.clone(), text);
            (election, EventKind::Enrolled { session, holder, value, priority: i32::MIN })
        }
        7 => (election, EventKind::Ended { lock_id: leads, reason: EndReason::Released }),
        _ => return None,
    };
    let event = Event { revision: Revision(number), at: WallMs(u64::MAX), key, what };
    Some(Ok(WatchEvent { shard: GroupId(1), event: Arc::new(event) }))
}

fn token() -> WatchToken {
    TOKEN.parse().expect("a valid watch token")
}
