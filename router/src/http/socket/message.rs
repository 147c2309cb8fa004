//! The JSON of messages, and the bytes behind it: calls from the client, and answers to it.
//!
//! A message of well-formed calls is parsed in one pass. Any other is parsed again item by item, so that each error
//! names its call and its field.

use std::{borrow::Cow, ffi::CStr, fmt, io::Write, marker::PhantomData, time::Duration};

use bytes::{BufMut, BytesMut};
use http::Method;
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::value::RawValue;
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::api::{
    Call, Code, Problem, Reply, Route,
    handlers::batch::BatchMethod,
    input::{EmptyRequest, Input, Object, read_field},
    path,
    types::{self, Optional},
};

/// The maximum number of items in a message from the client.
const ITEMS: usize = 1_000;
/// The maximum length of a path with its query, like that of an HTTP request's head.
const PATH_BYTES: usize = 16 << 10;
/// The same for a watch, which has room for its longest names, percent-encoded, and for its token.
const WATCH_PATH_BYTES: usize = 256 << 10;
/// The most failures that one item can report.
const FAILED_MAX: u32 = 1_000_000;
/// The length of a short call, from which the number of calls in a message is estimated.
const USUAL_CALL_BYTES: usize = 64;

/// An item with its `id`. The outer error is that of an item without an `id`, or of the whole message.
pub(super) type Parsed<'a> = Result<(u64, Result<Item<'a>, Problem>), Problem>;

/// Hands each item of a message to `take`.
pub(super) fn parse(message: &[u8], mut take: impl FnMut(Parsed<'_>)) {
    let json = CStr::from_bytes_until_nul(message).map_or(message, CStr::to_bytes);
    let mut attached = message.get(json.len() + 1..).unwrap_or_default();
    if let Some(calls) = plain_calls(json) {
        if let Err(problem) = check_attached(calls.iter().map(|InBraces(call)| call.attached), attached) {
            return take(Err(problem));
        }
        for InBraces(call) in &calls {
            let own = take_attached(&mut attached, call.attached);
            take(Ok((call.id, call.request(own).map(Item::Call))));
        }
        return;
    }
    let items = split(json).and_then(|items| {
        check_attached(items.iter().map(|item| attached_length(item)), attached)?;
        Ok(items)
    });
    match items {
        Ok(items) => {
            items.into_iter().for_each(|item| take(read(item, take_attached(&mut attached, attached_length(item)))));
        }
        Err(problem) => take(Err(problem)),
    }
}

/// Refuses a message unless its calls name all its bytes. One wrong length would give the later calls wrong values.
fn check_attached(lengths: impl Iterator<Item = Option<u32>>, attached: &[u8]) -> Result<(), Problem> {
    let (named, present) = (lengths.flatten().map(u64::from).sum::<u64>(), attached.len() as u64);
    if named == present {
        return Ok(());
    }
    let detail =
        format!("no call of this message was run: its calls name {named} attached bytes, but it has {present}");
    Err(Problem::field("attached", detail))
}

fn take_attached<'a>(attached: &mut &'a [u8], length: Option<u32>) -> Option<&'a [u8]> {
    attached.split_off(..length? as usize)
}

/// The field `attached` of an item, if it is valid.
fn attached_length(item: &RawValue) -> Option<u32> {
    take_json(&mut Object::json(item.get().as_bytes()).ok()?, "attached")?.parse().ok()
}

fn plain_calls(message: &[u8]) -> Option<Vec<InBraces<'_>>> {
    let mut json = serde_json::Deserializer::from_str(str::from_utf8(message).ok()?);
    let calls = Vec::with_capacity((message.len() / USUAL_CALL_BYTES + 1).min(ITEMS));
    json.deserialize_seq(Splitter(calls)).ok().filter(|_| json.end().is_ok())
}

/// A call that borrows from its message.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlainCall<'a> {
    id: u64,
    method: &'a str,
    #[serde(borrow)]
    path: Cow<'a, str>,
    body: Option<&'a RawValue>,
    key: Option<&'a RawValue>,
    timeout: Option<&'a RawValue>,
    attached: Option<u32>,
}

impl<'a> PlainCall<'a> {
    fn request(&self, attached: Option<&'a [u8]>) -> Result<Request<&'a str>, Problem> {
        let method: BatchMethod = read_field("method", Input::Text(self.method.into()), PhantomData)?;
        let key = self.key.map(|key| read_field("key", Input::Json(key), PhantomData)).transpose()?;
        let timeout = self.timeout.map(|time| read_field("timeout", Input::Json(time), PhantomData)).transpose()?;
        request(&method.into(), &self.path, self.body.map(RawValue::get), attached, key, timeout)
    }
}

/// Accepts only an object, whereas a derived struct also accepts an array.
struct InBraces<'a>(PlainCall<'a>);

impl<'a> Deserialize<'a> for InBraces<'a> {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<InBraces<'a>, D::Error> {
        struct Braces;

        impl<'a> Visitor<'a> for Braces {
            type Value = InBraces<'a>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'a>>(self, map: A) -> Result<InBraces<'a>, A::Error> {
                PlainCall::deserialize(MapAccessDeserializer::new(map)).map(InBraces)
            }
        }

        from.deserialize_map(Braces)
    }
}

/// Splits a message into its items.
fn split(message: &[u8]) -> Result<Vec<&RawValue>, Problem> {
    let mut json = serde_json::Deserializer::from_slice(message);
    let items = json.deserialize_seq(Splitter(Vec::new())).and_then(|items| json.end().map(|()| items));
    items.map_err(|error| {
        let code = if error.is_data() { Code::InvalidJson } else { Code::MalformedJson };
        code.because(format!("no call of this message was run: {error}"))
    })
}

struct Splitter<T>(Vec<T>);

impl<'a, T: Deserialize<'a>> Visitor<'a> for Splitter<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON array of calls")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut items = self.0;
        while let Some(item) = array.next_element()? {
            if items.len() == ITEMS {
                return Err(de::Error::custom(format_args!("a message may have at most {ITEMS} calls")));
            }
            items.push(item);
        }
        Ok(items)
    }
}

/// An item of a message, after its `id`.
pub(super) enum Item<'a> {
    Call(Request<&'a str>),
    /// Gives up a call. If that `is_late`, it is an acquire whose caller has waited long enough to call it a failure.
    Abandon {
        is_late: bool,
    },
    /// The client has another socket, and wants this one closed.
    Drain,
    /// This many acquires have failed in the client before they reached a gateway.
    Failed(u32),
}

/// A call whose route is known. Its body is borrowed from the message until its memory is reserved.
pub(super) struct Request<T> {
    pub(super) route: Route,
    pub(super) input: Arguments<T>,
}

/// The input of a call.
pub(super) struct Arguments<T> {
    query: SmolStr,
    body: T,
    attached: Option<Box<[u8]>>,
    key: Option<String>,
    timeout: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallFields {
    method: BatchMethod,
    path: String,
    key: Option<types::IdempotencyKey>,
    timeout: Option<types::Timeout>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AbandonFields {
    abandon: bool,
    late: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainFields {
    drain: bool,
}

fn read<'a>(item: &'a RawValue, attached: Option<&[u8]>) -> Parsed<'a> {
    const ID: &str = "each item must be an object whose id is a whole number, 0 or higher";
    if !item.get().starts_with('{') {
        return Err(Problem::field("id", ID));
    }
    let mut fields = Object::json(item.get().as_bytes())?;
    let id = take_json(&mut fields, "id").and_then(|id| id.parse().ok()).ok_or_else(|| Problem::field("id", ID))?;
    let item = match ["abandon", "drain", "failed"].into_iter().find(|name| fields.has(name)) {
        Some("abandon") => fields.read().and_then(|AbandonFields { abandon, late }| {
            flag("abandon", abandon, Item::Abandon { is_late: late == Some(true) })
        }),
        Some("drain") => fields.read().and_then(|DrainFields { drain }| flag("drain", drain, Item::Drain)),
        Some(_) => read_failed(fields),
        None => read_call(fields, attached).map(Item::Call),
    };
    Ok((id, item))
}

fn take_json<'a>(fields: &mut Object<'a>, name: &str) -> Option<&'a str> {
    match fields.take(name)? {
        Input::Json(json) => Some(json.get()),
        Input::Text(_) => None,
    }
}

fn flag<'a>(name: &'static str, is_set: bool, item: Item<'a>) -> Result<Item<'a>, Problem> {
    is_set.then_some(item).ok_or_else(|| Problem::field(name, format!("{name}: must be true, or absent")))
}

fn read_failed(mut fields: Object<'_>) -> Result<Item<'_>, Problem> {
    let count = take_json(&mut fields, "failed").and_then(|count| count.parse().ok());
    let Some(count @ 1..=FAILED_MAX) = count else {
        return Err(Problem::field("failed", format!("failed: must be a whole number from 1 to {FAILED_MAX}")));
    };
    fields.read().map(|EmptyRequest {}| Item::Failed(count))
}

fn read_call<'a>(mut fields: Object<'a>, attached: Option<&[u8]>) -> Result<Request<&'a str>, Problem> {
    if take_json(&mut fields, "attached").is_some_and(|length| length != "null") && attached.is_none() {
        return Err(Problem::field("attached", "attached: must be a number of bytes"));
    }
    let body = take_json(&mut fields, "body");
    for absent in ["abandon", "drain", "failed"] {
        fields.take(absent);
    }
    let CallFields { method, path, key, timeout } = fields.read()?;
    request(&method.into(), &path, body, attached, key, timeout)
}

fn request<'a>(
    method: &Method,
    path: &str,
    body: Option<&'a str>,
    attached: Option<&[u8]>,
    key: Option<types::IdempotencyKey>,
    timeout: Option<types::Timeout>,
) -> Result<Request<&'a str>, Problem> {
    let is_watch = || path.strip_prefix(path::PREFIX).unwrap_or(path).starts_with("/watch?");
    if path.len() > PATH_BYTES {
        let limit = if is_watch() { WATCH_PATH_BYTES } else { PATH_BYTES };
        if path.len() > limit {
            return Err(Problem::too_large("path", limit));
        }
    }
    let (route, query) = path::with_query(method, path)?;
    if let Some(why) = route.not_on_socket() {
        return Err(Problem::field("path", why));
    }
    match (body, route.body_limit()) {
        (Some(body), _) if !body.starts_with('{') => return Err(Problem::field("body", "body: must be an object")),
        (Some(body), Some(limit)) if body.len() > limit && !route.has_values() => {
            return Err(Problem::too_large("body", limit));
        }
        // A condition in it would be ignored.
        (Some(body), None) if !body[1..].trim_start().starts_with('}') => {
            return Err(Problem::field("body", "body: this call has none; its fields belong in the query"));
        }
        _ => {}
    }
    if attached.is_some_and(|bytes| !bytes.is_empty()) && !(route.has_values() && body.is_some()) {
        return Err(Problem::field("attached", "attached: this call takes no values"));
    }
    let timeout = timeout.value().map(|timeout| Duration::from_millis(timeout.0));
    let (body, attached) = (body.unwrap_or_default(), attached.map(Box::from));
    let input = Arguments { query: query.into(), body, attached, key: key.value(), timeout };
    Ok(Request { route, input })
}

impl Request<&str> {
    /// The bytes of the input.
    pub(super) fn size(&self) -> usize {
        self.input.query.len() + self.input.body.len() + self.input.attached.as_ref().map_or(0, |bytes| bytes.len())
    }

    /// Whether the call keeps a session alive or frees something. Refusing it would only make an overload worse.
    pub(super) fn is_urgent(&self) -> bool {
        use Route::{
            Acquire, AcquireJob, AcquireSet, CloseSession, ConfirmRun, Convert, Elect, FinishRun, KeepAlive, Release,
            ReleaseSet, Resign,
        };
        match self.route {
            KeepAlive(_) | CloseSession(_) | Release(_) | ReleaseSet | Resign(_) | ConfirmRun(_) | FinishRun(_) => true,
            // The search saves nearly every acquire a second parse.
            Acquire(_) | AcquireJob(_) | AcquireSet | Convert(_) | Elect(_) => {
                self.input.body.contains("true")
                    && Object::json(self.input.body.as_bytes())
                        .is_ok_and(|mut body| take_json(&mut body, "cancel") == Some("true"))
            }
            _ => false,
        }
    }

    /// Whether the call is one that a client makes so that it can go on after a broken connection: it has a key or a
    /// `seq`, or asks for a page of a watch.
    pub(super) fn shows_retries(&self) -> bool {
        self.route == Route::Watch || self.has_key() || has_seq(self.input.body)
    }

    pub(super) fn has_key(&self) -> bool {
        self.input.key.is_some()
    }

    /// Copies the body. A share of the message would be cheaper, but one long wait would keep all of it in memory.
    pub(super) fn into_owned(self) -> Request<SmolStr> {
        let Arguments { query, body, attached, key, timeout } = self.input;
        Request { route: self.route, input: Arguments { query, body: body.into(), attached, key, timeout } }
    }
}

/// Whether the body of a call has the field `seq`.
pub(super) fn has_seq(body: &str) -> bool {
    // The search saves most calls without the field a second parse.
    body.contains(r#""seq""#)
        && Object::json(body.as_bytes())
            .is_ok_and(|mut body| take_json(&mut body, "seq").is_some_and(|seq| seq != "null"))
}

impl Arguments<SmolStr> {
    pub(super) fn body(&self) -> SmolStr {
        self.body.clone()
    }

    pub(super) fn call(&self, arrived: Instant) -> Result<Call<'_>, Problem> {
        let mut call = Call::arrived_at(arrived, &self.query, self.body.as_bytes());
        (call.on_socket, call.attached) = (true, self.attached.as_deref());
        let call = self.timeout.map_or(call, |timeout| call.with_timeout(timeout));
        self.key.as_ref().map_or(Ok(call), |key| call.with_key(key.as_bytes()))
    }
}

/// The message that asks a client to move to another socket.
pub(super) const MOVE: &[u8] = br#"[{"id":null,"move":true}]"#;

/// Appends an answer to a message. `has_more` says whether its call will get another.
pub(super) fn write_answer(message: &mut BytesMut, id: Option<u64>, reply: &Reply, has_more: bool) {
    // Writes to memory cannot fail.
    message.extend_from_slice(br#"{"id":"#);
    let _ = serde_json::to_writer(message.writer(), &id);
    if has_more {
        message.extend_from_slice(br#","more":true"#);
    }
    if let Some(after) = reply.problem().and_then(Problem::retry_after) {
        let _ = write!(message.writer(), r#","retryAfterMs":{}"#, after.as_millis());
    }
    if let Some(attached) = &reply.attached {
        let _ = write!(message.writer(), r#","attached":{}"#, attached.bytes());
    }
    message.put_u8(b',');
    reply.write_fields(message);
    message.put_u8(b'}');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(parsed: Parsed<'_>) -> String {
        match parsed {
            Ok((id, Ok(Item::Call(Request { route, input: Arguments { query, body, attached, key, timeout } })))) => {
                format!("{:?}", (id, route, query, body, attached, key, timeout))
            }
            other => format!("{:?}", other.map(|(id, item)| (id, item.err()))),
        }
    }

    #[test]
    fn one_pass_gives_the_same_calls_and_errors_as_item_by_item() {
        let values =
            r#"null true 0 -0 1.0 0.5 1e999 "" "1" "2s" "GET" "get" "G\u0045T" "/locks/\u0061?b" [] {"GET":null}"#;
        let fields = [r#""id":1"#, r#""method":"POST""#, r#""path":"/sessions""#];
        let mut messages = vec![r#"[[1,"GET","/locks/a",null,null,null]]"#.to_owned()];
        for name in ["id", "method", "path", "body", "key", "timeout", "abandon", "other"] {
            let others: Vec<_> = fields.into_iter().filter(|field| !field.contains(name)).collect();
            for rest in [others.join(","), fields.join(",")] {
                messages.extend(values.split(' ').map(|value| format!(r#"[{{"{name}":{value},{rest}}}]"#)));
            }
        }
        assert!(messages.iter().filter(|message| plain_calls(message.as_bytes()).is_some()).count() > 100);
        for message in messages {
            let mut found = Vec::new();
            parse(message.as_bytes(), |item| found.push(describe(item)));
            assert_eq!(found, [describe(read(split(message.as_bytes()).unwrap()[0], None))], "{message}");
        }
    }
}
