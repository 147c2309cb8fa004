//! Random histories against the numbered invariants of the crate's documentation.
//!
//! The checks use the public interface only: outcomes, effects, queries and snapshots. A small model remembers when
//! each lease may end.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};
use wardlock_machine::*;
use wardlock_protocol::*;

const SESSIONS: u8 = 4;
const NAMES: [&str; 3] = ["a", "b", "c"];
const EPOCH: RangeEpoch = RangeEpoch(1);

/// A command before its token is chosen.
#[derive(Clone, Debug)]
enum Op {
    Acquire { session: u8, key: u8, mode: u8, lease: u64, wait: u64, priority: i32, delay: u64, request: u8 },
    Release { session: u8, key: u8, pick: u8, request: u8 },
    Renew { session: u8, key: u8, pick: u8, lease: u64, request: u8 },
    Break { key: u8 },
    Cancel { session: u8, key: u8, request: u8 },
    Tick,
    Join { session: u8 },
    Drop { session: u8, expired: bool },
    Open { session: u8 },
    Close { session: u8 },
    Expire { session: u8 },
    Attach { session: u8, shard: u8 },
    Detached { session: u8, shard: u8 },
}

fn op() -> impl Strategy<Value = Op> {
    let s = 0..SESSIONS;
    let k = 0..5u8;
    let r = 0..24u8;
    let length = || prop_oneof![Just(0u64), 1_000..20_000u64];
    prop_oneof![
        10 => (s.clone(), k.clone(), 0..6u8, length(), length(), -1..2i32, length(), r.clone()).prop_map(
            |(session, key, mode, lease, wait, priority, delay, request)| Op::Acquire {
                session, key, mode, lease, wait, priority, delay, request,
            }
        ),
        6 => (s.clone(), k.clone(), any::<u8>(), r.clone())
            .prop_map(|(session, key, pick, request)| Op::Release { session, key, pick, request }),
        3 => (s.clone(), k.clone(), any::<u8>(), length(), r.clone())
            .prop_map(|(session, key, pick, lease, request)| Op::Renew { session, key, pick, lease, request }),
        1 => k.clone().prop_map(|key| Op::Break { key }),
        1 => (s.clone(), k, r).prop_map(|(session, key, request)| Op::Cancel { session, key, request }),
        4 => Just(Op::Tick),
        4 => s.clone().prop_map(|session| Op::Join { session }),
        1 => (s.clone(), any::<bool>()).prop_map(|(session, expired)| Op::Drop { session, expired }),
        1 => s.clone().prop_map(|session| Op::Open { session }),
        1 => s.clone().prop_map(|session| Op::Close { session }),
        1 => s.clone().prop_map(|session| Op::Expire { session }),
        1 => (s.clone(), 0..3u8).prop_map(|(session, shard)| Op::Attach { session, shard }),
        1 => (s, 0..3u8).prop_map(|(session, shard)| Op::Detached { session, shard }),
    ]
}

fn history() -> impl Strategy<Value = Vec<(u64, Op)>> {
    vec((prop_oneof![3 => Just(0u64), 2 => 0..8_000u64], op()), 1..120)
}

fn session(number: u8) -> SessionId {
    SessionId::new(Incarnation(1), 100 + u128::from(number))
}

fn key(number: u8) -> Key {
    match number {
        0..3 => Key::lock(Name::new(NAMES[usize::from(number)]).unwrap()),
        _ => Key::election(Name::new(NAMES[usize::from(number - 3)]).unwrap()),
    }
}

/// Half of the requests are keyed, and the numbers are few, so that retries happen.
fn request(number: u8) -> RequestId {
    match number {
        0..12 => RequestId::Keyed { key: number.into() },
        _ => RequestId::Native { seq: number.into(), low: u64::from(number).saturating_sub(6) },
    }
}

fn holder(session: SessionId) -> ClientInfo {
    let metadata = Metadata::from([("host".to_owned(), "h1".to_owned())]);
    ClientInfo { client_id: format!("client-{}", session.0 as u8), ttl: Millis(10_000), metadata }
}

fn some(length: u64) -> Option<Millis> {
    (length > 0).then_some(Millis(length))
}

fn commands(machine: &Machine, op: &Op) -> Vec<Command> {
    let lock_id = |of: u8, on: u8, pick: u8| {
        let held = object(machine, &key(on)).map(|object| object.holders).unwrap_or_default();
        // Mostly a present grant, sometimes any token.
        match held.iter().find(|grant| grant.lock_id.session == session(of)) {
            Some(grant) if pick > 40 => grant.lock_id,
            _ => LockId::new(session(of), Token(u64::from(pick % 40)), &key(on)),
        }
    };
    match op.clone() {
        Op::Acquire { session: of, key: on, mode, lease, wait, priority, delay, request: id } => {
            vec![Command::Acquire(Acquire {
                mode: match mode {
                    _ if on >= 3 => Mode::Exclusive,
                    0..2 => Mode::Exclusive,
                    2..5 => Mode::Shared,
                    _ => Mode::Semaphore { permits: 2 },
                },
                lease: some(lease),
                wait: Millis(wait),
                priority,
                lock_delay: Millis(delay / 4),
                value: (on >= 3).then(|| "candidate".to_owned()),
                ..Acquire::new(session(of), request(id), key(on))
            })]
        }
        Op::Release { session: of, key: on, pick, request: id } => {
            vec![Command::Release { request: request(id), key: key(on), lock_id: lock_id(of, on, pick) }]
        }
        Op::Renew { session: of, key: on, pick, lease, request: id } => vec![Command::Renew {
            request: request(id),
            key: key(on),
            lock_id: lock_id(of, on, pick),
            lease: some(lease),
        }],
        Op::Break { key: on } => vec![Command::Break { key: key(on), reason: "stuck".into() }],
        Op::Cancel { session: of, key: on, request: id } => {
            vec![Command::Cancel { session: session(of), request: request(id), key: key(on) }]
        }
        Op::Tick => vec![Command::Tick],
        Op::Join { session: of } => {
            let session = session(of);
            match machine.attachment(session) {
                Attachment::None => vec![Command::BeginAttach { session }],
                Attachment::Pending(nonce) => vec![Command::FinishAttach { session, nonce, holder: holder(session) }],
                Attachment::Attached => vec![Command::BeginAttach { session }],
            }
        }
        Op::Drop { session: of, expired } => {
            let reason = if expired { EndReason::SessionExpired } else { EndReason::SessionClosed };
            vec![Command::DropSession { session: session(of), reason }]
        }
        Op::Open { session: of } => {
            vec![Command::OpenSession { session: session(of), holder: holder(session(of)) }]
        }
        Op::Close { session: of } => vec![Command::CloseSession { session: session(of) }],
        Op::Expire { session: of } => {
            vec![Command::ExpireSessions { sessions: vec![session(of)], term: Term(1) }]
        }
        Op::Attach { session: of, shard } => {
            vec![Command::Attach { session: session(of), shard: ShardId(shard.into()) }]
        }
        Op::Detached { session: of, shard } => {
            vec![Command::Detached { session: session(of), shard: ShardId(shard.into()) }]
        }
    }
}

/// Turns most acquires into commands of the etcd front.
fn extend(machine: &Machine, command: Command, pick: u8) -> Command {
    let Command::Acquire(acquire) = command else { return command };
    let holder = object(machine, &acquire.key).and_then(|object| Some(object.holders.first()?.lock_id.token));
    match pick {
        0 => Command::Acquire(Acquire { spaced: true, ..acquire }),
        1 => Command::NumberWaiter { session: acquire.session, key: acquire.key },
        2 => Command::ReplaceHolder { token: holder.unwrap_or(Token(1)), by: acquire },
        _ => Command::Acquire(acquire),
    }
}

fn object(machine: &Machine, key: &Key) -> Option<Object> {
    match machine.query(&Query::Object { key: key.clone() }) {
        Answer::Object(object) => object,
        other => panic!("{other:?}"),
    }
}

fn objects(machine: &Machine) -> Vec<Object> {
    (0..5).filter_map(|number| object(machine, &key(number))).collect()
}

fn apply(machine: &mut Machine, at: u64, commands: Vec<Command>) -> (Vec<Outcome>, Effects) {
    let (mut outcomes, mut effects) = (Vec::new(), Effects::default());
    let batch = Batch { at: Stamp(at), wall: WallMs(at), epoch: EPOCH, commands };
    machine.apply(Term(1), batch, &mut outcomes, &mut effects);
    (outcomes, effects)
}

fn fresh() -> Machine {
    let mut machine = Machine::new();
    let range = Command::SetRange { first: 0, last: u64::MAX, epoch: EPOCH, incarnation: Incarnation(1) };
    apply(&mut machine, 0, vec![range]);
    for number in 0..SESSIONS {
        for _ in 0..2 {
            let join = commands(&machine, &Op::Join { session: number });
            apply(&mut machine, 0, join);
        }
    }
    machine
}

/// Checks invariant 1, and invariant 8 as far as queries show it.
fn check_holders(objects: &[Object]) {
    for object in objects {
        let idle = object.holders.is_empty() && object.queue.is_empty() && object.lock_delay_until.is_none();
        assert!(!idle, "invariant 8: {object:?}");
        let modes: Vec<Mode> = object.holders.iter().map(|grant| grant.mode).collect();
        match modes.first() {
            None => {}
            Some(Mode::Exclusive) => assert_eq!(modes.len(), 1, "invariant 1: {object:?}"),
            Some(Mode::Shared) => assert!(modes.iter().all(|mode| *mode == Mode::Shared), "invariant 1: {object:?}"),
            Some(Mode::Semaphore { .. }) => {
                let allows_all = |mode: &Mode| mode.permits().is_some_and(|permits| modes.len() <= permits as usize);
                assert!(modes.iter().all(allows_all), "invariant 1: {object:?}");
            }
            Some(Mode::Tree(_)) => panic!("no command of this history creates a hierarchy: {object:?}"),
        }
    }
}

/// Checks invariant 2: new holders have higher tokens than all earlier ones.
fn check_tokens(objects: &[Object], before: &BTreeMap<Token, Stamp>, last: Token) -> Token {
    let tokens = objects.iter().flat_map(|object| object.holders.iter().map(|grant| grant.lock_id.token));
    let mut highest = last;
    for token in tokens {
        assert!(before.contains_key(&token) || token > last, "invariant 2: token {token} after {last}");
        highest = highest.max(token);
    }
    highest
}

/// Checks invariant 4: no waiter overtakes another one.
fn check_order(before: &[Object], after: &[Object], effects: &Effects) {
    for object in before {
        let still: Vec<SessionId> = after
            .iter()
            .filter(|now| now.key == object.key)
            .flat_map(|now| now.queue.iter().map(|waiting| waiting.session))
            .collect();
        let mut last = 0;
        for settled in effects.settled.iter().filter(|settled| settled.key == object.key) {
            if !matches!(settled.outcome, Outcome::Granted(_)) {
                continue;
            }
            let Some(place) = object.queue.iter().position(|waiting| waiting.session == settled.session) else {
                continue;
            };
            assert!(place >= last, "invariant 4: granted out of order on {}", object.key.name);
            last = place;
            for ahead in &object.queue[..place] {
                // A session that asks again with another mode or priority loses its place.
                let left = effects.settled.iter().any(|gone| {
                    let own = gone.key == object.key && gone.session == ahead.session;
                    own && !matches!(gone.outcome, Outcome::Granted(_))
                });
                assert!(left || !still.contains(&ahead.session), "invariant 4: overtaken on {}", object.key.name);
            }
        }
    }
}

/// The earliest end of each lease.
fn leases(
    objects: &[Object],
    old: &BTreeMap<Token, Stamp>,
    renewed: Option<Token>,
    now: Stamp,
) -> BTreeMap<Token, Stamp> {
    let grants = objects.iter().flat_map(|object| object.holders.iter());
    grants
        .map(|grant| {
            let token = grant.lock_id.token;
            let new = grant.lease.map_or(Stamp(u64::MAX), |lease| now.after(lease));
            let end = old.get(&token).copied().filter(|_| renewed != Some(token)).unwrap_or(new);
            (token, end)
        })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_in_every_history(history in history()) {
        let mut machine = fresh();
        let (mut at, mut last, mut ends) = (0, Token(0), BTreeMap::new());
        for (pass, op) in &history {
            at += pass;
            for command in commands(&machine, op) {
                let before = objects(&machine);
                let revision = machine.revision();
                let (outcomes, effects) = apply(&mut machine, at, vec![command.clone()]);
                let after = objects(&machine);
                prop_assert_eq!(outcomes.len(), 1);
                check_holders(&after);
                last = check_tokens(&after, &ends, last);
                check_order(&before, &after, &effects);

                // Invariant 3: a grant ends by a command of its own, or by a tick at its deadline.
                let held = |token: &Token| {
                    after.iter().any(|object| object.holders.iter().any(|grant| grant.lock_id.token == *token))
                };
                let of_its_own = matches!(
                    command,
                    Command::Release { .. } | Command::Break { .. } | Command::DropSession { .. } | Command::Cancel { .. }
                );
                for (token, end) in &ends {
                    let due = command == Command::Tick && *end <= machine.now();
                    prop_assert!(held(token) || of_its_own || due, "invariant 3: {token} went by {command:?}");
                    prop_assert!(!(held(token) && due), "a tick left {token} behind");
                }
                let renewed = match (&command, &outcomes[0]) {
                    (Command::Renew { lock_id, .. }, Outcome::Renewed(grant)) => {
                        // A repeated outcome renews nothing, which the wall time of the renewal shows. It may show
                        // another grant, which an earlier request with the same id renewed.
                        let now = grant.expires.is_none_or(|end| end == WallMs(at).after(grant.lease.unwrap()));
                        (now && grant.lock_id == *lock_id).then_some(lock_id.token)
                    }
                    _ => None,
                };
                ends = leases(&after, &ends, renewed, machine.now());

                // Each revision is one event, and every change of holders is one of them.
                let holders = |objects: &[Object]| -> BTreeMap<Key, Vec<LockId>> {
                    let of = |object: &Object| object.holders.iter().map(|grant| grant.lock_id).collect::<Vec<_>>();
                    let held = objects.iter().filter(|object| !object.holders.is_empty());
                    held.map(|object| (object.key.clone(), of(object))).collect()
                };
                let told: Vec<Event> = machine.happened(revision).collect();
                prop_assert_eq!(told.len() as u64, machine.revision().0 - revision.0, "invariant 11");
                let (old, new) = (holders(&before), holders(&after));
                for number in 0..5 {
                    let key = key(number);
                    let told = told.iter().any(|event| event.key == key);
                    prop_assert!(told || old.get(&key) == new.get(&key), "invariant 11");
                }
            }
        }
    }

        #[test]
    fn extended_acquires_keep_the_invariants_and_survive_a_snapshot(history in history(), picks in vec(0..4u8, 7)) {
        let mut machine = fresh();
        let (mut at, mut last, mut held) = (0, Token(0), BTreeMap::new());
        for ((pass, op), pick) in history.iter().zip(picks.iter().cycle()) {
            at += pass;
            let commands: Vec<_> = commands(&machine, op).into_iter().map(|plain| extend(&machine, plain, *pick)).collect();
            let mut restored = Machine::restore(&machine.snapshot()).unwrap();
            prop_assert_eq!(apply(&mut restored, at, commands.clone()).0, apply(&mut machine, at, commands).0);
            prop_assert!(restored.snapshot() == machine.snapshot());
            let after = objects(&machine);
            check_holders(&after);
            last = check_tokens(&after, &held, last);
            held = leases(&after, &held, None, machine.now());
        }
    }

    /// Invariant 9: the same command again has the same outcome and changes nothing, except for an operator's break.
    #[test]
    fn a_repeat_changes_nothing(history in history()) {
        let mut machine = fresh();
        let mut at = 0;
        for (pass, op) in &history {
            at += pass;
            for command in commands(&machine, op) {
                let (first, _) = apply(&mut machine, at, vec![command.clone()]);
                if matches!(command, Command::Break { .. }) {
                    continue;
                }
                let mut again = machine.clone();
                let (second, effects) = apply(&mut again, at, vec![command.clone()]);
                prop_assert_eq!(&second, &first, "{:?}", command);
                prop_assert_eq!(effects, Effects::default(), "{:?}", command);
                prop_assert!(again == machine, "{command:?} changed something when repeated");
            }
        }
    }

    /// Invariant 8: when every session is dropped and time has passed, the shard is empty.
    #[test]
    fn nothing_leaks(history in history()) {
        let mut machine = fresh();
        let mut at = 0;
        for (pass, op) in &history {
            at += pass;
            let commands = commands(&machine, op);
            apply(&mut machine, at, commands);
        }
        for number in 0..SESSIONS {
            let drop = Command::DropSession { session: session(number), reason: EndReason::SessionExpired };
            let (outcomes, _) = apply(&mut machine, at, vec![drop]);
            prop_assert_eq!(&outcomes, &[Outcome::Dropped { more: false }]);
        }
        apply(&mut machine, at + 1_000_000, vec![Command::Tick]);
        prop_assert_eq!(objects(&machine), vec![]);
        prop_assert_eq!(machine.next_deadline(), None);
        // A session at home is silent until its leader ends it.
        prop_assert_eq!(machine.keeps_time(), machine.open_sessions().any(|open| open.2.is_some()));
        prop_assert_eq!(machine.pendings().count() + machine.waiting().count(), 0);
        let counts = machine.counts();
        prop_assert_eq!(counts.exclusive + counts.shared + counts.semaphore + counts.waiters, 0);
        let sessions = machine.open_sessions().count() + machine.closing().count();
        // Stored events and histories remain, which have bounds of their own.
        let every = [Kind::Lock, Kind::Election, Kind::Config];
        let patterns = every.map(|kind| Pattern { kind, name: String::new(), prefix: true }).to_vec();
        let Answer::Events(Ok(past)) = machine.query(&Query::Events { after: Revision(0), patterns, limit: 1_000 })
        else {
            panic!("they are all there")
        };
        prop_assert_eq!(past.upto, machine.revision());
        let encoded = |answer: &Answer| postcard::to_allocvec(answer).expect("plain data encodes").len();
        let histories = (0..6).map(|number| machine.query(&Query::History { key: key(number), limit: 100 }));
        let past = encoded(&Answer::Events(Ok(past))) + histories.map(|history| encoded(&history)).sum::<usize>();
        prop_assert!(machine.snapshot().len() < past + 100 + sessions * 100 + usize::from(SESSIONS) * 40);
    }

    /// Damaged bytes never panic, and a restored machine works.
    #[test]
    fn damaged_snapshots_are_refused_or_valid(history in history(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut machine = fresh();
        let mut now = 0;
        for (pass, op) in &history {
            now += pass;
            let commands = commands(&machine, op);
            apply(&mut machine, now, commands);
        }
        let mut bytes = machine.snapshot();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(mut restored) = Machine::restore(&bytes) {
            for number in 0..SESSIONS {
                let drop = Command::DropSession { session: session(number), reason: EndReason::SessionExpired };
                apply(&mut restored, now, vec![Command::Tick, drop]);
            }
        }
        prop_assert!(Machine::restore(&bytes[..at]).is_err());
    }
}
