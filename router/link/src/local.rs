//! The calls of a node to itself, without a network.

use std::sync::Arc;

use wardlock_placement::NodeId;
use wardlock_wire::{Body, CommitTiming, Refusal, Response};

use crate::{CallHandler, Peer, PendingReply, Replier, ReplySink, pending::Pending};

/// The connection number of all calls of a process to itself.
const CONNECTION: u64 = 0;

/// Calls `service` as the node `me`. The call waits in `own`.
pub(super) fn call(service: &dyn CallHandler, own: &Arc<Pending>, me: NodeId, body: Body) -> PendingReply {
    let waiting = match own.enter() {
        Ok(waiting) => waiting,
        Err(error) => return PendingReply::failed(error),
    };
    let peer = Peer { node: Some(me), connection: CONNECTION, client: None };
    service.call(&peer, body, Replier::new(own.clone(), waiting.id(), CONNECTION));
    PendingReply::sent(waiting)
}

impl ReplySink for Pending {
    fn explain(&self, id: u64, timing: CommitTiming) {
        self.set_timing(id, timing);
    }

    fn announce_queued(&self, id: u64) {
        self.set_queued(id);
    }

    fn reply(&self, id: u64, result: Result<Response, Refusal>) {
        self.complete(id, result.map_err(Into::into));
    }
}
