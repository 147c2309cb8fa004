//! The part of a shard that a caller may see. A query leaves out the rest before it cuts its page, so pages stay full.

use crate::ids::{Key, Kind, Name};

/// Decides which objects an answer may show. The node checks the object that a query names before it asks.
pub trait Viewer {
    /// Whether the object may be shown.
    fn sees(&self, kind: Kind, name: &Name) -> bool;

    /// Whether all locks below this node of a hierarchy may be shown.
    fn sees_below(&self, node: &Name) -> bool;

    /// Whether a session of this owner may be shown.
    fn sees_session(&self, owner: Option<&Name>) -> bool;

    /// Whether a webhook of this owner may be shown.
    fn sees_hook(&self, owner: Option<&Name>) -> bool;

    /// [`Viewer::sees`] for a key.
    fn sees_key(&self, key: &Key) -> bool {
        self.sees(key.kind, &key.name)
    }
}

/// The viewer of a cluster without access control, and of the nodes themselves.
#[derive(Clone, Copy, Debug)]
pub struct SeesAll;

impl Viewer for SeesAll {
    fn sees(&self, _: Kind, _: &Name) -> bool {
        true
    }

    fn sees_below(&self, _: &Name) -> bool {
        true
    }

    fn sees_session(&self, _: Option<&Name>) -> bool {
        true
    }

    fn sees_hook(&self, _: Option<&Name>) -> bool {
        true
    }
}
