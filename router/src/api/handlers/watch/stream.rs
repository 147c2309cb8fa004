//! The format of event streams, and their keep-alives.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use serde::Serialize;
use tokio::time::Instant;
use wardlock_client::{WatchError, WatchToken};

use super::token;
use crate::api::{CallResult, Problem, Reply};

/// The longest silence of a stream.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How often an idle stream checks whether its client's token is still fresh.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The token of the last event that a reconnecting client got.
pub(crate) fn last_event_id(headers: &HeaderMap) -> Result<Option<WatchToken>, Problem> {
    let last = headers.get("last-event-id").map(|id| id.to_str().unwrap_or_default());
    last.map(|id| token("Last-Event-ID", id)).transpose()
}

/// Whether a stream that cannot continue from its token starts again: the events are no longer stored, or the token of
/// a client that `reconnects` is from another cluster.
pub(crate) fn is_gap(error: &WatchError, reconnects: bool) -> bool {
    match error {
        WatchError::Compacted { .. } => true,
        WatchError::Token(_) | WatchError::Restored => reconnects,
        _ => false,
    }
}

/// The source of a client's stream.
pub(crate) trait StreamSource: Send + 'static {
    /// The next chunk; `None` at the end. Dropping the future is safe.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>> + Send;
}

/// The response with a stream that begins with `first`.
pub(crate) fn respond(first: String, source: impl StreamSource) -> Reply {
    let rest = stream::unfold(source, |mut source| async move { Some((source.next().await?, source)) });
    Reply::events(first, rest.boxed())
}

/// The beginning of a stream: the delay before a reconnect, and the token from which to continue.
pub(crate) fn opening(id: &WatchToken) -> String {
    format!("retry: 1000\nid: {id}\n\n")
}

/// Lets a client that `reconnects` and cannot be served now try again later, because a browser closes a stream for good
/// if its status is not 200.
pub(crate) fn or_later(opened: CallResult, reconnects: bool) -> CallResult {
    let after = opened.as_ref().err().and_then(Problem::retry_after).filter(|_| reconnects);
    match after {
        Some(after) => Ok(Reply::events(format!("retry: {}\n\n", after.as_millis()), stream::empty().boxed())),
        None => opened,
    }
}

/// One event. A client that has got it reconnects with `id`.
pub(crate) fn event(id: &WatchToken, name: &str, document: &impl Serialize) -> String {
    // The JSON has no line breaks, so a document is one `data` line.
    let data = serde_json::to_string(document).unwrap_or_default();
    format!("id: {id}\nevent: {name}\ndata: {data}\n\n")
}

/// Keeps the client's `Last-Event-ID` fresh while there are no events for it. Otherwise a quiet client would get a gap
/// one day, because the shards store a fixed number of events, whatever their names are.
pub(crate) struct StreamKeepAlive {
    sent_token: WatchToken,
    at: Instant,
}

impl StreamKeepAlive {
    /// For a stream that has just sent this token.
    pub(crate) fn new(sent_token: WatchToken) -> StreamKeepAlive {
        StreamKeepAlive { sent_token, at: Instant::now() }
    }

    /// Records that this token was sent.
    pub(crate) fn sent(&mut self, token: WatchToken) {
        *self = StreamKeepAlive::new(token);
    }

    /// Waits until [`Self::due`] is worth a call. A stream that is not `idle` waits longer, because the call interrupts
    /// its work.
    pub(crate) async fn wait(&self, idle: bool) {
        tokio::time::sleep(if idle { CHECK_INTERVAL } else { KEEP_ALIVE_INTERVAL }).await;
    }

    /// The id to send, if it is due. An id alone updates the client's `Last-Event-ID` without an event.
    pub(crate) fn due(&mut self, token: Option<WatchToken>) -> Option<Bytes> {
        let token = token.unwrap_or_else(|| self.sent_token.clone());
        let is_due = self.at.elapsed() >= KEEP_ALIVE_INTERVAL || self.sent_token.fades_before(&token);
        is_due.then(|| self.id(token))
    }

    /// The id to send at the end of the stream, unless the client has it already.
    pub(crate) fn last(&mut self, token: WatchToken) -> Option<Bytes> {
        (token != self.sent_token).then(|| self.id(token))
    }

    fn id(&mut self, token: WatchToken) -> Bytes {
        let id = format!("id: {token}\n\n");
        self.sent(token);
        id.into()
    }
}
