//! Idempotency keys that callers choose: whether a key was used for another request.
//!
//! The id of such a request has [a part for the key and a fingerprint](wardlock_protocol::keyed) of the rest.
//! [`Machine::apply`] compares whole ids. A leader looks a key up before it proposes the request: if the key is known
//! with another fingerprint, it was used for another request, and nothing is proposed.
//!
//! Two simultaneous requests with one key do not see each other. The shard runs both, and each gets its own outcome. Only
//! [`Command::RecordKey`] is checked again when it is applied, so that gateways can tell which of several came first.
//!
//! Ids without a fingerprint come from version 0.0.1, which makes the first 80 bits in the same way. Such an id may belong to
//! any request with the key, so the next request counts as its retry.

use wardlock_protocol::{
    keyed::{MARK, MARK_BITS, REST},
    *,
};

use crate::{
    config::values::ApplyTime,
    locks::{attached_session::AttachedSession, queue::Waiter},
    machine::Machine,
    sessions::dedup::DedupTable,
};

/// The earlier use of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Used {
    Never,
    /// For the same request, with this id.
    Alike(u128),
    /// For another request.
    Otherwise,
}

impl Used {
    fn of(request: u128, known: impl Iterator<Item = u128>) -> Used {
        let mut used = Used::Never;
        for id in known.filter(|id| (id ^ request) & !REST == 0) {
            if id == request {
                return Used::Alike(id);
            }
            if id & MARK_BITS != MARK {
                used = Used::Alike(id);
            } else if used == Used::Never {
                used = Used::Otherwise;
            }
        }
        used
    }
}

impl<A: Copy> DedupTable<A> {
    fn used(&self, request: u128, now: Stamp) -> Used {
        Used::of(request, self.between(request & !REST, request | REST, now))
    }
}

impl Machine {
    /// The outcome of a request that its key alone decides, at `now` by the shard's clock: [`Outcome::KeyReused`] if
    /// the key was used for another request. A leader calls this before it proposes the request. If the request is
    /// known by an id without a fingerprint, the command gets that id, so that it finds its stored outcome.
    pub fn outcome_by_key(&self, command: &mut Command, now: Stamp) -> Option<Outcome> {
        if let Command::OpenSession { session, holder } = command {
            // The session's id is made from the key. Another client gets `IdTaken`.
            let known = self.home.get(*session).filter(|known| known.closing.is_none())?;
            let reused = known.holder.client_id == holder.client_id && known.holder != *holder;
            return reused.then_some(Outcome::KeyReused);
        }
        let request = *command.keyed_mut().filter(|request| **request & MARK_BITS == MARK)?;
        let used = match command {
            Command::Configure(_) => self.configs.requests.used(request, now),
            Command::Register(_)
            | Command::StoreInstance(_)
            | Command::Deregister { .. }
            | Command::ReportHealth { .. } => self.services.requests.used(request, now),
            Command::SetWebhook(_)
            | Command::DropWebhook { .. }
            | Command::RecordKey { .. }
            | Command::SettleDead(_) => self.webhooks.answers.used(request, now),
            _ => self.used_by_session(command, request, now),
        };
        match (used, &*command) {
            (Used::Otherwise, _) => Some(Outcome::KeyReused),
            // The webhook's id is made from the key, too. Creating it again would drop its pending deliveries.
            (Used::Never, Command::SetWebhook(ask)) => self.webhooks.remade(ask),
            (Used::Never, _) => None,
            (Used::Alike(id), _) => {
                command.keyed_mut().into_iter().for_each(|request| *request = id);
                None
            }
        }
    }

    /// Remembers a key, unless another request has used it.
    pub(super) fn record_key(&mut self, request: u128, at: &ApplyTime) -> Outcome {
        let is_checked = self.manager.counters.has_version_8() && request & MARK_BITS == MARK;
        if is_checked && self.webhooks.answers.used(request, at.stamp) == Used::Otherwise {
            return Outcome::KeyReused;
        }
        self.webhooks.record_key(request, at)
    }

    /// The use of a key by the stored outcomes of the session, and by its waiting request.
    fn used_by_session(&self, command: &Command, request: u128, now: Stamp) -> Used {
        let Some((attachment, key)) =
            command.session().and_then(|session| self.manager.attached.get(&session)).zip(command.key())
        else {
            return Used::Never;
        };
        let waits = self.waits_for(attachment, key).and_then(|waiter| match waiter.ask.request {
            RequestId::Keyed { key } => Some(key),
            RequestId::Native { .. } => None,
        });
        let answered = attachment.answers.keyed().filter(|answer| answer.until > now).map(|answer| answer.key);
        Used::of(request, answered.chain(waits))
    }

    pub(crate) fn waits_for(&self, attachment: &AttachedSession, key: &Key) -> Option<&Waiter> {
        let at = self.locks.find(key)?;
        let (_, waiter) = self.locks.entry(at).1.queue.find(attachment.waits.get(at)?)?;
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_identifies_the_key_and_the_request() {
        let name = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;
        let (one, other) = (keyed_request(name, 1), keyed_request(name, 2));
        let of = |known: &[u128]| Used::of(one, known.iter().copied());
        assert_eq!(of(&[]), Used::Never);
        assert_eq!(of(&[keyed_request(name + (1 << 48), 1), 1, 2]), Used::Never, "ids of other keys");
        assert_eq!(of(&[other]), Used::Otherwise);
        assert_eq!(of(&[other, one]), Used::Alike(one));
        assert_eq!(of(&[name]), Used::Alike(name), "it has no fingerprint");
    }
}
