//! The updates for one cache of values.
//!
//! A subscription joins a follower first, and then reads the state by itself. Both that state and each step of the
//! follower have whole transactions, and for each path all events up to some point. So does their union, which is the
//! state without the follower's rows that are older.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::try_join;
use wardlock_protocol::{ConfigView, Name, Revision, ScanDetail};

use super::{
    TIMEOUT,
    follower::{Follower, Inbox},
    memory::Reservation,
    reader::{Reader, Scope, Step},
};
use crate::{BootTime, Client, WatchError, WatchToken};

/// The changes that lead a cache from one state with whole transactions to the next.
#[derive(Debug)]
pub struct Update {
    /// Whether the cache must drop all its entries first.
    pub replaces: bool,
    /// The latest version of each changed path, which may be a deletion, in the order of paths.
    pub changes: Vec<ConfigView>,
    /// The position from which another subscription continues for the same cache.
    pub token: WatchToken,
    /// The cache then has every change that was complete this long after the subscription was made, if that is known.
    pub complete_after: Option<Duration>,
    _memory: Reservation,
}

/// The source of a cache's updates. If it falls behind, it holds no memory, and reads what it has missed.
pub struct Subscription {
    client: Client,
    scope: Scope,
    pub(crate) began: BootTime,
    /// The position of the cache, unless it must be loaded.
    token: Option<WatchToken>,
    joined: Option<Joined>,
}

struct Joined {
    _follower: Arc<Follower>,
    inbox: Arc<Inbox>,
    /// The position of the subscription's own read.
    read: WatchToken,
    /// The paths that this read has beyond that position.
    ahead: BTreeMap<Name, Revision>,
}

impl Subscription {
    /// Prepares the updates of a cache of this prefix: for an empty one, or for one whose last update had this token.
    pub fn new(client: &Client, prefix: String, since: Option<WatchToken>) -> Subscription {
        let (scope, began) =
            (Scope { prefix, detail: ScanDetail::Values, timeout: TIMEOUT }, client.router().clock.now());
        Subscription { client: client.clone(), scope, began, token: since, joined: None }
    }

    /// Returns the next update. One comes every few seconds, even without changes. After an error, call it again.
    pub async fn next(&mut self) -> Result<Update, WatchError> {
        loop {
            let Some(joined) = &self.joined else {
                let update = Box::pin(self.join()).await;
                // After a refusal the caller may see other names than before.
                if matches!(&update, Err(WatchError::Cluster(error)) if error.is_access_error()) {
                    self.token = None;
                }
                return update;
            };
            let mail = joined.inbox.take().await;
            if mail.has_gap {
                self.joined = None;
            } else if let Some(update) = joined.merge(&mail.steps, self.began) {
                self.token = Some(update.token.clone());
                return Ok(update);
            } else if let Some(error) = mail.error {
                return Err(error);
            }
        }
    }

    async fn join(&mut self) -> Result<Update, WatchError> {
        let (follower, inbox) = Follower::subscribe(&self.client, &self.scope);
        // Both share a round trip. The follower asks first, so its position is rarely ahead of the read.
        let (since, mut read) = try_join(follower.started(), self.read()).await?;
        if !read.0.token.has_reached(since) {
            drop(read);
            read = self.read().await?;
        }
        let (Step { rows, token, complete_at, memory, .. }, replaces) = read;
        let ahead = rows.iter().filter(|row| Some(&row.view.revision) > token.positions.get(&row.shard));
        let ahead = ahead.map(|row| (row.view.path.clone(), row.view.revision)).collect();
        self.joined = Some(Joined { _follower: follower, inbox, read: token.clone(), ahead });
        self.token = Some(token.clone());
        let changes = rows.into_views().filter(|view| !(replaces && view.deleted)).collect();
        let complete_after = complete_at.map(|at| at.since(self.began));
        Ok(Update { replaces, changes, token, complete_after, _memory: memory })
    }

    /// Reads what the cache lacks. Also returns whether that replaces its entries.
    async fn read(&self) -> Result<(Step, bool), WatchError> {
        Ok(match self.catch_up().await? {
            Some(step) => (step, false),
            None => (Reader::load(&self.client, self.scope.clone(), None, usize::MAX).await?, true),
        })
    }

    /// Reads the changes since the cache's position, unless it has none or they are no longer stored.
    async fn catch_up(&self) -> Result<Option<Step>, WatchError> {
        let Some(token) = &self.token else { return Ok(None) };
        let step = async { Reader::since(&self.client, self.scope.clone(), token).await?.step(true).await };
        match step.await {
            Ok(step) => Ok(Some(step)),
            Err(error @ (WatchError::Cluster(_) | WatchError::Malformed(_))) => Err(error),
            Err(_) => Ok(None),
        }
    }
}

impl Joined {
    /// Combines steps of the follower into one update, if there are any.
    fn merge(&self, steps: &[Arc<Step>], began: BootTime) -> Option<Update> {
        let mut token = steps.last()?.token.clone();
        for (shard, position) in &mut token.positions {
            *position = self.read.positions.get(shard).map_or(*position, |read| *read.max(position));
        }
        let mut latest = BTreeMap::new();
        for row in steps.iter().flat_map(|step| step.rows.iter()) {
            let path = &row.view.path;
            let known = self.ahead.get(path).or(self.read.positions.get(&row.shard));
            if Some(&row.view.revision) > known {
                latest.insert(path, &row.view);
            }
        }
        let complete_after = steps.iter().filter_map(|step| step.complete_at).max().map(|at| at.since(began));
        let changes = latest.into_values().cloned().collect();
        Some(Update { replaces: false, changes, token, complete_after, _memory: Reservation::default() })
    }
}
