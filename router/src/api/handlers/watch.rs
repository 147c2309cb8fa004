//! `GET /watch`: the events of locks, elections, configuration and services, as server-sent events, by long polling,
//! or as the answers of one call on a [`socket`].
//!
//! `lock`, `election`, `config` and `service` name one object each. `prefix` selects all names that begin with it, of
//! every kind or of a `kind`. Each may be repeated. Without a token, the watch begins now. Every event has the token
//! from which another watch continues: as its `id`, so that a client that reconnects with `Last-Event-ID` misses
//! nothing, or as `next` of the page.
//!
//! An idle stream sends its token every [`KEEP_ALIVE_INTERVAL`](stream::KEEP_ALIVE_INTERVAL), and sooner if other names
//! have many events. So the token of a quiet client does not become too old, and dead connections are found. A client
//! that was away for longer than the shards store events gets a new token: a poll by 410 `compacted`, and a stream by
//! an event of this name, because a browser closes a stream for good if its status is not 200.

use std::{str::FromStr, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use serde::Deserialize;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use wardlock_client::{WatchError, WatchEvent, WatchToken, internal::EventSource};
use wardlock_link::requests::trace;
use wardlock_protocol::{Pattern, WallMs};

use self::{
    page::Page,
    stream::{StreamKeepAlive, StreamSource},
};
use super::page_size;
use crate::{
    api::{
        Api, Backend, Call, CallResult, Code, Problem,
        documents::{config::Form, events::EventDoc},
        types::{self, Optional},
    },
    capacity::Permit,
};

mod page;
pub(crate) mod socket;
#[cfg(test)]
pub(crate) mod spec;
pub(crate) mod stream;

/// The maximum number of watches of a gateway, unless its listener takes more connections.
pub(crate) const WATCHES: usize = 10_000;
/// Maximum number of events in one chunk.
const CHUNK_EVENTS: usize = 64;
/// The size from which a chunk of a stream takes no further event.
const CHUNK_BYTES: usize = 16 << 10;
/// The longest token that is parsed.
pub(crate) const TOKEN_BYTES: usize = 1 << 16;

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct WatchRequest {
    /// A lock.
    lock: Option<types::Names>,
    /// An election.
    election: Option<types::Names>,
    /// A path of the configuration.
    config: Option<types::Names>,
    /// A service, with all its instances.
    service: Option<types::Names>,
    /// The beginning of names; an empty prefix means all names.
    prefix: Option<types::Prefixes>,
    /// The kind of the prefixes; by default all kinds.
    kind: Option<types::Kinds>,
    /// The watch token of an event, a page or a list. By default the watch begins now.
    since: Option<types::WatchToken>,
    wait: Option<types::PollTimeout>,
    /// With `wait`: the maximum number of events; by default 100.
    limit: Option<types::Limit>,
    /// With `wait` or on a socket: each value is a string with its `encoding`, however large it is.
    exact: Option<bool>,
    /// On a socket, without `wait`: says every few seconds up to which time the events are complete.
    confirm: Option<bool>,
}

impl<B: Backend> Api<B> {
    pub(crate) async fn watch_events(&self, request: WatchRequest, call: &Call<'_>) -> CallResult {
        let names = [request.lock, request.election, request.config, request.service].map(Optional::value);
        let patterns = patterns(names, request.prefix.value(), request.kind.value())?;
        let last = stream::last_event_id(call.headers)?;
        let since = request.since.value().map(|text| token("since", &text)).transpose()?;
        let wait = request.wait.value().map(|wait| Duration::from_millis(wait.0));
        if wait.is_none() && request.limit.is_some() {
            return Err(Code::UnknownParameter
                .because("limit needs wait: a stream has no pages")
                .with("field", "limit"));
        }
        let (form, confirms) = (Form::of(request.exact, call), request.confirm == Some(true));
        if wait.is_none() && call.on_socket {
            return self.watch_on_socket(patterns, since, form, confirms, call).await;
        }
        if confirms {
            return Err(Problem::field("confirm", "confirm needs a socket, and no wait"));
        }
        if wait.is_none() && form == Form::Exact {
            return Err(Problem::field("exact", "exact needs wait, or a socket"));
        }
        let reconnects = last.is_some();
        // A browser that reconnects repeats the whole address, and its header has the latest token.
        let since = last.or(since);
        match wait {
            Some(wait) => {
                call.check_room(!wait.is_zero())?;
                let _slot = self.watch_slot()?;
                let events = self.backend().watch(patterns, since, call.timeout).await?;
                self.poll(events, wait, page_size(request.limit) as usize, form, self.closing(call)).await
            }
            None => {
                let opened = self.watch_stream(patterns, since, reconnects, call).await;
                stream::or_later(opened, reconnects)
            }
        }
    }

    /// The token that is cancelled when the call's connection is about to close. A watch then ends with its latest position:
    /// the one that its client has can be seconds old, and a busy shard does not store its events for that long.
    fn closing<'a>(&'a self, call: &Call<'a>) -> &'a CancellationToken {
        call.socket_closing.unwrap_or(self.stopping())
    }

    /// A page of events, as soon as there is one, or an empty page after `wait`.
    async fn poll(
        &self,
        mut events: B::Watch,
        wait: Duration,
        limit: usize,
        form: Form,
        closing: &CancellationToken,
    ) -> CallResult {
        trace::begin_wait();
        let first = tokio::select! {
            biased;
            first = tokio::time::timeout(wait, events.next()) => first.ok().transpose().map_err(gap)?,
            () = closing.cancelled() => None,
        };
        // After a gap in the page, the next poll meets it too, because its token is before the gap.
        let page = Page::collect(&mut events, first, limit, form);
        // Clients take a short page for all that there is.
        if !page.is_full && events.is_cut_short() {
            return Err(Code::Overloaded.because("the gateway has no memory for these events now; retry later"));
        }
        page.reply(self.backend(), None).await
    }

    async fn watch_stream(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        reconnects: bool,
        call: &Call<'_>,
    ) -> CallResult {
        call.check_room(true)?;
        let (slot, timeout) = (self.watch_slot()?, call.timeout);
        let (mut events, gap) = match self.backend().watch(patterns.clone(), since, timeout).await {
            Err(error) if stream::is_gap(&error, reconnects) => {
                (self.backend().watch(patterns, None, timeout).await?, Some(error))
            }
            opened => (opened?, None),
        };
        let id = events.token();
        let mut first = stream::opening(&id);
        match gap {
            Some(WatchError::Restored) => first += &gap_event(WatchError::Restored).0,
            Some(_) => first += &gap_event(WatchError::Compacted { resume: id.clone() }).0,
            None => {}
        }
        let listener =
            EventStream { api: self.clone(), events, keep_alive: StreamKeepAlive::new(id), _slot: slot, ended: false };
        Ok(stream::respond(first, listener))
    }

    /// Reserves one of the gateway's watches.
    pub(crate) fn watch_slot(&self) -> Result<Slot, Problem> {
        let Some(permit) = self.shared.watches.take() else {
            let detail = format!("this gateway already has {} watches; use another one", self.shared.watches.max());
            return Err(Code::TooManyWatches.because(detail));
        };
        Ok(Slot::new(permit))
    }
}

/// A reserved watch, which is counted in the metrics.
pub(crate) struct Slot(Permit);

impl Slot {
    fn new(permit: Permit) -> Slot {
        count_watches(1, permit.of().used(), permit.of().max());
        Slot(permit)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        count_watches(-1, self.0.of().used() - 1, self.0.of().max());
    }
}

fn count_watches(change: i32, open: usize, max: usize) {
    metrics::gauge!("wardlock_watchers").increment(change);
    metrics::gauge!("wardlock_limit_used_ratio", "limit" => "watches").set(open as f64 / max as f64);
}

/// Starts the metrics of watches at zero.
pub(crate) fn start_metrics() {
    count_watches(0, 0, WATCHES);
    for reason in ["compacted", "restored", "other"] {
        metrics::counter!("wardlock_watch_resets_total", "reason" => reason).increment(0);
    }
    drop(metrics::histogram!("wardlock_watch_lag_seconds"));
}

/// Combines the names of each of [`types::KINDS`], the prefixes, and the kinds of the prefixes.
pub(crate) fn patterns(
    names: [Option<Vec<types::WatchedName>>; 4],
    prefixes: Option<Vec<types::Prefix>>,
    kinds: Option<Vec<types::Kind>>,
) -> Result<Vec<Pattern>, Problem> {
    let prefixes = prefixes.unwrap_or_default();
    let mut kinds: Vec<_> = kinds.into_iter().flatten().map(|kind| kind.0).collect();
    if kinds.is_empty() {
        kinds.extend(types::KINDS);
    } else if prefixes.is_empty() {
        return Err(Problem::field("kind", "kind needs a prefix; an empty prefix means all names"));
    }
    let mut patterns = Vec::new();
    for (kind, names) in types::KINDS.into_iter().zip(names) {
        patterns.extend(names.into_iter().flatten().map(|name| Pattern { kind, name: name.0, prefix: false }));
    }
    for prefix in prefixes {
        patterns.extend(kinds.iter().map(|kind| Pattern { kind: *kind, name: prefix.0.clone(), prefix: true }));
    }
    if patterns.is_empty() {
        let detail = "a name to watch is missing: send lock, election, config, service or prefix";
        return Err(Code::MissingParameter.because(detail));
    }
    Ok(patterns)
}

pub(crate) fn token(field: &'static str, text: &str) -> Result<WatchToken, Problem> {
    WatchToken::from_str(text)
        .map_err(|error| Code::InvalidToken.because(format!("{field}: {error}")).with("field", field))
}

impl From<WatchError> for Problem {
    fn from(error: WatchError) -> Problem {
        match error {
            WatchError::Compacted { resume } => {
                let detail = "read the current state, then watch from `resume`";
                Code::Compacted.because(detail).with("resume", resume.to_string())
            }
            WatchError::Restored => {
                let detail = "read the current state, then watch without a token";
                Code::Restored.because(detail)
            }
            WatchError::Token(why) => Code::InvalidToken.because(format!("invalid watch token: {why}")),
            WatchError::TooLarge { limit } => Code::TooLarge.because(error.to_string()).with("limit", limit),
            WatchError::Malformed(why) => Code::InvalidField.because(why),
            WatchError::Cluster(error) => error.into(),
            other => Problem::internal(other.to_string()),
        }
    }
}

fn gap(error: WatchError) -> Problem {
    count_gap(&error);
    error.into()
}

/// The event for a gap in a stream, and whether the stream ends with it.
pub(crate) fn gap_event(error: WatchError) -> (String, bool) {
    let resume = match &error {
        WatchError::Compacted { resume } => Some(resume.to_string()),
        _ => None,
    };
    let problem = gap(error);
    let data = json!({ "code": problem.code(), "resume": resume });
    let id = resume.map(|resume| format!("id: {resume}\n")).unwrap_or_default();
    // A stream continues after a gap, but not after a restore.
    (format!("{id}event: {}\ndata: {data}\n\n", problem.code()), problem.code() != Code::Compacted.name())
}

/// Counts a watch that has a gap.
pub(crate) fn count_gap(error: &WatchError) {
    let reason = match error {
        WatchError::Compacted { .. } => "compacted",
        WatchError::Restored => "restored",
        _ => "other",
    };
    metrics::counter!("wardlock_watch_resets_total", "reason" => reason).increment(1);
}

/// Records the delay of an event, by wall clocks.
pub(crate) fn record_lag(at: WallMs) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let lag = now.saturating_sub(Duration::from_millis(at.0));
    metrics::histogram!("wardlock_watch_lag_seconds").record(lag.as_secs_f64());
}

/// The stream of one client.
struct EventStream<B: Backend> {
    api: Api<B>,
    events: B::Watch,
    keep_alive: StreamKeepAlive,
    _slot: Slot,
    ended: bool,
}

impl<B: Backend> StreamSource for EventStream<B> {
    async fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        let stopping = self.api.stopping().clone();
        let first = loop {
            tokio::select! {
                biased;
                () = stopping.cancelled() => {
                    self.ended = true;
                    return self.keep_alive.last(self.events.token());
                }
                first = self.events.next() => break first,
                () = self.keep_alive.wait(true) => {
                    if let Some(id) = self.keep_alive.due(Some(self.events.token())) {
                        return Some(id);
                    }
                }
            }
        };
        let mut chunk = self.write(first);
        let mut count = 1;
        // An event is only taken if it fits, because it must be written at once.
        while count < CHUNK_EVENTS
            && chunk.len() < CHUNK_BYTES
            && !self.ended
            && let Some(next) = self.events.next().now_or_never()
        {
            chunk += &self.write(next);
            count += 1;
        }
        Some(chunk.into())
    }
}

impl<B: Backend> EventStream<B> {
    fn write(&mut self, next: Result<WatchEvent, WatchError>) -> String {
        match next {
            Ok(watched) => {
                record_lag(watched.event.at);
                let (view, id) = (EventDoc::from(&watched), self.events.token());
                let event = stream::event(&id, view.event, &view);
                self.keep_alive.sent(id);
                event
            }
            Err(error) => {
                let (event, ends) = gap_event(error);
                self.ended = ends;
                event
            }
        }
    }
}
