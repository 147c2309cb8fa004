//! The commands that change the configuration, and their outcome.

use serde::{Deserialize, Serialize};

use crate::{blob::Blob, ids::*, limits};

/// The value of a path, with its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The media type that the writer gave.
    pub content_type: String,
    /// The value.
    pub value: Blob,
}

/// A change of one path of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets a value.
    Put(Content),
    /// Deletes the value.
    Delete,
    /// Sets the value of an earlier version again.
    Rollback {
        /// The earlier version.
        to: Version,
    },
}

/// Changes a path of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configure {
    /// Makes a retry harmless for [`limits::KEY_LIFE`](crate::limits::KEY_LIFE).
    pub request: u128,
    /// The path.
    pub key: Key,
    /// The change.
    pub change: Change,
    /// If set, the path must have this version; 0 means that it must have no value.
    pub expected: Option<Version>,
}

/// The new version of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configured {
    /// The version.
    pub version: Version,
    /// The shard's revision of the change.
    pub revision: Revision,
    /// The time of the change, by the leader's wall clock.
    pub updated: WallMs,
}

impl Content {
    /// The size as the value of a path.
    pub fn bytes(&self, path: &Name) -> usize {
        limits::CONFIG_ENTRY_BYTES + path.as_str().len() + self.value.len() + self.content_type.len()
    }
}
