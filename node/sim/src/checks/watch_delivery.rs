//! A watch delivers every event once and in order, through leader changes and reconnects. Revisions rise, versions
//! have no gaps, a lock is granted when it is free and ends when it is held, and every acknowledged change is
//! delivered by the end of the run.

use std::collections::{BTreeMap, BTreeSet};

use wardlock_protocol::{Mode, Token};

use super::{At, Check, FinalState, Verdict};
use crate::event::{self, Event, Op};

/// The events that one watcher got.
#[derive(Default)]
struct Watcher {
    /// The last revision of each shard.
    revisions: BTreeMap<u32, u64>,
    /// The last version of each path.
    versions: BTreeMap<String, u64>,
    /// The holders of each lock.
    held: BTreeMap<String, BTreeMap<Token, Mode>>,
    /// All grants.
    granted: BTreeSet<(String, Token)>,
    /// Whether each instance is registered, by service and id.
    instances: BTreeMap<(String, String), bool>,
}

/// All watchers, and the events that they must get.
#[derive(Default)]
pub(super) struct WatchDelivery {
    watchers: BTreeMap<u32, Watcher>,
    /// Requests since all watchers exist.
    requests: BTreeSet<Op>,
    /// The highest version of each path from these requests.
    made: BTreeMap<String, u64>,
    /// The value of each version, as its writer and the watchers know it.
    values: BTreeMap<(String, u64), Option<String>>,
    /// The grants from these requests.
    grants: BTreeSet<(String, Token)>,
    delivered: u64,
    /// A node that is short of memory drops events. After the gap that this explains, the watchers cannot be judged.
    may_trim: bool,
    has_gap: bool,
}

/// The number of watchers.
const WATCHERS: usize = 2;

impl WatchDelivery {
    fn value(&mut self, path: &str, version: u64, value: Option<&String>) -> Verdict {
        match self.values.insert((path.to_owned(), version), value.cloned()) {
            Some(before) if before.as_ref() != value => {
                Err(format!("version {version} of {path} is {value:?} and was {before:?}"))
            }
            _ => Ok(()),
        }
    }

    fn delivered(
        &mut self,
        watcher: u32,
        shard: u32,
        revision: u64,
        name: &str,
        delivered: &event::Delivered,
    ) -> Verdict {
        self.delivered += 1;
        let state = self.watchers.entry(watcher).or_default();
        if let Some(last) = state.revisions.insert(shard, revision)
            && last >= revision
        {
            return Err(format!("watcher {watcher} got revision {revision} of shard {shard} after {last}"));
        }
        match delivered {
            event::Delivered::Version { version, deleted, value } => {
                if let Some(last) = state.versions.insert(name.to_owned(), *version)
                    && last + 1 != *version
                {
                    return Err(format!("watcher {watcher} got version {version} of {name} after {last}"));
                }
                // Old values are not stored, so they are missing in events.
                if *deleted || value.is_some() {
                    return self.value(name, *version, value.as_ref());
                }
            }
            event::Delivered::Granted { token, mode } => {
                let held = state.held.entry(name.to_owned()).or_default();
                let fits = match mode {
                    Mode::Exclusive => held.is_empty(),
                    Mode::Shared => held.values().all(|held| *held == Mode::Shared),
                    Mode::Semaphore { .. } => {
                        let mut modes = held.values().chain([mode]);
                        modes.all(|mode| mode.permits().is_some_and(|permits| held.len() < permits as usize))
                    }
                    Mode::Tree(mode) => {
                        held.values().all(|held| matches!(held, Mode::Tree(held) if held.goes_with(*mode)))
                    }
                };
                let rises = state.granted.iter().filter(|grant| grant.0 == name).all(|grant| grant.1 < *token);
                if !fits || !rises {
                    return Err(format!("watcher {watcher} got grant {token} of {name} beside {held:?}"));
                }
                held.insert(*token, *mode);
                state.granted.insert((name.to_owned(), *token));
            }
            event::Delivered::Ended { token } => {
                let known = state.granted.contains(&(name.to_owned(), *token));
                let held = state.held.entry(name.to_owned()).or_default().remove(token).is_some();
                // A grant from before the watch began ends once, too, but it is unknown here.
                if known && !held {
                    return Err(format!("watcher {watcher} got the end of grant {token} of {name} twice"));
                }
            }
            event::Delivered::Registered { instance, .. } => {
                state.instances.insert((name.to_owned(), instance.clone()), true);
            }
            // An instance from before the watch began is unknown here.
            event::Delivered::Deregistered { instance, .. } => {
                if state.instances.insert((name.to_owned(), instance.clone()), false) == Some(false) {
                    return Err(format!("watcher {watcher} got the removal of {instance} of {name} twice"));
                }
            }
            event::Delivered::Health { instance, .. } => {
                if state.instances.get(&(name.to_owned(), instance.clone())) == Some(&false) {
                    return Err(format!("watcher {watcher} got the health of {instance} of {name}, which is removed"));
                }
            }
        }
        Ok(())
    }
}

impl Check for WatchDelivery {
    fn name(&self) -> &'static str {
        "whole watches"
    }

    fn event(&mut self, _: At, event: &Event) -> Verdict {
        match event {
            _ if self.has_gap => {}
            Event::MemoryLimited => self.may_trim = true,
            Event::WatchBroken { .. } if self.may_trim => self.has_gap = true,
            Event::WatchOpened { watcher } => {
                self.watchers.entry(*watcher).or_default();
            }
            Event::Delivered { watcher, shard, revision, name, delivered } => {
                return self.delivered(*watcher, *shard, *revision, name, delivered);
            }
            Event::WatchBroken { watcher, why } => return Err(format!("watcher {watcher} has a gap: {why}")),
            Event::Requested { op, .. } | Event::PathChangeBegan { op, .. } if self.watchers.len() == WATCHERS => {
                self.requests.insert(*op);
            }
            Event::PathChanged { op, path, version, value } => {
                if self.requests.contains(op) {
                    let known = self.made.entry(path.clone()).or_default();
                    *known = (*known).max(*version);
                }
                return self.value(path, *version, value.as_ref());
            }
            Event::Granted { op, name, token, .. } if self.requests.contains(op) => {
                self.grants.insert((name.clone(), *token));
            }
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, _: &FinalState) -> Verdict {
        if self.has_gap {
            return Ok(());
        }
        for (number, watcher) in &self.watchers {
            for (path, made) in &self.made {
                let delivered = watcher.versions.get(path).copied().unwrap_or_default();
                if delivered < *made {
                    return Err(format!(
                        "watcher {number} got versions of {path} up to {delivered}, and the latest is {made}"
                    ));
                }
            }
            if let Some((name, token)) = self.grants.difference(&watcher.granted).next() {
                return Err(format!("watcher {number} never got grant {token} of {name}"));
            }
        }
        Ok(())
    }

    fn count(&self) -> Option<(&'static str, u64)> {
        Some(("events delivered", self.delivered))
    }
}
