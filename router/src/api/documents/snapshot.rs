//! The document of a snapshot, or of a part of one. The client libraries ask for lists, which they decode much faster than
//! many small objects.

use serde::Serialize;
use wardlock_client::WatchToken;
use wardlock_protocol::{ConfigView, Name, Version};

use super::{
    common::Text,
    config::{ConfigDoc, Form, Values},
};
#[cfg(test)]
use crate::api::types;

/// The values with a prefix, in one state.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConfigSnapshot))]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotDoc<'a> {
    /// Sorted by path. Absent with `values=false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) configs: Option<Vec<ConfigDoc<'a>>>,
    /// With `values=false`: the sorted paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Vec<types::Name>>))]
    pub(crate) paths: Option<Vec<&'a str>>,
    /// With `versions` or attached values: the version of each of the `paths`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Vec<types::Version>>))]
    versions: Option<Vec<Version>>,
    /// Beside `versions`: the size of each.
    #[serde(skip_serializing_if = "Option::is_none")]
    sizes: Option<Vec<u32>>,
    /// Beside `versions`: the media type of each.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_types: Option<Vec<&'a str>>,
    /// With `follow`: the paths that no longer have a value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false, value_type = Vec<types::Name>))]
    deleted: Vec<&'a Name>,
    /// Watch from this token to get all later changes. On a socket, only the last answer of a state has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<types::WatchToken>))]
    pub(crate) token: Option<Text<&'a WatchToken>>,
    /// With `follow`: this state replaces all earlier entries.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schema(required = false))]
    pub(crate) replace: bool,
    /// With `follow`: this state has every change that was complete this long after the call was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) complete_after_ms: Option<u64>,
}

impl<'a> SnapshotDoc<'a> {
    pub(crate) fn of(views: &'a [ConfigView], detail: Detail) -> (SnapshotDoc<'a>, Values) {
        let deleted = views.iter().filter(|view| view.deleted).map(|view| &view.path).collect();
        let mut document = SnapshotDoc { deleted, ..SnapshotDoc::default() };
        let mut values = Values::new(if let Detail::Values(form) = detail { form } else { Form::Readable });
        let present = || views.iter().filter(|view| !view.deleted);
        match detail {
            Detail::Values(Form::Readable | Form::Exact) => {
                document.configs = Some(present().map(|view| ConfigDoc::new(view, &mut values)).collect());
                return (document, values);
            }
            Detail::Values(Form::Attached) => present().for_each(|view| drop(values.show_view(view))),
            Detail::Versions => {}
        }
        document.paths = Some(present().map(|view| view.path.as_str()).collect());
        document.versions = Some(present().map(|view| view.version).collect());
        document.sizes = Some(present().map(|view| view.size).collect());
        document.content_types = Some(present().map(|view| view.content_type.as_str()).collect());
        (document, values)
    }

    pub(crate) fn of_paths(paths: Vec<&'a str>) -> (SnapshotDoc<'a>, Values) {
        (SnapshotDoc { paths: Some(paths), ..SnapshotDoc::default() }, Values::readable())
    }
}

/// Selects the fields that the gateway sends for each path of a snapshot, because a client decodes fewer fields faster.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Detail {
    /// The version, the size and the type.
    Versions,
    Values(Form),
}
