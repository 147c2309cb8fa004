//! The documents that can contain a JSON value of the configuration, as text. A [`Value`](serde_json::Value) would
//! round its numbers, sort its keys and drop duplicates.

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use wardlock_client::{Committed, WatchEvent, WatchToken};
use wardlock_placement::GroupId;
use wardlock_protocol::{ConfigView, Content, DeadLetter, Name, Txn};

use crate::api::{
    TxnDraft,
    documents::{
        common::Text,
        config::{ConfigDoc, Form, JsonValue, Values},
        events::EventDoc,
        txn::TxnDoc,
        webhooks::DeadLetterDoc,
    },
    handlers::{config::value, txn},
    input, types,
};

/// A path of the configuration with its value.
pub fn config(view: &ConfigView) -> Box<RawValue> {
    written(&ConfigDoc::new(view, &mut Values::readable()))
}

/// A path with its type and every byte of its value, as [`content`] reads them.
pub fn entry(view: &ConfigView) -> Box<RawValue> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Entry<'a> {
        path: &'a Name,
        content_type: &'a str,
        encoding: Option<types::Encoding>,
        value: JsonValue<'a>,
    }
    let (value, encoding) = Values::new(Form::Exact).show_view(view);
    written(&Entry { path: &view.path, content_type: &view.content_type, encoding, value })
}

/// Reads the fields `value`, `contentType` and `encoding` of a document, and ignores all others.
///
/// # Errors
/// They are invalid; the text has the reason.
pub fn content(document: &RawValue) -> Result<Content, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields {
        value: Box<RawValue>,
        content_type: Option<String>,
        encoding: Option<types::Encoding>,
    }
    // The position would be that within the document, not in the caller's file.
    let cause = |error: serde_json::Error| error.to_string().split(" at line ").next().unwrap_or_default().to_owned();
    let Fields { value, content_type, encoding } = serde_json::from_str(document.get()).map_err(cause)?;
    // The native protocol stores any type, also one that HTTP would refuse.
    let checked = content_type.clone().filter(|_| encoding.is_none()).map(types::Label);
    let content = value::document(Some(types::Json(value)), checked, encoding, None);
    let content = content.map_err(|problem| problem.detail().to_owned())?;
    Ok(Content { content_type: content_type.unwrap_or(content.content_type), ..content })
}

/// An event.
pub fn event(watched: &WatchEvent) -> Box<RawValue> {
    written(&EventDoc::from(watched))
}

/// An event with the `token` from which a watch gets the later ones.
pub fn event_at(watched: &WatchEvent, token: &WatchToken) -> Box<RawValue> {
    #[derive(Serialize)]
    struct At<'a> {
        #[serde(flatten)]
        event: EventDoc<'a>,
        token: Text<&'a WatchToken>,
    }
    written(&At { event: watched.into(), token: Text(token) })
}

/// The notice that some events are no longer stored.
pub fn gap() -> Box<RawValue> {
    written(&super::gap())
}

/// The body of a delivery: the event as a watch returns it, with the ids of the webhook and of the delivery. Each
/// attempt sends the same bytes.
pub fn delivery(webhook: &Name, letter: &DeadLetter) -> Box<RawValue> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Delivery<'a, T> {
        #[serde(flatten)]
        event: T,
        webhook_id: &'a str,
        delivery_id: String,
    }
    let (webhook_id, delivery_id) = (webhook.as_str(), super::delivery_id(letter));
    match &letter.event {
        Some(event) => {
            let watched = WatchEvent { shard: GroupId(letter.shard.0), event: event.clone().into() };
            written(&Delivery { event: EventDoc::from(&watched), webhook_id, delivery_id })
        }
        None => written(&Delivery { event: super::gap(), webhook_id, delivery_id }),
    }
}

/// An event that a webhook's target did not accept.
pub fn dead_letter(letter: &DeadLetter) -> Box<RawValue> {
    written(&DeadLetterDoc::from(letter))
}

/// Reads a transaction from the document that `POST /txn` takes.
///
/// # Errors
/// The document is invalid; the text has the reason.
pub fn transaction(json: &[u8]) -> Result<TxnDraft, String> {
    let parsed = input::json(json).and_then(|request| txn::transaction(request, None));
    parsed.map_err(|problem| problem.detail().to_owned())
}

/// The result of a transaction.
pub fn committed(txn: &Txn, committed: &Committed) -> Box<RawValue> {
    written(&TxnDoc::new(txn, committed, &mut Values::readable()))
}

fn written(of: &impl Serialize) -> Box<RawValue> {
    // Serialization cannot fail: the documents only have strings, numbers and lists of them.
    to_raw_value(of).unwrap_or_default()
}
