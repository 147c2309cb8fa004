//! The machine of a shard: its log entries and its queries.

mod history;
mod query;

use std::collections::BTreeSet;

use bytes::BytesMut;
use wardlock_machine::*;
use wardlock_protocol::*;
use wardlock_wire::{Lane, Message, Response, frame::write};

pub(crate) use self::history::held;
pub use self::{history::commands, query::queries};
use crate::within;

/// The number of sessions that are attached at the start.
const SESSIONS: u8 = 4;
const EPOCH: RangeEpoch = RangeEpoch(1);

/// A session, which may be attached at the start.
pub fn session(number: u8) -> SessionId {
    SessionId::new(Incarnation(1), u128::from(number))
}

fn holder(number: u8) -> ClientInfo {
    let mut metadata = Metadata::from([("host".to_owned(), "h".to_owned())]);
    if number.is_multiple_of(2) {
        metadata.insert(SERIAL.to_owned(), "true".to_owned());
    }
    ClientInfo { client_id: format!("client-{number}"), ttl: Millis(10_000), metadata }
}

/// Keys from this number on are nodes of a hierarchy.
pub const TREE: u8 = 192;

/// One of a few keys.
pub fn key(number: u8) -> Key {
    if number >= TREE {
        let name = ["{a}", "{a}/b", "{a}/b/c", "{a}/d"][usize::from(number % 4)];
        return Key::lock(Name::new(name).expect("a short name"));
    }
    let name = Name::new(["a", "b", "a/b", "{a}"][usize::from(number % 4)]).expect("a short name");
    if number % 8 < 5 { Key::lock(name) } else { Key::election(name) }
}

/// A change of one of a few paths. One in eight is out of bounds.
pub fn configure(request: u8, on: u8, change: u8, expected: Option<u8>) -> Command {
    let value = vec![change; 3 * usize::from(change)];
    let long = if change % 8 == 7 { limits::LABEL_BYTES } else { 0 };
    let content = Content { content_type: format!("t/{}", "y".repeat(long)), value: Blob::new(&value) };
    Command::Configure(Configure {
        request: request.into(),
        key: Key::config(key(on).name),
        change: match change % 5 {
            0 | 1 => Change::Put(content),
            2 => Change::Store { content, keeps_type: change.is_multiple_of(2) },
            3 => Change::Delete,
            _ => Change::Rollback { to: Version(u64::from(change / 5)) },
        },
        expected: expected.map(|version| Version(version.into())),
    })
}

/// A registration in one of a few services. One in sixteen is out of bounds.
pub fn register(request: u8, session: SessionId, on: u8, id: u8, how: u8) -> Command {
    let tags = (0..how % 4).map(|n| format!("t{n}")).collect();
    let metadata = how.is_multiple_of(3).then(|| ("zone".to_owned(), "z".repeat(usize::from(how))));
    Command::Register(Register {
        request: request.into(),
        key: Key::service(key(on).name),
        instance: instance(id),
        session,
        private: how.is_multiple_of(5),
        spec: InstanceSpec {
            address: if how % 16 == 15 { "no address".to_owned() } else { format!("10.0.0.{how}") },
            port: u16::from(how).max(1),
            tags,
            weight: (how % 7).into(),
            metadata: metadata.into_iter().collect(),
        },
        health: health(how),
    })
}

fn instance(id: u8) -> Name {
    Name::new(["i", "j", "i/j", "k"][usize::from(id % 4)]).expect("a short name")
}

fn health(number: u8) -> Health {
    Health::ALL[usize::from(number % 3)]
}

/// A command about one of a few webhooks. Some are out of bounds, or do not know its last change.
pub fn webhook(request: u8, on: u8, act: u8, by: u8) -> Command {
    let (key, request) = (Key::hook(key(on).name), u128::from(request));
    let cursor = Cursor {
        incarnation: Incarnation(1),
        positions: [(ShardId(u32::from(by % 4)), Revision(u64::from(by)))].into(),
    };
    let dead = |n: u8| DeadLetter {
        shard: ShardId(1),
        revision: Revision(u64::from(n)),
        event: None,
        attempts: 8,
        error: "e".repeat(usize::from(n) * 2),
        died: WallMs(0),
    };
    match act % 8 {
        0 | 1 => Command::SetWebhook(SetWebhook {
            request,
            key,
            url: format!("http://h/{by}"),
            patterns: vec![Pattern { kind: Kind::Lock, name: String::new(), prefix: by < 240 }],
            secret: Secret::new("s".repeat(usize::from(by))),
            cursor,
        }),
        2 => Command::DropWebhook { request, key },
        3 => Command::SettleDead(SettleDead { request, key, redeliver: by.is_multiple_of(2) }),
        _ => Command::Advance(Advance {
            key,
            epoch: WebhookEpoch(u64::from(act / 8)),
            cursor,
            dead: (0..by % 3).map(|n| dead(n.wrapping_mul(by))).collect(),
            settled: vec![(ShardId(1), Revision(u64::from(by)))],
            delivered: u32::from(by),
            failed: 1,
            error: None,
        }),
    }
}

fn batch(at: u64, commands: Vec<Command>) -> Batch {
    Batch { at: Stamp(at), wall: WallMs(at), epoch: EPOCH, commands }
}

/// A shard with a range and a few attached sessions.
pub fn shard() -> Machine {
    thread_local!(static MADE: Machine = new_shard());
    MADE.with(Machine::clone)
}

fn new_shard() -> Machine {
    let mut machine = Machine::new();
    let range = Command::SetRange { first: 0, last: u64::MAX, epoch: EPOCH, incarnation: Incarnation(1) };
    machine.follow(Term(1), batch(0, vec![range]));
    for number in 0..SESSIONS {
        let session = session(number);
        machine.follow(Term(1), batch(0, vec![Command::AdmitSession { session, holder: holder(number) }]));
        let open = Command::OpenSession { session, holder: holder(number) };
        machine.follow(Term(1), batch(0, vec![open]));
    }
    machine.follow(Term(1), batch(0, (0..4).map(|n| configure(n, n, n, None)).collect()));
    machine.follow(Term(1), batch(0, (0..4).map(|n| register(n, session(n), n / 2, n, n)).collect()));
    machine
}

/// A leader's and a follower's replica of one shard.
pub(crate) struct Pair {
    pub(crate) asked: Machine,
    follows: Machine,
}

impl Pair {
    pub(crate) fn new(machine: Machine) -> Pair {
        Pair { follows: machine.clone(), asked: machine }
    }

    pub(crate) fn apply(&mut self, term: Term, batch: Batch) -> Vec<Outcome> {
        let (mut outcomes, mut effects) = (Vec::new(), Effects::default());
        let (count, before) = (batch.commands.len(), self.asked.now());
        self.follows.follow(term, batch.clone());
        self.asked.apply(term, batch, &mut outcomes, &mut effects);
        assert_eq!(outcomes.len(), count, "a command has no outcome of its own");
        assert!(self.asked.now() >= before, "invariant 3: the clock went back");
        outcomes.iter().for_each(|outcome| fits(Response::Outcome(outcome.clone())));
        outcomes
    }

    /// Checks the promises that hold after any history.
    pub(crate) fn check(&self) {
        objects(&self.asked).iter().for_each(check_object);
        check_services(&self.asked);
        assert!(self.asked == self.follows, "a replica without queries has another state");
        let bytes = self.asked.snapshot();
        let restored = Machine::restore(&bytes).expect("a state that came about can be restored");
        assert!(restored == self.asked, "a restored machine differs");
        assert_eq!(restored.hash(), self.asked.hash());
    }
}

/// All objects of a shard, read in pages.
pub(crate) fn objects(machine: &Machine) -> Vec<Object> {
    let mut all = Vec::new();
    for kind in [Kind::Lock, Kind::Election] {
        let mut after = None;
        for _ in 0..64 {
            let query = Query::List { kind, prefix: String::new(), held: None, session: None, after, limit: 100 };
            let Answer::List(page) = machine.query(&query) else { panic!("the query is for a list") };
            after = page.last().map(|object| object.key.name.as_str().to_owned());
            all.extend(page);
            if after.is_none() {
                break;
            }
        }
    }
    all
}

/// Every instance has an attached session, and the counts match the lists.
fn check_services(machine: &Machine) {
    let Answer::Services(services) = machine.query(&Query::Services { prefix: String::new(), after: None, limit: 100 })
    else {
        panic!("the query is for services")
    };
    let attached: BTreeSet<SessionId> = machine.attached().collect();
    let mut total = 0;
    for service in services {
        let key = Key::service(service.service.clone());
        let query = Query::Service { key: key.clone(), healthy: false, tag: None, after: None, limit: 1_000 };
        let Answer::Service(page) = machine.query(&query) else { panic!("the query is for a service") };
        assert!(service.total > 0 && service.total == page.total, "invariant 8: {service:?}");
        let healthy = page.instances.iter().filter(|view| view.health.is_healthy()).count();
        assert!(page.more || healthy == page.healthy as usize, "invariant 6: {page:?}");
        assert!(page.instances.iter().all(|view| attached.contains(&view.session)), "invariant 12: {page:?}");
        let Answer::Sample(drawn) = machine.query(&Query::Sample { key, count: 3, seed: 7 }) else {
            panic!("the query is for a sample")
        };
        assert!(drawn.iter().all(|view| view.health.is_healthy()), "invariant 13: {drawn:?}");
        assert_eq!(drawn.len(), 3.min(page.healthy as usize), "invariant 13: {drawn:?}");
        total += u64::from(page.total);
    }
    assert_eq!(machine.counts().instances.total(), total, "invariant 6: the instances are counted");
}

fn check_object(object: &Object) {
    let idle = object.holder_count == 0 && object.queue_count == 0 && object.lock_delay_until.is_none();
    assert!(!idle, "invariant 8: {object:?}");
    let modes: Vec<Mode> = object.holders.iter().map(|grant| grant.mode).collect();
    match modes.first() {
        None => {}
        Some(Mode::Exclusive) => assert_eq!(object.holder_count, 1, "invariant 1: {object:?}"),
        Some(Mode::Shared) => assert!(modes.iter().all(|mode| *mode == Mode::Shared), "invariant 1: {object:?}"),
        Some(Mode::Semaphore { .. }) => {
            let allows_all = |mode: &Mode| mode.permits().is_some_and(|permits| object.holder_count <= permits);
            assert!(modes.iter().all(allows_all), "invariant 1: {object:?}");
        }
        Some(Mode::Tree(_)) => {
            let tree =
                |mode: &Mode| if let Mode::Tree(mode) = mode { *mode } else { panic!("invariant 1: {object:?}") };
            let modes: Vec<HierarchyMode> = modes.iter().map(tree).collect();
            let pairs = modes.iter().enumerate().flat_map(|(at, a)| modes[at + 1..].iter().map(move |b| (a, b)));
            assert!(pairs.into_iter().all(|(a, b)| a.goes_with(*b)), "invariant 16: {object:?}");
        }
    }
    let rising = object.holders.windows(2).all(|pair| pair[0].lock_id.token < pair[1].lock_id.token);
    assert!(rising, "invariant 2: {object:?}");
    // No waiter overtakes a reservation.
    let place = |waiting: &Waiting| (waiting.reserved, waiting.priority);
    let ordered = object.queue.windows(2).all(|pair| pair[0].reserved || place(&pair[0]) >= place(&pair[1]));
    assert!(ordered, "invariant 4: {object:?}");
}

/// Checks that an answer fits its lane.
fn fits(response: Response) {
    let message = Message::Reply { id: u64::MAX, result: Ok(response) };
    let encoded = write(&message, Lane::Client.frame_bytes(), &mut BytesMut::new());
    assert_eq!(encoded, Ok(()), "an answer does not fit its lane");
}

/// Entries of a shard's log as bytes, one after the other.
///
/// The machine's invariants hold after each, and a follower reaches the same state.
pub fn batches(mut data: &[u8]) {
    let mut pair = Pair::new(shard());
    for term in 1..=8 {
        let decoded =
            within(crate::wire::ample(data.len()), "decoding a batch", || postcard::take_from_bytes::<Batch>(data));
        let Ok((batch, rest)) = decoded else { break };
        data = rest;
        pair.apply(Term(term / 2), batch);
    }
    pair.check();
}

thread_local!(static FURNISHED: Machine = furnished());

/// The answer of a shard that has every kind of object.
pub fn ask(query: &Query) -> Answer {
    FURNISHED.with(|machine| machine.query(query))
}

/// A shard with every kind of object.
pub fn furnished() -> Machine {
    let mut machine = shard();
    for number in 0..24u8 {
        let acquire = Acquire {
            mode: if number % 3 == 0 { Mode::Shared } else { Mode::Exclusive },
            lease: (number % 2 == 0).then_some(Millis(20_000 + u64::from(number))),
            wait: Millis(u64::from(number % 4) * 5_000),
            lock_delay: Millis(u64::from(number % 5) * 100),
            value: Some("candidate".to_owned()),
            metadata: Metadata::from([("n".to_owned(), number.to_string())]),
            ..Acquire::new(
                session(number % SESSIONS),
                match number % 2 {
                    0 => RequestId::Native { seq: number.into(), low: 0 },
                    _ => RequestId::Keyed { key: number.into() },
                },
                key(number % 8),
            )
        };
        let acquire = Acquire { mode: if number % 8 < 5 { acquire.mode } else { Mode::Exclusive }, ..acquire };
        machine.follow(Term(1), batch(number.into(), vec![Command::Acquire(acquire)]));
    }
    let Answer::Object(Some(Object { holders, .. })) = machine.query(&Query::Object { key: key(5) }) else {
        panic!("the election has a leader")
    };
    let in_tree = |number: u8, mode| {
        let request = RequestId::Keyed { key: 80 + u128::from(number) };
        let ask = Acquire::new(session(number), request, key(TREE + number));
        Command::Acquire(Acquire { mode: Mode::Tree(mode), wait: Millis(5_000), ..ask })
    };
    let more = vec![
        in_tree(1, HierarchyMode::Exclusive),
        in_tree(2, HierarchyMode::Shared),
        in_tree(3, HierarchyMode::Shared),
        Command::Proclaim {
            request: RequestId::Keyed { key: 77 },
            key: key(5),
            lock_id: holders[0].lock_id,
            value: "stage 2".into(),
        },
        Command::BeginAttach { session: session(9) },
        Command::Attach { session: session(1), shard: ShardId(3) },
        Command::CloseSession { session: session(1) },
        Command::CloseSession { session: session(2) },
        Command::Checkpoint { sessions: vec![(session(3), Some(Millis(4_000)))] },
        webhook(1, 0, 0, 40),
        webhook(2, 1, 0, 41),
        webhook(3, 0, 8 + 4, 50),
    ];
    machine.follow(Term(1), batch(30, more));
    machine
}
