//! A map that forgets the entries that no query has used for a while.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// The time between two passes over all entries.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Recent<V> {
    /// The values, each with the time of its last use.
    entries: BTreeMap<String, (Instant, V)>,
    max_idle: Duration,
    swept: Instant,
}

impl<V> Recent<V> {
    pub(super) fn new(max_idle: Duration) -> Recent<V> {
        Recent { entries: BTreeMap::new(), max_idle, swept: Instant::now() }
    }

    /// Returns the value of a key, which `new` makes if there is none.
    pub(super) fn entry(&mut self, key: &str, now: Instant, new: impl FnOnce() -> V) -> &mut V {
        if self.swept + SWEEP_INTERVAL < now {
            self.entries.retain(|_, (used, _)| now < *used + self.max_idle);
            self.swept = now;
        }
        let (used, value) = self.entries.entry(key.to_owned()).or_insert_with(|| (now, new()));
        *used = now;
        value
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.entries.remove(key);
    }
}
