//! The calls or the answers of one WebSocket message, each with its attached bytes (router/SOCKET.md).

use serde_json::Value;

/// The byte between the JSON array and the attached bytes.
const SEPARATOR: u8 = 0;

/// A call or an answer. Its offsets count from its own first byte, so it can move to any other message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    pub(super) json: Value,
    pub(super) attached: Vec<u8>,
}

impl From<Value> for Item {
    fn from(json: Value) -> Item {
        Item { json, attached: Vec::new() }
    }
}

/// Returns the items of a message, unless it is malformed.
pub(super) fn split(payload: &[u8]) -> Option<Vec<Item>> {
    let mut parts = payload.splitn(2, |byte| *byte == SEPARATOR);
    let array: Vec<Value> = serde_json::from_slice(parts.next()?).ok()?;
    let mut rest = parts.next().unwrap_or_default();
    let mut items = Vec::new();
    for json in array {
        let length = json["attached"].as_u64().unwrap_or(0).try_into().ok()?;
        items.push(Item { json, attached: rest.split_off(..length)?.to_vec() });
    }
    rest.is_empty().then_some(items)
}

/// The payload of a message.
pub(super) enum Payload {
    Text(Vec<u8>),
    Binary(Vec<u8>),
}

pub(super) fn join(items: Vec<Item>) -> Payload {
    let (array, attached): (Vec<_>, Vec<_>) = items.into_iter().map(|item| (item.json, item.attached)).unzip();
    let array = Value::Array(array).to_string().into_bytes();
    match attached.concat() {
        attached if attached.is_empty() => Payload::Text(array),
        attached => Payload::Binary([array, attached].join(&SEPARATOR)),
    }
}
