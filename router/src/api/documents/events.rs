//! The document of an event, for watches and webhooks.

use serde::Serialize;
use wardlock_client::WatchEvent;
use wardlock_protocol::{EndReason, Event, EventKind, LockId, Name, Revision, SessionId, Token, Version};

use super::{
    common::{Rfc3339, Text, mode_name},
    config::{JsonValue, Values},
};
use crate::api::types;

/// An event. Its members depend on `event`.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Event))]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::EventType))]
    pub(crate) event: &'static str,
    #[cfg_attr(test, schema(value_type = types::Kind))]
    kind: &'static str,
    #[cfg_attr(test, schema(value_type = types::Name))]
    name: &'a str,
    at: Rfc3339,
    shard: u32,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    revision: Revision,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::InstanceId>))]
    instance_id: Option<&'a Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Address>))]
    address: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Port>))]
    port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Tags>))]
    tags: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Weight>))]
    weight: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::InstanceHealth>))]
    health: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::LockId>))]
    lock_id: Option<Text<LockId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::SessionId>))]
    session_id: Option<Text<SessionId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::FencingToken>))]
    fencing_token: Option<Token>,
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Mode>))]
    mode: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<u32>,
    /// For elections only.
    #[serde(skip_serializing_if = "Option::is_none")]
    candidate_id: Option<&'a str>,
    /// The start of the leadership, if the leader has proclaimed a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    elected_at: Option<Rfc3339>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Priority>))]
    priority: Option<i32>,
    /// The reason for the end of a grant or an instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Version>))]
    version: Option<Version>,
    /// Absent if the value is no longer stored. Without `exact`, also if it exceeds 16 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::Json>))]
    value: Option<JsonValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<types::Encoding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    /// The size of the value in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u32>,
}

impl<'a> From<&'a WatchEvent> for EventDoc<'a> {
    fn from(watched: &'a WatchEvent) -> EventDoc<'a> {
        EventDoc::new(watched, &mut Values::readable())
    }
}

impl<'a> EventDoc<'a> {
    pub(crate) fn new(watched: &'a WatchEvent, values: &mut Values) -> EventDoc<'a> {
        let Event { revision, at, key, what } = &*watched.event;
        let (kind, name, shard) = (key.kind.name(), key.name.as_str(), watched.shard.0);
        let of =
            |event| EventDoc { event, kind, name, at: Rfc3339(*at), shard, revision: *revision, ..EventDoc::default() };
        let of_grant = |event, id: &LockId| EventDoc {
            lock_id: Some(Text(*id)),
            session_id: Some(Text(id.session)),
            fencing_token: Some(id.token),
            ..of(event)
        };
        match what {
            EventKind::Granted { lock_id, mode, holder, value } => {
                let ((mode, permits), candidate_id) = (mode_name(*mode), value.as_deref());
                EventDoc {
                    holder: Some(holder),
                    mode: Some(mode),
                    permits,
                    candidate_id,
                    ..of_grant("granted", lock_id)
                }
            }
            EventKind::Ended { lock_id, reason } => {
                EventDoc { reason: Some(reason.name()), ..of_grant("ended", lock_id) }
            }
            EventKind::Proclaimed { lock_id, holder, value, acquired } => EventDoc {
                holder: Some(holder),
                candidate_id: Some(value),
                elected_at: Some(Rfc3339(*acquired)),
                ..of_grant("proclaimed", lock_id)
            },
            EventKind::Enrolled { session, holder, value, priority } => EventDoc {
                session_id: Some(Text(*session)),
                holder: Some(holder),
                candidate_id: Some(value),
                priority: Some(*priority),
                ..of("enrolled")
            },
            EventKind::Configured { version, deleted: true, .. } => {
                EventDoc { version: Some(*version), ..of("deleted") }
            }
            EventKind::Configured { version, content_type, size, value, .. } => {
                let (value, encoding) = value.as_ref().map(|value| values.show(content_type, value)).unzip();
                let (version, content_type, size) = (Some(*version), Some(content_type.as_str()), Some(*size));
                EventDoc { version, value, encoding: encoding.flatten(), content_type, size, ..of("put") }
            }
            EventKind::Registered { instance, session, address, port, tags, weight, health } => EventDoc {
                instance_id: Some(instance),
                address: Some(address),
                port: Some(*port),
                tags: Some(tags),
                weight: Some(*weight),
                health: Some(health.name()),
                session_id: Some(Text(*session)),
                ..of("registered")
            },
            EventKind::Deregistered { instance, reason } => {
                let reason = if *reason == EndReason::Released { "deregistered" } else { reason.name() };
                EventDoc { instance_id: Some(instance), reason: Some(reason), ..of("deregistered") }
            }
            EventKind::Health { instance, health } => {
                EventDoc { instance_id: Some(instance), health: Some(health.name()), ..of("health") }
            }
        }
    }
}
