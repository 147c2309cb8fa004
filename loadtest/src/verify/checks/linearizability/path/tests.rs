//! Correct histories pass, and histories with a wrong answer do not.

use proptest::prelude::*;

use super::*;
use crate::{
    bench::workload::FastRng,
    verify::checks::linearizability::{Session, Verdict, check},
};

const BUDGET: usize = 200_000;

fn ms(ms: u64) -> At {
    At::from_millis(ms)
}

fn op(invoked: u64, returned: u64, what: PathOp) -> Op<PathOp> {
    Op { session: 1, invoked: ms(invoked), returned: Some(ms(returned)), what }
}

fn lost(invoked: u64, change: Change) -> Op<PathOp> {
    Op { session: 1, invoked: ms(invoked), returned: None, what: PathOp::Unknown { change, expected: None } }
}

fn made(change: Change, version: Version) -> PathOp {
    PathOp::Made { change, expected: None, version }
}

fn put(value: Value, version: Version) -> PathOp {
    made(Change::Put(value), version)
}

fn read(version: Version, value: Value) -> PathOp {
    PathOp::Read { found: Some((version, value)) }
}

const NOTHING: PathOp = PathOp::Read { found: None };

fn is_right(ops: &[Op<PathOp>]) -> bool {
    let history = History { name: "a".to_owned(), ops: ops.to_vec(), sessions: BTreeMap::new() };
    match check(&history, BUDGET) {
        Verdict::Linearizable => true,
        Verdict::Violation(text) => {
            assert!(text.contains("path a"), "{text}");
            false
        }
        Verdict::Undecided(_) => panic!("a few operations are decided"),
    }
}

#[test]
fn versions_rise_by_one_and_a_read_finds_the_last() {
    let first = op(0, 10, put(7, 1));
    assert!(is_right(&[]));
    assert!(is_right(&[op(40, 50, read(2, 8)), op(20, 30, put(8, 2)), first.clone()]));
    assert!(!is_right(&[first.clone(), op(20, 30, put(8, 3))]), "a version is missing");
    assert!(!is_right(&[first.clone(), op(20, 30, put(8, 1))]), "a version is repeated");
    assert!(!is_right(&[first.clone(), op(20, 30, put(8, 2)), op(40, 50, read(1, 7))]), "a stale read");
    assert!(!is_right(&[first.clone(), op(20, 30, read(1, 8))]), "another value");
    assert!(!is_right(&[first.clone(), op(20, 30, NOTHING)]), "lost");
    assert!(is_right(&[op(0, 30, put(7, 1)), op(5, 10, NOTHING)]), "the read may have come first");
    assert!(!is_right(&[op(0, 10, put(8, 2)), op(20, 30, put(7, 1))]), "the versions contradict the times");
    assert!(is_right(&[op(0, 10, put(8, 58)), op(20, 30, put(7, 59))]), "a forgotten path keeps counting");
}

#[test]
fn a_conditional_change_needs_the_expected_version() {
    let from = |expected, version| PathOp::Made { change: Change::Put(9), expected: Some(expected), version };
    let first = op(0, 10, put(7, 1));
    assert!(is_right(&[first.clone(), op(20, 30, from(1, 2))]));
    assert!(!is_right(&[first.clone(), op(20, 30, put(8, 2)), op(40, 50, from(1, 3))]));
    assert!(is_right(&[op(0, 10, from(0, 1))]), "0 expects no value");
    assert!(!is_right(&[first.clone(), op(20, 30, from(0, 2))]));
    let gone = op(20, 30, made(Change::Delete, 2));
    assert!(is_right(&[first.clone(), gone.clone(), op(40, 50, from(0, 3))]), "it keeps counting");
    assert!(!is_right(&[first.clone(), gone, op(40, 50, from(0, 1))]), "it starts again at 1");
    let refused = |expected, current| op(20, 30, PathOp::Mismatch { expected, current });
    assert!(is_right(&[first.clone(), refused(0, 1)]));
    assert!(!is_right(&[first.clone(), refused(1, 1)]), "the expected version was right");
    assert!(!is_right(&[first, refused(3, 2)]), "there was no such version");
}

#[test]
fn a_deletion_removes_the_value_and_a_rollback_restores_it() {
    let (first, second) = (op(0, 10, put(7, 1)), op(20, 30, put(8, 2)));
    let back = op(40, 50, made(Change::Rollback(1), 3));
    assert!(is_right(&[first.clone(), second.clone(), back.clone(), op(60, 70, read(3, 7))]));
    assert!(!is_right(&[first.clone(), second.clone(), back, op(60, 70, read(3, 8))]));
    let gone = op(20, 30, made(Change::Delete, 2));
    assert!(is_right(&[first.clone(), gone.clone(), op(40, 50, NOTHING)]));
    assert!(!is_right(&[first.clone(), gone.clone(), op(40, 50, made(Change::Delete, 3))]), "deleted twice");
    let missing = |change| op(40, 50, PathOp::Missing { change, expected: None });
    assert!(is_right(&[first.clone(), gone.clone(), missing(Change::Delete), missing(Change::Rollback(2))]));
    assert!(is_right(&[first.clone(), gone.clone(), missing(Change::Rollback(9))]));
    assert!(!is_right(&[first.clone(), gone, missing(Change::Rollback(1))]), "that version was stored");
    assert!(!is_right(&[first, second, missing(Change::Delete)]), "there was a value");
}

#[test]
fn an_unknown_change_may_happen_at_any_time_or_never() {
    let first = op(0, 10, put(7, 1));
    let unknown = lost(20, Change::Put(8));
    for (then, right) in [
        (op(30, 40, read(1, 7)), true),
        (op(30, 40, read(2, 8)), true),
        (op(30, 40, read(3, 8)), false),
        (op(30, 40, put(9, 2)), true),
        (op(30, 40, put(9, 3)), true),
        (op(30, 40, put(9, 4)), false),
    ] {
        assert_eq!(is_right(&[first.clone(), unknown.clone(), then.clone()]), right, "{then:?}");
    }
    assert!(!is_right(&[first.clone(), lost(50, Change::Put(8)), op(30, 40, read(2, 8))]), "it was sent later");
    let twice = [first.clone(), unknown.clone(), op(30, 40, read(2, 8)), op(50, 60, put(9, 3)), op(70, 80, read(4, 8))];
    assert!(!is_right(&twice), "a repeated change was applied twice");
    // The value of the unknown change was replaced and restored.
    let back =
        [first, unknown, op(30, 40, put(9, 3)), op(50, 60, made(Change::Rollback(2), 4)), op(70, 80, read(4, 8))];
    assert!(is_right(&back));
}

#[test]
fn a_watch_delivers_existing_versions() {
    let (first, second) = (op(0, 10, put(7, 1)), op(20, 30, put(8, 2)));
    let events = |at, version, value| op(at, at, PathOp::Watched { version, value });
    assert!(is_right(&[first.clone(), second.clone(), events(25, 2, Some(8)), events(90, 1, Some(7))]));
    assert!(!is_right(&[first.clone(), second.clone(), events(15, 2, Some(8))]), "before it was sent");
    assert!(!is_right(&[first.clone(), second.clone(), events(25, 2, Some(7))]), "another value");
    assert!(!is_right(&[first.clone(), second.clone(), events(25, 2, None)]), "a deletion that did not happen");
    assert!(!is_right(&[first.clone(), second.clone(), events(50, 3, Some(9))]), "a change that did not happen");
    assert!(is_right(&[first, lost(11, Change::Delete), events(25, 2, None), op(30, 40, NOTHING)]));
}

/// Makes the history of a correct path with slow messages. The path applies one operation at a time.
fn simulated(seed: u64, clients: Session, count: usize) -> History<PathOp> {
    let mut rng = FastRng::new(seed);
    let mut ops: Vec<(u64, Op<PathOp>)> = Vec::new();
    let mut free = vec![0; clients as usize];
    for number in 0..count as u64 {
        let client = rng.below(free.len() as u64) as usize;
        let invoked = free[client] + rng.below(20);
        let happens = invoked + rng.below(20);
        let returned = happens + rng.below(20);
        free[client] = returned + 1;
        let change = match rng.below(10) {
            0..4 => None,
            4..8 => Some(Change::Put(number + 1)),
            8 => Some(Change::Delete),
            _ => Some(Change::Rollback(1 + rng.below(40))),
        };
        // From 40 on, no version is expected.
        let expected = Some(rng.below(60)).filter(|expected| *expected < 40);
        let what = change.map_or(NOTHING, |change| PathOp::Unknown { change, expected });
        ops.push((
            happens,
            Op { session: client as Session, invoked: ms(invoked), returned: Some(ms(returned)), what },
        ));
    }
    ops.sort_by_key(|(happens, op)| (*happens, op.session));
    // The values of all versions from 1 on.
    let mut truth: Vec<Option<Value>> = Vec::new();
    let mut events = Vec::new();
    for (happens, op) in &mut ops {
        let last = truth.len() as Version;
        let now = truth.last().copied().flatten();
        let at = now.map_or(0, |_| last);
        let PathOp::Unknown { change, expected } = op.what else {
            op.what = PathOp::Read { found: now.map(|value| (last, value)) };
            continue;
        };
        // Half of the conditions hold.
        let expected = expected.map(|expected| if rng.percent(50.0) { at } else { expected });
        let next = match change {
            Change::Put(value) => Some(Some(value)),
            Change::Delete => now.map(|_| None),
            Change::Rollback(to) => truth.get(to as usize - 1).copied().flatten().map(Some),
        };
        op.what = match next {
            _ if expected.is_some_and(|expected| expected != at) => {
                PathOp::Mismatch { expected: expected.unwrap_or_default(), current: at }
            }
            None => PathOp::Missing { change, expected },
            Some(value) => {
                truth.push(value);
                let delivered = *happens + rng.below(100);
                events.push(Op {
                    session: 99,
                    ..self::op(delivered, delivered, PathOp::Watched { version: last + 1, value })
                });
                PathOp::Made { change, expected, version: last + 1 }
            }
        };
        if rng.percent(6.0) {
            (op.returned, op.what) = (None, PathOp::Unknown { change, expected });
        }
    }
    let watched = rng.percent(50.0);
    let ops = ops.into_iter().map(|(_, op)| op).chain(events.into_iter().filter(|_| watched)).collect();
    History { name: "a".to_owned(), ops, sessions: BTreeMap::new() }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn correct_histories_pass_and_one_wrong_answer_is_found(seed in any::<u64>(), clients in 1_u32..12) {
        let history = simulated(seed, clients.into(), 150);
        prop_assert_eq!(check(&history, BUDGET), Verdict::Linearizable);
        let made: Vec<usize> = (0..history.ops.len()).filter(|n| matches!(history.ops[*n].what, PathOp::Made { .. })).collect();
        prop_assume!(!made.is_empty());
        let chosen = made[FastRng::new(seed).below(made.len() as u64) as usize];
        let mut wrong = history.clone();
        if let PathOp::Made { version, .. } = &mut wrong.ops[chosen].what {
            // This version is missing in the sequence.
            *version += 1_000;
        }
        prop_assert_ne!(check(&wrong, BUDGET), Verdict::Linearizable);
        let mut stale = history.clone();
        let first = made[0];
        if let PathOp::Made { change: Change::Put(value), version, .. } = history.ops[first].what
            && made.len() > 3
        {
            let end = 100_000;
            stale.ops.push(op(end, end + 1, read(version, value)));
            let verdict = check(&stale, BUDGET);
            prop_assert!(matches!(verdict, Verdict::Violation(_)), "{verdict:?}");
        }
    }
}
