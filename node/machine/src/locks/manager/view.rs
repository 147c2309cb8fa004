//! Grants and holders as answers show them.

use super::*;
use wardlock_protocol::{Blocked, Grant, limits};

use crate::{
    budget::AnswerBudget,
    locks::{
        grant::{HeldGrant, LockRequest},
        lock::Lock,
    },
    sessions::packed_client::PackedClient,
};

impl LockManager {
    /// A grant as an answer shows it.
    pub(crate) fn show(&self, held: &HeldGrant) -> Grant {
        held.grant(self.holder(&held.ask))
    }

    /// The grants that fit into an answer. The first one is always there, without metadata if there is no room for
    /// that.
    pub(crate) fn show_all<'a>(
        &self,
        held: impl Iterator<Item = &'a HeldGrant>,
        room: &mut AnswerBudget,
    ) -> Vec<Grant> {
        // Most locks have one holder.
        let mut shown = Vec::with_capacity(held.size_hint().0.min(1));
        for mut grant in held.map(|held| self.show(held)) {
            if !room.take(grant.size()) {
                if !shown.is_empty() {
                    break;
                }
                grant.metadata.clear();
            }
            shown.push(grant);
        }
        shown
    }

    /// The client behind a request.
    pub(crate) fn holder(&self, ask: &LockRequest) -> &PackedClient {
        &self.attached[ask.attachment].holder
    }

    /// The holders and waiters of a lock, for a refused request.
    pub(crate) fn blocked(&self, lock: &Lock) -> Blocked {
        Blocked {
            holders: lock.holders().take(limits::SHOWN).map(|held| self.show(held)).collect(),
            holder_count: lock.holder_count() as u32,
            waiters: lock.queue.len() as u32,
            lock_delay_until: lock.closed.as_ref().map(|closed| closed.until_wall),
        }
    }
}
