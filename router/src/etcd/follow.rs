//! Turns the changes of one key into etcd's events.
//!
//! There is no history. Each native event makes the gateway read the key again, and the client gets the difference. So
//! quick changes can merge, but the end of a holder that the client has seen is always reported.

use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::time::sleep;
use wardlock_protocol::Pattern;

use super::{
    keys::{Entry, Role, Target},
    locks::{Found, Locks, TIMEOUT},
    messages::{DELETE, Event, KeyValue, NO_REVISION, PUT},
    queue::POLL,
    status::Status,
};
use crate::{
    WatchError,
    api::{Backend, EventSource, Problem, handlers::watch::Slot},
};

pub(super) type Events<'a> = BoxStream<'a, Result<Event, Status>>;

struct Follower<'a, B: Backend> {
    locks: Locks<'a, B>,
    target: Target,
    changes: B::Watch,
    shown: Option<Entry>,
    _slot: Slot,
}

impl<'a, B: Backend> Locks<'a, B> {
    /// Returns the current revision, and the events from the revision `start` on, or from now if that is 0.
    pub(super) async fn follow(self, target: Target, start: i64) -> Result<(i64, Events<'a>), Status> {
        let slot = self.api.watch_slot()?;
        let before = self.find(&target).await?;
        let patterns =
            before.searched.iter().map(|key| Pattern { kind: key.kind, name: key.name.to_string(), prefix: false });
        let patterns = Vec::from_iter(patterns);
        let changes = self.api.backend().watch(patterns, None, TIMEOUT).await.map_err(Problem::from)?;
        let (revision, mut first) = (Entry::revision(before.entry.as_ref()), missed(&target, start, &before));
        let mut follower = Follower { locks: self, target, changes, shown: before.entry, _slot: slot };
        first.extend(follower.read().await?);
        let later = stream::try_unfold(follower, |mut follower| async move {
            follower.changed().await?;
            let events = follower.read().await?;
            Ok::<_, Status>(Some((stream::iter(events).map(Ok), follower)))
        });
        Ok((revision, stream::iter(first).map(Ok).chain(later.try_flatten()).boxed()))
    }
}

impl<B: Backend> Follower<'_, B> {
    async fn changed(&mut self) -> Result<(), Status> {
        // Neither a waiter nor a lock-delay ends with an event.
        let polls = self.shown.as_ref().is_some_and(|entry| matches!(entry.role, Role::Waiter(_) | Role::Closed));
        let mut next = tokio::select! {
            biased;
            event = self.changes.next() => Some(event),
            () = sleep(POLL), if polls => None,
        };
        // One read covers all events that have arrived, and any gap.
        while let Some(event) = next {
            match event {
                Ok(_) | Err(WatchError::Compacted { .. }) => next = self.changes.next().now_or_never(),
                Err(error) => return Err(Problem::from(error).into()),
            }
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<Vec<Event>, Status> {
        let now = self.locks.find(&self.target).await?.entry;
        Ok(match (std::mem::replace(&mut self.shown, now), &self.shown) {
            (Some(old), Some(new)) if old.role == new.role && old.kv == new.kv => Vec::new(),
            (Some(old), Some(new))
                if ![old.role, new.role].contains(&Role::Closed) && new.was_created_at(old.kv.create_revision) =>
            {
                vec![Event { prev_kv: Some(old.kv), ..put(new) }]
            }
            (old, new) => {
                let ended = old.map(|old| {
                    let event = deleted(&old.kv.key, Entry::revision(Some(&old)));
                    Event { prev_kv: Some(old.kv), ..event }
                });
                ended.into_iter().chain(new.as_ref().map(put)).collect()
            }
        })
    }
}

/// The events since `start`, as far as the present state tells. A client has such a revision from a key that it has seen.
fn missed(target: &Target, start: i64, found: &Found) -> Vec<Event> {
    let (entry, mut events) = (found.entry.as_ref(), Vec::new());
    let revision = Entry::revision(entry);
    if let Target::Key(key) = target
        && start > NO_REVISION
        && (entry.is_none() || revision > start)
    {
        events.push(deleted(key.as_bytes(), start - 1));
    }
    // A proclamation has no revision, so the client may or may not have seen it.
    events.extend(entry.filter(|_| start > 0 && (revision >= start || found.is_proclaimed)).map(put));
    events
}

fn put(entry: &Entry) -> Event {
    let kv = KeyValue { mod_revision: Entry::revision(Some(entry)), ..entry.kv.clone() };
    Event { kind: PUT, kv: Some(kv), prev_kv: None }
}

/// A client resumes a watch after `mod_revision`, so it must be below the fencing token of the next holder.
pub(super) fn deleted(key: &[u8], mod_revision: i64) -> Event {
    let kv = KeyValue { key: key.to_vec().into(), mod_revision, ..KeyValue::default() };
    Event { kind: DELETE, kv: Some(kv), prev_kv: None }
}
