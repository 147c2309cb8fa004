//! The result of a call, before a front sends it or it becomes an item of a batch.

use bytes::{BufMut, Bytes};
use futures_util::{future::BoxFuture, stream::BoxStream};
use http::StatusCode;
use serde::Serialize;
use wardlock_protocol::{Name, Version};

use super::{
    CallResult, Problem, attached::Attached, buffer::Buffer, consistency::Age, json::Json, read_window::Unsent,
};

/// The type of a body.
pub(crate) enum Content {
    Json,
    Problem(Problem),
    Metrics,
    /// A raw value of the configuration, with the media type that is stored with it.
    Value(String),
    /// Server-sent events. The body has the first, and the stream those that follow.
    Events(BoxStream<'static, Bytes>),
    /// A long JSON document. The body has its beginning, and the stream the rest.
    Chunks(BoxStream<'static, Bytes>),
    /// A JSON document on a socket, which is followed by another answer to the same call.
    Part(BoxFuture<'static, CallResult>),
}

/// The result of a call.
pub struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) body: Buffer,
    /// The values that follow the body on a socket.
    pub(crate) attached: Option<Box<Attached>>,
    pub(crate) content: Content,
    pub(crate) location: Option<String>,
    pub(crate) etag: Option<Version>,
    /// The maximum age of the data.
    pub(crate) age: Age,
    /// The charge for a large body.
    pub(crate) unsent: Option<Box<Unsent>>,
}

impl Reply {
    /// The status, as in HTTP.
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// The body. It is JSON, except for raw values, metrics and event streams.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// The size of the body and the attached values.
    pub(crate) fn bytes(&self) -> usize {
        self.body.len() + self.attached.as_ref().map_or(0, |attached| attached.bytes())
    }

    /// The refusal, if the call has failed. The body has the same as JSON.
    pub fn problem(&self) -> Option<&Problem> {
        match &self.content {
            Content::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    /// Appends the fields that the reply has as an item of a batch or of a socket's message. The body must be JSON.
    pub(crate) fn write_fields(&self, to: &mut impl BufMut) {
        to.put_slice(br#""status":"#);
        to.put_slice(self.status.as_str().as_bytes());
        if let Some(age) = self.age.json() {
            to.put_slice(br#","ageMs":"#);
            to.put_slice(age.as_bytes());
        }
        to.put_slice(br#","body":"#);
        to.put_slice(&self.body);
    }

    fn new(status: StatusCode, content: Content, body: impl Into<Buffer>) -> Reply {
        let body = body.into();
        Reply { status, body, attached: None, content, location: None, etag: None, age: Age::Current, unsent: None }
    }

    /// 200 with a document.
    pub(crate) fn ok(document: &impl Serialize) -> Result<Reply, Problem> {
        Reply::json(StatusCode::OK, document)
    }

    /// 200 with a document, and the values that it refers to.
    pub(crate) fn with_values(document: &impl Serialize, attached: Attached) -> Result<Reply, Problem> {
        Ok(Reply { attached: (attached.bytes() > 0).then(|| Box::new(attached)), ..Reply::ok(document)? })
    }

    /// Like [`Reply::ok`], but faster.
    pub(super) fn frequent(document: &impl Json) -> Result<Reply, Problem> {
        Ok(Reply::new(StatusCode::OK, Content::Json, document.to_json()))
    }

    /// A document.
    pub(crate) fn json(status: StatusCode, document: &impl Serialize) -> Result<Reply, Problem> {
        let mut body = Buffer::for_document();
        serde_json::to_writer(&mut *body, document).map_err(|e| Problem::internal(e.to_string()))?;
        Ok(Reply::new(status, Content::Json, body))
    }

    /// 201 with a document and the path of the new object.
    pub(crate) fn created(document: &impl Serialize, location: String) -> Result<Reply, Problem> {
        Ok(Reply { location: Some(location), ..Reply::json(StatusCode::CREATED, document)? })
    }

    /// 200 with finished JSON.
    pub(crate) fn raw_json(body: Vec<u8>) -> Reply {
        Reply::new(StatusCode::OK, Content::Json, body)
    }

    /// 200 with metrics.
    pub(crate) fn metrics(text: String) -> Reply {
        Reply::new(StatusCode::OK, Content::Metrics, text.into_bytes())
    }

    /// 200 with a raw value.
    pub(crate) fn value(body: Vec<u8>, media_type: String) -> Reply {
        Reply::new(StatusCode::OK, Content::Value(media_type), body)
    }

    /// 200 with a stream of server-sent events.
    pub(crate) fn events(first: String, rest: BoxStream<'static, Bytes>) -> Reply {
        Reply::new(StatusCode::OK, Content::Events(rest), first.into_bytes())
    }

    /// 200 with a JSON document that is written piece by piece.
    pub(crate) fn chunks(first: Vec<u8>, rest: BoxStream<'static, Bytes>) -> Reply {
        Reply::new(StatusCode::OK, Content::Chunks(rest), first)
    }

    /// Lets a call on a socket go on after this answer. `next` runs when the socket has taken it.
    pub(crate) fn followed_by(self, next: BoxFuture<'static, CallResult>) -> Reply {
        Reply { content: Content::Part(next), ..self }
    }

    /// Takes the next answer to the same call, if one follows.
    pub(crate) fn take_next(&mut self) -> Option<BoxFuture<'static, CallResult>> {
        match std::mem::replace(&mut self.content, Content::Json) {
            Content::Part(next) => Some(next),
            other => {
                self.content = other;
                None
            }
        }
    }

    /// 101: the connection becomes a socket.
    pub(crate) fn switching() -> Reply {
        Reply::new(StatusCode::SWITCHING_PROTOCOLS, Content::Json, Vec::new())
    }

    /// 304: the client has this version.
    pub(crate) fn not_modified(version: Version) -> Reply {
        Reply::new(StatusCode::NOT_MODIFIED, Content::Value(String::new()), Vec::new()).tagged(version)
    }

    /// Sets the `ETag`.
    pub(crate) fn tagged(self, version: Version) -> Reply {
        Reply { etag: Some(version), ..self }
    }

    /// Sets the maximum age of the data.
    pub(crate) fn aged(self, age: Age) -> Reply {
        Reply { age, ..self }
    }
}

/// A name as one segment of a path.
pub(crate) fn segment(name: &Name) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~".contains(byte);
    let bytes = name.as_str().bytes();
    bytes.map(|byte| if plain(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

impl From<Problem> for Reply {
    fn from(problem: Problem) -> Reply {
        let body = problem.to_json();
        let age = problem.age();
        Reply::new(problem.status(), Content::Problem(problem), body).aged(age)
    }
}
