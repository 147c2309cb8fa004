//! Takes back an acquire in one step, so that a caller that gives up costs the shard no more than a release.

use wardlock_protocol::*;

use crate::{
    collections::table::LockHandle,
    effects::ApplyContext,
    machine::Machine,
    sessions::dedup::{CachedOutcome, RequestStatus},
};

impl Machine {
    /// Leaves the request without a waiter and without a grant, now and later.
    pub(crate) fn retract(
        &mut self,
        session: SessionId,
        request: RequestId,
        key: &Key,
        cx: &mut ApplyContext<'_>,
    ) -> Outcome {
        let Some(attachment) = self.manager.attached_session(session) else { return Outcome::NotAttached };
        self.cancel(session, request, key.clone(), cx);
        if let Some((at, token)) = self.grant_of(session, request, key) {
            self.with_lock(at, |manager, entry| {
                manager.end(entry, token, EndReason::Released, cx);
                manager.grant_next(entry, cx);
            });
        }
        if self.manager.look_up(attachment, request) == RequestStatus::New {
            self.manager.record(attachment, request, CachedOutcome::Cancelled);
        }
        Outcome::Cancelled
    }

    /// The grant that this request has got, if it is still held.
    pub(crate) fn grant_of(&self, session: SessionId, request: RequestId, key: &Key) -> Option<(LockHandle, Token)> {
        let at = self.locks.find(key)?;
        let token = self.manager.attached.get(&session)?.held.get(at)?;
        self.locks.entry(at).1.holder(token)?.ask.request.is_same(&request).then_some((at, token))
    }
}
