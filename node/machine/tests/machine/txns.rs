//! The bounds of transactions, their conflicts, and damaged snapshots.

use wardlock_machine::*;
use wardlock_protocol::*;

use crate::damage::restore_damaged;

struct Shard {
    machine: Machine,
    now: u64,
}

impl Shard {
    fn new() -> Shard {
        let mut shard = Shard { machine: Machine::new(), now: 0 };
        let (epoch, incarnation) = (RangeEpoch(1), Incarnation(1));
        shard.one(Command::SetRange { first: 0, last: u64::MAX, epoch, incarnation });
        shard
    }

    fn one(&mut self, command: Command) -> Outcome {
        apply(&mut self.machine, self.now, command)
    }

    /// Attaches a session.
    fn session(&mut self) -> SessionId {
        let session = SessionId::new(Incarnation(1), 1);
        let holder = ClientInfo { client_id: "c".into(), ttl: Millis(10_000), metadata: Metadata::new() };
        self.one(Command::AdmitSession { session, holder });
        session
    }

    fn put(&mut self, name: &str, value: &[u8]) -> Outcome {
        let request = u128::from(self.machine.revision().0) + 1_000_000;
        let change = Change::Put(content(value));
        self.one(Command::Configure(Configure { request, key: path(name), change, expected: None }))
    }
}

fn apply(machine: &mut Machine, now: u64, command: Command) -> Outcome {
    let mut outcomes = Vec::new();
    let batch = Batch { at: Stamp(now), wall: WallMs(now), epoch: machine.epoch(), commands: vec![command] };
    machine.apply(Term(1), batch, &mut outcomes, &mut Effects::default());
    outcomes.remove(0)
}

fn path(name: &str) -> Key {
    Key::config(Name::new(name).unwrap())
}

fn content(value: &[u8]) -> Content {
    Content { content_type: "t/t".into(), value: Blob::new(value) }
}

fn step(name: &str, act: Act) -> Step {
    Step { key: path(name), act }
}

fn id(number: u64) -> TxnId {
    TxnId::new(WallMs(number), 0)
}

fn prepare(number: u64, success: Vec<Step>) -> Command {
    let txn = Txn { success, ..Txn::default() };
    Command::PrepareTxn(PrepareTxn { id: id(number), part: 0, key: path("here"), record: path("there"), txn })
}

fn finish(number: u64) -> Command {
    Command::FinishTxn(FinishTxn { id: id(number), key: path("here"), success: Some(true) })
}

#[test]
fn a_frozen_state_keeps_a_transaction_that_ends_later() {
    let mut shard = Shard::new();
    shard.one(prepare(1, vec![step("a", Act::Put(content(b"new")))]));
    let (before, frozen, mut bytes) = (shard.machine.snapshot(), shard.machine.freeze(), Vec::new());
    shard.one(finish(1));
    frozen.encode(&mut |piece: &[u8]| bytes.extend_from_slice(piece));
    assert_eq!(bytes, before);
    assert_eq!((Machine::restore(&bytes).unwrap().counts().prepared, shard.machine.counts().prepared), (1, 0));
}

#[test]
fn a_transaction_has_a_limit_of_steps_and_bytes() {
    let mut shard = Shard::new();
    let mut steps: Vec<Step> = (0..limits::TXN_STEPS).map(|n| step(&n.to_string(), Act::Get)).collect();
    let txn = |success: &[Step]| {
        Command::Transact(Transact { request: 1, txn: Txn { success: success.to_vec(), ..Txn::default() } })
    };
    assert!(matches!(shard.one(txn(&steps)), Outcome::Transacted { .. }));
    steps.push(step("more", Act::Get));
    assert!(!txn(&steps).is_within_bounds());
    assert_eq!(shard.one(txn(&steps)), Outcome::Limit(Limit::Field));
    let large = vec![7; limits::CONFIG_VALUE_BYTES];
    let four: Vec<Step> = (0..4).map(|n| step(&n.to_string(), Act::Put(content(&large)))).collect();
    assert_eq!(shard.one(txn(&four)), Outcome::Limit(Limit::Field), "four values and their names");
    assert_eq!(shard.one(txn(&[])), Outcome::Limit(Limit::Field), "nothing at all");
}

#[test]
fn values_read_fit_an_answer() {
    let mut shard = Shard::new();
    let large = vec![7; limits::CONFIG_VALUE_BYTES];
    (0..5).for_each(|n| drop(shard.put(&n.to_string(), &large)));
    let gets = |count: u32| (0..count).map(|n| step(&n.to_string(), Act::Get)).collect::<Vec<_>>();
    let txn = |success| Command::Transact(Transact { request: 1, txn: Txn { success, ..Txn::default() } });
    assert_eq!(shard.one(txn(gets(5))), Outcome::Limit(Limit::TxnBytes));
    assert_eq!(shard.one(prepare(1, gets(5))), Outcome::Limit(Limit::TxnBytes));
    let Outcome::Transacted { found: Some(found), .. } = shard.one(txn(gets(3))) else { panic!("it fits") };
    assert_eq!(found.iter().flatten().count(), 3);
}

#[test]
fn a_shard_has_a_limit_of_prepared_parts() {
    let mut shard = Shard::new();
    for number in 0..limits::TXN_PARTS as u64 {
        assert!(matches!(shard.one(prepare(number, vec![step("a", Act::Get)])), Outcome::Prepared(_)));
    }
    assert_eq!(shard.one(prepare(1 << 20, vec![step("a", Act::Get)])), Outcome::Limit(Limit::Txns));
    assert!(matches!(shard.one(prepare(7, vec![step("a", Act::Get)])), Outcome::Prepared(_)), "a repeat is none more");
    shard.one(finish(7));
    assert!(matches!(shard.one(prepare(1 << 20, vec![step("a", Act::Get)])), Outcome::Prepared(_)));
    assert_eq!(Machine::restore(&shard.machine.snapshot()).as_ref(), Ok(&shard.machine));
}

/// A snapshot must be valid however full the state is.
#[test]
fn a_record_and_its_first_part_fit_together() {
    let mut shard = Shard::new();
    let large = |number: u64, bytes: usize| {
        let put = step(&number.to_string(), Act::Put(content(&vec![1; bytes])));
        prepare(number, vec![put])
    };
    let mut number = 0;
    for bytes in [limits::CONFIG_VALUE_BYTES, 10_000, 1_000] {
        while let Outcome::Prepared(_) = shard.one(large(number, bytes)) {
            number += 1;
        }
    }
    // The free space is enough for the part or for the record.
    let txn = Txn { success: vec![step("p", Act::Put(content(&[1; 400])))], ..Txn::default() };
    let first = PrepareTxn { id: id(number), part: 0, key: path("here"), record: path("here"), txn };
    let begin = |first: &PrepareTxn, others: usize| {
        let others = (0..others).map(|n| path(&format!("other {n}"))).collect();
        Command::BeginTxn(BeginTxn { request: 1, prepare: first.clone(), others, bytes: 1_000 })
    };
    let mut others = 10;
    while shard.one(begin(&first, others)) == Outcome::Limit(Limit::Txns) && others > 0 {
        others -= 1;
    }
    assert!(others < 10, "it was never full");
    assert_eq!(Machine::restore(&shard.machine.snapshot()).as_ref(), Ok(&shard.machine));
}

/// A retry of a committed transaction gets its outcome even while others use the same paths.
#[test]
fn a_stored_answer_needs_no_lock() {
    let mut shard = Shard::new();
    let ask = |request: u128| {
        let txn = Txn { success: vec![step("p", Act::Put(content(b"v")))], ..Txn::default() };
        Command::Transact(Transact { request, txn })
    };
    assert!(matches!(shard.one(ask(1)), Outcome::Transacted { found: Some(_), .. }));
    assert!(matches!(shard.one(prepare(7, vec![step("p", Act::Delete)])), Outcome::Prepared(_)));
    assert_eq!(shard.one(ask(2)), Outcome::Locked(id(7)));
    assert!(matches!(shard.one(ask(1)), Outcome::Transacted { found: None, .. }), "the stored answer");
    shard.now = limits::KEY_LIFE.0 + 1;
    assert_eq!(shard.one(ask(1)), Outcome::Locked(id(7)), "an expired answer makes it a new request");
}

/// Each part is promised the next version of the paths that it writes.
#[test]
fn parts_of_a_transaction_write_different_paths() {
    let mut shard = Shard::new();
    shard.put("p", b"old");
    let part = |part: u8, success: Vec<Step>, failure: Vec<Step>| {
        let txn = Txn { success, failure, ..Txn::default() };
        Command::PrepareTxn(PrepareTxn { id: id(1), part, key: path("here"), record: path("there"), txn })
    };
    let (put, delete) = (|| vec![step("p", Act::Put(content(b"new")))], || vec![step("p", Act::Delete)]);
    assert!(matches!(shard.one(part(0, put(), vec![])), Outcome::Prepared(_)));
    for second in [part(1, put(), vec![]), part(1, delete(), vec![])] {
        assert_eq!(shard.one(second), Outcome::Limit(Limit::Field));
    }
    assert!(
        matches!(shard.one(part(1, vec![step("p", Act::Get)], delete())), Outcome::Prepared(_)),
        "one of them runs"
    );
    assert_eq!(Machine::restore(&shard.machine.snapshot()).as_ref(), Ok(&shard.machine));
    assert_eq!(shard.one(finish(1)), Outcome::Done);
    assert_eq!(shard.machine.snapshot(), Machine::restore(&shard.machine.snapshot()).unwrap().snapshot());
}

/// A prepared transaction can always be committed, however full the shard has become since.
#[test]
fn a_prepared_part_has_reserved_room() {
    let mut shard = Shard::new();
    let large = vec![1; limits::CONFIG_VALUE_BYTES];
    let fits = limits::CONFIG_BYTES / (limits::CONFIG_VALUE_BYTES + limits::CONFIG_ENTRY_BYTES);
    for n in 0..fits - 1 {
        shard.put(&format!("p{n:02}"), &large);
    }
    assert!(matches!(shard.one(prepare(1, vec![step("a", Act::Put(content(&large)))])), Outcome::Prepared(_)));
    assert_eq!(shard.put("more", &large), Outcome::Limit(Limit::ConfigBytes));
    assert_eq!(shard.one(prepare(2, vec![step("b", Act::Put(content(&large)))])), Outcome::Limit(Limit::ConfigBytes));
    assert_eq!(Machine::restore(&shard.machine.snapshot()).as_ref(), Ok(&shard.machine));
    assert_eq!(shard.one(finish(1)), Outcome::Done);
    assert_eq!(shard.machine.counts().configs, fits as u64);
}

/// The promised version is the one that is written, whatever is forgotten meanwhile.
#[test]
fn a_reserved_version_survives_the_history_limit() {
    let mut shard = Shard::new();
    (0..9).for_each(|_| drop(shard.put("first", b"v")));
    let key = path("first");
    shard.one(Command::Configure(Configure { request: 1, key: key.clone(), change: Change::Delete, expected: None }));
    let asked = vec![step("new", Act::Put(content(b"x"))), step("first", Act::Put(content(b"y")))];
    let Outcome::Prepared(prepared) = shard.one(prepare(1, asked)) else { panic!("it is prepared") };
    assert_eq!(prepared.success.versions, [Version(1), Version(11)]);
    let large = vec![1; limits::CONFIG_VALUE_BYTES];
    for _ in 0..limits::CONFIG_OLD_BYTES / limits::CONFIG_VALUE_BYTES + 2 {
        shard.put("a", &large);
    }
    assert_eq!(shard.machine.query(&Query::Versions { key: key.clone() }), Answer::Versions(Vec::new()));
    assert_eq!(Machine::restore(&shard.machine.snapshot()).as_ref(), Ok(&shard.machine));
    shard.one(finish(1));
    for (name, version) in [("new", 1), ("first", 11)] {
        let Answer::Config(Some(found)) = shard.machine.query(&Query::Config { key: path(name), version: None }) else {
            panic!("{name} has a value")
        };
        assert_eq!(found.version, Version(version), "{name}");
    }
}

/// A comparison with a future token fails. It stays so for its transaction when the token is granted, also on a
/// restored replica.
#[test]
fn a_future_token_never_becomes_valid() {
    let mut shard = Shard::new();
    let session = shard.session();
    let lock = Key::lock(Name::new("l").unwrap());
    let guess = Compare { key: lock.clone(), test: Test::Token(Token(1)) };
    let txn = Txn { compare: vec![guess], failure: vec![step("a", Act::Get)], ..Txn::default() };
    let prepare = Command::PrepareTxn(PrepareTxn { id: id(1), part: 0, key: path("r"), record: path("r"), txn });
    let holds = |outcome| if let Outcome::Prepared(Prepared { holds, .. }) = outcome { Some(holds) } else { None };
    assert_eq!(holds(shard.one(prepare.clone())), Some(false));
    let acquire = Acquire::new(session, RequestId::Keyed { key: 1 }, lock.clone());
    let Outcome::Granted(grant) = shard.one(Command::Acquire(acquire)) else { panic!("it was free") };
    assert_eq!(grant.lock_id.token, Token(1), "the guessed token exists now");
    assert_eq!(holds(shard.one(prepare)), Some(false), "a repeat gets the same answer");
    let mut restored = Machine::restore(&shard.machine.snapshot()).expect("its own snapshot");
    assert_eq!(restored, shard.machine);
    let request = RequestId::Keyed { key: 2 };
    let release = Command::Release { request, key: lock, lock_id: grant.lock_id };
    assert_eq!(apply(&mut restored, 1, release.clone()), Outcome::Released);
    assert_eq!(apply(&mut shard.machine, 1, release), Outcome::Released);
    assert_eq!(restored, shard.machine);
}

/// Overlapping transactions do not keep a lock beyond its lease: the second one waits for the first, and then the lock
/// is free.
#[test]
fn repeated_transactions_do_not_pin_a_lock_forever() {
    let mut shard = Shard::new();
    let session = shard.session();
    let lock = Key::lock(Name::new("l").unwrap());
    let acquire = Acquire::new(session, RequestId::Keyed { key: 1 }, lock.clone());
    shard.one(Command::Acquire(Acquire { lease: Some(Millis(1_000)), ..acquire }));
    let relies = |number: u64| {
        let compare = vec![Compare { key: lock.clone(), test: Test::Token(Token(1)) }];
        let txn = Txn { compare, success: vec![step(&number.to_string(), Act::Get)], ..Txn::default() };
        Command::PrepareTxn(PrepareTxn { id: id(number), part: 0, key: path("here"), record: path("there"), txn })
    };
    shard.now = 900;
    assert!(matches!(shard.one(relies(5)), Outcome::Prepared(Prepared { holds: true, .. })));
    assert!(
        matches!(shard.one(relies(6)), Outcome::Prepared(Prepared { holds: true, .. })),
        "while it lives they share it"
    );
    shard.now = 1_100;
    shard.one(Command::Tick);
    assert_eq!(shard.one(relies(7)), Outcome::Conflict(id(5)), "the younger gives way");
    assert_eq!(shard.one(relies(4)), Outcome::Locked(id(5)), "the older waits");
    assert_eq!((shard.one(finish(5)), shard.one(finish(6))), (Outcome::Done, Outcome::Done));
    assert!(matches!(shard.one(relies(4)), Outcome::Prepared(Prepared { holds: false, .. })), "it ended with them");
}

/// Every transaction in a restored machine ends.
#[test]
fn a_damaged_transaction_is_refused_or_ends() {
    let mut shard = Shard::new();
    let session = shard.session();
    let lock = Key::lock(Name::new("l").unwrap());
    let acquire = Acquire::new(session, RequestId::Keyed { key: 1 }, lock.clone());
    shard.one(Command::Acquire(Acquire { lease: Some(Millis(1_000)), ..acquire }));
    shard.put("a", b"v");
    shard.now = 5;
    let txn = Txn {
        compare: vec![Compare { key: lock, test: Test::Token(Token(1)) }],
        success: vec![step("a", Act::Put(content(b"w"))), step("b", Act::Delete)],
        failure: vec![step("a", Act::Delete)],
    };
    let prepare = PrepareTxn { id: id(1), part: 0, key: path("r"), record: path("r"), txn };
    shard.one(Command::BeginTxn(BeginTxn { request: 7, others: vec![path("o")], bytes: 0, prepare }));
    restore_damaged(&shard.machine.snapshot(), |machine| {
        for success in [None, Some(true), Some(false)] {
            let mut machine = machine.clone();
            let now = machine.now().0;
            let ids: Vec<TxnId> = machine.in_doubt_parts(Stamp(u64::MAX)).map(|ask| ask.id).chain([id(1)]).collect();
            for id in ids {
                apply(&mut machine, now, Command::FinishTxn(FinishTxn { id, key: path("r"), success }));
            }
            apply(&mut machine, now + 10_000, Command::Tick);
            assert_eq!(Machine::restore(&machine.snapshot()).as_ref(), Ok(&machine));
        }
    });
}

#[test]
fn a_staged_part_is_refused_if_the_shard_may_have_forgotten_its_end() {
    let stage = |shard: &mut Shard, number, known| {
        let txn = Txn { success: vec![step(&format!("p{number}"), Act::Delete)], ..Txn::default() };
        let prepare = PrepareTxn { id: id(number), part: 1, key: path("k"), record: path("r"), txn };
        matches!(shard.one(Command::StagePart(StagePart { known: Stamp(known), prepare })), Outcome::Prepared(_))
    };
    let probe = |shard: &mut Shard, number| shard.one(Command::ProbeTxn { id: id(number), key: path("k") });
    for is_evicted in [false, true] {
        let mut shard = Shard::new();
        shard.one(Command::RaiseVersion { cluster_version: 8 });
        shard.now = 10;
        assert_eq!(probe(&mut shard, 1), Outcome::TxnOver);
        assert!(!stage(&mut shard, 1, 5), "a probe has missed it");
        assert!(stage(&mut shard, 2, 5));

        shard.now = if is_evicted { 20 } else { 10 + limits::KEY_LIFE.0 };
        if is_evicted {
            (0..limits::KEYS_PER_SHARD as u64).for_each(|number| drop(probe(&mut shard, 100 + number)));
        }
        assert!(!stage(&mut shard, 1, 5), "its end is forgotten");
        assert!(stage(&mut shard, 2, 5), "a retry finds its part");
        shard.now += 1;
        let now = shard.now;
        assert!(stage(&mut shard, 3, now));
        assert!(!stage(&mut shard, 4, now + 1), "that time is of another shard");
    }
}
