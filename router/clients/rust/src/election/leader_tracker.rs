//! Follows the leader of one election through any [`ElectionSource`]: for the client's own watches and for the gateway's
//! streams.

use std::{collections::VecDeque, time::Duration};

use futures_util::FutureExt;
use wardlock_protocol::{Key, Kind, Pattern, WallMs};

use super::leader_state::{Known, LeaderChange};
use crate::{
    Error, WatchError, WatchToken,
    election::source::{ElectionSource, EventSource},
};

/// The state of one follower of an election.
#[derive(Debug)]
pub struct LeaderTracker<W> {
    key: Key,
    watch: Option<W>,
    known: Known,
    due: Due,
    /// The reason for reading the election again.
    gap: Option<WatchError>,
    /// Changes that `next` returns before it reads further events.
    pending: VecDeque<TrackedChange>,
}

/// A change of the leader or the candidates, as the follower reports it.
#[derive(Debug)]
pub struct TrackedChange {
    pub news: LeaderChange,
    /// The position behind this change, from which another follower can go on.
    pub token: WatchToken,
    /// The time of the event; `None` if the change was found by a read.
    pub at: Option<WallMs>,
}

/// The step before the next event is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Nothing,
    /// Read the election.
    Read,
    /// Open a watch, then read the election.
    Watch,
    /// The event that names the next leader is on its way.
    Event,
}

impl<W: EventSource> LeaderTracker<W> {
    /// Creates a follower that begins with the current state.
    pub fn new(key: Key) -> LeaderTracker<W> {
        let (known, pending) = (Known::default(), VecDeque::new());
        LeaderTracker { key, watch: None, known, due: Due::Watch, gap: None, pending }
    }

    /// Creates a follower that continues with this watch and knows the state at its beginning.
    pub fn since(key: Key, watch: W) -> LeaderTracker<W> {
        LeaderTracker { watch: Some(watch), due: Due::Nothing, ..LeaderTracker::new(key) }
    }

    /// Returns the pattern that matches the election's events.
    pub fn pattern(key: &Key) -> Pattern {
        Pattern { kind: Kind::Election, name: key.name.as_str().to_owned(), prefix: false }
    }

    /// Waits for the next change. After an error it can be called again and misses no change. Dropping the future is
    /// harmless.
    pub async fn next(
        &mut self,
        cluster: &impl ElectionSource<Watch = W>,
        timeout: Duration,
    ) -> Result<TrackedChange, Error> {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return Ok(change);
            }
            let Some(watch) = self.watch.as_mut().filter(|_| self.due != Due::Watch) else {
                // The watch delivers everything from here on; the read that follows has the state before that.
                let opened = cluster.watch(vec![Self::pattern(&self.key)], None, timeout).await;
                (self.watch, self.due) = (Some(opened.map_err(failed)?), Due::Read);
                continue;
            };
            if self.due == Due::Read {
                let (object, token) = cluster.object_with_token(self.key.clone(), timeout).await?;
                let mark = token.positions.values().max().copied().unwrap_or_default();
                let revision = object.as_ref().map_or(mark, |object| object.revision);
                self.known.read(token.clone());
                self.due = Due::Nothing;
                let news = LeaderChange::Seen(object.map(Box::new), revision, self.gap.take());
                return Ok(TrackedChange { news, token, at: None });
            }
            let next = match self.known.ended().filter(|_| self.due != Due::Event) {
                None => watch.next().await,
                Some(end) => match watch.next().now_or_never() {
                    Some(next) => next,
                    None => {
                        // A watch that begins behind the end has its first event ready if anything has happened since.
                        let since = end.behind(watch.token());
                        match cluster.watch(vec![Self::pattern(&self.key)], Some(since.clone()), timeout).await {
                            Ok(mut later) => match later.next().now_or_never() {
                                Some(_) => self.due = Due::Event,
                                None => {
                                    let no_leader = self.known.report_vacancy();
                                    self.pending.extend(no_leader.map(|news| TrackedChange {
                                        news,
                                        token: since,
                                        at: Some(end.at),
                                    }));
                                }
                            },
                            Err(error) => self.handle_gap(error)?,
                        }
                        continue;
                    }
                },
            };
            self.due = Due::Nothing;
            match next {
                Ok(watched) => {
                    let (news, at) = (self.known.apply(&watched), Some(watched.event.at));
                    let token = self.known.token(watch.token());
                    self.pending.extend(news.into_iter().flatten().map(|news| match news {
                        LeaderChange::Nobody(end) => {
                            TrackedChange { news, token: end.behind(token.clone()), at: Some(end.at) }
                        }
                        _ => TrackedChange { news, token: token.clone(), at },
                    }));
                }
                Err(error) => self.handle_gap(error)?,
            }
        }
    }

    /// Handles a gap: reads the election again, or returns an error of the cluster.
    fn handle_gap(&mut self, error: WatchError) -> Result<(), Error> {
        self.due = match error {
            WatchError::Cluster(error) => return Err(error),
            // After a gap the watch goes on.
            WatchError::Compacted { .. } => Due::Read,
            _ => Due::Watch,
        };
        self.gap = Some(error);
        Ok(())
    }

    /// Returns whether the follower only waits for the next event.
    pub fn is_idle(&self) -> bool {
        let follows = self.known.ended().is_none() || self.due == Due::Event;
        self.pending.is_empty() && follows && matches!(self.due, Due::Nothing | Due::Event)
    }

    /// Returns the position behind the last reported change, or `None` if a read is needed to know it.
    pub fn token(&mut self) -> Option<WatchToken> {
        let is_known = self.pending.is_empty() && matches!(self.due, Due::Nothing | Due::Event);
        let watch = self.watch.as_mut().filter(|_| is_known)?;
        Some(self.known.token(watch.token()))
    }
}

/// Converts the error of opening a watch into the error of a call.
fn failed(error: WatchError) -> Error {
    match error {
        WatchError::Cluster(error) => error,
        other => Error::Malformed(other.to_string()),
    }
}
