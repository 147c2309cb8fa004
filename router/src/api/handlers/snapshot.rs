//! `GET /config:snapshot`: all values with a prefix in one step, and on a socket the updates of a cache.
//!
//! A snapshot can be far larger than any buffer. Over HTTP it is one document that is written in chunks. On a socket it is
//! several answers, of which the last has the token.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use serde::Deserialize;
use tokio::time::Instant;
use wardlock_client::{Snapshot, WatchError, internal::Update};
use wardlock_link::requests::trace;
use wardlock_protocol::{ConfigView, ScanDetail, limits};

use super::watch::{self, Slot, socket::LIFETIME};
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    call::TIMEOUT,
    documents::{
        common::Text,
        config::{Form, Values},
        snapshot::{Detail, SnapshotDoc},
    },
    types::{self, Optional},
};

#[cfg(test)]
pub(crate) mod spec;

/// The size from which a part takes no further value.
const PART_BYTES: usize = 256 << 10;
/// The longest read, unless the caller has set a timeout.
const READ_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct SnapshotRequest {
    /// Only paths with this prefix.
    prefix: Option<types::Prefix>,
    /// `false` returns only the `paths`.
    values: Option<bool>,
    /// On a socket, with `values=false`: also returns the `versions`, `sizes` and `contentTypes` of the paths.
    versions: Option<bool>,
    /// Returns each value as a string with its `encoding`, so that JSON keeps every byte, too.
    exact: Option<bool>,
    /// On a socket: goes on with the updates of the snapshot.
    follow: Option<bool>,
    /// With `follow`: the token of the last update that the caller has.
    since: Option<types::WatchToken>,
}

impl<B: Backend> Api<B> {
    pub(crate) async fn get_config_snapshot(&self, request: SnapshotRequest, call: &Call<'_>) -> CallResult {
        let (prefix, form) = (request.prefix.value().unwrap_or_default(), Form::of(request.exact, call));
        let (with_values, with_versions) = (request.values != Some(false), request.versions == Some(true));
        if with_versions && (with_values || !call.on_socket) {
            return Err(Problem::field("versions", "versions needs a socket, and values=false"));
        }
        let since = request.since.value().map(|text| watch::token("since", &text)).transpose()?;
        if request.follow != Some(true) {
            if since.is_some() {
                return Err(Problem::field("since", "since needs follow; to get the events since a token, use /watch"));
            }
            let (scanned, detail) = match (with_values, with_versions) {
                (true, _) => (ScanDetail::Values, Some(Detail::Values(form))),
                (false, true) => (ScanDetail::Versions, Some(Detail::Versions)),
                (false, false) => (ScanDetail::Paths, None),
            };
            let snapshot =
                within_time(self.backend().snapshot(&prefix, scanned, call.timeout.min(TIMEOUT)), call).await?;
            let sending = Sending { snapshot, sent: 0, detail };
            return if call.on_socket { sending.answers() } else { sending.document() };
        }
        if !call.on_socket {
            return Err(Problem::field("follow", "follow needs a socket; over HTTP, watch from the snapshot's token"));
        }
        if !with_values {
            return Err(Problem::field("values", "follow always has the values"));
        }
        call.check_room(true)?;
        let (slot, mut updates) = (self.watch_slot()?, self.backend().subscribe(prefix, since));
        let update = within_time(next_update(&mut updates), call).await?;
        Following { updates, form, began: call.began, _slot: slot }.answer(update, 0)
    }
}

async fn within_time<T>(reading: impl Future<Output = Result<T, WatchError>>, call: &Call<'_>) -> Result<T, Problem> {
    trace::large();
    // The margin lets a shard's own failure come first, which names its cause.
    let limit = if call.has_own_timeout { call.timeout + Duration::from_millis(50) } else { READ_MAX };
    match tokio::time::timeout(limit, reading).await {
        Ok(read) => Ok(read?),
        Err(_) => Err(Code::Overloaded.because("the values could not be read in time; retry with a longer timeout")),
    }
}

async fn next_update(updates: &mut BoxStream<'static, Result<Update, WatchError>>) -> Result<Update, WatchError> {
    updates.next().await.unwrap_or(Err(wardlock_client::Error::Closed.into()))
}

/// The number of entries with these sizes that make up a part.
fn part_length(sizes: impl Iterator<Item = usize>) -> usize {
    let before_each = sizes.scan(0, |bytes, size| Some(std::mem::replace(bytes, *bytes + size)));
    before_each.take_while(|bytes| *bytes < PART_BYTES).count()
}

/// The first entries, as many as make up a part.
fn part(views: &[ConfigView]) -> &[ConfigView] {
    &views[..part_length(views.iter().map(ConfigView::bytes))]
}

/// A snapshot on its way to the client.
struct Sending {
    snapshot: Snapshot,
    /// The number of entries that are sent.
    sent: usize,
    /// `None` if the snapshot has only paths.
    detail: Option<Detail>,
}

impl Sending {
    fn len(&self) -> usize {
        if self.detail.is_some() { self.snapshot.values.len() } else { self.snapshot.paths.len() }
    }

    fn next_length(&self) -> usize {
        match self.detail {
            Some(_) => part(&self.snapshot.values[self.sent..]).len(),
            None => {
                part_length(self.snapshot.paths.iter_from(self.sent).map(|path| limits::EVENT_FIXED_BYTES + path.len()))
            }
        }
    }

    fn next_part(&mut self) -> (SnapshotDoc<'_>, Values) {
        let (first, length) = (self.sent, self.next_length());
        self.sent += length;
        let (mut document, values) = match self.detail {
            Some(detail) => SnapshotDoc::of(&self.snapshot.values[first..self.sent], detail),
            None => SnapshotDoc::of_paths(self.snapshot.paths.iter_from(first).take(length).collect()),
        };
        document.token = (self.sent == self.len()).then_some(Text(&self.snapshot.token));
        (document, values)
    }

    fn answers(mut self) -> CallResult {
        let (part, values) = self.next_part();
        let (is_last, reply) = (part.token.is_some(), values.reply(&part)?);
        Ok(if is_last { reply } else { reply.followed_by(async move { self.answers() }.boxed()) })
    }

    fn document(mut self) -> CallResult {
        if self.next_length() == self.len() {
            return self.answers();
        }
        let first = if self.detail.is_none() { r#"{"paths":["# } else { r#"{"configs":["# };
        let chunks = std::iter::from_fn(move || (self.sent < self.len()).then(|| self.next_chunk()));
        Ok(Reply::chunks(first.into(), stream::iter(chunks).boxed()))
    }

    /// The next items of the list, and after the last of them the end of the document.
    fn next_chunk(&mut self) -> Bytes {
        let (SnapshotDoc { configs, paths, token, .. }, _) = self.next_part();
        // Serialization cannot fail: the documents only have strings and numbers.
        let list = configs.map_or_else(|| serde_json::to_string(&paths), |configs| serde_json::to_string(&configs));
        let list = list.unwrap_or_default();
        let items = list.trim_start_matches('[').trim_end_matches(']');
        match token {
            Some(Text(token)) => format!("{items}],\"token\":\"{token}\"}}\n").into(),
            None => format!("{items},").into(),
        }
    }
}

/// The call of a cache.
struct Following {
    updates: BoxStream<'static, Result<Update, WatchError>>,
    form: Form,
    began: Instant,
    _slot: Slot,
}

impl Following {
    /// The next answer for an update, of whose changes some are `sent`.
    fn answer(self, update: Update, sent: usize) -> CallResult {
        let views = part(&update.changes[sent..]);
        let (sent, (mut part, values)) = (sent + views.len(), SnapshotDoc::of(views, Detail::Values(self.form)));
        if sent < update.changes.len() {
            return Ok(values.reply(&part)?.followed_by(async move { self.answer(update, sent) }.boxed()));
        }
        (part.token, part.replace) = (Some(Text(&update.token)), update.replaces);
        part.complete_after_ms = update.complete_after.map(|after| after.as_millis() as u64);
        let reply = values.reply(&part)?;
        Ok(if self.began.elapsed() < LIFETIME { reply.followed_by(self.next()) } else { reply })
    }

    fn next(mut self) -> BoxFuture<'static, CallResult> {
        Box::pin(async move {
            let update = next_update(&mut self.updates).await?;
            if let Some(oldest) = update.changes.iter().map(|view| view.updated).min().filter(|_| !update.replaces) {
                watch::record_lag(oldest);
            }
            self.answer(update, 0)
        })
    }
}
