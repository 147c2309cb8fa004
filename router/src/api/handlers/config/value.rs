//! Reads configuration values from requests: raw, or from a JSON document.

use base64::{Engine, prelude::BASE64_STANDARD};
use http::HeaderValue;
use wardlock_protocol::{Blob, ConfigView, Content, limits};

use crate::api::{
    Problem, attached,
    documents::config::compact,
    media_type,
    types::{Encoding, Json, Label, Optional},
};

pub(crate) const JSON: &str = "application/json";
/// A raw value with its content type.
pub(crate) fn plain(body: &[u8], given: &HeaderValue) -> Result<Content, Problem> {
    let content_type = given.to_str().map_err(|_| Problem::field("Content-Type", "Content-Type must be ASCII"))?;
    content(content_type.to_owned(), body)
}

/// A raw value without a content type, as `curl -T` sends files.
pub(crate) fn file(body: &[u8]) -> Result<Content, Problem> {
    content(if std::str::from_utf8(body).is_ok() { Content::TEXT } else { Content::BYTES }.to_owned(), body)
}

/// Combines the fields `value`, `contentType` and `encoding` of a document, and the bytes that are attached to its call.
pub(crate) fn document(
    value: Option<Json>,
    content_type: Option<Label>,
    encoding: Option<Encoding>,
    attached: Option<&[u8]>,
) -> Result<Content, Problem> {
    let given = content_type.value();
    let is_json = given.as_deref().is_some_and(media_type::is_json);
    let value = match value {
        Some(Json(value)) => value,
        // `null` is a JSON value, too.
        None if is_json => Box::default(),
        None => return Err(Problem::missing_field("value")),
    };
    let is_text = value.get().starts_with('"');
    let text =
        || serde_json::from_str::<String>(value.get()).map_err(|e| Problem::field("value", format!("value: {e}")));
    match encoding {
        None if is_text && !is_json => content(given.unwrap_or_else(|| Content::TEXT.to_owned()), text()?.as_bytes()),
        None if is_json || given.is_none() => {
            content(given.unwrap_or_else(|| JSON.to_owned()), compact(&value).get().as_bytes())
        }
        None => Err(Problem::field("value", "value must be a string, unless contentType is JSON")),
        Some(Encoding::Base64) if is_text => {
            let bytes = BASE64_STANDARD.decode(text()?).map_err(|e| Problem::field("value", format!("value: {e}")))?;
            content(given.unwrap_or_else(|| Content::BYTES.to_owned()), &bytes)
        }
        Some(Encoding::Text) if is_text => {
            content(given.unwrap_or_else(|| Content::TEXT.to_owned()), text()?.as_bytes())
        }
        Some(Encoding::Attached) => {
            content(given.unwrap_or_else(|| Content::BYTES.to_owned()), attached::select(attached, &value)?)
        }
        Some(_) => Err(Problem::field("value", "with an encoding, value must be a string")),
    }
}

/// The type that a write with `keepType` takes from the latest version.
pub(crate) fn kept_type(versions: &[ConfigView]) -> Option<String> {
    let latest = versions.first().filter(|latest| !latest.deleted)?;
    Content::is_kept(&latest.content_type).then(|| latest.content_type.clone())
}

fn content(content_type: String, value: &[u8]) -> Result<Content, Problem> {
    if content_type.len() > limits::LABEL_BYTES || !media_type::is_sound(&content_type) {
        let detail =
            format!("contentType must be a media type of at most {} bytes, such as text/plain", limits::LABEL_BYTES);
        return Err(Problem::field("contentType", detail));
    }
    if value.len() > limits::CONFIG_VALUE_BYTES {
        return Err(Problem::too_large("value", limits::CONFIG_VALUE_BYTES));
    }
    Ok(Content { content_type, value: Blob::new(value) })
}
