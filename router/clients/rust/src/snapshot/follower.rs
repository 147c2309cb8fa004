//! Follows a prefix once for all its subscriptions in this client, which in a gateway are the caches of many clients.
//!
//! A follower keeps no state of the prefix. It turns the events of a watch into steps, and gives each to every inbox.
//! Every few seconds it also asks the shards, because a watch can be silent when its leader has been deposed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OnceCell},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use wardlock_link::random;

use super::reader::{Reader, Scope, Step};
use crate::{
    Client, Watch, WatchError, WatchToken,
    cache::{BATCH, CHECK_INTERVAL},
};

/// The maximum pause after a failed step.
const PAUSE: Duration = Duration::from_millis(500);
/// An inbox with more bytes than this takes no further step. Its subscription reads the changes by itself.
const INBOX_BYTES: usize = 1 << 20;
/// The size of a step without its rows.
const STEP_BYTES: usize = 256;

/// The followers of a client, by prefix.
#[derive(Default)]
pub(crate) struct Followers(Mutex<BTreeMap<String, Weak<Follower>>>);

/// A follower. It ends when its last subscription is dropped.
pub(super) struct Follower {
    client: Client,
    scope: Scope,
    inboxes: Arc<Mutex<Inboxes>>,
    /// The task, and the position from which it follows.
    task: OnceCell<(AbortOnDropHandle<()>, WatchToken)>,
}

#[derive(Default)]
struct Inboxes {
    all: Vec<Weak<Inbox>>,
    has_ended: bool,
}

/// What a follower has for one subscription.
#[derive(Default)]
pub(super) struct Inbox {
    mail: Mutex<Mail>,
    arrived: Notify,
}

#[derive(Default)]
pub(super) struct Mail {
    pub(super) steps: Vec<Arc<Step>>,
    bytes: usize,
    /// A failure after which the follower goes on.
    pub(super) error: Option<WatchError>,
    /// Steps are missing, or the follower has ended.
    pub(super) has_gap: bool,
}

impl Inbox {
    /// Waits for mail. Dropping the future loses none.
    pub(super) async fn take(&self) -> Mail {
        self.arrived.notified().await;
        std::mem::take(&mut self.mail.lock())
    }
}

impl Follower {
    /// Returns an inbox for a read that begins afterwards. It gets every change which that read does not have, unless the
    /// read is older than the [start](Follower::started) of the follower.
    pub(super) fn subscribe(client: &Client, scope: &Scope) -> (Arc<Follower>, Arc<Inbox>) {
        let inbox = Arc::default();
        (Follower::join(client, scope, &inbox), inbox)
    }

    /// Starts the follower unless it runs, and returns the position from which it follows.
    pub(super) async fn started(&self) -> Result<&WatchToken, WatchError> {
        Ok(&self.task.get_or_try_init(|| self.start()).await?.1)
    }

    fn join(client: &Client, scope: &Scope, inbox: &Arc<Inbox>) -> Arc<Follower> {
        // It is dropped after the lock, which the drop of a follower takes.
        let known;
        let mut followers = client.inner.followers.0.lock();
        known = followers.get(&scope.prefix).and_then(Weak::upgrade);
        if let Some(follower) = &known {
            let mut inboxes = follower.inboxes.lock();
            if !inboxes.has_ended {
                inboxes.all.push(Arc::downgrade(inbox));
                return Arc::clone(follower);
            }
        }
        let inboxes = Arc::new(Mutex::new(Inboxes { all: vec![Arc::downgrade(inbox)], has_ended: false }));
        let follower =
            Arc::new(Follower { client: client.clone(), scope: scope.clone(), inboxes, task: OnceCell::new() });
        followers.insert(scope.prefix.clone(), Arc::downgrade(&follower));
        follower
    }

    async fn start(&self) -> Result<(AbortOnDropHandle<()>, WatchToken), WatchError> {
        let mut watch = self.client.watch().pattern(self.scope.pattern()).open().await?;
        let since = watch.token();
        let reader = Reader::since(&self.client, self.scope.clone(), &since).await?;
        let task =
            Task { watch, reader, inboxes: Arc::clone(&self.inboxes), next_check: Instant::now() + CHECK_INTERVAL };
        Ok((AbortOnDropHandle::new(tokio::spawn(task.run())), since))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut followers = self.client.inner.followers.0.lock();
        if followers.get(&self.scope.prefix).is_some_and(|known| known.strong_count() == 0) {
            followers.remove(&self.scope.prefix);
        }
    }
}

struct Task {
    watch: Watch,
    reader: Reader,
    inboxes: Arc<Mutex<Inboxes>>,
    next_check: Instant,
}

impl Task {
    async fn run(mut self) {
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(Some(step)) => self.publish(step),
                Err(WatchError::Cluster(error)) if error.is_transient() => {
                    self.post(|mail| mail.error = Some(error.clone().into()));
                    sleep(random::within(PAUSE / 2..=PAUSE)).await;
                }
                // Each subscription meets the cause again if it lasts.
                Err(_) => return,
            }
        }
    }

    /// Waits for events or for the next check. Returns nothing if the events are in an earlier step.
    async fn step(&mut self) -> Result<Option<Step>, WatchError> {
        if self.reader.pending.len() == 0
            && let Ok(next) = timeout_at(self.next_check, self.watch.next_marked()).await
        {
            self.reader.pending.push(next?);
        }
        // While a shard is away, the shards keep the further events.
        while self.reader.pending.len() < BATCH
            && let Some(next) = self.watch.next_marked().now_or_never()
        {
            self.reader.pending.push(next?);
        }
        let is_check = Instant::now() >= self.next_check;
        if !is_check && self.reader.pending.len() == 0 {
            return Ok(None);
        }
        let step = self.reader.step(is_check).await;
        // The next check is no sooner after a failure, so that the events of other shards get their turn.
        if is_check {
            self.next_check = Instant::now() + CHECK_INTERVAL;
        }
        step.map(Some)
    }

    fn publish(&self, step: Step) {
        let bytes = STEP_BYTES + step.rows.iter().map(|row| row.view.bytes()).sum::<usize>();
        let step = Arc::new(step);
        self.post(|mail| {
            if mail.has_gap || mail.bytes > INBOX_BYTES {
                *mail = Mail { has_gap: true, ..Mail::default() };
            } else {
                mail.steps.push(Arc::clone(&step));
                mail.bytes += bytes;
            }
        });
    }

    fn post(&self, change: impl Fn(&mut Mail)) {
        self.inboxes.lock().all.retain(|inbox| {
            let Some(inbox) = inbox.upgrade() else { return false };
            change(&mut inbox.mail.lock());
            inbox.arrived.notify_one();
            true
        });
    }
}

/// The task also ends with its runtime, which its subscriptions may outlive.
impl Drop for Task {
    fn drop(&mut self) {
        self.inboxes.lock().has_ended = true;
        self.post(|mail| mail.has_gap = true);
    }
}
