//! Tests of acquires whose time runs out, and of what they leave behind.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use wardlock_protocol::*;
use wardlock_wire::{Op, Refusal, RequestKind, RequestOutcome};

use super::fake::{Fake, Reply, healthy, map, outcome, refuse};
use crate::{Error, LockError};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_wait_ends_a_second_late_and_a_try_after_five() {
    let fake = Fake::new(map(1, 3), |_, _, op| match op {
        Op::Write(Command::Acquire(_) | Command::Reserve(_)) => Reply::Never,
        _ => healthy(op),
    });
    let (client, silent) = (fake.client().await, Fake::new(map(1, 1), |_, _, _| Reply::Never).client().await);
    let session = client.session("own").open().await.expect("open");
    for (wait, limit) in [(SECOND, 2 * SECOND), (Duration::ZERO, 5 * SECOND)] {
        let began = Instant::now();
        let (pooled, own, set, unsent) = tokio::join!(
            client.lock("a").wait(wait).acquire(),
            session.lock("a").wait(wait).acquire(),
            client.locks(["b", "c", "d"]).wait(wait).acquire(),
            silent.lock("a").wait(wait).acquire(),
        );
        assert!(began.elapsed() <= limit + SECOND / 50, "{:?}", began.elapsed());
        assert_eq!(own.err(), Some(Error::OutcomeUnknown.into()));
        for error in [pooled.err(), set.err().map(|error| error.why), unsent.err()] {
            assert!(matches!(error, Some(LockError::Call(Error::Unavailable { .. }))), "{error:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_request_is_cancelled_if_its_repeat_fails() {
    for is_set in [false, true] {
        let is_queued = AtomicBool::new(false);
        let fake = Fake::new(map(1, 1), move |_, _, op| match op {
            Op::Write(Command::Acquire(_) | Command::Reserve(_)) => match is_queued.swap(true, Ordering::Relaxed) {
                false => outcome(Outcome::Queued { position: 1 }),
                true => refuse(Refusal::NoQuorum),
            },
            _ => healthy(op),
        });
        let client = fake.client().await;
        match is_set {
            false => assert!(client.lock("a").wait(60 * SECOND).acquire().await.is_err()),
            true => assert!(client.locks(["a"]).wait(60 * SECOND).acquire().await.is_err()),
        }
        sleep(SECOND).await;
        assert!(fake.writes().iter().any(|command| matches!(command, Command::Cancel { .. })), "set: {is_set}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_whose_id_is_too_old_is_sent_again() {
    let fake = Fake::new(map(1, 1), |_, _, op| match op {
        Op::Write(Command::Release { request: RequestId::Native { seq: 2, .. }, .. }) => outcome(Outcome::TooOld),
        _ => healthy(op),
    });
    let client = fake.client().await;
    drop(client.lock("a").acquire().await.expect("granted"));
    sleep(2 * SECOND).await;
    assert_eq!(fake.writes().iter().filter(|command| matches!(command, Command::Release { .. })).count(), 2);
}

/// A cluster that opens sessions, and then answers no request for a lock.
fn stalled() -> Arc<Fake> {
    Fake::new(map(1, 1), |_, _, op| match op {
        Op::Write(command) if command.key().is_some() => Reply::Never,
        _ => healthy(op),
    })
}

#[tokio::test(start_paused = true)]
async fn a_wait_behind_unanswered_requests_is_no_busy_lock() {
    let client = stalled().client().await;
    for result in join_all((0..100).map(|_| client.lock("a").wait(SECOND).acquire())).await {
        assert!(matches!(result, Err(LockError::Call(Error::Unavailable { .. }))), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn acquires_that_an_outage_keeps_from_being_sent_are_reported_as_failed() {
    for (fake, sent) in [(Fake::new(map(1, 1), |_, _, _| Reply::Never), 0), (stalled(), 16)] {
        let client = fake.client().await;
        let acquire = || timeout(SECOND / 4, client.lock("a").wait(SECOND).acquire());
        join_all((0..sent).map(|_| acquire())).await;
        fake.reports.lock().unwrap().clear();
        join_all((0..40).map(|_| acquire())).await;
        let reports = fake.reports.lock().unwrap();
        let failed =
            reports.iter().filter(|it| (it.kind, it.outcome) == (RequestKind::Acquire, RequestOutcome::Failed));
        assert_eq!(failed.count(), 40);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_closed_after_its_lock_delay_although_its_guard_is_kept() {
    let fake = Fake::new(map(1, 1), |_, _, op| if let Op::KeepAlive { .. } = op { Reply::Never } else { healthy(op) });
    let client = fake.client().await;
    let is_closed = || fake.writes().iter().any(|command| matches!(command, Command::CloseSession { .. }));
    let guard = client.lock("a").lock_delay(3 * SECOND).acquire().await.expect("granted");
    guard.lost().await;
    sleep(2 * SECOND).await;
    assert!(!is_closed());
    sleep(2 * SECOND).await;
    assert!(is_closed());
}
