//! The conflicts between transactions, and between them and other commands and queries.

use wardlock_protocol::*;

use crate::{config::txns::Record, machine::Machine};

impl Machine {
    /// The outcome of a command that a transaction blocks: it must wait for the end of the transaction
    /// ([`Outcome::Locked`]), or abort. Nothing changes then. A leader checks this before it proposes a command, and
    /// holds a blocked one back until [`Effects::transactions`](crate::Effects::transactions) names the transaction.
    pub fn blocked_by_txn(&self, command: &Command) -> Option<Outcome> {
        let txns = &self.txns;
        if txns.is_idle() || self.is_txn_retry(command) {
            return None;
        }
        let by = match command {
            Command::Configure(ask) => txns.marked(&ask.key.name, true).min(),
            Command::Release { lock_id, .. }
            | Command::ReleaseHeld { lock_id, .. }
            | Command::Convert(Convert { lock_id, .. })
            | Command::BreakGrant { lock_id, .. } => txns.pinned(lock_id.token),
            Command::Retract { session, request, key } => {
                self.grant_of(*session, *request, key).and_then(|(_, token)| txns.pinned(token))
            }
            Command::Break { key, .. } => {
                self.locks.get(key).and_then(|lock| lock.holders().find_map(|held| txns.pinned(held.token)))
            }
            Command::DropSession { session, .. } => self.is_held_back(*session),
            Command::Transact(ask) => txns.in_the_way(&ask.txn, None),
            _ => {
                let ask = command.txn_part()?;
                let same = |request, (id, record): (&TxnId, &Record)| {
                    (record.request == request && *id != ask.id && record.committed.is_none()).then_some(*id)
                };
                let first = |request| txns.records.iter().find_map(|record| same(request, record));
                match command.txn_request().and_then(first) {
                    Some(first) => Some(first),
                    None => return self.meet(ask),
                }
            }
        };
        by.map(Outcome::Locked)
    }

    /// Whether the command is a retry of a transaction with a stored outcome. It gets the outcome, even if another
    /// transaction is in the way now.
    pub fn is_txn_retry(&self, command: &Command) -> bool {
        command.txn_request().is_some_and(|request| self.txns.answers.has(request))
    }

    /// Detects a conflict with another transaction: the older one waits, the younger one aborts. They conflict over a
    /// path, or over a grant that has run out and exists only for the transactions that rely on it. Otherwise a series
    /// of transactions could keep such a grant for ever.
    fn meet(&self, ask: &PrepareTxn) -> Option<Outcome> {
        if self.txns.parts.contains_key(&(ask.id, ask.part)) {
            return None;
        }
        let overdue = ask.txn.tokens().filter(|(_, token)| self.is_overdue(*token));
        let kept_for = overdue.filter_map(|(_, token)| self.txns.pinned(token)).filter(|id| *id != ask.id);
        let marked = self.txns.in_the_way(&ask.txn, Some(ask.id));
        let other = kept_for.chain(marked).min()?;
        let waits = !other.is_older(ask.id);
        Some(if waits { Outcome::Locked(other) } else { Outcome::Conflict(other) })
    }

    /// The transaction that the drop of a session must wait for, because it relies on the session's last grants.
    fn is_held_back(&self, session: SessionId) -> Option<TxnId> {
        let attachment = self.manager.attached.get(&session).filter(|attachment| attachment.dropping)?;
        if attachment.waits.len() > 0 || !attachment.instances.is_empty() {
            return None;
        }
        let mut pins = attachment.held.iter().map(|(_, token)| self.txns.pinned(token));
        let first = pins.next()??;
        pins.all(|pin| pin.is_some()).then_some(first)
    }

    /// The undecided transaction that a query must wait for, because it may write what the query reads.
    pub fn query_blocked_by(&self, query: &Query) -> Option<TxnId> {
        let txns = &self.txns;
        if txns.is_idle() {
            return None;
        }
        match query {
            Query::Config { key, .. } | Query::Versions { key } => txns.marked(&key.name, false).next(),
            Query::Configs { prefix, after, .. } => {
                let from = after.as_deref().filter(|after| *after >= prefix.as_str()).unwrap_or(prefix);
                let marks = txns.marks.range(Name::bound(from)..);
                let mut marks = marks.take_while(|(path, _)| path.as_str().starts_with(prefix.as_str()));
                marks.find_map(|(path, _)| txns.marked(path, false).next())
            }
            Query::Evaluate { txn, .. } => txns.in_the_way(txn, None),
            Query::TxnEnded { id, .. } => self.in_flight(*id),
            Query::Changes { awaited, .. } if !awaited.is_empty() => {
                let waiting = txns.parts.iter().filter(|(_, part)| !part.is_applied());
                waiting.map(|((id, _), _)| *id).find(|id| awaited.binary_search(&TxnMark::of(id.0)).is_ok())
            }
            _ => None,
        }
    }

    /// The transaction with this id, if it has a part here that is not applied. For [`TxnId::age_only`], the first of that age.
    pub fn in_flight(&self, id: TxnId) -> Option<TxnId> {
        let first = if id == id.age_only() { TxnId(id.0 >> 80 << 80) } else { id };
        let mut parts = self.txns.parts.range((first, 0)..=(id, u8::MAX));
        parts.find(|(_, part)| !part.is_applied()).map(|((id, _), _)| *id)
    }
}
