//! The instances that a client keeps registered. A new registration of an id ends the client's earlier one, which would
//! otherwise bring its outdated instance back after the new one has left.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// A service's name and an instance's id.
type Id = (String, String);

#[derive(Clone, Default)]
pub(crate) struct Registrations(Arc<Mutex<BTreeMap<Id, CancellationToken>>>);

/// One registration, until this is dropped.
pub(super) struct Entry {
    all: Registrations,
    id: Id,
    /// Cancelled when the client registers the id again.
    pub(super) superseded: CancellationToken,
}

impl Registrations {
    pub(super) fn enter(&self, service: &str, instance: &str) -> Entry {
        let (id, superseded) = ((service.to_owned(), instance.to_owned()), CancellationToken::new());
        // The map stays locked, so that the earlier entry cannot remove this one.
        let mut all = self.0.lock();
        if let Some(earlier) = all.insert(id.clone(), superseded.clone()) {
            earlier.cancel();
        }
        Entry { all: self.clone(), id, superseded }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if !self.superseded.is_cancelled() {
            all.remove(&self.id);
        }
    }
}
