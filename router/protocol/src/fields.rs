//! The bounds of fields. A leader checks them before it proposes a command, and `apply` checks them again, so that
//! every replica answers a mistake with [`Limit::Field`]. Each function returns whether its
//! arguments are within the bounds.

use crate::{
    event::{Event, EventKind, Pattern},
    instance::{InstanceSpec, address},
    limits,
    path::check_path,
    secret::Secret,
    terms::{ClientInfo, Metadata, Mode},
    waits::BreakDeadlock,
    *,
};

/// A short text: client id, candidate id, reason.
pub fn label(text: &str) -> bool {
    text.len() <= limits::LABEL_BYTES
}

/// The metadata of a client, a grant or an instance.
pub fn metadata(metadata: &Metadata) -> bool {
    metadata.len() <= limits::METADATA_ENTRIES
        && metadata.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() <= limits::METADATA_BYTES
}

/// The client of a session.
pub fn holder(holder: &ClientInfo) -> bool {
    label(&holder.client_id)
        && (limits::SESSION_TTL_MIN..=limits::SESSION_TTL_MAX).contains(&holder.ttl)
        && metadata(&holder.metadata)
}

/// The identity that owns a session or a webhook.
pub fn owner(owner: &Name) -> bool {
    label(owner.as_str())
}

/// The length of a lease.
pub fn lease(lease: Option<Millis>) -> bool {
    lease.is_none_or(|lease| (limits::LEASE_MIN..=limits::LEASE_MAX).contains(&lease))
}

/// Whether an object of this kind can be held in a mode.
pub fn mode(kind: Kind, mode: Mode) -> bool {
    match (kind, mode) {
        (Kind::Lock | Kind::Election, Mode::Exclusive) => true,
        (Kind::Election | Kind::Config | Kind::Service | Kind::Hook, _) => false,
        (Kind::Lock, Mode::Shared) => true,
        (Kind::Lock, Mode::Semaphore { permits }) => (1..=limits::HOLDERS).contains(&(permits as usize)),
        (Kind::Lock, Mode::Tree(_)) => true,
    }
}

/// The locks of a set are neither elections nor part of a hierarchy.
pub fn reserve(ask: &Reserve) -> bool {
    (1..=limits::SET).contains(&ask.members.len())
        && ask.members.iter().all(|member| {
            member.key.kind == Kind::Lock && mode(Kind::Lock, member.mode) && !matches!(member.mode, Mode::Tree(_))
        })
        && ask.members.windows(2).all(|pair| pair[0].key < pair[1].key)
        && lease(ask.lease)
        && ask.wait <= limits::LEASE_MAX
        && ask.lock_delay <= limits::LEASE_MAX
        && ask.hold <= limits::HOLD_MAX
        && metadata(&ask.metadata)
}

/// Whether a lock's name allows the mode: in a hierarchy, names are paths.
pub fn place(key: &Key, mode: Mode) -> bool {
    !matches!(mode, Mode::Tree(_)) || check_path(key.name.as_str()).is_ok()
}

impl crate::Acquire {
    /// Whether every field is within its bounds. A candidate must have an id.
    pub fn is_within_bounds(&self) -> bool {
        let candidate = match self.key.kind {
            Kind::Lock => true,
            Kind::Election => self.value.is_some(),
            Kind::Config | Kind::Service | Kind::Hook => false,
        };
        candidate
            && mode(self.key.kind, self.mode)
            && place(&self.key, self.mode)
            && lease(self.lease)
            && self.wait <= limits::LEASE_MAX
            && self.lock_delay <= limits::LEASE_MAX
            && metadata(&self.metadata)
            && self.value.as_deref().is_none_or(label)
    }
}

/// A change of a grant's mode.
pub fn convert(ask: &Convert) -> bool {
    ask.key.kind == Kind::Lock
        && mode(ask.key.kind, ask.mode)
        && place(&ask.key, ask.mode)
        && ask.wait <= limits::LEASE_MAX
}

/// Only elections have a value.
pub fn proclaim(key: &Key, value: &str) -> bool {
    key.kind == Kind::Election && label(value)
}

/// A configuration value with its content type.
pub fn content(content: &Content) -> bool {
    label(&content.content_type) && content.value.len() <= limits::CONFIG_VALUE_BYTES
}

/// A change of a configuration path.
pub fn configure(ask: &Configure) -> bool {
    ask.change.content().is_none_or(content) && ask.key.kind == Kind::Config
}

/// The id of an instance within its service.
pub fn id(key: &Key, id: &Name) -> bool {
    key.kind == Kind::Service && label(id.as_str())
}

/// The registration of an instance.
pub fn register(ask: &Register) -> bool {
    id(&ask.key, &ask.instance) && instance(&ask.instance, &ask.spec)
}

/// An instance with its address, tags and metadata.
pub fn instance(id: &Name, spec: &InstanceSpec) -> bool {
    told(id, &spec.address, spec.port, &spec.tags) && metadata(&spec.metadata)
}

/// The fields of an instance that its event shows.
pub(crate) fn told(id: &Name, at: &str, port: u16, tags: &[String]) -> bool {
    label(id.as_str())
        && address(at)
        && port != 0
        && tags.len() <= limits::TAGS
        && tags.iter().all(|tag| !tag.is_empty() && label(tag))
        && tags.is_sorted_by(|a, b| a < b)
}

/// The URL, patterns, secret and cursor of a webhook.
pub fn webhook(url: &str, patterns: &[Pattern], secret: &Secret, cursor: &Cursor) -> bool {
    let fits = |pattern: &Pattern| {
        pattern.kind != Kind::Hook
            && pattern.name.len() <= limits::NAME_BYTES
            && (pattern.prefix || !pattern.name.is_empty())
    };
    (1..=limits::HOOK_URL_BYTES).contains(&url.len())
        && url.bytes().all(|byte| byte.is_ascii_graphic())
        && (1..=limits::PATTERNS).contains(&patterns.len())
        && patterns.iter().all(fits)
        && (limits::HOOK_SECRET_BYTES_MIN..=limits::HOOK_SECRET_BYTES).contains(&secret.expose().len())
        && cursor.positions.len() <= limits::HOOK_SHARDS
}

/// The creation or change of a webhook.
pub fn set_webhook(ask: &SetWebhook) -> bool {
    ask.key.kind == Kind::Hook && webhook(&ask.url, &ask.patterns, &ask.secret, &ask.cursor)
}

/// The progress of a webhook.
pub fn advance(ask: &Advance) -> bool {
    ask.key.kind == Kind::Hook
        && ask.cursor.positions.len() <= limits::HOOK_SHARDS
        && ask.dead.len() <= limits::DEAD_LETTERS
        && ask.settled.len() <= limits::DEAD_LETTERS
        && ask.dead.iter().all(dead_letter)
        && ask.error.as_deref().is_none_or(label)
}

/// Whether the fields of a decoded event are possible and belong together.
pub fn event(event: &Event) -> bool {
    match (&event.what, event.key.kind) {
        (EventKind::Granted { lock_id, holder, value, .. }, Kind::Lock | Kind::Election) => {
            lock_id.tag == KeyTag::of(&event.key)
                && holder.len() <= limits::LABEL_BYTES
                && value.as_ref().is_none_or(|value| value.len() <= limits::LABEL_BYTES)
        }
        (EventKind::Ended { lock_id, .. }, Kind::Lock | Kind::Election) => lock_id.tag == KeyTag::of(&event.key),
        (EventKind::Configured { content_type, value, .. }, Kind::Config) => {
            content_type.len() <= limits::LABEL_BYTES && value.is_none()
        }
        (EventKind::Proclaimed { lock_id, holder, value, .. }, Kind::Election) => {
            lock_id.tag == KeyTag::of(&event.key)
                && holder.len() <= limits::LABEL_BYTES
                && value.len() <= limits::LABEL_BYTES
        }
        (EventKind::Enrolled { holder, value, .. }, Kind::Election) => {
            holder.len() <= limits::LABEL_BYTES && value.len() <= limits::LABEL_BYTES
        }
        (EventKind::Registered { instance, address, port, tags, .. }, Kind::Service) => {
            told(instance, address, *port, tags)
        }
        (EventKind::Deregistered { instance, .. } | EventKind::Health { instance, .. }, Kind::Service) => {
            label(instance.as_str())
        }
        _ => false,
    }
}

/// The event of a dead letter may carry a value.
pub fn dead_letter(letter: &DeadLetter) -> bool {
    let event = letter.event.as_ref().is_none_or(|event| {
        let mut stored = event.clone();
        let value = match &mut stored.what {
            EventKind::Configured { value, .. } => value.take(),
            _ => None,
        };
        stored.revision == letter.revision
            && self::event(&stored)
            && value.is_none_or(|value| value.len() <= limits::EVENT_VALUE_BYTES)
    });
    event && label(&letter.error)
}

/// A part may be empty, because the record must be in some shard.
pub(crate) fn txn(txn: &Txn) -> bool {
    let compares = |compare: &Compare| match (&compare.test, compare.key.kind) {
        (Test::Version(_) | Test::Exists(_), Kind::Config) => true,
        (Test::Value(value), Kind::Config) => value.len() <= limits::CONFIG_VALUE_BYTES,
        (Test::Grant(_) | Test::Token(_), Kind::Lock | Kind::Election) => true,
        _ => false,
    };
    txn.count() <= limits::TXN_STEPS
        && txn.bytes() <= limits::TXN_BYTES
        && txn.compare.iter().all(compares)
        && branch(&txn.success)
        && branch(&txn.failure)
}

/// Each path is there at most once, so that the order of the steps does not matter.
fn branch(steps: &[Step]) -> bool {
    let mut paths: Vec<&Name> = steps.iter().map(|step| &step.key.name).collect();
    paths.sort_unstable();
    paths.is_sorted_by(|a, b| a < b)
        && steps.iter().all(|step| step.act.content().is_none_or(content) && step.key.kind == Kind::Config)
}

/// A transaction within one shard.
pub fn transact(ask: &Transact) -> bool {
    txn(&ask.txn) && ask.txn.count() > 0
}

/// One shard's part of a transaction.
pub fn prepare(ask: &PrepareTxn) -> bool {
    txn(&ask.txn)
}

/// The record of a transaction over several shards.
pub fn begin(ask: &BeginTxn) -> bool {
    prepare(&ask.prepare) && ask.others.len() < limits::TXN_STEPS
}

/// The record of a staged transaction. It keeps the other shards in a set, so their parts must be in that order.
pub fn stage(ask: &StageRecord) -> bool {
    begin(&ask.begin) && ask.begin.others.is_sorted_by(|a, b| a < b) && ask.order.count() <= limits::TXN_STEPS
}

pub(crate) fn break_deadlock(ask: &BreakDeadlock) -> bool {
    matches!(ask.key.kind, Kind::Lock | Kind::Election)
        && ask.cycle.steps.len() <= limits::CIRCLE
        && ask.cycle.steps.iter().all(|step| label(&step.holder))
}
