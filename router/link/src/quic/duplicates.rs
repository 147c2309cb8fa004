//! Refuses a second process with a node's number, such as one that runs on a copy of the node's disk.
//!
//! Two such processes would vote twice, and each would lack entries that the other has acknowledged. A node refuses a
//! peer's process in two cases:
//! - Its data directory lacks a start that this node has seen ([`Starts`]). That needs no contact with the original. A
//!   clean shutdown counts as a start, so it outdates the copies that were made while the node ran.
//! - Another process with its number still answers, on its connection or to a [probe](super::probe).
//!
//! The refused process learns the reason, and is to mark its directory and stop. Otherwise a copy that a supervisor
//! keeps restarting would get in when the original crashes. A node is also to keep the starts that it has seen on its
//! disk.
//!
//! A refusal has no advice, because the refused process may be the original.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use quinn::{ConnectionError, VarInt};
use tokio::sync::watch;
use wardlock_placement::{MapVersion, NodeId};
use wardlock_wire::{Lane, Starts, internal::Body};

use super::{Endpoint, Shared, code::CloseCode, hello::Unacceptable};
use crate::internal::CallError;

/// An endpoint's knowledge of duplicates.
#[derive(Default)]
pub(super) struct Duplicates {
    /// The starts of this node's own data directory.
    own: Mutex<Option<Starts>>,
    /// The reason why a peer has refused this process.
    pub(super) refusal: watch::Sender<Option<String>>,
    /// The starts that each node has named last.
    pub(super) seen: watch::Sender<BTreeMap<NodeId, Starts>>,
}

impl Duplicates {
    pub(super) fn own(&self) -> MutexGuard<'_, Option<Starts>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes it if `node` has closed a connection because this process is a duplicate.
    pub(super) fn note_close(&self, node: NodeId, connection: &quinn::Connection) {
        if let Some(ConnectionError::ApplicationClosed(close)) = connection.close_reason()
            && close.error_code == VarInt::from_u32(CloseCode::Duplicate as u32)
        {
            let reason = String::from_utf8_lossy(&close.reason);
            // Earlier releases go on with the advice to empty the directory.
            let reason = reason.split("; ").flat_map(|clause| clause.split(". ")).next().unwrap_or_default();
            self.refusal.send_replace(Some(format!("node {node} refuses this process: {reason}")));
        }
    }
}

/// Adds the starts of other nodes that an earlier process has seen. Returns all that are seen from now on.
pub fn remember_starts(
    endpoint: &Endpoint,
    mut earlier: BTreeMap<NodeId, Starts>,
) -> watch::Receiver<BTreeMap<NodeId, Starts>> {
    let seen = &endpoint.0.duplicates.seen;
    seen.send_modify(|seen| seen.append(&mut earlier));
    seen.subscribe()
}

/// Checks the process `boot` of a node, before its connection is used.
pub(super) async fn admit(
    shared: &Shared,
    node: NodeId,
    boot: u64,
    starts: Option<Starts>,
) -> Result<(), Unacceptable> {
    if let Some(other) = shared.table.current(node).filter(|other| other.boot != boot) {
        // A restarted process resets this connection at once, and that to a dead one times out.
        match other.call(Lane::Urgent, &Body::Map { known: MapVersion(u64::MAX), wait_ms: 0 }, false).await {
            Ok(_) | Err(CallError::Refused(_)) => {
                return Err(Unacceptable(CloseCode::Duplicate, runs_already(node, other.remote_address())));
            }
            Err(_) if other.is_open() => {
                let why = format!("the connection to another process of node {node} is still open");
                return Err(Unacceptable(CloseCode::Crowded, why));
            }
            Err(_) => {}
        }
    }
    let Some(starts) = starts else { return Ok(()) };
    let mut is_outdated = false;
    shared.duplicates.seen.send_if_modified(|seen| {
        is_outdated = seen.get(&node).is_some_and(|seen| starts.lacks(seen));
        !is_outdated && seen.insert(node, starts.clone()) != Some(starts)
    });
    if is_outdated {
        let why = format!("its data directory is an outdated copy: node {node} has run on another copy since");
        return Err(Unacceptable(CloseCode::Duplicate, why));
    }
    Ok(())
}

pub(super) fn runs_already(node: NodeId, at: SocketAddr) -> String {
    format!("node {node} runs already, at {at}")
}
