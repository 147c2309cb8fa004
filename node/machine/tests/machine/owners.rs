//! The owners of sessions and webhooks (invariant 18).

use wardlock_machine::internal::*;

use crate::damage::restore_damaged;

const SESSION: SessionId = SessionId(1 << 112 | 7);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn apply(machine: &mut Machine, command: Command) -> Outcome {
    let (batch, mut outcomes) =
        (Batch { at: Stamp(0), wall: WallMs(7), epoch: machine.epoch(), commands: vec![command] }, Vec::new());
    machine.apply_entry(Term(1), batch, &mut outcomes, &mut Effects::default());
    outcomes.remove(0)
}

#[test]
fn an_owner_never_changes_and_outlives_a_snapshot() {
    let mut machine = Machine::new();
    let (epoch, incarnation) = (RangeEpoch(1), Incarnation(1));
    apply(&mut machine, Command::SetRange { first: 0, last: u64::MAX, epoch, incarnation });
    assert_eq!(machine.snapshot()[0], 6, "a state without owners keeps the form that earlier programs read");

    let holder = || ClientInfo { client_id: "worker".into(), ttl: Millis(10_000), metadata: Metadata::new() };
    let open = |owner| Command::OpenOwnedSession { session: SESSION, holder: holder(), owner: name(owner) };
    assert!(matches!(apply(&mut machine, open("a")), Outcome::Opened { .. }));
    assert!(matches!(apply(&mut machine, open("a")), Outcome::Opened { .. }));
    assert_eq!(apply(&mut machine, open("b")), Outcome::IdTaken);
    let attached = apply(&mut machine, Command::Attach { session: SESSION, shard: ShardId(1) });
    assert_eq!(attached, Outcome::AttachedOwned(holder(), name("a")));

    let guest = SessionId(SESSION.0 + 1);
    for (request, owner) in [(1, "c"), (2, "d")] {
        apply(&mut machine, Command::AdmitOwnedSession { session: guest, holder: holder(), owner: name(owner) });
        let patterns = vec![Pattern { kind: Kind::Lock, name: String::new(), prefix: true }];
        let (key, url, secret) = (Key::hook(name("hook")), "http://a.test".to_owned(), Secret::new("s".repeat(32)));
        let hook = Box::new(SetHook { request, key, url, patterns, secret, cursor: Cursor::default() });
        assert!(matches!(
            apply(&mut machine, Command::SetOwnedHook { hook, owner: name(owner) }),
            Outcome::HookChanged { .. }
        ));
    }
    let long = Command::AdmitOwnedSession { session: SessionId(9), holder: holder(), owner: name(&"o".repeat(257)) };
    assert_eq!(apply(&mut machine, long), Outcome::Limit(Limit::Field));

    for snapshot in [machine.snapshot(), machine.oldest_snapshot_into(Vec::new())] {
        let restored = Machine::restore(&snapshot).unwrap();
        assert_eq!(
            [SESSION, guest].map(|session| restored.session_owner(session).cloned()),
            [Some(name("a")), Some(name("c"))]
        );
        assert_eq!(restored.hook_owner(&name("hook")), Some(Some(&name("c"))));
        assert_eq!(restored, machine);
    }
    restore_damaged(&machine.snapshot(), drop);
}
