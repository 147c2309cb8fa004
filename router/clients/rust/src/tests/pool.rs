//! Tests of locks without an explicit session.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};
use wardlock_protocol::*;
use wardlock_wire::{Op, Response};

use super::fake::{Fake, Reply, grant, healthy, map, outcome};
use crate::{Client, Error, Guard, LockError, pool::queue::IN_FLIGHT};

const SECOND: Duration = Duration::from_secs(1);
const HOLDS: usize = 150;

/// A cluster that grants every request, as it does for shared locks.
fn generous() -> Arc<Fake> {
    Fake::new(map(1, 1), |_, _, op| healthy(op))
}

fn count(fake: &Fake, is_counted: impl Fn(&Command) -> bool) -> usize {
    fake.writes().iter().filter(|command| is_counted(command)).count()
}

fn opened(fake: &Fake) -> usize {
    count(fake, |command| matches!(command, Command::OpenSession { .. }))
}

async fn take(client: &Client, name: &str) -> Guard {
    client.lock(name).shared().acquire().await.expect("granted")
}

/// Holds a name many times.
async fn fill(client: &Client, name: &str) -> Vec<Guard> {
    join_all((0..HOLDS).map(|_| take(client, name))).await
}

/// A cluster that takes its time to grant a shared lock, and to refuse a try of an exclusive one.
fn slow(delay: Duration) -> Arc<Fake> {
    Fake::new(map(1, 1), move |_, _, op| {
        let Op::Write(Command::Acquire(acquire)) = op else { return healthy(op) };
        let outcome = match acquire.mode {
            Mode::Shared => Outcome::Granted(grant(acquire, 1, Millis(0))),
            _ if acquire.wait > Millis(0) => return Reply::Never,
            _ => Outcome::Held(Blocked { holders: Vec::new(), holder_count: 1, waiters: 0, lock_delay_until: None }),
        };
        Reply::After(delay, Ok(Response::Outcome(outcome)))
    })
}

#[tokio::test(start_paused = true)]
async fn different_names_share_one_session_which_has_the_clients_settings() {
    let fake = generous();
    let client = fake.client().await.with_client_id("worker").with_session_ttl(30 * SECOND);
    let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let guards = join_all(names.iter().map(|name| take(&client, name))).await;
    let leadership = client.election("0").campaign(SECOND).await.expect("elected");
    assert_eq!(opened(&fake), 1);
    assert_eq!((guards[0].session().client_id(), guards[0].session().ttl()), ("worker", 30 * SECOND));
    assert_eq!(leadership.grant().value.as_deref(), Some("worker"));
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_tries_or_short_waits_gets_every_hold_each_in_its_own_session() {
    for wait in [Duration::ZERO, SECOND / 1000] {
        let fake = slow(SECOND / 100);
        let client = fake.client().await;
        let burst = (0..HOLDS).map(|_| client.lock("a").shared().wait(wait).acquire());
        let guards = try_join_all(burst).await.expect("granted");
        assert_eq!(guards.iter().map(|guard| guard.session().id()).collect::<BTreeSet<_>>().len(), HOLDS);
        assert!(take(&client, "b").await.is_held());
        assert_eq!(opened(&fake), HOLDS);
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_tries_behind_long_waits_share_a_few_refusals() {
    let fake = slow(SECOND / 10);
    let client = fake.client().await;
    let waits = join_all((0..100).map(|_| client.lock("a").wait(60 * SECOND).acquire()));
    let tries = async {
        sleep(SECOND).await;
        let refused = join_all((0..5_000).map(|_| client.lock("a").acquire()));
        let (refused, _other_mode) = tokio::join!(refused, async {
            sleep(SECOND / 20).await;
            take(&client, "a").await
        });
        assert!(refused.iter().all(|result| matches!(result, Err(LockError::Held(by)) if by.holder_count == 1)));
        assert!(matches!(client.lock("a").wait(SECOND).acquire().await, Err(LockError::WaitTimeout(_))));
    };
    tokio::select! {
        _ = waits => panic!("the waits have ended first"),
        () = tries => {}
    }
    assert_eq!(count(&fake, |command| matches!(command, Command::Acquire(it) if it.wait > Millis(0))), IN_FLIGHT);
    assert!(count(&fake, |command| matches!(command, Command::Acquire(_))) < 5 * IN_FLIGHT);
}

#[tokio::test(start_paused = true)]
async fn local_waiters_are_served_in_order_and_those_that_left_are_skipped() {
    let client = slow(SECOND).client().await;
    let served = Mutex::new(Vec::new());
    let waiter = async |number: u32, gives_up_after: Duration| {
        sleep(number * SECOND / 10).await;
        if let Ok(guard) = timeout(gives_up_after, client.lock("a").shared().wait(60 * SECOND).acquire()).await {
            served.lock().expect("served").push(number);
            guard.expect("granted").release().await.expect("released");
        }
    };
    // These leave room for one request at a time.
    let ahead = join_all((1..IN_FLIGHT).map(|_| client.lock("a").wait(60 * SECOND).acquire()));
    let waiters = [(1, 9), (2, 9), (3, 1), (4, 9), (11, 9)].map(|(number, seconds)| waiter(number, seconds * SECOND));
    tokio::join!(ahead, join_all(waiters));
    assert_eq!(*served.lock().expect("served"), [1, 2, 4, 11]);
}

#[tokio::test(start_paused = true)]
async fn a_name_stays_in_use_until_its_release_or_its_cancel_is_answered() {
    let is_down = Arc::new(AtomicBool::new(true));
    let down = Arc::clone(&is_down);
    let fake = Fake::new(map(1, 1), move |_, _, op| match op {
        Op::Write(Command::Release { .. } | Command::Cancel { .. }) if down.load(Ordering::Relaxed) => Reply::Never,
        Op::Write(Command::Acquire(acquire)) if acquire.wait > Millis(0) => Reply::Never,
        _ => healthy(op),
    });
    let client = fake.client().await.with_session_ttl(600 * SECOND);
    let first = take(&client, "released").await.session().id();
    assert!(timeout(SECOND, client.lock("cancelled").wait(60 * SECOND).acquire()).await.is_err());
    sleep(30 * SECOND).await;
    for name in ["released", "cancelled"] {
        assert_ne!(take(&client, name).await.session().id(), first, "{name}");
    }
    is_down.store(false, Ordering::Relaxed);
    sleep(30 * SECOND).await;
    for name in ["released", "cancelled"] {
        assert_eq!(take(&client, name).await.session().id(), first, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_needs_a_session_without_any_of_its_names_and_frees_them_one_by_one() {
    let fake = Fake::new(map(1, 1), |_, _, op| match op {
        Op::Write(Command::Reserve(reserve)) => {
            let member = |(member, token): (&Member, u64)| Grant {
                lock_id: LockId::new(reserve.session, Token(token), &member.key),
                ..grant(&super::guards::blank(), token, Millis(0))
            };
            outcome(Outcome::Claimed(reserve.members.iter().zip(2..).map(member).collect()))
        }
        _ => healthy(op),
    });
    let client = fake.client().await;
    let single = take(&client, "a").await;
    let mut set: Vec<Guard> = client.locks(["a", "b"]).acquire().await.expect("granted").into_iter().collect();
    let second = set[0].session().id();
    assert_ne!(second, single.session().id());
    set.remove(0).release().await.expect("released");
    assert_eq!(take(&client, "a").await.session().id(), second);
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_replaced_and_its_locks_stay_lost() {
    let ended = Arc::new(Mutex::new(None));
    let known = Arc::clone(&ended);
    let fake = Fake::new(map(1, 1), move |_, _, op| match op {
        Op::Write(Command::Acquire(acquire)) if *known.lock().expect("ended") == Some(acquire.session) => {
            outcome(Outcome::Ended)
        }
        _ => healthy(op),
    });
    let client = fake.client().await;
    let old = take(&client, "a").await;
    *ended.lock().expect("ended") = Some(old.session().id());
    let new = take(&client, "b").await;
    assert!(new.is_held() && !old.is_held());
    assert_eq!(count(&fake, |command| matches!(command, Command::Acquire(it) if it.key == *old.key())), 1);
}

#[tokio::test(start_paused = true)]
async fn idle_sessions_are_closed_and_then_the_client_ends() {
    let fake = generous();
    let client = fake.client().await;
    let closed = || count(&fake, |command| matches!(command, Command::CloseSession { .. }));
    let mut guards = fill(&client, "a").await;
    try_join_all(guards.drain(1..).map(Guard::release)).await.expect("released");
    sleep(21 * SECOND).await;
    assert_eq!(closed(), HOLDS - 1);
    assert!(guards[0].is_held());
    drop((guards, client));
    sleep(21 * SECOND).await;
    assert_eq!((closed(), Arc::strong_count(&fake)), (HOLDS, 1));
}

#[tokio::test(start_paused = true)]
async fn acquires_share_the_failure_to_open_a_session() {
    let fake = Fake::new(map(1, 1), |_, _, _| Reply::Never);
    let (client, began) = (fake.client().await, Instant::now());
    for result in join_all(["a", "b", "c"].map(|name| client.lock(name).acquire())).await {
        assert!(matches!(result, Err(LockError::Call(Error::Unavailable { .. }))), "{result:?}");
    }
    assert!(began.elapsed() <= 11 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn each_guard_of_a_hierarchy_has_a_session_of_its_own() {
    let fake = generous();
    let client = fake.client().await;
    let names = ["{a}", "{a}/b", "{a}/c/d", "{b}/a"];
    let guards = try_join_all(names.map(|name| client.lock(name).hierarchy().acquire())).await.expect("granted");
    assert_eq!(guards[..3].iter().map(|guard| guard.session().id()).collect::<BTreeSet<_>>().len(), 3);
    assert_eq!(opened(&fake), 3, "another root shares a session");
}

#[tokio::test(start_paused = true)]
async fn after_a_wait_the_next_part_of_a_set_has_a_newer_id_than_the_calls_meanwhile() {
    let fake = Fake::new(map(1, 2), |_, _, op| match op {
        Op::Write(Command::Reserve(reserve)) if reserve.wait == Millis(0) => {
            let by = Blocked { holders: Vec::new(), holder_count: 1, waiters: 0, lock_delay_until: None };
            outcome(Outcome::Hindered(FailedMember {
                key: reserve.members[0].key.clone(),
                why: MemberFailure::Held(by),
            }))
        }
        Op::Write(Command::Reserve(_)) => Reply::After(2 * SECOND, Ok(Response::Outcome(Outcome::Reserved))),
        _ => healthy(op),
    });
    let client = fake.client().await;
    let set = client.locks(["a", "b", "c", "d", "e", "f"]).wait(60 * SECOND).acquire();
    let _ended = tokio::join!(timeout(3 * SECOND, set), async {
        sleep(SECOND).await;
        take(&client, "other").await
    });
    let seq = |command| match command {
        Command::Acquire(Acquire { request: RequestId::Native { seq, .. }, .. })
        | Command::Reserve(Reserve { request: RequestId::Native { seq, .. }, wait: Millis(1..), .. }) => Some(seq),
        _ => None,
    };
    let sent: Vec<u64> = fake.writes().into_iter().filter_map(seq).collect();
    assert!(sent.len() == 3 && sent.is_sorted(), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn a_higher_priority_passes_the_local_queue() {
    let fake = slow(SECOND);
    let client = fake.client().await;
    let priorities = [0; 100].into_iter().chain([-1, 9, 9]);
    let waits = priorities.map(|priority| client.lock("a").wait(60 * SECOND).priority(priority).acquire());
    assert!(timeout(SECOND, join_all(waits)).await.is_err());
    let sent =
        [-1, 0, 9].map(|priority| count(&fake, |it| matches!(it, Command::Acquire(it) if it.priority == priority)));
    assert_eq!(sent, [0, IN_FLIGHT, 2]);
}
