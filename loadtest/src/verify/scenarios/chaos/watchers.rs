//! Watches of all locks, elections and paths of the run, over all shards, through every fault.
//!
//! Some stay connected. The others disconnect every few seconds, wait for a moment, and resume with another client and
//! their token in text form. That client often has a watch already, whose position is then ahead of the resumed one.
//! More watches use HTTP ([`browsers`](super::browsers)).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use wardlock_client::{Watch, WatchError, WatchToken};
use wardlock_protocol::Kind;

use super::{
    client::number,
    context::ChaosContext,
    history::{HistoryRecorder, content},
};
use crate::{
    bench::workload::FastRng,
    verify::checks::{
        linearizability::{Op, path},
        watches::{
            WatchedChange,
            event::{EventChange, ReceivedEvent},
        },
    },
};

/// The number of watches with the Rust client, and how many of them stay connected.
pub(super) const WATCHES: usize = 5;
const STAY: usize = 2;
/// The shortest and the longest time that the other watches stay connected.
const CONNECTED: (f64, f64) = (1.0, 7.0);
/// How long the first watches may take to open, before any fault.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a failed attempt to resume.
const PAUSE: Duration = Duration::from_millis(200);

/// Opens all watches before the first change. They run until the set is dropped.
pub(super) async fn watch(context: &Arc<ChaosContext>, seed: u64) -> anyhow::Result<JoinSet<()>> {
    let mut watching = JoinSet::new();
    for watcher in 0..WATCHES {
        let watch = builder(context, watcher).timeout(TIMEOUT).open().await?;
        let rng = FastRng::new(seed ^ (watcher as u64 + 1).wrapping_mul(0x51_7cc1));
        watching.spawn(Watcher { watcher, context: Arc::clone(context), rng }.watch(watch));
    }
    Ok(watching)
}

fn builder(context: &ChaosContext, client: usize) -> wardlock_client::WatchBuilder {
    let (prefix, trees) = {
        let history = context.history();
        (history.prefix().to_owned(), history.tree_prefix())
    };
    let watch = context.pool.nth(client).watch().prefix(Kind::Lock, trees);
    watch.prefix(Kind::Config, prefix.as_str()).prefix(Kind::Lock, prefix.as_str()).prefix(Kind::Election, prefix)
}

/// Draws the time until a watch disconnects.
pub(super) fn time_connected(context: &ChaosContext, rng: &mut FastRng) -> Duration {
    match context.stop.load(Ordering::Relaxed) {
        // After the load has ended, resuming tests nothing more.
        true => Duration::MAX,
        false => Duration::from_secs_f64(CONNECTED.0 + (CONNECTED.1 - CONNECTED.0) * rng.unit()),
    }
}

struct Watcher {
    watcher: usize,
    context: Arc<ChaosContext>,
    rng: FastRng,
}

impl Watcher {
    async fn watch(mut self, mut watch: Watch) {
        loop {
            let length = if self.watcher < STAY { Duration::MAX } else { time_connected(&self.context, &mut self.rng) };
            if timeout(length, self.listen(&mut watch)).await.is_ok() {
                return;
            }
            let token = watch.token();
            drop(watch);
            sleep(Duration::from_millis(self.rng.below(1_000))).await;
            let Some(again) = self.resume(token).await else { return };
            watch = again;
        }
    }

    /// Records events until the watch fails.
    async fn listen(&mut self, watch: &mut Watch) {
        loop {
            match watch.next().await {
                Ok(watched) => {
                    if let Some(event) = ReceivedEvent::of(&watched) {
                        record_event(&self.context, self.watcher, &event);
                    }
                }
                Err(WatchError::Compacted { .. }) => self.context.history().watches.gap(self.watcher),
                Err(error) => return self.broken(&error),
            }
        }
    }

    async fn resume(&mut self, token: WatchToken) -> Option<Watch> {
        let Ok(mut token) = token.to_string().parse::<WatchToken>() else {
            self.context.history().watches.broken(format!("a token cannot be parsed: {token}"));
            return None;
        };
        let began = Instant::now();
        loop {
            // Most often, use a client that has a watch already.
            let client = if self.rng.percent(60.0) { self.rng.below(STAY as u64) } else { self.rng.below(64) };
            match builder(&self.context, client as usize).since(token.clone()).open().await {
                Ok(watch) => {
                    self.context.history().watches.resumed();
                    return Some(watch);
                }
                Err(WatchError::Compacted { resume }) => {
                    self.context.history().watches.gap(self.watcher);
                    token = resume;
                }
                Err(WatchError::Cluster(error)) => {
                    if began.elapsed() > Duration::from_secs(300) {
                        self.broken(&WatchError::Cluster(error));
                        return None;
                    }
                    sleep(PAUSE).await;
                }
                Err(error) => {
                    self.broken(&error);
                    return None;
                }
            }
        }
    }

    fn broken(&self, error: &WatchError) {
        self.context.history().watches.broken(format!("watch {} is broken: {error}", self.watcher));
    }
}

/// Records an event of a watch.
pub(super) fn record_event(context: &ChaosContext, watcher: usize, event: &ReceivedEvent) {
    let at = (event.shard, event.revision);
    let (kind, name) = (event.kind, HistoryRecorder::plain(&event.name));
    let mut history = context.history();
    let now = history.now();
    let (version, value) = match &event.change {
        EventChange::Put(version, value) => (*version, value.as_ref().map(|value| Some(number(value)))),
        EventChange::Deleted(version) => (*version, Some(None)),
        EventChange::Granted(token, session) => {
            history.watches.delivered(watcher, at, (kind, name), WatchedChange::Made(*token, Some(*session)));
            return;
        }
        EventChange::Ended(token) => {
            history.watches.delivered(watcher, at, (kind, name), WatchedChange::Ended(*token));
            return;
        }
    };
    // Without a value, an event says only that the path has changed.
    let first = history.watches.delivered(watcher, at, (kind, name), WatchedChange::Made(version, value.map(content)));
    let name = history.number(name);
    if let (true, Some(value), Some(name)) = (first, value, name) {
        let what = path::PathOp::Watched { version, value };
        // The watcher's number serves as a session that no client has.
        let op = Op { session: watcher as u128, invoked: now, returned: Some(now), what };
        history.record_path(name, op);
    }
}
