//! The types of the fields in requests and responses.
//!
//! Each has one [rule](rules), which gives both its check and its JSON Schema, so the two cannot differ. A type's doc
//! comment is its description in OpenAPI.

pub(crate) mod rules;
#[cfg(test)]
mod schemas;

use std::{fmt, str::FromStr};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error, MapAccess, Visitor},
};
use serde_json::{Value, value::RawValue};
#[cfg(test)]
use utoipa::openapi::{KnownFormat, RefOr, Schema, SchemaFormat};
use wardlock_protocol as machine;
use wardlock_protocol::{
    EndReason::{Broken, Converted, LeaseExpired, Released, SessionClosed, SessionExpired, Unfetched},
    Health, HierarchyMode, InstanceHost, Millis, limits,
};
use wardlock_wire::Heat;

use self::rules::{duration, list, one_of, parsed, text, whole};
use super::{call, documents::common::mode_name, handlers::watch};

/// Unwraps an optional field.
pub(crate) trait Optional {
    type Value;

    fn value(self) -> Option<Self::Value>;
}

/// Defines a newtype that is read by a rule.
macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident($inner:ty) = $rule:expr) => {
        $(#[$doc])*
        pub(crate) struct $name(pub(crate) $inner);

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<$name, D::Error> {
                serde::de::DeserializeSeed::deserialize($rule, from).map($name)
            }
        }

        impl $crate::api::types::Optional for Option<$name> {
            type Value = $inner;

            fn value(self) -> Option<$inner> {
                self.map(|field| field.0)
            }
        }
    };
}

/// Defines types for single values: `Name(inner type) = rule`, then further keywords of the schema.
macro_rules! scalars {
    ($($(#[doc = $doc:literal])+ $name:ident($inner:ty) = $rule:expr $(, $keyword:ident: $value:expr)*;)+) => {$(
        newtype!($(#[doc = $doc])+ $name($inner) = $rule);

        #[cfg(test)]
        impl utoipa::PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                $rule.schema().description(Some(concat!($($doc),+).trim()))$(.$keyword($value))*.into()
            }
        }

        #[cfg(test)]
        impl utoipa::ToSchema for $name {}
    )+};
}

/// Defines types for lists: `Name(item type) = rule`.
macro_rules! lists {
    ($($(#[$doc:meta])+ $name:ident($item:ty) = $rule:expr;)+) => {$(
        $crate::api::types::newtype!($(#[$doc])+ $name(Vec<$item>) = $rule);

        #[cfg(test)]
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                $crate::api::types::rules::List::<$item>::schema($rule)
            }
        }

        #[cfg(test)]
        impl utoipa::ToSchema for $name {
            fn schemas(all: &mut Vec<(String, utoipa::openapi::RefOr<utoipa::openapi::Schema>)>) {
                <$item as utoipa::ToSchema>::schemas(all);
                all.push((<$item as utoipa::ToSchema>::name().into(), <$item as utoipa::PartialSchema>::schema()));
            }
        }
    )+};
}

pub(crate) use lists;
pub(crate) use newtype;

// Strings.
scalars! {
    /// The name of a lock, an election, a path or a service. It is opaque, and its length is in bytes of UTF-8.
    Name(machine::Name) = parsed(name).within(1, limits::NAME_BYTES);
    /// The beginning of a name.
    Prefix(String) = text(0, limits::NAME_BYTES);
    /// The value of `next` in the previous page.
    PageCursor(String) = text(0, limits::NAME_BYTES);
    /// A short string. Its length is in bytes of UTF-8.
    Label(String) = text(1, limits::LABEL_BYTES);
    /// The id of a session, valid in the whole cluster.
    SessionId(machine::SessionId) = parsed(session_id),
        pattern: Some("^[0-9a-f]{32}$"), examples: [examples::SESSION_ID];
    /// The id of a grant: its session, its fencing token, and a tag of its lock.
    LockId(machine::LockId) = parsed(lock_id),
        pattern: Some("^[0-9a-f]{32}-(0|[1-9][0-9]{0,15})-[0-9a-f]{8}$"), examples: [examples::LOCK_ID];
    /// An opaque position from which a watch continues.
    WatchToken(String) = text(0, watch::TOKEN_BYTES), pattern: Some("^[A-Za-z0-9_-]+$");
    /// The name of a lock, an election, a path or a service to watch.
    WatchedName(String) = parsed(watched_name).within(1, limits::NAME_BYTES);
    /// A key that a request shares with its retries.
    IdempotencyKey(String) = text(1, call::KEY_BYTES);
    /// The id of an instance, unique in its service. In a path it is one segment.
    InstanceId(String) = text(1, limits::LABEL_BYTES);
    /// The id of a webhook, chosen by the cluster.
    WebhookId(String) = text(1, limits::NAME_BYTES), examples: [examples::WEBHOOK_ID];
    /// An absolute http or https URL, without a user and a fragment.
    Url(String) = text(1, limits::HOOK_URL_BYTES), pattern: Some("^https?://");
    /// The secret that signs the deliveries of a webhook.
    Secret(String) = text(limits::HOOK_SECRET_BYTES_MIN, limits::HOOK_SECRET_BYTES);
}

// Numbers.
scalars! {
    /// Increases with every grant of a shard. The guarded resource must reject a token that is lower than the highest
    /// one it has seen.
    FencingToken(machine::Token) = whole(0, limits::TOKEN_END as i64 - 1, |n| machine::Token(n as u64));
    /// The number of the shard's last event.
    Revision(u64) = whole(0, i64::MAX, i64::unsigned_abs);
    /// Increases by one with each change of the path; 0 if it has no value.
    Version(machine::Version) = whole(0, i64::MAX, |n| machine::Version(n as u64));
    /// A whole number that is not negative.
    Count(u64) = whole(0, i64::MAX, i64::unsigned_abs);
    /// The number of holders that a semaphore may have while this request is one of them. Other modes have no permits.
    Permits(u32) = whole(1, limits::HOLDERS as i64, |n| n as u32);
    /// Higher priorities are served first, equal ones in the order of arrival. By default 0.
    Priority(i32) = whole(i32::MIN.into(), i32::MAX.into(), |n| n as i32),
        format: Some(SchemaFormat::KnownFormat(KnownFormat::Int32));
    /// The number of this call among the calls of its session; each new call has a higher one. A retry with the same
    /// `seq` never takes effect twice, however late it comes. It replaces the Idempotency-Key.
    Seq(u64) = whole(0, call::SEQ_MAX as i64, i64::unsigned_abs);
    /// The lowest `seq` of the session whose response the client still needs; at most `seq`. The cluster forgets
    /// earlier results, and refuses their retries with `request-too-old`.
    LowestSeq(u64) = whole(0, call::SEQ_MAX as i64, i64::unsigned_abs);
    /// Maximum number of results; by default 100.
    Limit(u32) = whole(1, limits::PAGE as i64, |n| n as u32);
    /// The number of a node.
    NodeId(wardlock_placement::NodeId) = whole(1, u32::MAX.into(), |n| wardlock_placement::NodeId(n as u32));
    /// The number of replicas of each shard.
    ReplicaCount(u8) = whole(1, wardlock_placement::limits::REPLICAS as i64, |n| n as u8);
    /// The port of an instance.
    Port(u16) = whole(1, u16::MAX.into(), |n| n as u16);
    /// The weight of an instance; by default 1. DNS returns instances with weight 0 only if there are no others.
    Weight(u16) = whole(0, u16::MAX.into(), |n| n as u16);
}

// Durations.
scalars! {
    /// A time to live, in seconds.
    Ttl(Millis) = duration(limits::SESSION_TTL_MIN, limits::SESSION_TTL_MAX);
    /// The lease of a lock, in seconds.
    Lease(Millis) = duration(limits::LEASE_MIN, limits::LEASE_MAX);
    /// Maximum time in the queue, in seconds. By default 0: the request tries once.
    Wait(Millis) = duration(Millis(0), limits::LEASE_MAX);
    /// The time for which a lock stays closed if its holder loses it instead of releasing it, in seconds.
    LockDelay(Millis) = duration(Millis(0), limits::LEASE_MAX);
    /// The minimum time since the start of the job's last run, in seconds.
    AtLeast(Millis) = duration(limits::LEASE_MIN, limits::LEASE_MAX);
    /// This call never waits. It takes the field so that a client can send it like any other acquire.
    NoWait(Millis) = duration(Millis(0), Millis(0));
    /// The time that the call may take beyond its `wait`, in seconds; by default 5.
    Timeout(Millis) = duration(Millis(100), Millis(60_000));
    /// Maximum time to wait for a page of events, in seconds.
    PollTimeout(Millis) = duration(Millis(0), Millis(300_000));
    /// With `consistency=stale`: the maximum age of the data, in seconds.
    MaxAge(Millis) = duration(Millis(0), Millis(3_600_000));
}

const EXCLUSIVE: machine::Mode = machine::Mode::Exclusive;
const SHARED: machine::Mode = machine::Mode::Shared;
/// The number of permits is a field of its own.
const SEMAPHORE: machine::Mode = machine::Mode::Semaphore { permits: 0 };
const IS: machine::Mode = machine::Mode::Tree(HierarchyMode::IntentShared);
const IX: machine::Mode = machine::Mode::Tree(HierarchyMode::IntentExclusive);
const SIX: machine::Mode = machine::Mode::Tree(HierarchyMode::SharedIntentExclusive);

/// The kinds of objects that can be watched.
pub(crate) const KINDS: [machine::Kind; 4] =
    [machine::Kind::Lock, machine::Kind::Election, machine::Kind::Config, machine::Kind::Service];

// Choices.
scalars! {
    /// Cancels the request that has the same fields and the same `seq` or Idempotency-Key, and responds when that is
    /// done.
    Cancel(bool) = rules::Flag;
    /// `exclusive`: one holder. `shared`: any number. `semaphore`: as many as `permits`. Only hierarchies have the
    /// intent modes, for a lock below which some locks are read, some are written, or all are read and some written.
    Mode(machine::Mode) = one_of([EXCLUSIVE, SHARED, SEMAPHORE, IS, IX, SIX], |mode| mode_name(mode).0);
    /// The mode of a lock that is acquired with others. The locks of a hierarchy are acquired one by one.
    SetMode(machine::Mode) = one_of([EXCLUSIVE, SHARED, SEMAPHORE], |mode| mode_name(mode).0);
    /// The new mode of a grant. A lock of a hierarchy stays in it, and a semaphore cannot be converted.
    NewMode(machine::Mode) = one_of([EXCLUSIVE, SHARED, IS, IX, SIX], |mode| mode_name(mode).0);
    /// The kind of an object.
    Kind(machine::Kind) = one_of(KINDS, machine::Kind::name);
    /// `granted` and `ended`: a grant of a lock or an election. `enrolled`: a new candidate. `proclaimed`: a leader's
    /// new id. `put` and `deleted`: the value of a path. `registered`, `deregistered` and `health`: an instance.
    EventType(&'static str) = one_of(
        ["granted", "ended", "enrolled", "proclaimed", "put", "deleted", "registered", "deregistered", "health"],
        |name| name,
    );
    /// `timed-out`: the run was stopped at its time limit. `lost`: it has lost its lock. `not-started`: the host has
    /// not begun the job and never will, so another host may run it.
    RunOutcome(wardlock_protocol::RunOutcome) =
        one_of(wardlock_protocol::RunOutcome::REPORTS, wardlock_protocol::RunOutcome::name);
    /// All but `critical` count as healthy.
    InstanceHealth(Health) = one_of(Health::ALL, Health::name);
    /// `waits`: by the number of requests that found the lock held. `waited`: by the time that requests waited.
    /// `waiters`: by the number of current waiters.
    HotLockOrder(Heat) = one_of(Heat::ALL, Heat::name);
    /// The reason for the end of a grant. `broken`: by an operator. `unfetched`: the client that waited for the lock
    /// had disconnected. `converted`: the holder has a new grant in another mode.
    EndReason(machine::EndReason) = one_of(
        [Released, LeaseExpired, SessionExpired, SessionClosed, Broken, Unfetched, Converted],
        machine::EndReason::name,
    );
}

lists! {
    /// The tags of an instance.
    Tags(Label) = list(0, limits::TAGS);
    /// Names to watch, in a query.
    Names(WatchedName) = list(0, limits::PATTERNS);
    /// Prefixes to watch, in a query.
    Prefixes(Prefix) = list(0, limits::PATTERNS);
    /// Kinds to watch, in a query.
    Kinds(Kind) = list(0, limits::PATTERNS);
    /// Names to watch, in a body.
    NameOrNames(WatchedName) = list(0, limits::PATTERNS).or_one();
    /// Prefixes to watch, in a body.
    PrefixOrPrefixes(Prefix) = list(0, limits::PATTERNS).or_one();
    /// Kinds to watch, in a body.
    KindOrKinds(Kind) = list(0, limits::PATTERNS).or_one();
}

fn from_str<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|e: T::Err| e.to_string())
}

fn session_id(text: &str) -> Result<machine::SessionId, String> {
    from_str(text).map_err(|why| format!("{why}: get one from POST /sessions"))
}

fn lock_id(text: &str) -> Result<machine::LockId, String> {
    from_str(text).map_err(|why| format!("{why}: use the one that the acquire has returned"))
}

fn name(text: &str) -> Result<machine::Name, String> {
    machine::Name::new(text).map_err(|e| e.to_string())
}

fn watched_name(text: &str) -> Result<String, String> {
    match text {
        "" => Err("must not be empty; to watch all names, send an empty prefix".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// By default `linearizable`. Any replica can answer a `stale` read.
#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Consistency {
    Linearizable,
    Stale,
}

/// A filter of the list of locks. It refuses `false`, because a shard cannot select the opposite locks.
pub(crate) struct LockFilter;

impl<'de> Deserialize<'de> for LockFilter {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<LockFilter, D::Error> {
        const RULE: &str = "can only be true; held=true selects locks with a holder, contended=true those with waiters";
        if bool::deserialize(from)? { Ok(LockFilter) } else { Err(D::Error::custom(RULE)) }
    }
}

/// The encoding of bytes in JSON.
#[derive(Clone, Copy, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    Base64,
    Text,
    /// Only on a socket: `[offset, length]` within the attached bytes.
    Attached,
}

newtype! {
    /// The address of an instance.
    Address(String) = parsed(|text| InstanceHost::parse(text).map(|_| text.to_owned()).map_err(|why| why.to_string()))
}

/// JSON as it was written. A [`Value`] would round large numbers, sort keys and drop duplicates.
pub(crate) struct Json(pub(crate) Box<RawValue>);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Json, D::Error> {
        let json = Box::<RawValue>::deserialize(from)?;
        // Later readers must be able to parse it: it is not nested too deeply, and its strings are valid.
        serde_json::from_str::<Value>(json.get()).map_err(Error::custom)?;
        Ok(Json(json))
    }
}

newtype! {
    /// Strings by name, for people.
    Metadata(machine::Metadata) = MetadataRule
}

struct MetadataRule;

rules::seed!([] MetadataRule, deserialize_map);

impl<'de> Visitor<'de> for MetadataRule {
    type Value = machine::Metadata;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<machine::Metadata, A::Error> {
        let (mut metadata, mut bytes) = (machine::Metadata::new(), 0);
        while let Some((key, value)) = entries.next_entry::<String, Value>()? {
            let Value::String(value) = value else {
                return Err(Error::custom(format_args!("the value of {key:?} must be a string")));
            };
            bytes += key.len() + value.len();
            metadata.insert(key, value);
        }
        let (max_entries, max_bytes) = (limits::METADATA_ENTRIES, limits::METADATA_BYTES);
        match metadata.len() {
            n if n > max_entries => Err(Error::custom(format_args!("may have at most {max_entries} entries, not {n}"))),
            _ if bytes > max_bytes => {
                Err(Error::custom(format_args!("may have at most {max_bytes} bytes, not {bytes}")))
            }
            _ => Ok(metadata),
        }
    }
}

/// Values for the examples in OpenAPI.
#[cfg(test)]
pub(crate) mod examples {
    pub(crate) const SESSION_ID: &str = "00010000000000000000000000009f3c";
    pub(crate) const LOCK_ID: &str = "00010000000000000000000000009f3c-1042-00000007";
    pub(crate) const WATCH_TOKEN: &str = "AQEBAQU0k7EF";
    pub(crate) const WEBHOOK_ID: &str = "0000000000000000000000000000002a";
}
