//! Facts about each command and query: the shard that it belongs to, its senders, its size, and the bounds of its fields.
//!
//! Each `match` here names every variant, so a new command or query does not compile until it is classified.

use crate::*;

/// Where a command belongs, who may send it, and whether the state grows by it.
#[derive(Clone, Copy, Debug)]
pub struct CommandFacts<'a> {
    /// The key whose shard applies the command. Without one, the command belongs to a session's home or to the shard itself.
    pub key: Option<&'a Key>,
    /// The session that the command is about.
    pub session: Option<SessionId>,
    /// Whether clients may send it. All other commands come from leaders, over a node's certificate.
    pub is_public: bool,
    /// Whether the state grows by it. A shard refuses such commands while its disk is nearly full.
    pub grows: bool,
    /// The transaction whose keys must all belong to the same shard.
    pub(crate) txn: Option<&'a Txn>,
    /// The locks of a set, which must all belong to the same shard.
    pub(crate) members: &'a [Member],
}

/// A command that clients may send.
pub(crate) const CLIENT: CommandFacts<'static> =
    CommandFacts { key: None, session: None, is_public: true, grows: false, txn: None, members: &[] };
/// A command that only leaders send.
pub(crate) const LEADER: CommandFacts<'static> = CommandFacts { is_public: false, ..CLIENT };

impl<'a> CommandFacts<'a> {
    #[inline]
    pub(crate) fn key(self, key: &'a Key) -> CommandFacts<'a> {
        CommandFacts { key: Some(key), ..self }
    }

    #[inline]
    pub(crate) fn session(self, session: SessionId) -> CommandFacts<'a> {
        CommandFacts { session: Some(session), ..self }
    }

    #[inline]
    pub(crate) fn txn(self, txn: &'a Txn) -> CommandFacts<'a> {
        CommandFacts { txn: Some(txn), ..self }
    }

    #[inline]
    pub(crate) fn grows(self) -> CommandFacts<'a> {
        CommandFacts { grows: true, ..self }
    }

    #[inline]
    pub(crate) fn further_keys(self) -> impl Iterator<Item = &'a Key> {
        self.txn.into_iter().flat_map(Txn::keys).chain(self.members.iter().map(|member| &member.key))
    }
}

impl Command {
    /// The facts that decide where a command goes and whether a shard takes it.
    #[inline]
    pub fn facts(&self) -> CommandFacts<'_> {
        match self {
            Command::SetRange { .. }
            | Command::Tick
            | Command::ExpireSessions { .. }
            | Command::Checkpoint { .. }
            | Command::RaiseVersion { .. }
            | Command::RaiseTokens { .. }
            | Command::AgreeOnTime { .. }
            | Command::TrimHistory { .. } => LEADER,

            Command::OpenSession { session, .. } => CLIENT.session(*session).grows(),
            Command::CloseSession { session } => CLIENT.session(*session),
            Command::Attach { session, .. }
            | Command::AdmitAtHome { session, .. }
            | Command::BeginAttach { session } => LEADER.session(*session).grows(),
            Command::OpenOwnedSession { session, .. } => LEADER.session(*session).grows(),
            Command::Detached { session, .. }
            | Command::MarkAbandoned { session }
            | Command::FinishAttach { session, .. }
            | Command::AdmitOwnedSession { session, .. }
            | Command::AdmitSession { session, .. }
            | Command::AbortAttach { session, .. }
            | Command::DropSession { session, .. } => LEADER.session(*session),

            Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => {
                CLIENT.key(&ask.key).session(ask.session).grows()
            }
            Command::NumberWaiter { session, key } => CLIENT.key(key).session(*session).grows(),
            Command::Release { key, lock_id, .. }
            | Command::ReleaseHeld { key, lock_id, .. }
            | Command::Renew { key, lock_id, .. }
            | Command::Proclaim { key, lock_id, .. } => CLIENT.key(key).session(lock_id.session),
            Command::Convert(ask) => CLIENT.key(&ask.key).session(ask.lock_id.session),
            Command::Cancel { key, session, .. }
            | Command::Retract { key, session, .. }
            | Command::Claim { key, session, .. }
            | Command::Withdraw { key, session, .. } => CLIENT.key(key).session(*session),
            Command::Break { key, .. } | Command::BreakGrant { key, .. } | Command::EndLockDelay { key, .. } => {
                CLIENT.key(key)
            }
            Command::BreakDeadlock(ask) => LEADER.key(&ask.key).session(ask.session),
            Command::Reserve(ask) => CommandFacts {
                key: ask.members.first().map(|member| &member.key),
                members: &ask.members,
                ..CLIENT.session(ask.session).grows()
            },

            Command::StartRun(ask) => CLIENT.key(&ask.key).session(ask.lock_id.session).grows(),
            Command::FinishRun(ask) => CLIENT.key(&ask.key).session(ask.lock_id.session),
            Command::RecordStart(ask) => LEADER.key(&ask.key).session(ask.lock_id.session).grows(),
            Command::RecordFinish(ask) => LEADER.key(&ask.key).session(ask.lock_id.session),
            Command::ClaimJob(ask) => CLIENT.key(&ask.key).session(ask.session).grows(),
            Command::GiveBackJob(ask) => CLIENT.key(&ask.key).session(ask.session),
            Command::ConfirmRun { key, lock_id } => CLIENT.key(key).session(lock_id.session),

            Command::Configure(ask) => CommandFacts { grows: ask.change != Change::Delete, ..CLIENT.key(&ask.key) },

            Command::Register(ask) | Command::StoreInstance(ask) => CLIENT.key(&ask.key).session(ask.session).grows(),
            Command::Deregister { key, session, .. } => CommandFacts { session: *session, ..CLIENT.key(key) },
            Command::ReportHealth { key, session, .. } => CLIENT.key(key).session(*session),

            Command::SetWebhook(ask) => CLIENT.key(&ask.key).grows(),
            Command::SetOwnedWebhook { webhook, .. } => LEADER.key(&webhook.key).grows(),
            Command::DropWebhook { key, .. } | Command::RecordKey { key, .. } => CLIENT.key(key),
            Command::SettleDead(ask) => CLIENT.key(&ask.key),
            Command::Advance(ask) => LEADER.key(&ask.key),

            Command::Transact(ask) => CommandFacts { key: ask.txn.first(), ..CLIENT.txn(&ask.txn).grows() },
            Command::BeginTxn(ask) => CLIENT.key(&ask.prepare.key).txn(&ask.prepare.txn).grows(),
            Command::PrepareTxn(ask) | Command::StagePart(StagePart { prepare: ask, .. }) => {
                CLIENT.key(&ask.key).txn(&ask.txn).grows()
            }
            Command::DecideTxn(ask) => CLIENT.key(&ask.record),
            Command::CheckTxnStatus(ask) => LEADER.key(&ask.record),
            Command::FinishTxn(ask) => LEADER.key(&ask.key),
            Command::AckTxn(ask) => LEADER.key(&ask.record),
            Command::StageRecord(ask) => CLIENT.key(&ask.begin.prepare.key).txn(&ask.begin.prepare.txn).grows(),
            Command::ApplyTxn(ask) => CLIENT.key(&ask.key),
            Command::ProbeTxn { key, .. } => LEADER.key(key),
        }
    }

    /// The key whose shard applies the command. Without one, the command belongs to a session's home or to the shard itself.
    #[inline]
    pub fn key(&self) -> Option<&Key> {
        self.facts().key
    }

    /// The session that the command is about.
    #[inline]
    pub fn session(&self) -> Option<SessionId> {
        self.facts().session
    }

    /// Whether clients may send it. All other commands come from leaders, over a node's certificate.
    #[inline]
    pub fn is_public(&self) -> bool {
        self.facts().is_public
    }

    /// Whether the state grows by it. A shard refuses such commands while its disk is nearly full.
    #[inline]
    pub fn grows(&self) -> bool {
        self.facts().grows
    }

    /// The keys that must belong to the same shard as [`Command::key`]: those of a transaction, and the locks of a set.
    #[inline]
    pub fn further_keys(&self) -> impl Iterator<Item = &Key> {
        self.facts().further_keys()
    }

    /// About the bytes that the command takes in memory and in a log entry; never less than its encoded size.
    pub fn size(&self) -> usize {
        let texts = match self {
            Command::SetRange { .. }
            | Command::Tick
            | Command::CloseSession { .. }
            | Command::Attach { .. }
            | Command::AdmitAtHome { .. }
            | Command::Detached { .. }
            | Command::MarkAbandoned { .. }
            | Command::BeginAttach { .. }
            | Command::AbortAttach { .. }
            | Command::DropSession { .. }
            | Command::RaiseVersion { .. }
            | Command::RaiseTokens { .. }
            | Command::AgreeOnTime { .. }
            | Command::TrimHistory { .. } => 0,
            Command::OpenSession { holder, .. }
            | Command::FinishAttach { holder, .. }
            | Command::AdmitSession { holder, .. } => holder.client_id.len() + metadata(&holder.metadata),
            Command::OpenOwnedSession { holder, owner, .. } | Command::AdmitOwnedSession { holder, owner, .. } => {
                holder.client_id.len() + metadata(&holder.metadata) + owner.as_str().len()
            }
            Command::ExpireSessions { sessions, .. } => sessions.len() * 20,
            Command::Checkpoint { sessions } => sessions.len() * 32,
            Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => {
                name(&ask.key) + metadata(&ask.metadata) + text(&ask.value)
            }
            Command::Convert(ask) => name(&ask.key),
            Command::StartRun(ask) | Command::RecordStart(ask) => name(&ask.key),
            Command::FinishRun(ask) | Command::RecordFinish(ask) => name(&ask.key) + ask.detail.len(),
            Command::ClaimJob(ask) => name(&ask.key),
            Command::GiveBackJob(ask) => name(&ask.key) + ask.detail.len(),
            Command::Release { key, .. }
            | Command::ReleaseHeld { key, .. }
            | Command::Renew { key, .. }
            | Command::Cancel { key, .. }
            | Command::Retract { key, .. }
            | Command::Claim { key, .. }
            | Command::Withdraw { key, .. }
            | Command::DropWebhook { key, .. }
            | Command::NumberWaiter { key, .. }
            | Command::ConfirmRun { key, .. }
            | Command::ProbeTxn { key, .. }
            | Command::RecordKey { key, .. } => name(key),
            Command::Break { key, reason }
            | Command::BreakGrant { key, reason, .. }
            | Command::EndLockDelay { key, reason } => name(key) + reason.len(),
            Command::Proclaim { key, value, .. } => name(key) + value.len(),
            Command::BreakDeadlock(ask) => {
                let step = |step: &DeadlockStep| limits::REQUEST_FIXED_BYTES + step.holder.len() + name(&step.key);
                name(&ask.key) + ask.cycle.steps.iter().map(step).sum::<usize>()
            }
            // In memory, each member is a waiter with its own copy of the metadata.
            Command::Reserve(ask) => {
                let each = limits::REQUEST_FIXED_BYTES + metadata(&ask.metadata);
                ask.members.iter().map(|member| each + name(&member.key)).sum()
            }
            Command::Configure(ask) => {
                let content = match &ask.change {
                    Change::Put(content) | Change::Store { content, .. } => {
                        content.content_type.len() + content.value.len()
                    }
                    Change::Delete | Change::Rollback { .. } => 0,
                };
                name(&ask.key) + content
            }
            Command::Register(ask) | Command::StoreInstance(ask) => {
                let tags: usize = ask.spec.tags.iter().map(|tag| tag.len() + 4).sum();
                let spec = ask.spec.address.len() + tags + metadata(&ask.spec.metadata);
                name(&ask.key) + ask.instance.as_str().len() + spec
            }
            Command::Deregister { key, instance, .. } | Command::ReportHealth { key, instance, .. } => {
                name(key) + instance.as_str().len()
            }
            Command::SetWebhook(ask) => set_webhook(ask),
            Command::SetOwnedWebhook { webhook, owner } => set_webhook(webhook) + owner.as_str().len(),
            Command::SettleDead(ask) => name(&ask.key),
            Command::Advance(ask) => {
                let dead: usize = ask.dead.iter().map(DeadLetter::weight).sum();
                name(&ask.key) + positions(&ask.cursor) + POSITION * ask.settled.len() + dead + text(&ask.error)
            }
            Command::Transact(ask) => ask.txn.bytes(),
            Command::BeginTxn(ask) => begin(ask),
            Command::StageRecord(ask) => limits::REQUEST_FIXED_BYTES + begin(&ask.begin) + ask.order.count(),
            Command::PrepareTxn(ask) | Command::StagePart(StagePart { prepare: ask, .. }) => prepare(ask),
            Command::DecideTxn(ask) => name(&ask.record) + ask.commit.as_ref().map_or(0, |ran| 10 * ran.versions.len()),
            Command::CheckTxnStatus(ask) => name(&ask.record) + name(&ask.by),
            Command::FinishTxn(ask) | Command::ApplyTxn(ask) => name(&ask.key),
            Command::AckTxn(ask) => name(&ask.record) + name(&ask.by),
        };
        limits::REQUEST_FIXED_BYTES + texts
    }

    /// Whether every field is within its bounds. A shard answers other commands with [`Limit::Field`]; a sender that checks
    /// first spares the queue and the log.
    pub fn is_within_bounds(&self) -> bool {
        match self {
            Command::OpenSession { holder, .. }
            | Command::FinishAttach { holder, .. }
            | Command::AdmitSession { holder, .. } => fields::holder(holder),
            Command::OpenOwnedSession { holder, owner, .. } | Command::AdmitOwnedSession { holder, owner, .. } => {
                fields::holder(holder) && fields::owner(owner)
            }
            Command::SetOwnedWebhook { webhook, owner } => fields::set_webhook(webhook) && fields::owner(owner),
            Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => ask.is_within_bounds(),
            Command::NumberWaiter { key, .. } => matches!(key.kind, Kind::Lock | Kind::Election),
            Command::RecordKey { key, .. } => key.kind == Kind::Hook && key.name.as_str().starts_with(KEY_RECORD),
            Command::Reserve(ask) => fields::reserve(ask),
            Command::Renew { lease, .. } => fields::lease(*lease),
            Command::Convert(ask) => fields::convert(ask),
            Command::StartRun(ask) | Command::RecordStart(ask) => ask.is_within_bounds(),
            Command::FinishRun(ask) | Command::RecordFinish(ask) => ask.is_within_bounds(),
            Command::ClaimJob(ask) => ask.is_within_bounds(),
            Command::GiveBackJob(ask) => ask.is_within_bounds(),
            Command::ConfirmRun { key, .. } => job_name(key).is_some(),
            Command::Break { reason, .. }
            | Command::BreakGrant { reason, .. }
            | Command::EndLockDelay { reason, .. } => fields::label(reason),
            Command::Proclaim { key, value, .. } => fields::proclaim(key, value),
            Command::BreakDeadlock(ask) => fields::break_deadlock(ask),
            Command::Configure(ask) => fields::configure(ask),
            Command::Register(ask) | Command::StoreInstance(ask) => {
                fields::register(ask) && InstanceHost::parse(&ask.spec.address).is_ok()
            }
            Command::Deregister { key, instance, .. } | Command::ReportHealth { key, instance, .. } => {
                fields::id(key, instance)
            }
            Command::SetWebhook(ask) => fields::set_webhook(ask),
            Command::DropWebhook { key, .. } => key.kind == Kind::Hook,
            Command::SettleDead(ask) => ask.key.kind == Kind::Hook,
            Command::Advance(ask) => fields::advance(ask),
            Command::Transact(ask) => fields::transact(ask),
            Command::BeginTxn(ask) => fields::begin(ask),
            Command::StageRecord(ask) => fields::stage(ask),
            Command::PrepareTxn(ask) | Command::StagePart(StagePart { prepare: ask, .. }) => fields::prepare(ask),
            Command::DecideTxn(ask) => ask.commit.as_ref().is_none_or(|ran| ran.versions.len() <= limits::TXN_STEPS),
            Command::SetRange { .. }
            | Command::Tick
            | Command::CloseSession { .. }
            | Command::ExpireSessions { .. }
            | Command::Checkpoint { .. }
            | Command::Attach { .. }
            | Command::AdmitAtHome { .. }
            | Command::Detached { .. }
            | Command::MarkAbandoned { .. }
            | Command::BeginAttach { .. }
            | Command::AbortAttach { .. }
            | Command::DropSession { .. }
            | Command::Release { .. }
            | Command::ReleaseHeld { .. }
            | Command::Cancel { .. }
            | Command::Retract { .. }
            | Command::Claim { .. }
            | Command::Withdraw { .. }
            | Command::CheckTxnStatus(_)
            | Command::FinishTxn(_)
            | Command::AckTxn(_)
            | Command::ApplyTxn(_)
            | Command::ProbeTxn { .. }
            | Command::RaiseVersion { .. }
            | Command::RaiseTokens { .. }
            | Command::AgreeOnTime { .. }
            | Command::TrimHistory { .. } => true,
        }
    }
}

/// The shards that can answer a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTarget<'a> {
    /// The shard of this key.
    Key(&'a Key),
    /// The shard of these locks. They must all share one.
    Fence(&'a [(Key, Token)]),
    /// The shard of this transaction's keys. They must all share one.
    Txn(&'a Txn),
    /// The home of this session.
    Home(SessionId),
    /// Any shard, each for its own part of the answer.
    Each,
}

impl Query {
    /// The shards that can answer the query.
    #[inline]
    pub fn target(&self) -> QueryTarget<'_> {
        match self {
            Query::Object { key }
            | Query::Waiter { key, .. }
            | Query::Config { key, .. }
            | Query::Versions { key }
            | Query::Service { key, .. }
            | Query::Instance { key, .. }
            | Query::Sample { key, .. }
            | Query::Webhook { key }
            | Query::DeadLetters { key }
            | Query::Tree { key }
            | Query::TxnEnded { key, .. }
            | Query::History { key, .. } => QueryTarget::Key(key),
            Query::Fence { checks } => QueryTarget::Fence(checks),
            Query::Evaluate { txn, .. } => QueryTarget::Txn(txn),
            Query::Session { session } => QueryTarget::Home(*session),
            Query::List { .. }
            | Query::Sessions { .. }
            | Query::Configs { .. }
            | Query::Values { .. }
            | Query::Events { .. }
            | Query::Changes { .. }
            | Query::Services { .. }
            | Query::Webhooks { .. }
            | Query::UnfilteredJobs { .. }
            | Query::Jobs { .. }
            | Query::JobsToSave { .. }
            | Query::Waits { .. }
            | Query::LockWaits { .. } => QueryTarget::Each,
        }
    }

    /// Whether it asks for a page of objects whose changes a watch can deliver.
    pub fn is_list(&self) -> bool {
        matches!(
            self,
            Query::List { .. }
                | Query::Configs { .. }
                | Query::Values { .. }
                | Query::Services { .. }
                | Query::Service { .. }
        )
    }

    /// About the bytes that the query takes in memory; never less than its encoded size.
    pub fn size(&self) -> usize {
        let texts = match self {
            Query::Object { key }
            | Query::Waiter { key, .. }
            | Query::Config { key, .. }
            | Query::Versions { key }
            | Query::Sample { key, .. }
            | Query::Webhook { key }
            | Query::DeadLetters { key }
            | Query::Tree { key }
            | Query::TxnEnded { key, .. }
            | Query::History { key, .. } => name(key),
            Query::Service { key, tag, after, .. } => name(key) + text(tag) + text(after),
            Query::Instance { key, instance } => name(key) + instance.as_str().len(),
            Query::List { prefix, after, .. }
            | Query::Configs { prefix, after, .. }
            | Query::Values { prefix, after, .. }
            | Query::UnfilteredJobs { prefix, after, .. }
            | Query::Jobs { prefix, after, .. }
            | Query::Services { prefix, after, .. } => prefix.len() + text(after),
            Query::Webhooks { after, .. } | Query::JobsToSave { after } => text(after),
            Query::Waits { after } | Query::LockWaits { after } => after.as_ref().map_or(0, name),
            Query::Fence { checks } => checks.iter().map(|(key, _)| limits::REQUEST_FIXED_BYTES + name(key)).sum(),
            Query::Evaluate { txn, first, .. } => txn.bytes() + name(first),
            Query::Events { patterns, .. } => pattern_bytes(patterns),
            Query::Changes { patterns, awaited, .. } => pattern_bytes(patterns) + MARK * awaited.len(),
            Query::Session { .. } | Query::Sessions { .. } => 0,
        };
        limits::REQUEST_FIXED_BYTES + texts
    }

    /// Whether it asks for no more than one query may.
    pub fn is_within_bounds(&self) -> bool {
        let name = |text: &Option<String>| text.as_ref().is_none_or(|text| text.len() <= limits::NAME_BYTES);
        match self {
            Query::List { prefix, after, .. }
            | Query::Configs { prefix, after, .. }
            | Query::Values { prefix, after, .. }
            | Query::UnfilteredJobs { prefix, after, .. }
            | Query::Jobs { prefix, after, .. }
            | Query::Services { prefix, after, .. } => prefix.len() <= limits::NAME_BYTES && name(after),
            Query::Webhooks { after, .. } | Query::JobsToSave { after } => name(after),
            Query::Service { tag, after, .. } => tag.as_deref().is_none_or(fields::label) && name(after),
            Query::Fence { checks } => checks.len() <= limits::FENCE_CHECKS,
            Query::Evaluate { txn, .. } => txn.count() > 0 && txn.only_reads_paths() && fields::txn(txn),
            Query::Events { patterns, .. } => patterns_fit(patterns),
            Query::Changes { patterns, awaited, .. } => patterns_fit(patterns) && awaited.len() <= limits::PAGE,
            Query::Sample { count, .. } => *count as usize <= limits::SAMPLE,
            Query::Object { .. }
            | Query::Waiter { .. }
            | Query::Config { .. }
            | Query::Versions { .. }
            | Query::Instance { .. }
            | Query::Session { .. }
            | Query::Sessions { .. }
            | Query::Webhook { .. }
            | Query::DeadLetters { .. }
            | Query::Waits { .. }
            | Query::LockWaits { .. }
            | Query::Tree { .. }
            | Query::TxnEnded { .. }
            | Query::History { .. } => true,
        }
    }
}

/// A shard and a revision in a webhook's cursor.
const POSITION: usize = 16;

/// The mark of a transaction, encoded.
const MARK: usize = 10;

fn pattern_bytes(patterns: &[Pattern]) -> usize {
    patterns.iter().map(|pattern| limits::REQUEST_FIXED_BYTES + pattern.name.len()).sum()
}

fn patterns_fit(patterns: &[Pattern]) -> bool {
    patterns.len() <= limits::PATTERNS && patterns.iter().all(|pattern| pattern.name.len() <= limits::NAME_BYTES)
}

fn positions(cursor: &Cursor) -> usize {
    POSITION * cursor.positions.len()
}

fn name(key: &Key) -> usize {
    key.name.as_str().len()
}

fn text(text: &Option<String>) -> usize {
    text.as_ref().map_or(0, String::len)
}

fn metadata(metadata: &Metadata) -> usize {
    metadata.iter().map(|(key, value)| key.len() + value.len() + 4).sum()
}

fn set_webhook(ask: &SetWebhook) -> usize {
    let patterns = pattern_bytes(&ask.patterns);
    name(&ask.key) + ask.url.len() + ask.secret.expose().len() + patterns + positions(&ask.cursor)
}

fn begin(ask: &BeginTxn) -> usize {
    let others: usize = ask.others.iter().map(|key| limits::REQUEST_FIXED_BYTES + name(key)).sum();
    others + prepare(&ask.prepare)
}

fn prepare(ask: &PrepareTxn) -> usize {
    name(&ask.key) + name(&ask.record) + ask.txn.bytes()
}
