//! Correct histories pass, histories with a wrong answer do not, and small ones get the same verdict as from a search
//! through everything.

use proptest::prelude::*;

use super::{
    simulated::{history, lossy_history},
    *,
};

const BUDGET: usize = 200_000;

fn ms(ms: u64) -> At {
    Duration::from_millis(ms)
}

fn op(session: Session, invoked: u64, returned: u64, what: LockOp) -> Op {
    Op { session, invoked: ms(invoked), returned: Some(ms(returned)), what }
}

fn granted(token: Token) -> LockOp {
    LockOp::Granted { token, lease: None }
}

fn read(held: Option<(Session, Token)>) -> LockOp {
    LockOp::Read { held }
}

/// Makes a history in which sessions 1 to 3 live until 1 s at least.
fn of(ops: &[Op]) -> History {
    History { name: "a".to_owned(), ops: ops.to_vec(), sessions: (1..4).map(|session| (session, ms(1_000))).collect() }
}

fn is_right(ops: &[Op]) -> bool {
    match check(&of(ops), BUDGET) {
        Verdict::Linearizable => true,
        Verdict::Violation(text) => {
            assert!(text.contains("session"), "{text}");
            false
        }
        Verdict::Undecided(_) => panic!("a few operations are decided"),
    }
}

#[test]
fn successive_operations_must_fit_their_order() {
    let take = op(1, 0, 10, granted(1));
    let give = op(1, 20, 30, LockOp::Released { token: 1 });
    let next = op(2, 40, 50, granted(2));
    assert!(is_right(&[]));
    assert!(is_right(&[next.clone(), give.clone(), take.clone()]));
    assert!(!is_right(&[take.clone(), next]), "the first grant had not ended");
    assert!(!is_right(&[give, op(2, 0, 10, granted(2))]), "token 1 was never granted");
    assert!(!is_right(&[op(1, 0, 10, granted(2)), op(2, 2_000, 2_010, granted(1))]), "a token that falls");
    assert!(!is_right(&[op(1, 0, 10, granted(2)), op(2, 2_000, 2_010, granted(2))]), "a token twice");
}

#[test]
fn overlapping_operations_may_take_effect_in_either_order() {
    let take = op(1, 0, 100, granted(1));
    for (from, held, right) in
        [(20, None, true), (20, Some((1, 1)), true), (110, None, false), (110, Some((1, 1)), true)]
    {
        assert_eq!(is_right(&[take.clone(), op(2, from, from + 10, read(held))]), right, "{from} {held:?}");
    }
    // Two successive reads must not see the state go back.
    let (new, old) = (op(2, 20, 30, read(Some((1, 1)))), op(3, 40, 50, read(None)));
    assert!(!is_right(&[take, new, old]));
}

#[test]
fn a_stale_read_is_wrong_even_before_the_answer_to_the_write() {
    let take = op(1, 0, 10, granted(1));
    let give = op(1, 20, 500, LockOp::Released { token: 1 });
    let next = op(2, 30, 40, granted(2));
    assert!(is_right(&[take.clone(), give.clone(), next.clone(), op(3, 50, 60, read(Some((2, 2))))]));
    assert!(!is_right(&[take, give, next, op(3, 50, 60, read(Some((1, 1))))]));
}

#[test]
fn an_unknown_operation_may_take_effect_at_any_time_or_never() {
    let take = op(1, 0, 10, granted(1));
    let give = Op { returned: None, ..op(1, 20, 0, LockOp::Released { token: 1 }) };
    for (at, held, right) in [(30, Some((1, 1)), true), (900, None, true), (900, Some((1, 1)), true), (15, None, false)]
    {
        assert_eq!(is_right(&[take.clone(), give.clone(), op(2, at, at + 2, read(held))]), right, "{at} {held:?}");
    }
    // A release that was seen once stays.
    assert!(!is_right(&[take, give, op(2, 30, 40, read(None)), op(2, 50, 60, read(Some((1, 1))))]));

    let asked = Op { returned: None, ..op(1, 0, 0, LockOp::Unknown) };
    assert!(is_right(&[asked.clone(), op(2, 900, 910, read(Some((1, 7)))), op(2, 920, 930, read(None))]));
    assert!(is_right(&[asked.clone(), op(2, 900, 910, granted(1))]));
    assert!(!is_right(&[asked.clone(), op(2, 10, 20, read(Some((3, 7))))]), "session 3 had sent no acquire");
    assert!(!is_right(&[asked.clone(), op(2, 10, 20, granted(8)), op(3, 30, 40, read(Some((1, 7))))]));
    // The grant may have caused a refusal, but only once.
    let refused = |at| op(2, at, at + 2, LockOp::Refused { by: None });
    let free = |at| op(3, at, at + 2, read(None));
    assert!(!is_right(&[Op { invoked: ms(50), ..asked.clone() }, refused(10)]), "it had not been sent");
    assert!(is_right(&[asked.clone(), refused(10), refused(20), free(30)]));
    assert!(!is_right(&[asked.clone(), refused(10), free(20), refused(30)]), "the lock was released");
    assert!(
        is_right(&[asked.clone(), asked.clone(), refused(10), free(20), refused(30)]),
        "the other one may have been granted"
    );
    let (take, give) = (op(3, 20, 22, granted(5)), op(3, 30, 32, LockOp::Released { token: 5 }));
    assert!(!is_right(&[asked.clone(), refused(10), take, give, refused(40)]));
    // The session itself learns its grant, and releases it.
    let holds = op(1, 50, 60, LockOp::Holds { token: 7 });
    let give = op(1, 70, 80, LockOp::Released { token: 7 });
    assert!(is_right(&[asked, holds.clone(), give]));
    assert!(!is_right(&[holds]));
}

#[test]
fn a_grant_ends_by_itself_only_after_its_session_or_lease() {
    let take = op(1, 0, 10, granted(1));
    assert!(is_right(&[take.clone(), op(2, 990, 1_001, granted(2))]));
    assert!(!is_right(&[take.clone(), op(2, 980, 990, granted(2))]), "session 1 lives to 1 s");
    assert!(!is_right(&[take.clone(), op(2, 900, 910, read(None))]));
    assert!(!is_right(&[take.clone(), op(1, 900, 910, LockOp::Lost { token: 1 })]), "an early end");
    assert!(is_right(&[take.clone(), op(1, 1_900, 1_910, LockOp::Lost { token: 1 })]));
    assert!(
        is_right(&[take.clone(), op(1, 1_900, 1_910, LockOp::Released { token: 1 })]),
        "the session may live longer"
    );
    assert!(
        is_right(&[take, op(9, 2_000, 2_010, granted(3)), op(2, 2_020, 2_030, read(None))]),
        "session 9 is unknown"
    );

    let lease = |token| LockOp::Granted { token, lease: Some(ms(100)) };
    let leased = op(1, 0, 10, lease(1));
    assert!(is_right(&[leased.clone(), op(2, 90, 101, granted(2))]));
    assert!(!is_right(&[leased.clone(), op(2, 90, 99, granted(2))]));
    let renew = op(1, 50, 60, LockOp::Renewed { token: 1, lease: Some(ms(100)) });
    assert!(!is_right(&[leased.clone(), renew.clone(), op(2, 90, 149, granted(2))]));
    assert!(is_right(&[leased.clone(), renew.clone(), op(2, 90, 151, granted(2))]));
    assert!(!is_right(&[leased, renew, op(1, 140, 145, LockOp::Lost { token: 1 })]));
}

#[test]
fn a_refusal_needs_a_holder() {
    let take = op(1, 10, 20, granted(1));
    for (by, right) in [(None, true), (Some(1), true), (Some(2), false)] {
        assert_eq!(is_right(&[take.clone(), op(2, 30, 40, LockOp::Refused { by })]), right, "{by:?}");
    }
    assert!(!is_right(&[take.clone(), op(2, 0, 5, LockOp::Refused { by: None })]));
    assert!(is_right(&[take, op(2, 0, 15, LockOp::Refused { by: None })]));
}

#[test]
fn a_violation_shows_only_the_relevant_operations() {
    let mut right = history(3, 6, 400);
    let last = right.ops.iter().filter_map(|op| op.returned).max().expect("some were answered");
    let at = |ms_after: u64| last + ms(60_000 + ms_after);
    let late = |session, from, until, what| Op { session, invoked: at(from), returned: Some(at(until)), what };
    right.sessions.insert(77, at(100_000));
    right.ops.extend([late(77, 0, 5, granted(9_000)), late(78, 10, 15, granted(9_001))]);
    let verdict = check(&right, BUDGET);
    let Verdict::Violation(text) = verdict else { panic!("there are two holders: {verdict:?}") };
    assert!(text.contains("token 9000") && text.contains("token 9001"), "{text}");
    assert!(text.lines().count() < 12, "the other {} operations do not matter:\n{text}", right.ops.len());
}

#[test]
fn a_search_beyond_its_limit_is_undecided() {
    let history = history(1, 8, 300);
    let Verdict::Undecided(text) = check(&history, 3) else { panic!("three configurations are too few") };
    assert_eq!(text.matches(" s  session ").count(), history.ops.len(), "{text}");
}

#[test]
fn long_histories_of_many_users_need_few_configurations() {
    let many = history(11, 100, 5_000);
    assert!(many.ops.len() > 4_000, "{}", many.ops.len());
    assert_eq!(check(&many, 20_000), Verdict::Linearizable);
}

#[test]
fn many_acquires_with_an_unknown_outcome_need_few_configurations() {
    for seed in 0..40 {
        assert_eq!(check(&lossy_history(seed, 12, 200, 40.0, 100), 20_000), Verdict::Linearizable, "seed {seed}");
    }
}

/// Finds the verdict by trying every order, and every time at which a grant may end.
fn by_full_search(history: &History) -> bool {
    #[derive(Clone)]
    struct Lock {
        last: Token,
        holder: Option<(Session, Token, At)>,
    }
    fn go(history: &History, left: &[usize], lock: &Lock, now: At) -> bool {
        if left.iter().all(|n| history.ops[*n].returned.is_none()) {
            return true;
        }
        // Wait until the grant ends.
        if let Some((_, _, ends)) = lock.holder
            && go(history, left, &Lock { holder: None, ..lock.clone() }, now.max(ends))
        {
            return true;
        }
        left.iter().any(|n| {
            let op = &history.ops[*n];
            let at = now.max(op.invoked);
            if op.returned.is_some_and(|returned| returned < at) {
                return false;
            }
            let mut next = lock.clone();
            let held = lock.holder.map(|(session, token, _)| (session, token));
            let possible = match op.what {
                LockOp::Granted { token, lease } => {
                    let session = history.sessions.get(&op.session).copied().unwrap_or_default();
                    let ends = lease.map_or(session, |lease| session.min(op.invoked + lease));
                    next = Lock { last: token, holder: Some((op.session, token, ends)) };
                    held.is_none() && token > lock.last
                }
                LockOp::Released { token } => {
                    next.holder = None;
                    held.is_some_and(|held| held.1 == token)
                }
                LockOp::Lost { token } => held.is_none_or(|held| held.1 != token),
                LockOp::Read { held: seen } => held == seen,
                LockOp::Refused { by } => held.is_some_and(|held| by.is_none_or(|by| by == held.1)),
                LockOp::Holds { token } => held == Some((op.session, token)),
                LockOp::Unknown | LockOp::Renewed { .. } => false,
            };
            let rest: Vec<usize> = left.iter().copied().filter(|other| other != n).collect();
            possible && go(history, &rest, &next, at)
        })
    }
    let all: Vec<usize> = (0..history.ops.len()).collect();
    go(history, &all, &Lock { last: 0, holder: None }, At::ZERO)
}

fn any_what() -> impl Strategy<Value = LockOp> {
    let token = 1..4_u64;
    prop_oneof![
        4 => (token.clone(), prop::option::of(5..30_u64))
            .prop_map(|(token, lease)| LockOp::Granted { token, lease: lease.map(ms) }),
        3 => token.clone().prop_map(|token| LockOp::Released { token }),
        1 => token.clone().prop_map(|token| LockOp::Lost { token }),
        2 => prop::option::of((1..3_u128, token.clone())).prop_map(|held| LockOp::Read { held }),
        1 => prop::option::of(token.clone()).prop_map(|by| LockOp::Refused { by }),
        1 => token.prop_map(|token| LockOp::Holds { token }),
    ]
}

fn any_op() -> impl Strategy<Value = Op> {
    (1..3_u128, 0..60_u64, prop::option::weighted(0.85, 0..40_u64), any_what()).prop_map(
        |(session, invoked, took, what)| Op {
            session,
            invoked: ms(invoked),
            returned: took.map(|took| ms(invoked + took)),
            what,
        },
    )
}

/// The part of a correct history that a wrong answer can contradict.
struct Certain<'a> {
    /// A grant and its release. The lock was certainly held in between.
    held: (&'a Op, &'a Op),
}

/// Picks a grant whose answer came before its release was sent, with both answered while the session and the lease
/// lived.
fn certainly_held<'a>(history: &'a History, pick: &mut crate::bench::workload::FastRng) -> Option<Certain<'a>> {
    let mut found = Vec::new();
    for grant in &history.ops {
        let LockOp::Granted { token, lease } = grant.what else { continue };
        let release = history.ops.iter().find(|op| op.what == LockOp::Released { token } && op.returned.is_some());
        let (Some(release), Some(answered)) = (release, grant.returned) else { continue };
        let session = history.sessions.get(&grant.session).copied().unwrap_or_default();
        let until = lease.map_or(session, |lease| session.min(grant.invoked + lease));
        if release.invoked > answered + ms(4) && until > release.invoked {
            found.push((grant, release));
        }
    }
    let held = *found.get(pick.below(found.len() as u64) as usize)?;
    Some(Certain { held })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn correct_histories_pass(seed in any::<u64>(), users in 1..12_usize, ops in 1..250_usize, lost in 0.0..30.0) {
        let history = lossy_history(seed, users, ops, lost, 3);
        prop_assert_eq!(check(&history, BUDGET), Verdict::Linearizable);
    }

    #[test]
    fn small_histories_get_the_verdict_of_a_full_search(ops in prop::collection::vec(any_op(), 1..7), until in (0..80_u64, 0..80_u64)) {
        let sessions = [(1, ms(until.0)), (2, ms(until.1))].into();
        let history = History { name: "a".to_owned(), ops, sessions };
        let right = by_full_search(&history);
        match check(&history, BUDGET) {
            Verdict::Linearizable => prop_assert!(right),
            Verdict::Violation(text) => prop_assert!(!right, "{}", text),
            Verdict::Undecided(_) => prop_assert!(false, "undecided"),
        }
    }

    #[test]
    fn one_wrong_answer_is_found(seed in any::<u64>(), kind in 0..6_u32) {
        let right = history(seed, 5, 150);
        let mut pick = crate::bench::workload::FastRng::new(seed);
        let Some(Certain { held: (grant, release) }) = certainly_held(&right, &mut pick) else { return Ok(()) };
        let (LockOp::Granted { token, .. }, Some(answered), Some(released)) = (&grant.what, grant.returned, release.returned)
        else { return Ok(()) };
        let mut wrong = right.clone();
        let stranger = |invoked: At, returned: At, what| Op { session: 999, invoked, returned: Some(returned), what };
        let within = |what| stranger(answered + ms(1), answered + ms(2), what);
        let after = |what| stranger(released + ms(1), released + ms(2), what);
        match kind {
            // A read that misses the holder, and one that names an old one.
            0 => wrong.ops.push(within(LockOp::Read { held: None })),
            1 => wrong.ops.push(after(LockOp::Read { held: Some((grant.session, *token)) })),
            // A second holder, and a repeated token.
            2 => wrong.ops.push(within(granted(1_000_000))),
            3 => wrong.ops.push(after(granted(*token))),
            // A holder that loses the lock too early.
            4 => wrong.ops.push(Op { session: grant.session, ..within(LockOp::Lost { token: *token }) }),
            // Two successive grants with swapped answers.
            _ => {
                let later = right.ops.iter().position(|op| {
                    matches!(op.what, LockOp::Granted { token: other, .. } if other > *token) && op.invoked > released
                });
                let first = right.ops.iter().position(|op| op == grant);
                let (Some(later), Some(first)) = (later, first) else { return Ok(()) };
                if wrong.ops[later].returned.is_none() { return Ok(()) }
                let what = wrong.ops[later].what.clone();
                wrong.ops[later].what = std::mem::replace(&mut wrong.ops[first].what, what);
            }
        }
        let verdict = check(&wrong, BUDGET);
        prop_assert!(matches!(verdict, Verdict::Violation(_)), "{kind}: {verdict:?}");
    }
}
