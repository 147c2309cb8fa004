//! Tests of a service with deadlines that asks for more locks than the cluster can grant.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wardlock_protocol::*;
use wardlock_wire::{Op, Refusal, Response};

use super::fake::{Fake, Reply, grant, healthy, map, refuse};
use crate::{Client, Error, LockError, NodeId};

const LEADER: NodeId = NodeId(1);
const MS: Duration = Duration::from_millis(1);
const DEADLINE: Duration = Duration::from_millis(250);
/// The cluster's best rate, in locks a second.
const RATE: usize = 1_000;

/// A cluster that grants one lock in each millisecond, in the order of their arrival, and never a lock named `busy…`.
fn cluster() -> Arc<Fake> {
    cluster_with(MS, |_| 5 * MS)
}

/// Such a cluster that needs this time for each lock. An answer then has the `delay` of the lock's name.
fn cluster_with(service: Duration, delay: fn(&str) -> Duration) -> Arc<Fake> {
    let free_at = Mutex::new(Instant::now());
    Fake::new(map(1, 1), move |node, _, op| match op {
        _ if node != LEADER => refuse(Refusal::NotLeader { hint: Some(LEADER) }),
        Op::Write(Command::Acquire(acquire)) if acquire.key.name.as_str().starts_with("busy") => Reply::Never,
        Op::Write(Command::Acquire(acquire)) => {
            let mut free_at = free_at.lock().expect("no panic");
            *free_at = Instant::now().max(*free_at) + service;
            let granted = Response::Outcome(Outcome::Granted(grant(acquire, 1, Millis(0))));
            Reply::After(*free_at - Instant::now() + delay(acquire.key.name.as_str()), Ok(granted))
        }
        _ => healthy(op),
    })
}

/// Starts two tasks in each millisecond for four seconds, and returns the results of those that began in the last two.
async fn twice_the_rate<F: Future<Output: Send> + Send + 'static>(order: impl Fn(String) -> F) -> Vec<F::Output> {
    let (mut tasks, mut ticks) = (Vec::new(), tokio::time::interval(MS));
    for number in (0..8 * RATE).step_by(2) {
        ticks.tick().await;
        tasks.extend([number, number + 1].map(|number| tokio::spawn(order(number.to_string()))));
    }
    join_all(tasks).await.into_iter().skip(4 * RATE).map(|result| result.expect("no panic")).collect()
}

async fn is_in_time(client: Client, name: String) -> bool {
    matches!(timeout(DEADLINE, client.lock(&name).wait(DEADLINE / 2).run(async |_| ())).await, Ok(Ok(())))
}

#[tokio::test(start_paused = true)]
async fn most_of_the_best_rate_succeeds_in_time_and_a_patient_caller_is_served() {
    let client = cluster().client().await;
    let patient = async {
        sleep(2_000 * MS).await;
        timeout(1_000 * MS, client.lock("patient").wait(60_000 * MS).acquire()).await
    };
    let (results, patient) = tokio::join!(twice_the_rate(|name| is_in_time(client.clone(), name)), patient);
    let in_time = results.into_iter().filter(|is_in_time| *is_in_time).count();
    assert!(in_time >= 2 * RATE * 9 / 10, "{in_time}");
    assert!(matches!(patient, Ok(Ok(_))), "{patient:?}");
}

#[tokio::test(start_paused = true)]
async fn the_window_leaves_half_of_the_deadline_for_the_work() {
    let client = cluster().client().await;
    let results = twice_the_rate(|name| {
        let client = client.clone();
        async move {
            let lock = client.lock(&name).wait(DEADLINE);
            timeout(DEADLINE, lock.run(async |_| sleep(DEADLINE / 2).await)).await == Ok(Ok(()))
        }
    });
    let in_time = results.await.into_iter().filter(|is_in_time| *is_in_time).count();
    assert!(in_time >= 2 * RATE * 9 / 10, "{in_time}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_cannot_meet_its_time_limit_is_refused_before_it_is_sent() {
    let client = cluster().client().await;
    let results = twice_the_rate(|name| {
        let client = client.clone();
        async move { client.lock(&name).timeout(DEADLINE).run(async |_| ()).await }
    });
    let results = results.await;
    let count = |expected: Result<(), LockError>| results.iter().filter(|result| **result == expected).count();
    let (granted, refused) = (count(Ok(())), count(Err(Error::Overloaded.into())));
    assert!(granted >= 2 * RATE * 9 / 10 && granted + refused >= results.len() * 98 / 100, "{granted} and {refused}");
}

#[tokio::test(start_paused = true)]
async fn most_of_the_excess_with_a_short_wait_is_refused_at_once() {
    let client = cluster().client().await;
    let results = twice_the_rate(|name| {
        let (client, began) = (client.clone(), Instant::now());
        async move {
            let result = timeout(DEADLINE, client.lock(&name).wait(DEADLINE).run(async |_| ())).await;
            result == Ok(Err(Error::Overloaded.into())) && began.elapsed() < MS
        }
    });
    let refused = results.await.into_iter().filter(|is_refused| *is_refused).count();
    // The window can be fuller at the start of these two seconds than at their end.
    assert!((3 * RATE / 2..=2 * RATE + RATE / 10).contains(&refused), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn short_waits_begin_the_limit_before_a_caller_gives_up() {
    let client = cluster_with(MS / 5, |_| MS).client().await;
    let mut tasks = Vec::new();
    for number in 0..3_000 {
        let client = client.clone();
        tasks
            .push(tokio::spawn(async move { client.lock(&number.to_string()).wait(DEADLINE).run(async |_| ()).await }));
        if number % 10 == 0 {
            sleep(MS).await;
        }
    }
    let results = join_all(tasks).await.into_iter().map(|result| result.expect("no panic"));
    let refused: Vec<_> = results.enumerate().filter(|(_, result)| *result == Err(Error::Overloaded.into())).collect();
    // Hundreds of requests are in flight, and the answers take longer than their target, after about 150 ms.
    assert!(refused.len() > 200 && refused[0].0 > 1_200, "{} from {:?}", refused.len(), refused.first());
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_in_its_work_begins_the_limit() {
    let client = cluster_with(MS, |name| if name == "fast" { MS } else { 100 * MS }).client().await;
    assert!(is_in_time(client.clone(), "fast".to_owned()).await);
    let burst = async || {
        let calls = (0..100).map(|number| is_in_time(client.clone(), number.to_string()));
        join_all(calls).await.into_iter().filter(|is_in_time| *is_in_time).count()
    };
    assert_eq!(burst().await, 100);
    assert!(timeout(DEADLINE, client.lock("slow").run(async |_| sleep(DEADLINE).await)).await.is_err());
    assert!(burst().await < 100);
}

#[tokio::test(start_paused = true)]
async fn the_window_grows_again_if_the_cluster_is_slow_without_a_queue() {
    let client = cluster_with(Duration::ZERO, |name| if name == "fast" { MS } else { 100 * MS }).client().await;
    assert!(is_in_time(client.clone(), "fast".to_owned()).await);
    assert!(timeout(DEADLINE, client.lock("slow").run(async |_| sleep(DEADLINE).await)).await.is_err());
    let results = twice_the_rate(|name| is_in_time(client.clone(), name)).await;
    let in_time = results.into_iter().filter(|is_in_time| *is_in_time).count();
    assert!(in_time >= 4 * RATE * 9 / 10, "{in_time}");
}

#[tokio::test(start_paused = true)]
async fn a_process_that_is_behind_stops_sending_requests_whose_deadline_has_passed() {
    let fake = cluster();
    let (client, deadline) = (fake.client().await, Instant::now());
    assert!(is_in_time(client.clone(), "first".to_owned()).await);
    for number in 0..2 * RATE {
        assert!(timeout_at(deadline, client.lock(&number.to_string()).wait(DEADLINE).acquire()).await.is_err());
        tokio::task::yield_now().await;
    }
    let sent = fake.writes().into_iter().filter(|it| matches!(it, Command::Acquire(it) if it.wait > Millis(0))).count();
    assert!(sent < RATE / 2, "{sent}");
    // The cluster first works through those that were sent.
    sleep(2 * DEADLINE).await;
    assert!(is_in_time(client, "last".to_owned()).await);
}

#[tokio::test(start_paused = true)]
async fn callers_that_give_up_on_busy_locks_hold_up_nobody() {
    let fake = cluster();
    let client = fake.client().await;
    assert!(is_in_time(client.clone(), "free".to_owned()).await);
    twice_the_rate(|name| is_in_time(client.clone(), format!("busy{name}"))).await;
    let sent = fake.writes().into_iter().filter(|it| matches!(it, Command::Acquire(it) if it.wait > Millis(0)));
    assert!(sent.count() > 8 * RATE);
}
