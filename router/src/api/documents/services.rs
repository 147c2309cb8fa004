//! Documents of services and their instances.

use serde::Serialize;
use wardlock_client::WatchToken;
use wardlock_protocol::{Health, InstanceSpec, InstanceView, Metadata, Millis, Name, Revision, SessionId};

use crate::api::documents::common::{Rfc3339, Seconds, Text};
#[cfg(test)]
use crate::api::types;

/// A service with the number of its instances.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Service))]
pub(crate) struct ServiceDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    pub(crate) service: &'a Name,
    pub(crate) total: u32,
    /// The number of instances that are not critical.
    pub(crate) healthy: u32,
}

/// An instance.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Instance))]
#[serde(rename_all = "camelCase")]
pub(crate) struct InstanceDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    service: &'a Name,
    #[cfg_attr(test, schema(value_type = types::InstanceId))]
    instance_id: &'a Name,
    #[cfg_attr(test, schema(value_type = types::Address))]
    address: &'a str,
    #[cfg_attr(test, schema(value_type = types::Port))]
    port: u16,
    #[cfg_attr(test, schema(value_type = types::Tags))]
    tags: &'a [String],
    #[cfg_attr(test, schema(value_type = types::Weight))]
    weight: u16,
    #[cfg_attr(test, schema(value_type = types::Metadata))]
    metadata: &'a Metadata,
    #[cfg_attr(test, schema(value_type = types::InstanceHealth))]
    health: &'static str,
    #[cfg_attr(test, schema(value_type = types::SessionId))]
    session_id: Text<SessionId>,
    bound_to: BoundTo,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<Seconds>,
    registered_at: Rfc3339,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    revision: Revision,
}

/// An instance lives as long as a session of its client, or by its own time to live.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
enum BoundTo {
    Session,
    Ttl,
}

impl<'a> InstanceDoc<'a> {
    pub(crate) fn new(service: &'a Name, view: &'a InstanceView) -> InstanceDoc<'a> {
        let InstanceSpec { address, port, tags, weight, metadata } = &view.spec;
        InstanceDoc {
            service,
            instance_id: &view.instance,
            address,
            port: *port,
            tags,
            weight: *weight,
            metadata,
            health: view.health.name(),
            session_id: Text(view.session),
            bound_to: if view.private { BoundTo::Ttl } else { BoundTo::Session },
            ttl: Some(Seconds(view.ttl)),
            registered_at: Rfc3339(view.registered),
            revision: view.revision,
        }
    }

    /// Replaces the TTL. `None` hides it.
    pub(crate) fn with_ttl(self, ttl: Option<Millis>) -> InstanceDoc<'a> {
        InstanceDoc { ttl: ttl.map(Seconds), ..self }
    }
}

/// An instance in a list that was read with `brief`. Absent fields have their defaults.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BriefInstanceDoc<'a> {
    instance_id: &'a Name,
    address: &'a str,
    port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<&'static str>,
    revision: Revision,
}

/// An instance in a list.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum ListedInstance<'a> {
    Whole(InstanceDoc<'a>),
    Brief(BriefInstanceDoc<'a>),
}

impl<'a> ListedInstance<'a> {
    pub(crate) fn whole(service: &'a Name, view: &'a InstanceView) -> ListedInstance<'a> {
        ListedInstance::Whole(InstanceDoc::new(service, view))
    }

    pub(crate) fn brief(view: &'a InstanceView) -> ListedInstance<'a> {
        let InstanceSpec { address, port, tags, weight, metadata } = &view.spec;
        ListedInstance::Brief(BriefInstanceDoc {
            instance_id: &view.instance,
            address,
            port: *port,
            tags: (!tags.is_empty()).then_some(tags),
            weight: (*weight != 1).then_some(*weight),
            metadata: (!metadata.is_empty()).then_some(metadata),
            health: (view.health != Health::default()).then(|| view.health.name()),
            revision: view.revision,
        })
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ServiceList<'a> {
    pub(crate) services: Vec<ServiceDoc<'a>>,
    /// Pass this as `after` to get the next page. Null on the last page.
    #[cfg_attr(test, schema(required, value_type = Option<types::Name>))]
    pub(crate) next: Option<&'a Name>,
    /// Watch from this token to get all later changes. Absent in stale pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = types::WatchToken))]
    pub(crate) token: Option<Text<WatchToken>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = InstanceList))]
pub(crate) struct Page<'a> {
    #[serde(flatten)]
    pub(crate) service: ServiceDoc<'a>,
    #[cfg_attr(test, schema(value_type = Vec<InstanceDoc>))]
    pub(crate) instances: Vec<ListedInstance<'a>>,
    /// Pass this as `after` to get the next page. Null on the last page.
    #[cfg_attr(test, schema(required, value_type = Option<types::InstanceId>))]
    pub(crate) next: Option<&'a Name>,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    pub(crate) revision: Revision,
    /// Watch from this token to get all later changes. Absent in stale pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = types::WatchToken))]
    pub(crate) token: Option<Text<WatchToken>>,
}

/// The response to a registration.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RegisterResponse))]
pub(crate) struct RegisteredDoc<'a> {
    pub(crate) success: bool,
    #[serde(flatten)]
    pub(crate) instance: InstanceDoc<'a>,
}

/// The response to a heartbeat.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HeartbeatResponse))]
#[serde(rename_all = "camelCase")]
pub(crate) struct HeartbeatDoc<'a> {
    pub(crate) success: bool,
    #[cfg_attr(test, schema(value_type = types::Name))]
    pub(crate) service: &'a Name,
    #[cfg_attr(test, schema(value_type = types::InstanceId))]
    pub(crate) instance_id: &'a Name,
    #[cfg_attr(test, schema(value_type = types::SessionId))]
    pub(crate) session_id: Text<SessionId>,
    pub(crate) ttl: Seconds,
    #[cfg_attr(test, schema(value_type = types::InstanceHealth))]
    pub(crate) health: &'static str,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    pub(crate) revision: Revision,
}

/// The response to a removal.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DeregisterResponse))]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeregisteredDoc<'a> {
    pub(crate) success: bool,
    #[cfg_attr(test, schema(value_type = types::Name))]
    pub(crate) service: &'a Name,
    #[cfg_attr(test, schema(value_type = types::InstanceId))]
    pub(crate) instance_id: &'a Name,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    pub(crate) revision: Revision,
}
