//! The command that registers a service instance, and the outcomes of registering and removing one.

use serde::{Deserialize, Serialize};

use crate::{
    ids::*,
    instance::{Health, InstanceSpec},
};

/// Registers an instance, or replaces the one with the same id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
    pub request: u128,
    /// The service.
    pub key: Key,
    /// The instance's id in the service, at most [`limits::LABEL_BYTES`](crate::limits::LABEL_BYTES).
    pub instance: Name,
    /// The session of the instance, which ends with it. It must be attached to this shard.
    pub session: SessionId,
    /// The session was opened for this instance alone. The client that removes the instance must close the session,
    /// too.
    pub private: bool,
    /// The instance's address, tags, weight and metadata.
    pub spec: InstanceSpec,
    /// The instance's health.
    pub health: Health,
}

/// An instance is registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// The shard's revision of the instance's last change.
    pub revision: Revision,
    /// The time of the registration, by the leader's wall clock.
    pub registered: WallMs,
    /// The private session of the replaced instance, if that is another one. It is useless now.
    pub replaced: Option<SessionId>,
}

/// An instance is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deregistered {
    /// The shard's revision of the removal.
    pub revision: Revision,
    /// The instance's private session, if it had one. It is useless now.
    pub private: Option<SessionId>,
}
