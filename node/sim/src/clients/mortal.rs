//! A connection whose process dies at a chosen step of a transaction.

use std::sync::Arc;

use parking_lot::Mutex;
use wardlock_link::{CallError, PendingReply, Transport};
use wardlock_placement::{ClusterVersion, NodeId};
use wardlock_wire::{Body, Lane, Op, operation};

/// A transport that sends only a number of writes. For the shards, its client has then died.
pub struct Mortal {
    inner: Arc<dyn Transport>,
    writes_left: Mutex<Option<u32>>,
}

impl Mortal {
    /// Wraps a transport, which lives for now.
    pub fn new(inner: Arc<dyn Transport>) -> Arc<Mortal> {
        Arc::new(Mortal { inner, writes_left: Mutex::default() })
    }

    /// Loses all writes after this many, or none.
    pub fn die_after(&self, writes: Option<u32>) {
        *self.writes_left.lock() = writes;
    }
}

impl Transport for Mortal {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        match &mut *self.writes_left.lock() {
            Some(_) if !matches!(operation(&body), Some(Op::Write(_))) => {}
            Some(0) => return PendingReply::failed(CallError::Lost),
            Some(left) => *left -= 1,
            None => {}
        }
        self.inner.call(to, lane, body)
    }

    fn cluster_version(&self, node: NodeId) -> Option<ClusterVersion> {
        self.inner.cluster_version(node)
    }
}
