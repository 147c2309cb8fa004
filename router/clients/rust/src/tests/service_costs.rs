//! Tests that a change costs those who follow a service about its own size.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use wardlock_protocol::*;

use super::services::{Shard, key, name};
use crate::{Client, Session, services::watch::changed_endpoints};

const SECOND: Duration = Duration::from_secs(1);
const CHANGES: u128 = 80;
/// An instance takes about 50 bytes, and so does an event.
const MAX_BYTES: usize = 200 * CHANGES as usize;

/// A service with 1,000 instances.
struct Setup {
    shard: Arc<Shard>,
    client: Client,
    session: Session,
}

impl Setup {
    async fn new() -> Setup {
        let shard = Shard::new();
        let (client, _) = shard.client().await;
        let session = client.session("w").open().await.unwrap();
        // This attaches the session.
        let first = session.register("pay", "first").address("h").port(1).open().await.unwrap();
        (0..1_000).for_each(|n| shard.register(10_000 + n, &session, &format!("i{n:03}"), 7));
        first.deregister().await.unwrap();
        Setup { shard, client, session }
    }

    /// Adds, replaces or removes an instance, or changes its health.
    fn change(&self, n: u128) {
        let id = format!("i{n:03}");
        match n % 4 {
            0 => self.shard.register(n, &self.session, &format!("{id}-new"), 8),
            1 => self.shard.register(n, &self.session, &id, 9),
            2 => self.remove(n, &id),
            _ => self.report(n, &id, Health::Critical),
        }
    }

    fn remove(&self, request: u128, id: &str) {
        self.shard.apply(Command::Deregister { request, key: key(), instance: name(id), session: None });
    }

    fn report(&self, request: u128, id: &str, health: Health) {
        let session = self.session.id();
        self.shard.apply(Command::ReportHealth { request, key: key(), instance: name(id), session, health });
    }

    /// Returns the bytes that were read since the last call.
    fn take_bytes(&self) -> usize {
        self.shard.answered_bytes.swap(0, Ordering::Relaxed)
    }

    fn assert_cheap(&self) {
        let bytes = self.take_bytes();
        println!("{CHANGES} changes cost {bytes} bytes");
        assert!(bytes < MAX_BYTES, "{bytes}");
    }

    async fn list(&self) -> Vec<InstanceView> {
        self.client.service("pay").list().await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_reads_no_list_after_a_change() {
    let setup = Setup::new().await;
    let mut cache = setup.client.cache_services("").await.unwrap();
    println!("the list costs {} bytes", setup.take_bytes());
    for n in 0..CHANGES {
        setup.change(n);
        timeout(SECOND, cache.changed()).await.unwrap().unwrap();
        sleep(SECOND / 10).await;
    }
    setup.assert_cheap();
    assert_eq!(*cache.get("pay").unwrap(), setup.list().await);
}

#[tokio::test(start_paused = true)]
async fn a_cache_combines_the_changes_of_one_instance() {
    let setup = Setup::new().await;
    let cache = setup.client.cache_services("").await.unwrap();
    setup.shard.register(1, &setup.session, "i001", 9);
    setup.report(2, "i001", Health::Warning);
    setup.report(3, "i002", Health::Warning);
    setup.remove(4, "i002");
    setup.remove(5, "i003");
    setup.shard.register(6, &setup.session, "i003", 9);
    setup.shard.register(7, &setup.session, "brief", 9);
    setup.remove(8, "brief");
    setup.shard.register(9, &setup.session, "new", 9);
    setup.report(10, "new", Health::Critical);
    sleep(SECOND).await;
    assert_eq!(*cache.get("pay").unwrap(), setup.list().await);

    for (request, view) in (20_000..).zip(setup.list().await) {
        setup.remove(request, view.instance.as_str());
    }
    sleep(SECOND).await;
    assert_eq!(cache.get("pay"), None);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reads_no_list_after_a_change() {
    let setup = Setup::new().await;
    let mut watch = setup.client.service("pay").watch().await.unwrap();
    watch.next().await.unwrap();
    setup.take_bytes();
    for n in 0..CHANGES {
        setup.change(n);
        timeout(SECOND, watch.next()).await.unwrap().unwrap();
    }
    setup.assert_cheap();
}

#[tokio::test(start_paused = true)]
async fn a_polled_watch_reads_the_list_again_only_after_a_gap() {
    let setup = Setup::new().await;
    let mut watch = setup.client.service("pay").watch().await.unwrap();
    let mut count = async || {
        let changed = changed_endpoints(&mut watch).await.unwrap();
        changed.map(|all| all.iter().filter(|endpoint| endpoint.health.is_healthy()).count())
    };
    assert_eq!(count().await, Some(1_000));
    assert_eq!(count().await, None);
    setup.take_bytes();
    let mut last = None;
    for n in 0..CHANGES {
        setup.change(n);
        last = count().await.or(last);
    }
    assert_eq!(last, Some(980));
    setup.assert_cheap();

    setup.remove(99, "i999");
    for n in 0..=limits::EVENTS as u128 {
        setup.shard.register(100_000 + n, &setup.session, "i500", 1 + (n % 2) as u16);
    }
    assert_eq!(count().await, Some(979));
}
