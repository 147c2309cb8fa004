//! Writes a reply as an HTTP response.

use std::{
    future::ready,
    pin::Pin,
    task::{Context, Poll},
};

use axum_core::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use hyper::body::{Frame, SizeHint};

use crate::api::{Problem, Reply, buffer::Buffer, media_type, read_window::Unsent, reply::Content};

/// hyper copies each piece of a body into the connection's buffer, which never shrinks.
const PIECE_BYTES: usize = 16 << 10;

/// A body that is handed over in pieces.
struct Pieces(Bytes);

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let length = self.0.len().min(PIECE_BYTES);
        (length > 0).then(|| self.0.split_to(length))
    }
}

impl hyper::body::Body for Pieces {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        Poll::Ready(self.next().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.len() as u64)
    }
}

/// Keeps a body's buffer, and the charge for a large one, until the connection has written or dropped it.
struct OwnedBody {
    body: Buffer,
    _unsent: Option<Box<Unsent>>,
}

impl AsRef<[u8]> for OwnedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl From<Reply> for Response {
    fn from(reply: Reply) -> Response {
        let Reply { status, mut body, attached: _, content, location, etag, age, unsent } = reply;
        let mut response = Response::new(());
        *response.status_mut() = status;
        let headers = response.headers_mut();
        let mut streamed = None;
        match content {
            Content::Json | Content::Part(_) => {
                set_type(headers, "application/json");
                // The line ends for readers at a terminal.
                body.push(b'\n');
            }
            Content::Problem(problem) => {
                describe_problem(headers, &problem);
                body.push(b'\n');
            }
            Content::Metrics => set_type(headers, "text/plain; version=0.0.4; charset=utf-8"),
            Content::Value(stored) => describe_value(headers, status, stored),
            Content::Events(rest) => {
                set_type(headers, "text/event-stream");
                // NGINX would hold events back until its buffer is full.
                headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
                streamed = Some(rest);
            }
            Content::Chunks(rest) => {
                set_type(headers, "application/json");
                streamed = Some(rest.flat_map(|chunk| stream::iter(Pieces(chunk))).boxed());
            }
        }
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(tag) = etag.and_then(|version| HeaderValue::try_from(format!("\"{version}\"")).ok()) {
            headers.insert(header::ETAG, tag);
        }
        if let Some(age) = age.header() {
            headers.insert("wardlock-age", age);
        }
        if let Some(location) = location.and_then(|path| HeaderValue::try_from(path).ok()) {
            headers.insert(header::LOCATION, location);
        }
        let body = Bytes::from_owner(OwnedBody { body, _unsent: unsent });
        response.map(|()| match streamed {
            None => Body::new(Pieces(body)),
            Some(rest) => Body::from_stream(stream::once(ready(body)).chain(rest).map(Ok::<_, !>)),
        })
    }
}

fn set_type(headers: &mut HeaderMap, media_type: &'static str) {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
}

fn describe_problem(headers: &mut HeaderMap, problem: &Problem) {
    set_type(headers, "application/problem+json");
    if let Some(after) = problem.retry_after() {
        let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds.max(1)));
    }
    if let Some((name, accepted)) = problem.header() {
        headers.insert(name, HeaderValue::from_static(accepted));
    }
}

/// A value comes from another client, so a browser must not run it as a page of the gateway.
fn describe_value(headers: &mut HeaderMap, status: StatusCode, stored_type: String) {
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    // A 304 is about the copy that the client has, which keeps its type.
    if status == StatusCode::NOT_MODIFIED {
        return;
    }
    let stored = HeaderValue::try_from(stored_type).ok().filter(|stored| !stored.is_empty());
    let stored = stored.unwrap_or(HeaderValue::from_static("application/octet-stream"));
    if !stored.to_str().is_ok_and(media_type::is_inert) {
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    headers.insert(header::CONTENT_TYPE, stored);
}
