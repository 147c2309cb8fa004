//! A command and a query of each kind.

use wardlock_protocol::*;

use crate::machine;

/// One command of each kind.
pub(super) fn all_commands() -> Vec<Command> {
    let (session, key) = (machine::session(1), machine::key(0));
    let lock_id = LockId::new(session, Token(1), &key);
    let holder = ClientInfo {
        client_id: "w".into(),
        ttl: Millis(5_000),
        metadata: Metadata::from([("host".to_owned(), "h".to_owned())]),
    };
    let election = machine::key(5);
    let job = job_key(&key.name).expect("the name is short");
    let leads = LockId::new(session, Token(1), &election);
    let request = RequestId::Native { seq: 3, low: 2 };
    let acquire = |n: u8| Acquire {
        mode: [Mode::Exclusive, Mode::Shared, Mode::Semaphore { permits: 2 }][usize::from(n % 3)],
        lease: Some(Millis(10_000)),
        wait: Millis(u64::from(n) * 1_000),
        priority: 1 - i32::from(n),
        lock_delay: Millis(500),
        metadata: Metadata::from([("a".to_owned(), "b".to_owned())]),
        value: Some("v".into()),
        ..Acquire::new(machine::session(n), RequestId::Keyed { key: n.into() }, machine::key(n))
    };
    let mut all = vec![
        Command::SetRange { first: 0, last: u64::MAX, epoch: RangeEpoch(2), incarnation: Incarnation(2) },
        Command::Tick,
        Command::OpenSession { session, holder: holder.clone() },
        Command::CloseSession { session },
        Command::ExpireSessions { sessions: vec![session, machine::session(2)], term: Term(1) },
        Command::Checkpoint { sessions: vec![(session, Some(Millis(1_000))), (machine::session(2), None)] },
        Command::Attach { session, shard: ShardId(3) },
        Command::AdmitAtHome { session, shard: ShardId(3) },
        Command::Detached { session, shard: ShardId(3) },
        Command::ClaimJob(ClaimJob { key: job.clone(), session, at_least: Millis(1_000) }),
        Command::RecordStart(StartRun { key: job.clone(), lock_id, at_least: Millis(1_000) }),
        Command::GiveBackJob(GiveBackJob {
            key: job.clone(),
            session,
            lock: JobLock::Granted(lock_id),
            detail: "stop".into(),
        }),
        Command::ConfirmRun { key: job.clone(), lock_id },
        Command::RecordFinish(FinishRun {
            key: job.clone(),
            lock_id,
            outcome: RunOutcome::Lost,
            detail: String::new(),
        }),
        Command::StartRun(StartRun { key: job.clone(), lock_id, at_least: Millis(1_000) }),
        Command::FinishRun(FinishRun {
            key: job,
            lock_id,
            outcome: RunOutcome::Failed,
            detail: "exit status 3".into(),
        }),
        Command::MarkAbandoned { session },
        Command::AdmitSession { session: machine::session(8), holder: holder.clone() },
        Command::OpenOwnedSession { session: machine::session(7), holder: holder.clone(), owner: key.name.clone() },
        Command::AdmitOwnedSession { session: machine::session(7), holder: holder.clone(), owner: key.name.clone() },
        Command::BeginAttach { session: machine::session(9) },
        Command::FinishAttach { session: machine::session(9), nonce: Nonce(5), holder },
        Command::AbortAttach { session: machine::session(9), nonce: Nonce(5) },
        Command::DropSession { session, reason: EndReason::SessionClosed },
        Command::Release { request, key: key.clone(), lock_id },
        Command::ReleaseHeld { request, key: key.clone(), lock_id },
        Command::Renew { request, key: key.clone(), lock_id, lease: Some(Millis(3_000)) },
        Command::Break { key: key.clone(), reason: "stuck".into() },
        Command::BreakGrant { key: key.clone(), lock_id, reason: "stuck".into() },
        Command::EndLockDelay { key: key.clone(), reason: "stuck".into() },
        Command::Cancel { session, request, key: key.clone() },
        Command::Retract { session, request, key: key.clone() },
        Command::Acquire(Acquire { spaced: true, ..Acquire::new(session, request, key.clone()) }),
        Command::ReplaceHolder { token: lock_id.token, by: Acquire::new(session, request, key.clone()) },
        Command::NumberWaiter { session, key: election.clone() },
        Command::RecordKey { request: 7, key: Key::hook(Name::new(KEY_RECORD).expect("a name")) },
        Command::TrimHistory { keep: 100 },
        Command::RaiseVersion { cluster_version: 8 },
        Command::RaiseTokens { floor: Token(1_000) },
        Command::AgreeOnTime { earliest: WallMs(1), latest: WallMs(2) },
        Command::BreakDeadlock(BreakDeadlock {
            session,
            arrival: 1,
            cycle: DeadlockCycle {
                steps: vec![DeadlockStep { session, holder: "client-1".into(), key: key.clone() }],
                length: 2,
            },
            key: key.clone(),
        }),
        Command::Proclaim { request, key: election, lock_id: leads, value: "stage 2".into() },
        Command::Acquire(Acquire {
            mode: Mode::Tree(HierarchyMode::SharedIntentExclusive),
            ..Acquire::new(session, RequestId::Keyed { key: 79 }, machine::key(machine::TREE))
        }),
        Command::Convert(Convert { request, key: machine::key(0), lock_id, mode: Mode::Shared, wait: Millis(1_000) }),
    ];
    all.extend(transactions(&key, lock_id));
    all.extend((0..4).map(|n| Command::Acquire(acquire(n))));
    let together = Reserve {
        session,
        request: RequestId::Native { seq: 90, low: 0 },
        members: ["set/a", "set/b"]
            .map(|name| Member { key: Key::lock(Name::new(name).expect("a short name")), mode: Mode::Exclusive })
            .to_vec(),
        lease: Some(Millis(3_000)),
        wait: Millis(1_000),
        priority: 1,
        lock_delay: Millis(0),
        metadata: Metadata::new(),
        hold: Millis(10_000),
    };
    let (request, key) = (together.request, together.members[0].key.clone());
    all.push(Command::Reserve(together.clone()));
    all.push(Command::Claim { session, request, key: key.clone() });
    all.push(Command::Withdraw { session, request, key });
    // One set stays reserved.
    all.push(Command::Reserve(Reserve {
        request: RequestId::Native { seq: 91, low: 0 },
        members: vec![Member { key: Key::lock(Name::new("set/c").expect("a short name")), mode: Mode::Shared }],
        ..together
    }));
    all.extend((0..5).map(|n| machine::register(n, machine::session(n), n / 2, n, 3 * n)));
    let (service, instance) = (Key::service(machine::key(0).name), Name::new("i").expect("a short name"));
    all.push(Command::ReportHealth {
        request: 77,
        key: service.clone(),
        instance: instance.clone(),
        session: machine::session(0),
        health: Health::Critical,
    });
    all.push(Command::Deregister { request: 78, key: service, instance, session: Some(machine::session(0)) });
    all.extend((0..6).map(|n| machine::webhook(n, n % 2, [0, 12, 2, 0, 20, 3][usize::from(n)], 40 + n)));
    all.extend((0..5).map(|n| machine::configure(n, n, n, Some(n).filter(|n| n % 2 == 0))));
    all
}

/// One query of each kind.
pub(super) fn all_queries() -> Vec<Query> {
    let list = |kind, prefix: &str, held, session, after: Option<&str>| Query::List {
        kind,
        prefix: prefix.into(),
        held,
        session,
        after: after.map(Into::into),
        limit: 10,
    };
    vec![
        Query::Object { key: machine::key(0) },
        Query::Waiter { key: machine::key(0), request: RequestId::Keyed { key: 1 } },
        list(Kind::Lock, "", None, None, None),
        list(Kind::Lock, "a", Some(true), None, Some("a")),
        list(Kind::Election, "", Some(false), Some(machine::session(1)), None),
        Query::Session { session: machine::session(1) },
        Query::Sessions { after: Some(machine::session(0)), limit: 2 },
        Query::Config { key: Key::config(machine::key(0).name), version: None },
        Query::Config { key: Key::config(machine::key(0).name), version: Some(Version(1)) },
        Query::Versions { key: Key::config(machine::key(0).name) },
        Query::Configs { prefix: "a".into(), after: Some("a".into()), limit: 2 },
        Query::Values { prefix: "a".into(), after: None, limit: 2, bytes: 500, detail: ScanDetail::Values },
        Query::Changes {
            after: Revision(0),
            patterns: vec![Pattern { kind: Kind::Config, name: String::new(), prefix: true }],
            limit: 10,
            awaited: vec![TxnMark(1)],
        },
        Query::Service {
            key: Key::service(machine::key(0).name),
            healthy: true,
            tag: Some("t0".into()),
            after: Some("a".into()),
            limit: 2,
        },
        Query::Service { key: Key::service(machine::key(0).name), healthy: false, tag: None, after: None, limit: 9 },
        Query::Instance { key: Key::service(machine::key(0).name), instance: Name::new("i").expect("a short name") },
        Query::Services { prefix: "a".into(), after: Some("a".into()), limit: 2 },
        Query::Sample { key: Key::service(machine::key(0).name), count: 2, seed: 9 },
        events(0, [Kind::Lock, Kind::Election, Kind::Config, Kind::Service].map(|kind| ("", kind, true)).to_vec()),
        events(5, vec![("a", Kind::Lock, false), ("a/", Kind::Config, true)]),
        events(u64::MAX, vec![]),
        Query::Webhook { key: Key::hook(machine::key(0).name) },
        Query::Webhooks { after: Some("a".into()), limit: 2 },
        Query::DeadLetters { key: Key::hook(machine::key(0).name) },
        Query::Waits { after: None },
        Query::LockWaits { after: None },
        Query::Tree { key: machine::key(machine::TREE) },
        Query::Waits { after: Some(machine::key(0)) },
        Query::History { key: machine::key(0), limit: 9 },
        Query::UnfilteredJobs { prefix: "k".into(), after: Some("k0".into()), limit: 9 },
        Query::JobsToSave { after: None },
        Query::Evaluate {
            txn: Txn {
                success: vec![Step { key: Key::config(machine::key(0).name), act: Act::Get }],
                ..Txn::default()
            },
            first: machine::key(0),
            bytes: 500,
        },
        Query::Jobs { prefix: "k".into(), after: None, limit: 9, unhealthy_at: Some(WallMs(9_000)) },
        Query::Fence { checks: vec![(machine::key(0), Token(1)), (machine::key(1), Token(9))] },
    ]
}

/// A transaction in one shard, and all messages of one over several shards.
fn transactions(key: &Key, lock_id: LockId) -> Vec<Command> {
    let path = |name: &str| Key::config(Name::new(name).expect("a name"));
    let content = Content { content_type: "t".into(), value: Blob::new(b"x") };
    let txn = Txn {
        compare: vec![
            Compare { key: key.clone(), test: Test::Grant(lock_id) },
            Compare { key: path("a"), test: Test::Version(Version(0)) },
        ],
        success: vec![
            Step { key: path("a"), act: Act::PutKeepingType(content) },
            Step { key: path("b"), act: Act::Get },
        ],
        failure: vec![Step { key: path("a"), act: Act::Delete }],
    };
    let (id, request, record, by) = (TxnId::new(WallMs(1), 1), 7, path("a"), path("b"));
    let prepare = |part, key: &Key| PrepareTxn { id, part, key: key.clone(), record: record.clone(), txn: txn.clone() };
    let commit = Some(Ran { success: true, versions: vec![Version(1), Version(0)] });
    let staged = |part, key: &Key| PrepareTxn { id: id.again(), ..prepare(part, key) };
    let begin = BeginTxn { request: 9, others: vec![by.clone()], bytes: 0, prepare: staged(0, &record) };
    let order = StepOrder { success: vec![0, 1], failure: vec![0] };
    vec![
        Command::Transact(Transact { request: 8, txn: txn.clone() }),
        Command::BeginTxn(BeginTxn { request, others: vec![by.clone()], bytes: 0, prepare: prepare(0, &record) }),
        Command::PrepareTxn(prepare(1, &by)),
        Command::DecideTxn(DecideTxn { id, request, record: record.clone(), begun: Stamp(0), commit }),
        Command::CheckTxnStatus(CheckTxnStatus { id, record: record.clone(), by: by.clone() }),
        Command::FinishTxn(FinishTxn { id, key: by.clone(), success: Some(true) }),
        Command::AckTxn(AckTxn { id, record: record.clone(), by: by.clone() }),
        Command::StagePart(StagePart { known: Stamp(0), prepare: staged(1, &by) }),
        Command::ApplyTxn(FinishTxn { id: id.again(), key: by.clone(), success: Some(false) }),
        Command::ProbeTxn { id: id.again(), key: by.clone() },
        Command::StageRecord(Box::new(StageRecord { known: Stamp(0), begin, order })),
    ]
}

/// A query for events, with names or their beginnings.
pub(super) fn events(after: u64, patterns: Vec<(&str, Kind, bool)>) -> Query {
    let pattern = |(name, kind, prefix): (&str, Kind, bool)| Pattern { kind, name: name.into(), prefix };
    Query::Events { after: Revision(after), patterns: patterns.into_iter().map(pattern).collect(), limit: 10 }
}
