//! A watch over HTTP, which behaves like a browser's `EventSource`: it reconnects by itself with the id of the last
//! event, and gives up if the answer is not a stream.
//!
//! It parses the stream by the rules of the HTML standard (section 9.2, "Server-sent events"), not by the format that
//! gateways happen to write.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::{body::Incoming, client::conn::http1::handshake};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::sleep};

use super::event::ReceivedEvent;

/// An open event source.
pub(crate) struct Browser {
    /// The gateway's `host:port`.
    gateway: String,
    /// The path and query of the watch.
    path: String,
    body: Option<Incoming>,
    stream: Stream,
    reconnects: u64,
}

/// The next event or gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Event(ReceivedEvent),
    /// Some events are no longer stored. The next event follows them.
    Gap,
}

impl Browser {
    /// Opens a stream of all events from now on.
    pub(crate) async fn open(gateway: &str, path: &str) -> anyhow::Result<Browser> {
        let (gateway, path) = (gateway.to_owned(), path.to_owned());
        let mut browser = Browser { gateway, path, body: None, stream: Stream::default(), reconnects: 0 };
        let mut body = browser.connect().await?.context("the gateway does not answer")?;
        // Wait for the first id: without one, a stream cannot resume.
        while browser.stream.last.is_empty() {
            let frame = body.frame().await.context("the stream ended before it began")??;
            browser.stream.take(frame.data_ref().map_or(&[], |data| data));
            ensure!(browser.stream.next().is_none(), "the stream began with an event");
        }
        browser.body = Some(body);
        Ok(browser)
    }

    /// Disconnects. The next connection goes to this gateway.
    pub(crate) fn reconnect_to(&mut self, gateway: &str) {
        (self.gateway, self.body) = (gateway.to_owned(), None);
    }

    /// The number of times that the stream has reconnected.
    pub(crate) fn reconnects(&self) -> u64 {
        self.reconnects
    }

    /// Waits for the next event or gap. Cancellation is safe.
    ///
    /// # Errors
    /// If a browser would close the stream for good, or if an event cannot be parsed.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Next> {
        loop {
            while let Some(message) = self.stream.next() {
                match message.event.as_str() {
                    "compacted" => return Ok(Next::Gap),
                    "restored" => bail!("the stream reports that the cluster was restored from a backup"),
                    _ => {
                        if let Some(heard) = ReceivedEvent::read(&message.data)? {
                            return Ok(Next::Event(heard));
                        }
                    }
                }
            }
            let Some(body) = &mut self.body else {
                sleep(self.stream.retry).await;
                if let Some(body) = self.connect().await? {
                    (self.body, self.reconnects) = (Some(body), self.reconnects + 1);
                }
                continue;
            };
            match body.frame().await {
                Some(Ok(frame)) => self.stream.take(frame.data_ref().map_or(&[], |data| data)),
                // An incomplete event is dropped.
                Some(Err(_)) | None => self.body = None,
            }
        }
    }

    /// Opens a stream that continues after the last event. Returns `None` if the connection fails, which is worth a
    /// retry.
    async fn connect(&mut self) -> anyhow::Result<Option<Incoming>> {
        self.stream.begin();
        let Ok(stream) = TcpStream::connect(&self.gateway).await else { return Ok(None) };
        let Ok((mut sender, connection)) = handshake(TokioIo::new(stream)).await else { return Ok(None) };
        // The task ends with the body, which also reports errors.
        tokio::spawn(async move { drop(connection.await) });
        let mut request = Request::get(&self.path)
            .header(header::HOST, &self.gateway)
            .header(header::ACCEPT, "text/event-stream")
            .header(header::CACHE_CONTROL, "no-store");
        if !self.stream.last.is_empty() {
            request = request.header("last-event-id", &self.stream.last);
        }
        let Ok(response) = sender.send_request(request.body(Empty::<Bytes>::new())?).await else { return Ok(None) };
        let (head, body) = response.into_parts();
        let kind = head.headers.get(header::CONTENT_TYPE).map(|kind| kind.as_bytes().to_owned()).unwrap_or_default();
        if head.status != StatusCode::OK || !kind.starts_with(b"text/event-stream") {
            let said = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            bail!("the answer is not a stream: {}: {}", head.status, String::from_utf8_lossy(&said));
        }
        Ok(Some(body))
    }
}

/// The parser of a stream.
struct Stream {
    /// Received bytes, and how many of them have been parsed.
    buffer: Vec<u8>,
    read: usize,
    /// The fields of the event that is being parsed.
    event: String,
    data: String,
    id: String,
    /// The id to reconnect with.
    last: String,
    retry: Duration,
}

#[derive(Debug, PartialEq, Eq)]
struct Message {
    event: String,
    data: String,
}

impl Default for Stream {
    fn default() -> Stream {
        let (event, data, id, last) = Default::default();
        Stream { buffer: Vec::new(), read: 0, event, data, id, last, retry: Duration::from_secs(3) }
    }
}

impl Stream {
    /// Starts anew for another connection.
    fn begin(&mut self) {
        let (last, retry) = (std::mem::take(&mut self.last), self.retry);
        *self = Stream { id: last.clone(), last, retry, ..Stream::default() };
    }

    fn take(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.read));
        self.buffer.extend(bytes);
    }

    /// Returns the next complete event. An id without data is kept, but is no event.
    fn next(&mut self) -> Option<Message> {
        while let Some(length) = self.buffer[self.read..].iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&self.buffer[self.read..self.read + length]).into_owned();
            self.read += length + 1;
            let line = line.strip_suffix('\r').unwrap_or(&line);
            if line.is_empty() {
                self.last.clone_from(&self.id);
                let (event, mut data) = (std::mem::take(&mut self.event), std::mem::take(&mut self.data));
                if data.pop().is_some() {
                    return Some(Message { event, data });
                }
                continue;
            }
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "event" => value.clone_into(&mut self.event),
                "data" => self.data.extend([value, "\n"]),
                "id" if !value.contains('\0') => value.clone_into(&mut self.id),
                "retry" => self.retry = value.parse().map_or(self.retry, Duration::from_millis),
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a text in pieces of this length. Returns its events and the last id.
    fn parse(text: &str, piece: usize) -> (Vec<(String, String)>, String) {
        let (mut stream, mut all) = (Stream::default(), Vec::new());
        for piece in text.as_bytes().chunks(piece) {
            stream.take(piece);
            all.extend(std::iter::from_fn(|| stream.next()).map(|message| (message.event, message.data)));
        }
        (all, stream.last)
    }

    #[test]
    fn a_stream_is_parsed_by_the_standard_in_pieces_of_any_length() {
        let text = "retry: 7\nid: 1\n\n: a comment\nid: 2\nevent: put\ndata: a\ndata:b\r\n\r\nid: 3\n\nid: 4\nevent: put\ndata: half\n";
        for piece in 1..=text.len() {
            assert_eq!(parse(text, piece), (vec![("put".into(), "a\nb".into())], "3".into()), "in pieces of {piece}");
        }
        let mut stream = Stream::default();
        stream.take(text.as_bytes());
        while stream.next().is_some() {}
        stream.begin();
        assert_eq!((stream.retry, stream.last.as_str()), (Duration::from_millis(7), "3"));
        stream.take(b"event: put\ndata: whole\n\n");
        let whole = Message { event: "put".into(), data: "whole".into() };
        assert_eq!((stream.next(), stream.last.as_str()), (Some(whole), "3"), "a half-received event is dropped");
    }
}
