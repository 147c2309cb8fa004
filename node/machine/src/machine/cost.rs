//! Estimates of the work of commands and queries, in visited entries. Shards share their threads, so a node
//! uses these to spread expensive requests over several turns.

use wardlock_protocol::*;

use crate::machine::Machine;

impl Machine {
    /// About how many grants and waits a command ends or grants, if they can be many. Zero for all other commands.
    pub fn command_cost(&self, command: &Command) -> usize {
        match command {
            Command::DropSession { session, .. } => self.entries_of(*session).min(limits::PAGE),
            Command::Break { key, .. } => self.locks.get(key).map_or(0, |lock| lock.holder_count()),
            Command::Release { key, .. } | Command::Retract { key, .. } => self.manager.trees.waiters_below(key),
            _ => 0,
        }
    }

    /// About how many entries a query visits. Zero if they are few.
    pub fn query_cost(&self, query: &Query) -> usize {
        let page = |limit: &u32| (*limit as usize).min(limits::PAGE);
        let instances = |key: &Key| self.services.services.get(&key.name).map_or(0, |service| service.instances.len());
        let entries = match query {
            Query::List { session: Some(session), .. } => self.entries_of(*session),
            Query::List { limit, .. } => page(limit).min(self.locks.len()),
            Query::Sessions { limit, .. } => page(limit).min(self.home.len()),
            Query::Configs { limit, .. } => page(limit).min(self.configs.live()),
            Query::Values { limit, .. } => (*limit as usize).min(limits::SCAN).min(self.configs.live()),
            Query::Services { limit, .. } => page(limit).min(self.services.len()),
            Query::Webhooks { .. } => self.webhooks.len(),
            Query::UnfilteredJobs { .. } | Query::Jobs { .. } | Query::JobsToSave { .. } => self.jobs.len(),
            Query::Service { key, .. } | Query::Sample { key, .. } => instances(key),
            Query::Object { key } | Query::History { key, .. } | Query::Waiter { key, .. } => {
                self.locks.get(key).map_or(0, |lock| lock.holder_count() + lock.queue.len())
            }
            Query::Events { after, .. } | Query::Changes { after, .. } => {
                self.revision().0.saturating_sub(after.0).min(limits::EVENTS as u64) as usize
            }
            Query::Waits { .. } | Query::LockWaits { .. } => self.manager.counts.waiters as usize,
            Query::Tree { .. } => limits::PAGE.min(self.locks.len()),
            Query::DeadLetters { .. } => limits::DEAD_LETTERS,
            Query::Session { .. }
            | Query::Fence { .. }
            | Query::Evaluate { .. }
            | Query::Config { .. }
            | Query::Versions { .. }
            | Query::Instance { .. }
            | Query::Webhook { .. }
            | Query::TxnEnded { .. } => 0,
        };
        entries.saturating_sub(limits::SHOWN)
    }

    fn entries_of(&self, session: SessionId) -> usize {
        self.manager.attached.get(&session).map_or(0, |attached| attached.entries())
    }
}
