//! The size that a shard counts for each command and query, compared with its encoded size.

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};
use wardlock_protocol::*;

const LONG: usize = 900;
const SESSION: SessionId = SessionId(u128::MAX);
const REQUEST: RequestId = RequestId::Native { seq: 1 << 30, low: 1 << 30 };

fn text() -> String {
    "x".repeat(LONG)
}

fn name() -> Name {
    Name::new(&text()).expect("a name")
}

fn key() -> Key {
    Key::lock(name())
}

fn metadata() -> Metadata {
    Metadata::from([(text(), text())])
}

fn lock_id() -> LockId {
    LockId::new(SESSION, Token(limits::TOKEN_END), &key())
}

fn holder() -> ClientInfo {
    ClientInfo { client_id: text(), ttl: limits::SESSION_TTL_MAX, metadata: metadata() }
}

fn cursor() -> Cursor {
    let positions = (0..50).map(|n| (ShardId(u32::MAX - n), Revision(u64::MAX))).collect();
    Cursor { incarnation: Incarnation(u16::MAX), positions }
}

fn patterns() -> Vec<Pattern> {
    vec![Pattern { kind: Kind::Hook, name: text(), prefix: true }; 9]
}

fn txn() -> Txn {
    let content = || Content { content_type: text(), value: Blob::new(text().as_bytes()) };
    let compare = [Test::Value(content().value), Test::Grant(lock_id())].map(|test| Compare { key: key(), test });
    let step = |act| Step { key: key(), act };
    Txn {
        compare: compare.to_vec(),
        success: vec![step(Act::Get), step(Act::Put(content()))],
        failure: vec![step(Act::Delete); 9],
    }
}

fn webhook() -> SetWebhook {
    let (patterns, secret) = (patterns(), Secret::new(text()));
    SetWebhook { request: u128::MAX, key: key(), url: text(), patterns, secret, cursor: cursor() }
}

fn prepare() -> PrepareTxn {
    PrepareTxn { id: TxnId(u128::MAX), part: u8::MAX, key: key(), record: key(), txn: txn() }
}

/// One command of each kind, with long texts.
fn commands() -> Vec<Command> {
    let (session, request, hour) = (SESSION, u128::MAX, Millis(3_600_000));
    let (nonce, reason) = (Nonce(u64::MAX), EndReason::SessionExpired);
    let event = Event {
        revision: Revision(u64::MAX),
        at: WallMs(u64::MAX),
        key: key(),
        what: EventKind::Enrolled { session, holder: text(), value: text(), priority: i32::MIN },
    };
    let letter = DeadLetter {
        shard: ShardId(u32::MAX),
        revision: Revision(u64::MAX),
        event: Some(event),
        attempts: u32::MAX,
        error: text(),
        died: WallMs(u64::MAX),
    };
    let spec =
        InstanceSpec { address: text(), port: u16::MAX, tags: vec![text(); 9], weight: u16::MAX, metadata: metadata() };
    let register =
        Register { request, key: key(), instance: name(), session, private: true, spec, health: Health::Critical };
    let member = Member { key: key(), mode: Mode::Semaphore { permits: 10_000 } };
    vec![
        Command::SetRange { first: 0, last: u64::MAX, epoch: RangeEpoch(u64::MAX), incarnation: Incarnation(1) },
        Command::Tick,
        Command::OpenSession { session, holder: holder() },
        Command::CloseSession { session },
        Command::ExpireSessions { sessions: vec![session; 99], term: Term(u64::MAX) },
        Command::Checkpoint { sessions: vec![(session, Some(Millis(u64::MAX))); 99] },
        Command::Attach { session, shard: ShardId(u32::MAX) },
        Command::Detached { session, shard: ShardId(u32::MAX) },
        Command::AdmitSession { session, holder: holder() },
        Command::BeginAttach { session },
        Command::FinishAttach { session, nonce, holder: holder() },
        Command::AbortAttach { session, nonce },
        Command::DropSession { session, reason },
        Command::Acquire(Acquire {
            metadata: metadata(),
            value: Some(text()),
            ..Acquire::new(session, REQUEST, key())
        }),
        Command::Release { request: REQUEST, key: key(), lock_id: lock_id() },
        Command::ReleaseHeld { request: REQUEST, key: key(), lock_id: lock_id() },
        Command::Renew { request: REQUEST, key: key(), lock_id: lock_id(), lease: Some(hour) },
        Command::Break { key: key(), reason: text() },
        Command::Cancel { session, request: REQUEST, key: key() },
        Command::Retract { session, request: REQUEST, key: key() },
        Command::Configure(Configure {
            request,
            key: key(),
            change: Change::Put(Content { content_type: text(), value: Blob::new(text().as_bytes()) }),
            expected: Some(Version(u64::MAX)),
        }),
        Command::Proclaim { request: REQUEST, key: key(), lock_id: lock_id(), value: text() },
        Command::Register(register.clone()),
        Command::StoreInstance(register),
        Command::Deregister { request, key: key(), instance: name(), session: Some(session) },
        Command::ReportHealth { request, key: key(), instance: name(), session, health: Health::Critical },
        Command::SetWebhook(webhook()),
        Command::DropWebhook { request, key: key() },
        Command::Advance(Advance {
            key: key(),
            epoch: WebhookEpoch(u64::MAX),
            cursor: cursor(),
            dead: vec![letter; 9],
            settled: vec![(ShardId(u32::MAX), Revision(u64::MAX)); 99],
            delivered: u32::MAX,
            failed: u32::MAX,
            error: Some(text()),
        }),
        Command::SettleDead(SettleDead { request, key: key(), redeliver: true }),
        Command::BreakDeadlock(BreakDeadlock {
            key: key(),
            session,
            arrival: u64::MAX,
            cycle: DeadlockCycle {
                steps: vec![DeadlockStep { session, holder: text(), key: key() }; 9],
                length: u32::MAX,
            },
        }),
        Command::Reserve(Reserve {
            session,
            request: REQUEST,
            members: vec![member; 9],
            lease: Some(hour),
            wait: hour,
            priority: i32::MIN,
            lock_delay: hour,
            metadata: metadata(),
            hold: hour,
        }),
        Command::Claim { session, request: REQUEST, key: key() },
        Command::Withdraw { session, request: REQUEST, key: key() },
        Command::Convert(Convert {
            request: REQUEST,
            key: key(),
            lock_id: lock_id(),
            mode: Mode::Exclusive,
            wait: hour,
        }),
        Command::Transact(Transact { request, txn: txn() }),
        Command::BeginTxn(BeginTxn { request, others: vec![key(); 9], bytes: u32::MAX, prepare: prepare() }),
        Command::PrepareTxn(prepare()),
        Command::DecideTxn(DecideTxn {
            id: TxnId(u128::MAX),
            request,
            record: key(),
            begun: Stamp(1 << 42),
            commit: Some(Ran { success: true, versions: vec![Version(u64::MAX); 99] }),
        }),
        Command::CheckTxnStatus(CheckTxnStatus { id: TxnId(u128::MAX), record: key(), by: key() }),
        Command::FinishTxn(FinishTxn { id: TxnId(u128::MAX), key: key(), success: Some(true) }),
        Command::AckTxn(AckTxn { id: TxnId(u128::MAX), record: key(), by: key() }),
        Command::StageRecord(Box::new(StageRecord {
            known: Stamp(u64::MAX),
            begin: BeginTxn { request, others: vec![key(); 9], bytes: u32::MAX, prepare: prepare() },
            order: StepOrder { success: vec![u8::MAX; 99], failure: vec![u8::MAX; 9] },
        })),
        Command::StagePart(StagePart { known: Stamp(u64::MAX), prepare: prepare() }),
        Command::ApplyTxn(FinishTxn { id: TxnId(u128::MAX), key: key(), success: Some(true) }),
        Command::ProbeTxn { id: TxnId(u128::MAX), key: key() },
        Command::BreakGrant { key: key(), lock_id: lock_id(), reason: text() },
        Command::EndLockDelay { key: key(), reason: text() },
        Command::OpenOwnedSession { session, holder: holder(), owner: name() },
        Command::AdmitOwnedSession { session, holder: holder(), owner: name() },
        Command::SetOwnedWebhook { webhook: Box::new(webhook()), owner: name() },
        Command::NumberWaiter { session, key: key() },
        Command::ReplaceHolder {
            token: Token(u64::MAX),
            by: Acquire {
                metadata: metadata(),
                value: Some(text()),
                spaced: true,
                ..Acquire::new(session, REQUEST, key())
            },
        },
        Command::RecordKey { request, key: key() },
        Command::TrimHistory { keep: u64::MAX },
        Command::RaiseVersion { cluster_version: u16::MAX },
        Command::RaiseTokens { floor: Token(u64::MAX) },
        Command::AgreeOnTime { earliest: WallMs(u64::MAX), latest: WallMs(u64::MAX) },
        Command::AdmitAtHome { session, shard: ShardId(u32::MAX) },
        Command::StartRun(StartRun { key: key(), lock_id: lock_id(), at_least: hour }),
        Command::FinishRun(FinishRun { key: key(), lock_id: lock_id(), outcome: RunOutcome::Failed, detail: text() }),
        Command::MarkAbandoned { session },
        Command::ClaimJob(ClaimJob { key: key(), session, at_least: hour }),
        Command::GiveBackJob(GiveBackJob { key: key(), session, lock: JobLock::Held(Some(lock_id())), detail: text() }),
        Command::ConfirmRun { key: key(), lock_id: lock_id() },
        Command::RecordStart(StartRun { key: key(), lock_id: lock_id(), at_least: hour }),
        Command::RecordFinish(FinishRun { key: key(), lock_id: lock_id(), outcome: RunOutcome::Lost, detail: text() }),
    ]
}

/// One query of each kind, with long texts.
fn queries() -> Vec<Query> {
    let (session, limit, after) = (SESSION, u32::MAX, || Some(text()));
    vec![
        Query::Object { key: key() },
        Query::Waiter { key: key(), request: REQUEST },
        Query::List {
            kind: Kind::Lock,
            prefix: text(),
            held: Some(true),
            session: Some(session),
            after: after(),
            limit,
        },
        Query::Session { session },
        Query::Sessions { after: Some(session), limit },
        Query::Fence { checks: vec![(key(), Token(limits::TOKEN_END)); 9] },
        Query::Config { key: key(), version: Some(Version(u64::MAX)) },
        Query::Versions { key: key() },
        Query::Configs { prefix: text(), after: after(), limit },
        Query::Events { after: Revision(u64::MAX), patterns: patterns(), limit },
        Query::Values { prefix: text(), after: after(), limit, bytes: limit, detail: ScanDetail::Values },
        Query::Changes { after: Revision(u64::MAX), patterns: patterns(), limit, awaited: vec![TxnMark(u64::MAX); 99] },
        Query::Evaluate {
            txn: Txn { success: vec![Step { key: key(), act: Act::Get }; 9], ..Txn::default() },
            first: key(),
            bytes: limit,
        },
        Query::Service { key: key(), healthy: true, tag: after(), after: after(), limit },
        Query::Instance { key: key(), instance: name() },
        Query::Services { prefix: text(), after: after(), limit },
        Query::Sample { key: key(), count: limit, seed: u64::MAX },
        Query::Webhook { key: key() },
        Query::Webhooks { after: after(), limit },
        Query::DeadLetters { key: key() },
        Query::Waits { after: Some(key()) },
        Query::LockWaits { after: Some(key()) },
        Query::Tree { key: key() },
        Query::TxnEnded { key: key(), id: TxnId(u128::MAX) },
        Query::History { key: key(), limit },
        Query::UnfilteredJobs { prefix: text(), after: after(), limit },
        Query::JobsToSave { after: after() },
        Query::Jobs { prefix: text(), after: after(), limit, unhealthy_at: Some(WallMs(u64::MAX)) },
    ]
}

/// The number of variants of an enum: the first index that cannot be decoded.
fn variants<T: DeserializeOwned>() -> u8 {
    let unknown = |index: &u8| matches!(postcard::from_bytes::<T>(&[*index]), Err(postcard::Error::SerdeDeCustom));
    (0..).find(unknown).expect("an enum has an end")
}

/// A text that is not counted would let an entry grow beyond the size of a frame, and then no follower gets it.
fn check<T: Serialize + DeserializeOwned + std::fmt::Debug>(all: Vec<T>, size: impl Fn(&T) -> usize) {
    let mut kinds = BTreeSet::new();
    for one in &all {
        let encoded = postcard::to_allocvec(one).expect("plain data encodes");
        kinds.insert(encoded[0]);
        let (counted, encoded) = (size(one), encoded.len());
        let kind = format!("{one:.40?}");
        assert!(
            counted >= encoded,
            "{counted} bytes are counted and {encoded} written: {}",
            &kind[..kind.len().min(60)]
        );
    }
    assert_eq!(kinds.len(), usize::from(variants::<T>()), "each variant is here");
}

#[test]
fn every_text_of_a_command_is_counted() {
    check(commands(), Command::size);
}

#[test]
fn every_text_of_a_query_is_counted() {
    check(queries(), Query::size);
}
