//! gRPC on one HTTP/2 stream: messages with a length prefix, followed by a status.

use std::{future::poll_fn, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use http::{HeaderMap, HeaderValue, Response, header::CONTENT_TYPE};
use prost::Message;

use super::status::{Code, GONE, STOPPING, Status, TOO_LARGE};

/// Maximum size of a request. The recipe of a mutex names its key seven times.
pub(super) const MESSAGE_BYTES: usize = 16 << 10;
pub(crate) const MEDIA_TYPE: &str = "application/grpc";
/// A flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// A message with its prefix.
pub(crate) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    message.encode(&mut bytes).expect("a vector grows");
    bytes.into()
}

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Code::InvalidArgument.because(error))
}

/// The time that a client gives its call: up to eight digits, and a unit.
pub(super) fn time_limit(headers: &HeaderMap) -> Option<Duration> {
    let (unit, digits) = headers.get("grpc-timeout")?.as_bytes().split_last()?;
    let unit = match unit {
        b'H' => Duration::from_secs(3_600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * str::from_utf8(digits).ok()?.parse().ok()?)
}

/// The incoming messages of a call. An incomplete one counts toward the flow control window of its connection, which
/// therefore bounds the memory of all of them.
pub(crate) struct Incoming {
    pub(crate) stream: RecvStream,
    buffer: BytesMut,
}

impl Incoming {
    pub(crate) fn new(stream: RecvStream) -> Incoming {
        Incoming { stream, buffer: BytesMut::new() }
    }

    /// Returns `None` after the last message. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(&[compressed, ref length @ ..]) = self.buffer.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes(*length) as usize;
                if compressed != 0 {
                    return Err(Code::Unimplemented.with("gRPC compression is not supported: turn it off"));
                }
                if length > MESSAGE_BYTES {
                    return Err(TOO_LARGE);
                }
                if self.buffer.len() >= PREFIX_BYTES + length {
                    self.stream.flow_control().release_capacity(PREFIX_BYTES + length).or(Err(GONE))?;
                    return Ok(Some(self.buffer.split_to(PREFIX_BYTES + length).freeze().slice(PREFIX_BYTES..)));
                }
            }
            match self.stream.data().await {
                Some(chunk) => self.buffer.extend_from_slice(&chunk.or(Err(GONE))?),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Code::InvalidArgument.with("the request ends within a message")),
            }
        }
    }
}

/// The response to a call.
pub(super) struct Outgoing {
    head: SendResponse<Bytes>,
    body: Option<SendStream<Bytes>>,
}

impl Outgoing {
    pub(super) fn new(head: SendResponse<Bytes>) -> Outgoing {
        Outgoing { head, body: None }
    }

    /// Completes when the client cancels the call, or the connection ends.
    pub(super) async fn cancelled(&mut self) {
        let reset = poll_fn(|cx| match &mut self.body {
            Some(body) => body.poll_reset(cx),
            None => self.head.poll_reset(cx),
        });
        let _ = reset.await;
    }

    /// Waits until the client has room for more, so that the messages of a stream do not pile up.
    pub(super) async fn ready(&mut self) -> Result<(), Status> {
        let Some(body) = &mut self.body else { return Ok(()) };
        body.reserve_capacity(1);
        while body.capacity() == 0 {
            poll_fn(|cx| body.poll_capacity(cx)).await.and_then(Result::ok).ok_or(GONE)?;
        }
        Ok(())
    }

    pub(super) fn send(&mut self, encoded: Bytes) -> Result<(), Status> {
        let body = match &mut self.body {
            Some(body) => body,
            None => self.body.insert(self.head.send_response(head(HeaderMap::new()), false).or(Err(GONE))?),
        };
        body.send_data(encoded, false).or(Err(GONE))
    }

    pub(super) fn finish(mut self, result: Result<(), Status>) {
        // These fail only if the client has gone.
        match &mut self.body {
            Some(body) => drop(body.send_trailers(trailers(result))),
            // gRPC libraries retry a refused stream by themselves, even for a call that etcd's clients do not retry.
            None if result == Err(STOPPING) => self.head.send_reset(Reason::REFUSED_STREAM),
            None => drop(self.head.send_response(head(trailers(result)), true)),
        }
    }
}

fn head(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    let mut head = Response::new(());
    *head.headers_mut() = headers;
    head
}

fn trailers(result: Result<(), Status>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let Err(Status { code, message, .. }) = result else {
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        return trailers;
    };
    let escape = |byte| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let message = String::from_iter(message.bytes().map(escape));
    trailers.insert("grpc-status", (code as u16).into());
    trailers.insert("grpc-message", message.try_into().expect("the text is printable ASCII"));
    trailers
}
