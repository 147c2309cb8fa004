//! A text that appears in no output.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A bearer token, or the secret that signs the deliveries of a webhook. Neither its `Debug` form nor any answer of the
/// machine shows it, and it has no `Display`. Log entries and snapshots contain a webhook's as it is, in a directory that
/// only the node's own user may read.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text.
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// The text, for signing.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a secret")
    }
}
