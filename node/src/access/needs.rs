//! The rights that each operation on a shard needs. Every variant is named, so a new one does not compile until it is
//! classified. The kind is the one that the machine uses, whatever the caller's key says.

#![deny(clippy::wildcard_enum_match_arm)]

use wardlock_protocol::{
    Act, ClaimJob, Command, FinishRun, GiveBackJob, Key, Mode, Name, Pattern, Query, SessionId, StartRun, Txn,
};
use wardlock_wire::{
    LeaderQuery, Op,
    access::{
        Extent, RuleKind,
        RuleKind::{Cluster, Config, Election, Lock, Service, Session, Webhook},
        Verb,
        Verb::{Administer, Break, Read, Write},
    },
};

use super::rule::{Need, kind_of};

/// The right to change the policy, the shards and the members, and to save backups.
pub(crate) const ADMINISTER: Need<'static> = Need::any(Administer, Cluster, "");
/// The right to see the state of the nodes.
pub(crate) const READ_CLUSTER: Need<'static> = Need::any(Read, Cluster, "");
/// The right to have sessions, which comes with any use for them.
const SESSIONS: Need<'static> = Need::any(Write, Session, "");
/// The right to have webhooks.
const WEBHOOKS: Need<'static> = Need::any(Write, Webhook, "");

/// The rights that an operation needs.
#[derive(Debug)]
pub(crate) enum Demand<'a> {
    /// No right is enough: only nodes send this.
    Nodes,
    /// This right.
    One(Need<'a>),
    /// This right, or else the second.
    Either(Need<'a>, Need<'a>),
    /// The first right, or else one of the others.
    Any(Need<'a>, [Need<'a>; 2]),
    /// All of these.
    Each(Vec<Need<'a>>),
}

/// A thing whose owner needs no rule for an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Own<'a> {
    /// A session.
    Session(SessionId),
    /// An instance, by its service and its id.
    Instance(&'a Name, &'a Name),
}

/// The rights that an operation needs.
pub(crate) fn demand(op: &Op) -> Demand<'_> {
    match op {
        Op::Write(command) => of_command(command),
        Op::Read(query) | Op::Marked(query) | Op::Watch { query, .. } | Op::Stale { query, .. } => of_query(query),
        Op::KeepAlive { .. } => Demand::Either(SESSIONS, Need::any(Break, Session, "")),
        Op::LeaderQuery(LeaderQuery::Hottest { .. }) => Demand::One(Need::any(Read, Lock, "")),
        Op::LeaderQuery(LeaderQuery::NearExpiry { .. }) => Demand::Either(SESSIONS, Need::any(Read, Session, "")),
        Op::LeaderQuery(LeaderQuery::Outstanding { .. }) => Demand::Either(WEBHOOKS, Need::any(Read, Webhook, "")),
        Op::Backup(_) => Demand::One(ADMINISTER),
        Op::LeaderQuery(LeaderQuery::Load) => Demand::One(READ_CLUSTER),
        Op::ReadIndex => Demand::Nodes,
    }
}

/// The thing that an operation only keeps or gives up. Its owner may do that without a rule: to take a lock from a
/// working process is the harm that locks prevent.
#[allow(clippy::wildcard_enum_match_arm, reason = "an operation that is not named here needs its rule")]
pub(crate) fn own_thing(op: &Op) -> Option<Own<'_>> {
    match op {
        Op::KeepAlive { session } | Op::Read(Query::Session { session }) => Some(Own::Session(*session)),
        Op::Write(
            command @ (Command::CloseSession { .. }
            | Command::Release { .. }
            | Command::ReleaseHeld { .. }
            | Command::Renew { .. }
            | Command::Cancel { .. }
            | Command::Retract { .. }
            | Command::Withdraw { .. }
            | Command::FinishRun(_)
            | Command::ConfirmRun { .. }
            | Command::GiveBackJob(_)
            | Command::ReportHealth { .. }),
        ) => command.session().map(Own::Session),
        // A heartbeat over HTTP reads its instance first.
        Op::Write(Command::Deregister { key, instance, .. }) | Op::Read(Query::Instance { key, instance }) => {
            Some(Own::Instance(&key.name, instance))
        }
        _ => None,
    }
}

/// The right to hold a lock in a mode. The intents above a node of a hierarchy need none.
pub fn to_hold(key: &Key, mode: Mode) -> Need<'_> {
    let extent = if matches!(mode, Mode::Tree(_)) { Extent::Subtree } else { Extent::Name };
    Need { extent, ..Need::on(Write, key) }
}

fn named(verb: Verb, kind: RuleKind, key: &Key) -> Need<'_> {
    Need::named(verb, kind, key.name.as_str())
}

fn of_command(command: &Command) -> Demand<'_> {
    let breaks_sessions = Need::any(Break, Session, "");
    match command {
        Command::OpenSession { .. } => Demand::One(SESSIONS),
        Command::CloseSession { .. } => Demand::Either(SESSIONS, breaks_sessions),
        // The machine replaces only a holder that has the same owner, or none.
        Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => Demand::One(to_hold(&ask.key, ask.mode)),
        Command::Convert(ask) => Demand::One(to_hold(&ask.key, ask.mode)),
        Command::Reserve(ask) if ask.members.is_empty() => Demand::One(SESSIONS),
        Command::Reserve(ask) => Demand::Each(ask.members.iter().map(|one| to_hold(&one.key, one.mode)).collect()),
        Command::Release { key, .. }
        | Command::ReleaseHeld { key, .. }
        | Command::Renew { key, .. }
        | Command::Cancel { key, .. }
        | Command::Retract { key, .. }
        | Command::Proclaim { key, .. }
        | Command::NumberWaiter { key, .. }
        | Command::Claim { key, .. }
        | Command::Withdraw { key, .. } => Demand::One(Need::on(Write, key)),
        Command::ClaimJob(ClaimJob { key, .. })
        | Command::GiveBackJob(GiveBackJob { key, .. })
        | Command::ConfirmRun { key, .. }
        | Command::StartRun(StartRun { key, .. })
        | Command::FinishRun(FinishRun { key, .. }) => Demand::One(Need::on(Write, key)),
        Command::Break { key, .. } | Command::BreakGrant { key, .. } | Command::EndLockDelay { key, .. } => {
            Demand::One(Need::on(Break, key))
        }
        Command::Configure(ask) => Demand::One(named(Write, Config, &ask.key)),
        Command::Register(ask) | Command::StoreInstance(ask) => Demand::One(named(Write, Service, &ask.key)),
        Command::ReportHealth { key, .. } => Demand::One(named(Write, Service, key)),
        Command::Deregister { key, .. } => Demand::Either(named(Write, Service, key), named(Break, Service, key)),
        Command::SetWebhook(ask) => {
            let told = ask.patterns.iter().map(|pattern| to_read(pattern, Extent::AllWithPrefix));
            Demand::Each([WEBHOOKS].into_iter().chain(told).collect())
        }
        // Gateways record keys for lock sets, transactions and breaks, so the right to one of them is enough.
        Command::RecordKey { .. } => Demand::Any(SESSIONS, [Need::any(Read, Config, ""), Need::any(Break, Lock, "")]),
        Command::DropWebhook { .. } | Command::SettleDead(_) => Demand::Either(WEBHOOKS, Need::any(Break, Webhook, "")),
        Command::Transact(ask) => of_txn(&ask.txn, None),
        Command::BeginTxn(ask) => of_txn(&ask.prepare.txn, Some(&ask.prepare.key)),
        Command::StageRecord(ask) => of_txn(&ask.begin.prepare.txn, Some(&ask.begin.prepare.key)),
        Command::StagePart(ask) => of_txn(&ask.prepare.txn, Some(&ask.prepare.key)),
        Command::PrepareTxn(ask) => of_txn(&ask.txn, Some(&ask.key)),
        // Only its coordinator knows the id of a transaction.
        Command::DecideTxn(ask) => Demand::One(Need::on(Read, &ask.record)),
        Command::ApplyTxn(ask) => Demand::One(Need::on(Read, &ask.key)),
        Command::SetRange { .. }
        | Command::Tick
        | Command::TrimHistory { .. }
        | Command::RaiseVersion { .. }
        | Command::RaiseTokens { .. }
        | Command::AgreeOnTime { .. }
        | Command::ExpireSessions { .. }
        | Command::Checkpoint { .. }
        | Command::Attach { .. }
        | Command::AdmitAtHome { .. }
        | Command::Detached { .. }
        | Command::MarkAbandoned { .. }
        | Command::RecordStart(_)
        | Command::RecordFinish(_)
        | Command::BeginAttach { .. }
        | Command::FinishAttach { .. }
        | Command::AbortAttach { .. }
        | Command::DropSession { .. }
        | Command::Advance(_)
        | Command::BreakDeadlock(_)
        | Command::CheckTxnStatus(_)
        | Command::FinishTxn(_)
        | Command::AckTxn(_)
        | Command::ProbeTxn { .. }
        | Command::AdmitSession { .. }
        | Command::OpenOwnedSession { .. }
        | Command::AdmitOwnedSession { .. }
        | Command::SetOwnedWebhook { .. } => Demand::Nodes,
    }
}

/// A comparison is a read, and both branches count. `key` is the one by which the part finds its shard.
fn of_txn<'a>(txn: &'a Txn, key: Option<&'a Key>) -> Demand<'a> {
    let steps = txn.success.iter().chain(&txn.failure).map(|step| match step.act {
        Act::Get => named(Read, Config, &step.key),
        Act::Put(_) | Act::PutKeepingType(_) | Act::Delete => named(Write, Config, &step.key),
    });
    let reads = txn.compare.iter().map(|compare| &compare.key).chain(key).map(|key| Need::on(Read, key));
    Demand::Each(steps.chain(reads).collect())
}

fn to_read(pattern: &Pattern, of_prefix: Extent) -> Need<'_> {
    let extent = if pattern.prefix { of_prefix } else { Extent::Name };
    Need { verb: Read, kind: kind_of(pattern.kind), name: &pattern.name, extent }
}

/// A list needs the right for any part of it. The machine leaves out the rest.
fn of_query(query: &Query) -> Demand<'_> {
    match query {
        Query::Object { key }
        | Query::Waiter { key, .. }
        | Query::History { key, .. }
        | Query::TxnEnded { key, .. } => Demand::One(Need::on(Read, key)),
        Query::Config { key, .. } | Query::Versions { key } => Demand::One(named(Read, Config, key)),
        Query::Service { key, .. } | Query::Instance { key, .. } | Query::Sample { key, .. } => {
            Demand::One(named(Read, Service, key))
        }
        Query::Evaluate { txn, .. } => of_txn(txn, None),
        Query::Fence { checks } if checks.is_empty() => Demand::One(Need::any(Read, Lock, "")),
        Query::Fence { checks } => Demand::Each(checks.iter().map(|(key, _)| Need::on(Read, key)).collect()),
        Query::List { kind, prefix, .. } => Demand::One(Need::any(Read, kind_of(*kind), prefix)),
        Query::Configs { prefix, .. } | Query::Values { prefix, .. } => Demand::One(Need::any(Read, Config, prefix)),
        Query::Services { prefix, .. } => Demand::One(Need::any(Read, Service, prefix)),
        Query::UnfilteredJobs { prefix, .. } | Query::Jobs { prefix, .. } => Demand::One(Need::any(Read, Lock, prefix)),
        Query::JobsToSave { .. } => Demand::One(ADMINISTER),
        Query::Tree { key } => Demand::One(Need::any(Read, Lock, key.name.as_str())),
        Query::Waits { .. } => Demand::Either(Need::any(Read, Lock, ""), Need::any(Read, Election, "")),
        Query::LockWaits { .. } => Demand::One(Need::any(Read, Lock, "")),
        Query::Events { patterns, .. } | Query::Changes { patterns, .. } if patterns.is_empty() => {
            Demand::One(READ_CLUSTER)
        }
        Query::Events { patterns, .. } | Query::Changes { patterns, .. } => {
            Demand::Each(patterns.iter().map(|pattern| to_read(pattern, Extent::AnyWithPrefix)).collect())
        }
        Query::Session { .. } | Query::Sessions { .. } => Demand::Either(SESSIONS, Need::any(Read, Session, "")),
        Query::Webhook { .. } | Query::Webhooks { .. } | Query::DeadLetters { .. } => {
            Demand::Either(WEBHOOKS, Need::any(Read, Webhook, ""))
        }
    }
}
