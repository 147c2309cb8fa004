//! The calls of a node to itself, without a network.

use std::sync::Arc;

use wardlock_placement::NodeId;
use wardlock_wire::internal::{Body, CommitTiming, Refusal, Response};

use crate::{CallHandler, Peer, Replier, ReplySink, internal::PendingReply, pending::Pending};

/// The connection number of all calls of a process to itself.
const CONNECTION: u64 = 0;

/// Calls `service` as the node `me`. The call waits in `own`.
pub(super) fn call(service: &dyn CallHandler, own: &Arc<Pending>, me: NodeId, body: Body) -> PendingReply {
    let waiting = match own.begin() {
        Ok(waiting) => waiting,
        Err(error) => return PendingReply::failed(error),
    };
    let peer = Peer { node: Some(me), connection: CONNECTION, client: None };
    service.handle(&peer, body, Replier::new(own.clone(), waiting.id(), CONNECTION));
    PendingReply::sent(waiting)
}

impl ReplySink for Pending {
    crate::internal::released_methods!(ReplySink);

    fn explain(&self, id: u64, timing: CommitTiming) {
        self.set_timing(id, timing);
    }

    fn deliver(&self, id: u64, result: Result<Response, Refusal>) {
        self.settle(id, result.map_err(Into::into));
    }
}
