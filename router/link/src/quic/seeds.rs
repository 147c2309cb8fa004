//! Lets a client's dials of one address take turns.
//!
//! A new client dials its seeds, and then the nodes of its first map, which are mostly the same. A second handshake would
//! double the cost of a short-lived client, and add to the load of a node that is slow to answer the first.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{Mutex as Turns, OwnedMutexGuard};

/// The addresses that are being dialed.
#[derive(Default)]
pub(super) struct SeedDials(Mutex<BTreeMap<String, Weak<Turns<()>>>>);

impl SeedDials {
    /// Waits until the earlier dials of an address have ended. Later ones wait until the result is dropped.
    pub(super) async fn turn(&self, address: &str) -> OwnedMutexGuard<()> {
        let turns = {
            let mut dials = self.0.lock();
            dials.retain(|_, turns| turns.strong_count() > 0);
            let turns = dials.get(address).and_then(Weak::upgrade).unwrap_or_default();
            dials.insert(address.to_owned(), Arc::downgrade(&turns));
            turns
        };
        turns.lock_owned().await
    }

    /// Waits until the dials that are in flight now have ended.
    pub(super) async fn settled(&self) {
        let in_flight: Vec<_> = self.0.lock().values().filter_map(Weak::upgrade).collect();
        for turns in in_flight {
            drop(turns.lock().await);
        }
    }
}
