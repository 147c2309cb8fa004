//! Picks the message that stands for a call with several messages. Only that one counts for the request rate.

use wardlock_protocol::{Command, Query, QueryTarget};
use wardlock_wire::{LeaderQuery, Op};

use super::super::needs;

/// Whether a message counts as a call. `covers` says whether the quota covers a name, or a call without a name.
/// `owns` says whether the receiving shard owns a text.
pub(super) fn counts(op: &Op, covers: impl Fn(Option<&str>) -> bool, owns: impl Fn(&str) -> bool) -> bool {
    // Calls that give something up or keep it are never refused.
    if needs::own_thing(op).is_some() {
        return false;
    }
    // A call that goes to all shards counts at the one that owns its prefix.
    let of_all = |prefix: Option<&str>| covers(prefix) && owns(prefix.unwrap_or_default());
    let query = match op {
        Op::Write(command) => return begins_call(command, covers),
        Op::Read(query) | Op::Marked(query) | Op::Stale { query, .. } => query,
        Op::LeaderQuery(LeaderQuery::Hottest { .. } | LeaderQuery::NearExpiry { .. }) => return of_all(None),
        // Polls and the details of a webhook follow a call that has counted.
        Op::Watch { .. } | Op::LeaderQuery(_) | Op::KeepAlive { .. } | Op::ReadIndex | Op::Backup(_) => return false,
    };
    match (query, query.target()) {
        (
            Query::TxnEnded { .. }
            | Query::Waits { after: Some(_) }
            | Query::LockWaits { after: Some(_) }
            | Query::JobsToSave { .. },
            _,
        ) => false,
        // It follows a list or the opening of a watch.
        (Query::Changes { .. }, _) => false,
        (
            Query::List { prefix, .. }
            | Query::Configs { prefix, .. }
            | Query::Values { prefix, .. }
            | Query::Services { prefix, .. }
            | Query::UnfilteredJobs { prefix, .. }
            | Query::Jobs { prefix, .. },
            _,
        ) => of_all(Some(prefix)),
        (Query::Events { patterns, .. }, _) => {
            let first = patterns.iter().map(|pattern| pattern.name.as_str()).find(|name| covers(Some(name)));
            of_all(first)
        }
        (_, QueryTarget::Key(key) | QueryTarget::Fence([(key, _), ..])) => covers(Some(key.name.as_str())),
        // The second round follows the first.
        (Query::Evaluate { bytes: 0, .. }, _) => false,
        // A transaction counts with its first key, unless the quota does not cover that.
        (Query::Evaluate { txn, first, .. }, _) => txn
            .first()
            .is_some_and(|key| covers(Some(key.name.as_str())) && (key == first || !covers(Some(first.name.as_str())))),
        (_, QueryTarget::Each) => of_all(None),
        _ => covers(None),
    }
}

fn begins_call(command: &Command, covers: impl Fn(Option<&str>) -> bool) -> bool {
    match command {
        // These finish work that has begun. A set or a transaction counts with its own command, not with its key.
        Command::Claim { .. }
        | Command::DecideTxn(_)
        | Command::ApplyTxn(_)
        | Command::Break { .. }
        | Command::BreakGrant { .. }
        | Command::EndLockDelay { .. }
        | Command::DropWebhook { .. }
        | Command::RecordKey { .. } => false,
        Command::Reserve(ask) if ask.continues_call() => false,
        Command::BeginTxn(ask) if !ask.prepare.id.is_first_attempt() => false,
        // A transaction counts with its record, unless the quota does not cover that.
        Command::PrepareTxn(ask) if !ask.id.is_first_attempt() || covers(Some(ask.record.name.as_str())) => false,
        Command::StagePart(ask) if covers(Some(ask.prepare.record.name.as_str())) => false,
        _ => covers(command.key().map(|key| key.name.as_str())),
    }
}
