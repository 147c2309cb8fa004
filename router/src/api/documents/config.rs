//! Documents of the configuration, and its values in JSON.
//!
//! JSON values stay as they were written: the digits of numbers, the order of keys, duplicate keys, and escapes. Only
//! white space between tokens is removed, because an event is one line. The [exact](Form::Exact) form keeps that, too.

use std::{borrow::Cow, sync::LazyLock};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;
use serde_json::value::RawValue;
use wardlock_protocol::{Blob, ConfigView, Configured, Name, Revision, Version};

use super::common::Rfc3339;
use crate::api::{Call, CallResult, Reply, attached::Attached, media_type, types};

/// The new version of the path.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConfigUpdate))]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConfiguredDoc<'a> {
    success: bool,
    #[cfg_attr(test, schema(value_type = types::Name))]
    path: &'a Name,
    #[cfg_attr(test, schema(value_type = types::Version))]
    version: Version,
    updated_at: Rfc3339,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    revision: Revision,
}

impl<'a> ConfiguredDoc<'a> {
    pub(crate) fn new(path: &'a Name, done: &Configured) -> ConfiguredDoc<'a> {
        let Configured { version, revision, updated } = *done;
        ConfiguredDoc { success: true, path, version, updated_at: Rfc3339(updated), revision }
    }
}

/// A path and its value.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Config))]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConfigDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    path: &'a Name,
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    value: JsonValue<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<types::Encoding>,
    #[serde(flatten)]
    version: VersionDoc<'a>,
}

impl<'a> ConfigDoc<'a> {
    pub(crate) fn new(view: &'a ConfigView, values: &mut Values) -> ConfigDoc<'a> {
        let (value, encoding) = values.show_view(view);
        ConfigDoc { path: &view.path, value, encoding, version: VersionDoc::from(view) }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConfigVersion))]
#[serde(rename_all = "camelCase")]
pub(crate) struct VersionDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Version))]
    version: Version,
    updated_at: Rfc3339,
    #[cfg_attr(test, schema(value_type = types::Revision))]
    revision: Revision,
    #[serde(skip_serializing_if = "str::is_empty")]
    content_type: &'a str,
    size: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl<'a> From<&'a ConfigView> for VersionDoc<'a> {
    fn from(view: &'a ConfigView) -> VersionDoc<'a> {
        VersionDoc {
            version: view.version,
            updated_at: Rfc3339(view.updated),
            revision: view.revision,
            content_type: &view.content_type,
            size: view.size,
            deleted: view.deleted,
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ListedConfig))]
pub(crate) struct ListedConfigDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    path: &'a Name,
    #[serde(flatten)]
    version: VersionDoc<'a>,
}

impl<'a> From<&'a ConfigView> for ListedConfigDoc<'a> {
    fn from(view: &'a ConfigView) -> ListedConfigDoc<'a> {
        ListedConfigDoc { path: &view.path, version: view.into() }
    }
}

/// A value in a JSON document.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum JsonValue<'a> {
    Json(Cow<'a, RawValue>),
    Text(&'a str),
    Base64(String),
    /// The offset and the length of an attached value.
    Attached([usize; 2]),
}

/// How a document shows values.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    /// JSON as part of the document, and text as a string.
    Readable,
    /// Every value as a string with its encoding, which keeps each byte.
    Exact,
    /// Every value as bytes beside the document.
    Attached,
}

impl Form {
    /// The form for a call with this field `exact`.
    pub(crate) fn of(exact: Option<bool>, call: &Call<'_>) -> Form {
        match (call.attached, exact) {
            (Some(_), _) => Form::Attached,
            (None, Some(true)) => Form::Exact,
            (None, _) => Form::Readable,
        }
    }
}

/// Shows the values of one document, and collects those that are attached to it.
pub(crate) struct Values {
    form: Form,
    attached: Attached,
}

/// A value as a document has it, and its encoding.
type Shown<'a> = (JsonValue<'a>, Option<types::Encoding>);

impl Values {
    pub(crate) fn new(form: Form) -> Values {
        Values { form, attached: Attached::default() }
    }

    pub(crate) fn readable() -> Values {
        Values::new(Form::Readable)
    }

    pub(crate) fn show<'a>(&mut self, content_type: &str, bytes: &'a Blob) -> Shown<'a> {
        let text = |encoding| str::from_utf8(bytes).ok().map(|text| (JsonValue::Text(text), encoding));
        let shown = match self.form {
            Form::Attached => Some((JsonValue::Attached(self.attached.push(bytes)), Some(types::Encoding::Attached))),
            Form::Exact => text(Some(types::Encoding::Text)),
            // Invalid JSON is not shown as a string, which would be taken for a JSON string.
            Form::Readable if media_type::is_json(content_type) => {
                serde_json::from_slice(bytes).ok().map(|json| (JsonValue::Json(compact(json)), None))
            }
            Form::Readable => text(None),
        };
        shown.unwrap_or_else(|| (JsonValue::Base64(BASE64_STANDARD.encode(&bytes[..])), Some(types::Encoding::Base64)))
    }

    /// Shows the value of a view, or an empty one if it has none.
    pub(crate) fn show_view<'a>(&mut self, view: &'a ConfigView) -> Shown<'a> {
        static EMPTY: LazyLock<Blob> = LazyLock::new(|| Blob::new(&[]));
        self.show(&view.content_type, view.value.as_ref().unwrap_or_else(|| &EMPTY))
    }

    /// 200 with the document whose values were shown.
    pub(crate) fn reply(self, document: &impl Serialize) -> CallResult {
        Reply::with_values(document, self.attached)
    }
}

/// Removes the white space between tokens.
pub(crate) fn compact(json: &RawValue) -> Cow<'_, RawValue> {
    let text = json.get();
    let (mut compacted, mut kept) = (String::new(), 0);
    let (mut in_string, mut escaped) = (false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            b' ' | b'\t' | b'\n' | b'\r' if !in_string => {
                compacted.push_str(&text[kept..at]);
                kept = at + 1;
            }
            _ => {}
        }
    }
    if kept == 0 {
        return Cow::Borrowed(json);
    }
    compacted.push_str(&text[kept..]);
    RawValue::from_string(compacted).map_or(Cow::Borrowed(json), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_white_space_between_tokens_goes() {
        for (json, left) in [
            (
                "{\r\n\t\"b\": [1.10, 18446744073709551616, -0, 1E400],\n  \"a\" : \" x \\\" , \\\\\" , \"a\":null }",
                r#"{"b":[1.10,18446744073709551616,-0,1E400],"a":" x \" , \\","a":null}"#,
            ),
            (r#""  ü\u00fc ""#, r#""  ü\u00fc ""#),
            ("{ }", "{}"),
        ] {
            let raw: &RawValue = serde_json::from_str(json).expect("JSON");
            assert_eq!(compact(raw).get(), left);
        }
    }
}
