//! A client that locks at a steady rate, holds a long lock, watches a quiet name, and registers and caches a service.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{SERVICE, SharedTally, connect, create, result};
use crate::driver::{Driver, Handle};

/// The port of each worker's instance.
pub(super) const PORT: u16 = 8000;
/// The time between two acquires.
const INTERVAL: Duration = Duration::from_millis(200);
/// The wait for a lock that nobody else wants.
const WAIT: Duration = Duration::from_secs(5);
/// The time after which a call counts as failed, although the client has not given up.
const STUCK: Duration = Duration::from_secs(30);

pub(super) struct Worker {
    pub(super) name: String,
    driver: Rc<Driver>,
    pub(super) client: Handle,
    cache: Handle,
    /// A watch on locks that nobody takes, so that its only events are gaps.
    watch: Handle,
    tally: SharedTally,
    /// The time since which the steady work has been trying to acquire and release a lock.
    trying_since: Cell<Option<Instant>>,
    /// The time at which its last successful attempt began.
    last_success: Cell<Option<Instant>>,
    long_lock: Cell<Option<Handle>>,
}

impl Worker {
    pub(super) async fn connect(
        name: String,
        driver: Rc<Driver>,
        settings: &Value,
        since: &Value,
        tally: SharedTally,
    ) -> Result<Worker> {
        let client = connect(&driver, &name, settings).await?;
        let cache = create(&driver, "cache", Some(client), json!({"kind": "service", "prefix": SERVICE})).await?;
        let quiet = json!({"kind": "lock", "prefix": "quiet/", "since": since});
        let watch = create(&driver, "watch", Some(client), quiet).await?;
        let (trying_since, last_success, long_lock) = Default::default();
        Ok(Worker { name, driver, client, cache, watch, tally, trying_since, last_success, long_lock })
    }

    pub(super) async fn register(&self) -> Result<()> {
        let instance = json!({"service": SERVICE, "instance": self.name, "address": "192.0.2.200", "port": PORT});
        create(&self.driver, "register", Some(self.client), instance).await.map(drop)
    }

    pub(super) async fn run(&self) {
        tokio::join!(self.lock_steadily(), self.hold_long_lock(), self.count_gaps());
    }

    async fn count_gaps(&self) {
        let mut seen = 0;
        while self.driver.event(self.watch, seen).await.is_ok() {
            seen += 1;
            self.tally.borrow_mut().gaps += 1;
        }
    }

    async fn lock_steadily(&self) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The names reach all shards, and no acquire waits for the cleanup of an earlier one.
        for number in 0..u64::MAX {
            ticks.tick().await;
            let began = Instant::now();
            self.trying_since.update(|since| since.or(Some(began)));
            let guard = self.request(&format!("steady/{}/{number}", self.name), Some(WAIT));
            if self.grant(guard).await.is_some() && self.unlock(guard).await {
                self.count_open_pause();
                self.trying_since.set(None);
                self.last_success.set(Some(began));
            }
        }
    }

    /// Counts the time for which the steady work has been trying, and lets the rest of it count anew.
    pub(super) fn count_open_pause(&self) {
        if let Some(since) = self.trying_since.get() {
            let longest = &mut self.tally.borrow_mut().longest_pause;
            *longest = since.elapsed().max(*longest);
            self.trying_since.set(Some(Instant::now()));
        }
    }

    /// Holds a lock for as long as possible. After a loss it takes the same one again, as the owner of a partition would.
    async fn hold_long_lock(&self) {
        loop {
            let guard = self.request(&format!("long/{}", self.name), Some(WAIT));
            let grant = self.grant(guard).await;
            self.tally.borrow_mut().note_trouble(&self.name, Instant::now());
            if grant.is_some() {
                self.long_lock.set(Some(guard));
                // The only event is `lost`, and a driver that has died has lost its locks too.
                let _ = self.driver.event(guard, 0).await;
                self.long_lock.set(None);
                self.driver.send("unlock", Some(guard), json!({}));
                self.tally.borrow_mut().lost_locks += 1;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Sends an acquire, and returns its guard.
    pub(super) fn request(&self, name: &str, wait: Option<Duration>) -> Handle {
        let mut fields = json!({"name": name});
        if let Some(wait) = wait {
            fields["waitMs"] = (wait.as_millis() as u64).into();
        }
        self.driver.send("lock", Some(self.client), fields)
    }

    /// Waits for an acquire, and returns the fencing token if it succeeds.
    pub(super) async fn grant(&self, guard: Handle) -> Option<u64> {
        let grant = self.count("lock", guard).await;
        if self.driver.try_response(guard).is_none() {
            self.driver.send("cancel", Some(guard), json!({}));
        }
        if grant.is_none() {
            self.tally.borrow_mut().count_failed_acquire(&self.name);
        }
        grant?["token"].as_u64()
    }

    /// Returns whether the release succeeds.
    pub(super) async fn unlock(&self, guard: Handle) -> bool {
        self.count("unlock", self.driver.send("unlock", Some(guard), json!({}))).await.is_some()
    }

    async fn count(&self, op: &str, command: Handle) -> Option<Value> {
        let result = result(&self.driver, command, STUCK).await;
        self.tally.borrow_mut().calls.count(&format!("{} {op}", self.name), result)
    }

    /// Checks that the worker has locked since a time, that its long lock is safe, and that its cache has these entries.
    pub(super) async fn ensure_whole(&self, since: Instant, instances: &Value) -> Result<()> {
        ensure!(self.last_success.get() >= Some(since), "it cannot acquire and release a lock");
        let state = match self.long_lock.get() {
            Some(guard) => self.driver.call("state", guard, json!({})).await?.into_body()?["state"].take(),
            None => "lost".into(),
        };
        ensure!(state == "held", "the state of its long lock is {state}");
        let entries = self.driver.call("view", self.cache, json!({})).await?.into_body()?["entries"].take();
        ensure!(entries == *instances, "its cache has {entries}, not {instances}");
        Ok(())
    }
}
