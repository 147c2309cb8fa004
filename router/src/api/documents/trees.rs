//! Documents of hierarchies.

use serde::Serialize;
use wardlock_protocol::{Name, Object, TreeView};

use crate::api::documents::{common::mode_name, locks::LockDoc};
#[cfg(test)]
use crate::api::types;

/// A part of a hierarchy.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = LockHierarchy))]
pub(crate) struct Tree<'a> {
    /// The nodes that are in use, or have a lock in use below them. Each comes after those above it.
    nodes: Vec<LockDoc<'a>>,
    /// There are more nodes: read a part of the hierarchy.
    more: bool,
}

impl<'a> From<&'a TreeView> for Tree<'a> {
    fn from(view: &'a TreeView) -> Tree<'a> {
        Tree { nodes: view.nodes.iter().map(|node: &Object| LockDoc::from(node)).collect(), more: view.more }
    }
}

/// The grants below a node.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Intents))]
pub(crate) struct IntentsDoc<'a> {
    /// The number of grants below that read.
    shared: u32,
    /// The number of grants below that write.
    exclusive: u32,
    /// The first of these grants. Only in the response for a single lock.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    first: Vec<BelowDoc<'a>>,
}

/// A grant below a node.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DescendantGrant))]
#[serde(rename_all = "camelCase")]
struct BelowDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    lock_name: &'a Name,
    #[cfg_attr(test, schema(value_type = types::Label))]
    holder: &'a str,
    #[cfg_attr(test, schema(value_type = types::Mode))]
    mode: &'static str,
}

impl<'a> From<&'a wardlock_protocol::Intents> for IntentsDoc<'a> {
    fn from(intents: &'a wardlock_protocol::Intents) -> IntentsDoc<'a> {
        let below = intents.first.iter().map(|(name, grant)| BelowDoc {
            lock_name: name,
            holder: &grant.holder,
            mode: mode_name(grant.mode).0,
        });
        IntentsDoc { shared: intents.counts.shared, exclusive: intents.counts.exclusive, first: below.collect() }
    }
}
