//! The request for a lock.

use serde::{Deserialize, Serialize};

use crate::{ids::*, terms::*};

/// Requests a lock, or campaigns in an election.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Acquire {
    /// The session that requests the lock. It must be attached to this shard.
    pub session: SessionId,
    /// Makes a retry harmless.
    pub request: RequestId,
    /// The lock or election.
    pub key: Key,
    /// The requested mode. Elections are exclusive.
    pub mode: Mode,
    /// The grant's own lease. Without one the grant lasts as long as its session.
    pub lease: Option<Millis>,
    /// The longest wait in the queue; zero tries once.
    pub wait: Millis,
    /// Waiters with a higher priority go first; equal ones are first come, first served.
    pub priority: i32,
    /// The time that the lock stays closed if its lease or its session expires. A release starts no delay.
    pub lock_delay: Millis,
    /// Metadata of the request, shown with the session's. It replaces entries of the same name.
    pub metadata: Metadata,
    /// For elections: the candidate's id, which is the election's value while the candidate leads.
    pub value: Option<String>,

    // Each further field is skipped here, and encoded as an `AddedField`.
    /// Skips a few fencing tokens first, so that the end of the last grant has an etcd revision below this grant's.
    #[serde(skip)]
    pub spaced: bool,
}

/// A field that the first encoding of [`Acquire`] lacks, with a value other than its default.
#[derive(Serialize, Deserialize)]
pub(crate) enum AddedField {
    Spaced,
}

impl Acquire {
    /// An exclusive request that does not wait, for as long as the session lives.
    pub fn new(session: SessionId, request: RequestId, key: Key) -> Acquire {
        Acquire {
            session,
            request,
            key,
            mode: Mode::Exclusive,
            lease: None,
            wait: Millis(0),
            priority: 0,
            lock_delay: Millis(0),
            metadata: Metadata::new(),
            value: None,
            spaced: false,
        }
    }

    pub(crate) fn added_fields(&self) -> Vec<AddedField> {
        // Without `..`, so that a new field does not compile until it is encoded.
        let Acquire {
            session: _,
            request: _,
            key: _,
            mode: _,
            lease: _,
            wait: _,
            priority: _,
            lock_delay: _,
            metadata: _,
            value: _,
            spaced,
        } = self;
        [spaced.then_some(AddedField::Spaced)].into_iter().flatten().collect()
    }

    pub(super) fn set(&mut self, field: AddedField) {
        match field {
            AddedField::Spaced => self.spaced = true,
        }
    }
}
