//! The waits that an operator sees, and the end of a lock delay.

use wardlock_machine::*;
use wardlock_protocol::*;

const X: Mode = Mode::Tree(HierarchyMode::Exclusive);

struct Shard {
    machine: Machine,
    sessions: u128,
}

impl Shard {
    fn new() -> Shard {
        let mut shard = Shard { machine: Machine::new(), sessions: 0 };
        shard.one(Command::SetRange { first: 0, last: u64::MAX, epoch: RangeEpoch(1), incarnation: Incarnation(1) });
        shard
    }

    fn one(&mut self, command: Command) -> Outcome {
        let mut outcomes = Vec::new();
        let batch = Batch { at: Stamp(0), wall: WallMs(0), epoch: self.machine.epoch(), commands: vec![command] };
        self.machine.apply(Term(1), batch, &mut outcomes, &mut Effects::default());
        outcomes.remove(0)
    }

    /// Lets a new session hold a lock or wait for it, with a lock delay.
    fn acquire(&mut self, lock: &str, mode: Mode) -> SessionId {
        self.sessions += 1;
        let session = SessionId::new(Incarnation(1), self.sessions);
        let holder = ClientInfo { client_id: "c".to_owned(), ttl: Millis(10_000), metadata: Metadata::new() };
        self.one(Command::AdmitSession { session, holder });
        let ask = Acquire::new(session, RequestId::Native { seq: 1, low: 1 }, key(lock));
        self.one(Command::Acquire(Acquire { mode, wait: Millis(60_000), lock_delay: Millis(60_000), ..ask }));
        session
    }

    fn waits(&self) -> WaitPage {
        let Answer::LockWaits(page) = self.machine.query(&Query::LockWaits { after: None }) else { panic!("no page") };
        page
    }
}

fn key(lock: &str) -> Key {
    Key::lock(Name::new(lock).unwrap())
}

#[test]
fn the_waits_of_all_sessions_are_listed_with_their_obstacles_in_hierarchies() {
    let mut shard = Shard::new();
    let [_, plain, below, above] = [("a", Mode::Exclusive), ("a", Mode::Exclusive), ("{t}/1", X), ("{t}", X)]
        .map(|(lock, mode)| shard.acquire(lock, mode));
    let page = shard.waits();
    assert_eq!(Vec::from_iter(page.waits.iter().map(|wait| wait.session)), [plain, above]);
    let [obstacle] = &page.obstacles[..] else { panic!("{page:?}") };
    assert_eq!((obstacle.awaited.as_str(), obstacle.held.as_str(), obstacle.session), ("{t}", "{t}/1", below));
    assert!(page.partial.is_empty() && !page.more);
}

#[test]
fn a_wait_is_partial_if_its_blockers_or_its_queue_do_not_fit() {
    let mut shard = Shard::new();
    for leaf in 0..=limits::BLOCKERS_IN_TREE {
        shard.acquire(&format!("{{t}}/{leaf}"), X);
    }
    shard.acquire("{t}", X);
    let page = shard.waits();
    assert_eq!(page.partial, [page.waits[0].arrival]);

    let (mut shard, long) = (Shard::new(), "a".repeat(limits::NAME_BYTES));
    for _ in 0..limits::ANSWER_BYTES / limits::NAME_BYTES {
        shard.acquire(&long, Mode::Exclusive);
    }
    let page = shard.waits();
    assert_eq!(page.partial, [page.waits[0].arrival]);
}

#[test]
fn the_end_of_a_lock_delay_serves_the_queue_and_never_breaks_a_grant() {
    let mut shard = Shard::new();
    let end = || Command::EndLockDelay { key: key("a"), reason: "its host is off".to_owned() };
    assert_eq!(shard.one(end()), Outcome::Broken(Vec::new()));
    let [lost, next] = [(); 2].map(|()| shard.acquire("a", Mode::Exclusive));
    shard.one(Command::DropSession { session: lost, reason: EndReason::SessionExpired });
    assert_eq!(shard.one(end()), Outcome::Cleared);
    let again = shard.one(end());
    assert!(matches!(&again, Outcome::Held(by) if by.holders[0].lock_id.session == next), "{again:?}");
}
