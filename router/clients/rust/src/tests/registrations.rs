//! Tests of registrations that outlast their sessions.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::FutureExt;
use tokio::time::{sleep, timeout};
use wardlock_protocol::*;

use super::services::{Shard, key, name};
use crate::{Client, Error, LastingRegistration, RegisterError, SessionState};

/// Longer than a TTL, a check's interval and the longest backoff.
const A_WHILE: Duration = Duration::from_secs(30);

async fn register(client: &Client, port: u16) -> LastingRegistration {
    client.register("pay", "i").address("h").port(port).metadata("zone", "a").open().await.unwrap()
}

async fn listed(client: &Client) -> Option<(u16, Health)> {
    client.service("pay").instance("i").await.unwrap().map(|view| (view.spec.port, view.health))
}

/// Runs `meanwhile` in an outage in which the session expires, and waits for the recovery.
async fn outage(shard: &Shard, session: SessionId, meanwhile: impl Future<Output = ()>) {
    shard.is_down.store(true, Ordering::Relaxed);
    sleep(A_WHILE).await;
    meanwhile.await;
    shard.apply(Command::DropSession { session, reason: EndReason::SessionExpired });
    shard.is_down.store(false, Ordering::Relaxed);
    sleep(A_WHILE).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_returns_after_an_outage_with_its_latest_health() {
    let shard = Shard::new();
    let (client, _fake) = shard.client().await;
    let registration = register(&client, 1).await;
    registration.set_health(Health::Critical);
    sleep(Duration::from_millis(50)).await;
    assert_eq!(listed(&client).await, Some((1, Health::Critical)));

    outage(&shard, registration.session_id(), async { registration.set_health(Health::Warning) }).await;
    let view = client.service("pay").instance("i").await.unwrap().unwrap();
    assert_eq!((view.health, view.session, view.spec.metadata.len()), (Health::Warning, registration.session_id(), 1));
    assert_eq!(registration.ended().now_or_never(), None);
    registration.deregister().await.unwrap();
    assert_eq!(listed(&client).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_has_outlasted_an_outage_stays_listed_while_it_moves_to_a_new_session() {
    let shard = Shard::new();
    let (client, _fake) = shard.client().await;
    let registration = register(&client, 1).await;
    let lost = registration.session_id();
    shard.is_down.store(true, Ordering::Relaxed);
    sleep(A_WHILE).await;
    shard.is_down.store(false, Ordering::Relaxed);
    for _ in 0..3_000 {
        assert_eq!(listed(&client).await, Some((1, Health::Passing)));
        sleep(Duration::from_millis(1)).await;
    }
    assert_ne!(registration.session_id(), lost);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_deregistered_in_an_outage_does_not_return() {
    let shard = Shard::new();
    let (client, _fake) = shard.client().await;
    let registration = register(&client, 1).await;
    outage(&shard, registration.session_id(), async {
        assert!(timeout(A_WHILE, registration.deregister()).await.unwrap().is_err());
    })
    .await;
    assert_eq!(listed(&client).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_owner_of_an_id_waits_until_it_is_free() {
    let shard = Shard::new();
    let (client, _fake) = shard.client().await;
    let (first, successor) = (register(&client, 1).await, client.with_client_id("successor"));
    let second = register(&successor, 2).await;
    let taken = client.service("pay").instance("i").await.unwrap();
    sleep(A_WHILE).await;
    assert_eq!(client.service("pay").instance("i").await.unwrap(), taken);
    assert_eq!((first.state(), second.state()), (SessionState::Jeopardy, SessionState::Healthy));
    drop(second);
    sleep(A_WHILE).await;
    assert_eq!(listed(&client).await, Some((1, Health::Passing)));
    assert_eq!(first.state(), SessionState::Healthy);

    // This owner comes and goes between two checks.
    register(&successor, 3).await.deregister().await.unwrap();
    sleep(A_WHILE).await;
    assert_eq!(listed(&client).await, Some((1, Health::Passing)));
}

#[tokio::test(start_paused = true)]
async fn a_registration_ends_when_it_is_removed_or_superseded_or_its_client_is_closed() {
    let shard = Shard::new();
    let (client, _fake) = shard.client().await;
    let removed = register(&client, 1).await;
    shard.apply(Command::Deregister { request: 1, key: key(), instance: name("i"), session: None });
    assert_eq!(timeout(A_WHILE, removed.ended()).await, Ok(RegisterError::Taken));
    sleep(A_WHILE).await;
    assert_eq!(listed(&client).await, None);

    let superseded = register(&client, 2).await;
    let closed = register(&client, 3).await;
    assert_eq!(timeout(A_WHILE, superseded.ended()).await, Ok(RegisterError::Taken));
    sleep(A_WHILE).await;
    assert_eq!((superseded.state(), listed(&client).await), (SessionState::Lost, Some((3, Health::Passing))));
    client.close().await.unwrap();
    assert_eq!(timeout(A_WHILE, closed.ended()).await, Ok(Error::Closed.into()));
}
