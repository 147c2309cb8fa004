//! The stored outcomes of requests, by which a retry finds its answer and does not run again (invariant 9).
//!
//! Refusals are stored, too: a client that was refused must not see its request take effect afterwards, through an earlier
//! attempt that arrives late. An outcome without a session lives for [`limits::KEY_LIFE`]. Beyond
//! [`limits::KEYS_PER_SHARD`] the oldest are evicted, and their requests stay [known](Evicted) for the rest of that time.

mod evicted;
mod session;
mod txn;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

pub(crate) use self::{evicted::*, session::*, txn::*};
use crate::collections::{shared_map::SharedMap, shared_queue::SharedQueue};

/// The stored outcomes of one class of requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DedupTable<A: Clone> {
    /// The requests, oldest first, each with the time until which its outcome is stored.
    answered: SharedQueue<(Stamp, u128)>,
    answers: SharedMap<u128, A>,
}

impl<A: Clone> Default for DedupTable<A> {
    fn default() -> DedupTable<A> {
        DedupTable { answered: SharedQueue::default(), answers: SharedMap::default() }
    }
}

impl<A: Clone> DedupTable<A> {
    /// The stored outcome of a request. Its time may be over.
    fn get(&self, request: u128) -> Option<&A> {
        self.answers.get(&request)
    }

    fn outcomes(&self) -> impl Iterator<Item = &A> {
        self.answers.values()
    }

    /// Whether the time of the oldest outcome is over.
    fn is_first_over(&self, now: Stamp) -> bool {
        self.answered.front().is_some_and(|(until, _)| *until <= now)
    }

    pub(crate) fn len(&self) -> usize {
        self.answers.len()
    }

    pub(crate) fn forget_expired(&mut self, now: Stamp) {
        while self.is_first_over(now) {
            self.forget_first();
        }
    }

    fn is_too_long(&self) -> bool {
        self.answered.len() > limits::KEYS_PER_SHARD
    }

    /// Removes the oldest outcome and returns it with the end of its time and its request.
    fn forget_first(&mut self) -> Option<(Stamp, u128, A)> {
        let (until, request) = self.answered.pop_front()?;
        Some((until, request, self.answers.remove(&request)?))
    }

    /// Removes the oldest outcome if there are too many. Returns the end of its time and its request.
    pub(crate) fn evict(&mut self) -> Option<(Stamp, u128)> {
        if !self.is_too_long() {
            return None;
        }
        self.forget_first().map(|(until, request, _)| (until, request))
    }

    /// Stores the outcome of a request, or replaces the one that it has. The machine [evicts](Self::evict) after the command.
    pub(crate) fn keep(&mut self, request: u128, now: Stamp, answer: A) {
        if self.answers.insert(request, answer).is_none() {
            self.answered.push_back((now.after(limits::KEY_LIFE), request));
        }
    }

    /// The requests with ids from `first` to `last` whose outcomes are valid at `now`.
    pub(crate) fn between(&self, first: u128, last: u128, now: Stamp) -> impl Iterator<Item = u128> {
        // An outcome whose time is over stays until the next request of its class.
        let is_over = move |request: &u128| {
            let mut over = self.answered.iter().take_while(|(until, _)| *until <= now);
            over.any(|(_, answered)| answered == request)
        };
        self.answers.range(first..=last).map(|(request, _)| *request).filter(move |request| !is_over(request))
    }

    /// Whether a request has an outcome that is valid at `now`.
    pub(crate) fn has(&self, request: u128, now: Stamp) -> bool {
        self.between(request, request, now).next().is_some()
    }

    /// Whether every outcome that was stored at `since` or later is still here.
    pub(crate) fn has_all_since(&self, since: Stamp, now: Stamp) -> bool {
        let until = since.after(limits::KEY_LIFE);
        // Only a full table evicts, and then its oldest outcome.
        let has_room = self.answered.len() < limits::KEYS_PER_SHARD;
        since <= now && now < until && (has_room || self.answered.front().is_some_and(|(first, _)| *first < until))
    }

    /// Whether a decoded table is possible at `now`.
    pub(crate) fn is_sound(&self, now: Stamp) -> bool {
        let life = now.after(limits::KEY_LIFE);
        let requests: BTreeSet<u128> = self.answered.iter().map(|(_, request)| *request).collect();
        self.answered.len() == self.answers.len()
            && !self.is_too_long()
            && requests.len() == self.answers.len()
            && self.answered.iter().all(|(until, request)| *until <= life && self.answers.contains_key(request))
            && self.answered.iter().zip(self.answered.iter().skip(1)).all(|(a, b)| a.0 <= b.0)
    }
}

impl<A: Copy> DedupTable<A> {
    /// The stored outcome of a request, while it is valid.
    pub(crate) fn look_up(&mut self, request: u128, now: Stamp) -> Option<A> {
        self.forget_expired(now);
        self.get(request).copied()
    }
}
