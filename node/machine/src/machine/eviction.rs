//! The bounds on stored outcomes. The oldest outcomes make room, and their requests never run again (invariant 9).

use wardlock_protocol::*;

use crate::{machine::Machine, sessions::dedup::Scope};

impl Machine {
    /// Evicts the outcomes beyond the bounds, of the requests that belong to no attached session.
    pub(super) fn evict_outcomes(&mut self) {
        let Machine { manager, home, configs, services, webhooks, txns, .. } = self;
        if let Some((until, request)) = configs.requests.evict() {
            manager.note_evicted(Scope::Configs, request, until);
        }
        if let Some((until, request)) = services.requests.evict() {
            manager.note_evicted(Scope::Services, request, until);
        }
        if let Some((until, request)) = webhooks.answers.evict() {
            manager.note_evicted(Scope::Webhooks, request, until);
        }
        while let Some((until, request)) = txns.answers.evict() {
            manager.note_evicted(Scope::Txns, request, until);
        }
        while let Some(session) = home.evict_ended() {
            manager.note_evicted(Scope::Opens, session.0, manager.counters.now.after(limits::KEY_LIFE));
        }
    }

    /// The outcome of such a request, if it is a retry whose stored outcome was evicted.
    pub(super) fn outcome_after_eviction(&self, command: &Command) -> Option<Outcome> {
        let (scope, request, outcome) = match command {
            Command::Configure(ask) => (Scope::Configs, ask.request, Outcome::TooOld),
            Command::Register(Register { request, .. })
            | Command::StoreInstance(Register { request, .. })
            | Command::Deregister { request, .. }
            | Command::ReportHealth { request, .. } => (Scope::Services, *request, Outcome::TooOld),
            Command::SetWebhook(SetWebhook { request, .. })
            | Command::DropWebhook { request, .. }
            | Command::SettleDead(SettleDead { request, .. }) => (Scope::Webhooks, *request, Outcome::TooOld),
            Command::SetOwnedWebhook { webhook, .. } => (Scope::Webhooks, webhook.request, Outcome::TooOld),
            Command::OpenSession { session, .. } | Command::OpenOwnedSession { session, .. } => {
                (Scope::Opens, session.0, Outcome::Ended)
            }
            _ => (Scope::Txns, command.txn_request()?, Outcome::TooOld),
        };
        self.manager.evicted.contains(scope, request, self.now()).then_some(outcome)
    }

    /// Whether a command of any kind is a retry whose stored outcome was evicted.
    pub(super) fn is_evicted(&self, command: &Command) -> bool {
        let (session, request) = match command {
            Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => (ask.session, ask.request),
            Command::Reserve(ask) => (ask.session, ask.request),
            Command::Convert(Convert { lock_id, request, .. }) | Command::Proclaim { lock_id, request, .. } => {
                (lock_id.session, *request)
            }
            _ => return self.outcome_after_eviction(command).is_some(),
        };
        self.manager.is_evicted(session, request)
    }
}
