//! One lock or election: its holders, its queue and its lock-delay.

use serde::{Deserialize, Serialize};
use wardlock_protocol::*;

use crate::{
    collections::table::RingAt,
    locks::{
        grant::{ActiveLockDelay, HeldGrant},
        holders::Holders,
        queue::{Queue, SetRole, UPGRADE_PRIORITY, Waiter},
    },
};

/// The ordered set that has a lock's name. They are apart so that a search visits only the locks that it can find.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Listing {
    /// A plain lock that is held or rests.
    #[default]
    Held,
    /// A plain lock that has only waiters or a lock-delay.
    Unheld,
    /// The same two for the locks that the index of hierarchies knows.
    HeldInTree,
    UnheldInTree,
}

/// The state of one key. An idle lock is not stored (invariant 8).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) holders: Holders,
    pub(crate) queue: Queue,
    pub(crate) closed: Option<Box<ActiveLockDelay>>,
    /// The shard's revision when the holders or the election's value last changed.
    pub(crate) revision: Revision,
    /// Its handle is in the row of resting ones; see `locks`.
    #[serde(skip)]
    pub(crate) queued: bool,
    /// The ordered set that has its name.
    #[serde(skip)]
    pub(crate) listing: Listing,
    /// The number of reservations: the first waiters in the queue (invariant 16).
    #[serde(skip)]
    pub(crate) reserved: u32,
    /// The place of its history.
    #[serde(skip)]
    pub(crate) history: RingAt,
}

impl Lock {
    pub(crate) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty() && self.closed.is_none()
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = &HeldGrant> {
        self.holders.iter()
    }

    pub(crate) fn holder_count(&self) -> usize {
        self.holders.len()
    }

    /// The mode in use, if it excludes `mode` altogether. A lock is used as a semaphore, or in a hierarchy, or as a
    /// plain lock, by all sessions alike. Before cluster version 8, a semaphore cannot be resized while it is in use.
    pub(crate) fn mismatch(&self, mode: Mode, can_resize: bool) -> Option<Mode> {
        let in_use = self.mode_in_use()?;
        let agree = match (in_use, mode) {
            (Mode::Semaphore { permits: a }, Mode::Semaphore { permits: b }) => can_resize || a == b,
            (Mode::Semaphore { .. }, _) | (_, Mode::Semaphore { .. }) => false,
            (Mode::Tree(_), Mode::Tree(_)) => true,
            (Mode::Tree(_), _) | (_, Mode::Tree(_)) => false,
            _ => true,
        };
        (!agree).then_some(in_use)
    }

    /// The mode of the first holder, or of the first waiter.
    pub(crate) fn mode_in_use(&self) -> Option<Mode> {
        let held = self.holders.first().map(|held| held.ask.mode);
        held.or_else(|| self.queue.front().map(|waiter| waiter.ask.mode))
    }

    /// Whether one more session may hold the lock in this mode, beside the holders and reservations. In a hierarchy,
    /// `tree` decides.
    pub(crate) fn fits(&self, mode: Mode) -> bool {
        match mode {
            Mode::Exclusive => self.holders.is_empty() && self.reserved == 0,
            Mode::Shared => {
                let beside = |held: &HeldGrant| held.ask.mode == Mode::Shared;
                let reserved = self.reservations().next().is_none_or(|first| first.ask.mode == Mode::Shared);
                !self.is_full() && self.holders.first().is_none_or(beside) && reserved
            }
            Mode::Semaphore { permits } => self.taken() < self.size(permits),
            Mode::Tree(_) => !self.is_full(),
        }
    }

    /// The size of a semaphore for a request with these permits: the smallest that it, a holder or a reservation names.
    fn size(&self, permits: u32) -> usize {
        let reserved = self.reservations().filter_map(|waiter| waiter.ask.mode.permits());
        reserved.chain(self.holders.fewest_permits()).fold(permits, u32::min) as usize
    }

    /// The number of holders and reservations.
    pub(crate) fn taken(&self) -> usize {
        self.holders.len() + self.reserved as usize
    }

    /// The waiters with a reservation. They are compatible with each other and with the holders.
    pub(crate) fn reservations(&self) -> impl Iterator<Item = &Waiter> {
        self.queue.iter().take(self.reserved as usize)
    }

    /// The first waiter without a reservation.
    pub(crate) fn next(&self) -> Option<&Waiter> {
        self.queue.behind(self.reserved as usize)
    }

    /// Whether the lock has as many holders as it may.
    pub(crate) fn is_full(&self) -> bool {
        self.taken() >= limits::HOLDERS
    }

    /// Whether a new request gets the lock at once: it is compatible, no lock-delay runs, and no waiter with the same
    /// or a higher priority is in the queue.
    pub(crate) fn admits(&self, mode: Mode, priority: i32) -> bool {
        let behind = |first: &Waiter| first.place.priority < priority;
        self.closed.is_none() && self.fits(mode) && self.next().is_none_or(behind)
    }

    pub(crate) fn holder(&self, token: Token) -> Option<&HeldGrant> {
        self.holders.find(token)
    }

    /// Whether a transaction relies on this grant.
    pub(crate) fn is_pinned(&self, token: Token) -> bool {
        self.holder(token).is_some_and(|held| held.pinned)
    }

    /// The token of the youngest holder.
    pub(crate) fn last_token(&self) -> Option<Token> {
        self.holders.last().map(|held| held.token)
    }

    pub(crate) fn add(&mut self, held: HeldGrant) {
        let last = self.last_token().unwrap_or_default();
        assert!(held.token > last, "invariant 2: token {} does not exceed {last}", held.token);
        assert!(self.fits(held.ask.mode), "invariant 1: a grant is incompatible with the holders");
        self.holders.push(held);
    }

    /// Whether decoded holders and waiters are possible.
    pub(crate) fn is_sound(&self) -> bool {
        let rising = self.holders.iter().zip(self.holders.iter().skip(1)).all(|(a, b)| a.token < b.token);
        let modes = self.holders.iter().map(|held| held.ask.mode).chain(self.queue.iter().map(|w| w.ask.mode));
        let agree = modes.into_iter().all(|mode| self.mismatch(mode, true).is_none());
        let together = match self.holders.first().map(|held| held.ask.mode) {
            None => true,
            Some(Mode::Exclusive) => self.holders.len() == 1,
            Some(Mode::Shared) => {
                self.holders.len() <= limits::HOLDERS && self.holders.iter().all(|held| held.ask.mode == Mode::Shared)
            }
            Some(Mode::Semaphore { permits }) => self.holders.len() <= self.size(permits),
            // The nodes of the hierarchy are checked together, later.
            Some(Mode::Tree(_)) => self.holders.len() <= limits::HOLDERS,
        };
        rising && agree && together && self.queue.is_ordered() && self.queue.len() <= limits::WAITERS
    }

    /// Whether decoded reservations are possible. The lock must be sound.
    pub(crate) fn is_soundly_reserved(&self) -> bool {
        let in_front = self.queue.iter().enumerate().all(|(index, waiter)| {
            let reserved = waiter.stands == SetRole::Reserved;
            reserved == (index < self.reserved as usize) && (!reserved || waiter.place.priority == UPGRADE_PRIORITY)
        });
        let modes = || self.holders().map(|held| held.ask.mode).chain(self.reservations().map(|first| first.ask.mode));
        let together = match modes().next() {
            None => true,
            Some(Mode::Exclusive) => self.taken() == 1,
            Some(Mode::Shared) => self.taken() <= limits::HOLDERS && modes().all(|mode| mode == Mode::Shared),
            Some(Mode::Semaphore { permits }) => self.taken() <= self.size(permits),
            // Sets have no locks of a hierarchy.
            Some(Mode::Tree(_)) => self.reserved == 0,
        };
        in_front && (self.reserved == 0 || together)
    }
}
