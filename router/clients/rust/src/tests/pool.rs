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
use wardlock_wire::Op;

use super::fake::{Fake, Reply, grant, healthy, map, outcome};
use crate::{Client, Error, Guard, LockError, pool::SLOTS};

const SECOND: Duration = Duration::from_secs(1);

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

/// Uses a name in every slot.
async fn fill(client: &Client, name: &str) -> Vec<Guard> {
    join_all((0..SLOTS).map(|_| take(client, name))).await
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
async fn each_use_of_a_name_has_its_own_session_up_to_the_limit() {
    let fake = generous();
    let client = fake.client().await;
    let guards = fill(&client, "a").await;
    assert_eq!(guards.iter().map(|guard| guard.session().id()).collect::<BTreeSet<_>>().len(), SLOTS);
    assert!(matches!(client.lock("a").acquire().await, Err(LockError::Held(_))));
    assert!(matches!(client.lock("a").wait(SECOND).acquire().await, Err(LockError::WaitTimeout(_))));
    assert!(take(&client, "b").await.is_held());
    assert_eq!(opened(&fake), SLOTS);
}

#[tokio::test(start_paused = true)]
async fn local_waiters_are_served_in_order_and_those_that_left_are_skipped() {
    let client = generous().client().await;
    let mut guards = fill(&client, "a").await;
    let served = Mutex::new(Vec::new());
    let waiter = async |number: u32, gives_up_after: Duration| {
        if let Ok(guard) = timeout(gives_up_after, client.lock("a").wait(60 * SECOND).acquire()).await {
            served.lock().expect("served").push(number);
            guard.expect("granted").release().await.expect("released");
        }
    };
    let newcomer = async {
        sleep(2 * SECOND).await;
        guards.pop().expect("a guard").release().await.expect("released");
        waiter(4, 9 * SECOND).await;
    };
    tokio::join!(waiter(1, 9 * SECOND), waiter(2, SECOND), waiter(3, 9 * SECOND), newcomer);
    assert_eq!(*served.lock().expect("served"), [1, 3, 4]);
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
    assert_eq!(closed(), SLOTS - 1);
    assert!(guards[0].is_held());
    drop((guards, client));
    sleep(21 * SECOND).await;
    assert_eq!((closed(), Arc::strong_count(&fake)), (SLOTS, 1));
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
async fn a_hierarchy_needs_an_explicit_session() {
    let client = generous().client().await;
    let refused = client.lock("{a}/b").hierarchy().acquire().await.expect_err("refused");
    assert!(refused.to_string().contains("Client::session"), "{refused}");
}
