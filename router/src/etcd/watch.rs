//! The Watch call: one stream that carries all watches of a client.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, OptionFuture, ready},
    stream::{self, AbortHandle, Abortable, SelectAll},
};

use super::{
    calls::{Call, Responses},
    follow::Events,
    grpc::{Incoming, decode, encode},
    history::{self, deleted},
    keys::{Target, Ticket},
    locks::Locks,
    messages::*,
    recipe::{self, is_prefix, refuse},
    status::{Code, Status},
};
use crate::api::Backend;

/// The ID in the response to a watch that is refused.
const NO_WATCH: i64 = -1;

/// A watch that has been opened.
struct Opened<'a> {
    /// The ID that the client has chosen, or 0.
    id: i64,
    revision: i64,
    /// `None` if its start is compacted.
    events: Option<Events<'a>>,
}

struct Watches<'a, B> {
    call: &'a Call<'a, B>,
    /// `None` after the client's last request.
    incoming: Option<Incoming>,
    /// Clients match new watches to their requests by order, so only one is opened at a time.
    opening: Option<BoxFuture<'a, Result<Opened<'a>, Status>>>,
    open: BTreeMap<i64, AbortHandle>,
    responses: SelectAll<Abortable<Responses<'a>>>,
    next_id: i64,
}

pub(super) fn watches<'a, B: Backend>(call: &'a Call<'a, B>, incoming: Incoming) -> Responses<'a> {
    let (open, responses) = (BTreeMap::new(), SelectAll::new());
    let watches = Watches { call, incoming: Some(incoming), opening: None, open, responses, next_id: 0 };
    stream::try_unfold(watches, |mut watches| async move { Ok(watches.next().await?.map(|next| (next, watches))) })
        .boxed()
}

impl<'a, B: Backend> Watches<'a, B> {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let incoming = self.incoming.as_mut().filter(|_| self.opening.is_none());
            let request = tokio::select! {
                biased;
                Some(response) = self.responses.next() => return response.map(Some),
                Some(opened) = OptionFuture::from(self.opening.as_mut()) => {
                    self.opening = None;
                    return self.add(opened).map(|response| Some(encode(&response)));
                }
                Some(request) = OptionFuture::from(incoming.map(Incoming::next)) => request?,
                else => return Ok(None),
            };
            match request.map(decode).transpose()? {
                None => self.incoming = None,
                Some(WatchRequest { cancel: Some(IdRequest { id, .. }), .. }) => {
                    if let Some(watch) = self.open.remove(&id) {
                        watch.abort();
                        return Ok(Some(encode(&WatchResponse { canceled: true, ..response(id, NO_REVISION) })));
                    }
                }
                Some(WatchRequest { create: Some(request), .. }) => {
                    self.opening = Some(self.call.serve("etcd_watch", |locks| locks.open(request)).boxed());
                }
                // A client would resume all its watches from the revision of a progress response, but each name has its own. etcd, too,
                // leaves a request for progress unanswered while a watch is behind.
                Some(_) => {}
            }
        }
    }

    fn add(&mut self, opened: Result<Opened<'a>, Status>) -> Result<WatchResponse, Status> {
        let refused = |cancel_reason| WatchResponse {
            created: true,
            canceled: true,
            cancel_reason,
            ..response(NO_WATCH, NO_REVISION)
        };
        let Opened { id, revision, events } = match opened {
            Ok(opened) if opened.id != 0 && self.open.contains_key(&opened.id) => {
                return Ok(refused("mvcc: duplicate watch ID provided on the WatchStream".to_owned()));
            }
            Ok(opened) => opened,
            // After `Unavailable`, clients resume all watches.
            Err(status)
                if status.code == Code::Unavailable || status.code == Code::Unauthenticated && self.open.is_empty() =>
            {
                return Err(status);
            }
            Err(status) => return Ok(refused(status.message.into_owned())),
        };
        let id = if id == 0 { self.unused_id() } else { id };
        let respond = move |events: Vec<Event>| {
            let revision = events.iter().map(history::revision).fold(NO_REVISION, i64::max);
            encode(&WatchResponse { events, ..response(id, revision) })
        };
        match events {
            Some(events) => {
                let (responses, handle) = stream::abortable(events.map_ok(respond).boxed());
                self.open.insert(id, handle);
                self.responses.push(responses);
            }
            None => {
                let compacted = WatchResponse { canceled: true, compact_revision: revision, ..response(id, revision) };
                self.responses.push(stream::abortable(stream::iter([Ok(encode(&compacted))]).boxed()).0);
            }
        }
        Ok(WatchResponse { created: true, ..response(id, revision) })
    }

    fn unused_id(&mut self) -> i64 {
        while self.open.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }
}

impl<'a, B: Backend> Locks<'a, B> {
    async fn open(self, request: WatchCreateRequest) -> Result<Opened<'a>, Status> {
        let WatchCreateRequest { key, range_end, start_revision, filters, prev_kv, watch_id } = request;
        let text = recipe::start(&key, &range_end)?.to_owned();
        let target = match (range_end.is_empty(), Ticket::in_key(&text)) {
            (true, Some((name, ticket))) => {
                return Ok(Opened {
                    id: watch_id,
                    revision: NO_REVISION,
                    events: Some(self.watch_ahead(name, ticket, start_revision)?),
                });
            }
            (true, None) => Target::Key(text),
            // An observer has its revision from the read that found no leader.
            _ if is_prefix(text.as_bytes(), &range_end) && start_revision > 0 => Target::First(text),
            _ => return Err(refuse("watching a range of keys", &key)),
        };
        let (found, events) = self.follow(target, start_revision).await?;
        let wanted = [PUT, DELETE].map(|kind| Some(kind).filter(|kind| !filters.contains(kind)));
        let select = move |mut events: Vec<Event>| {
            events.retain(|event| wanted.contains(&Some(event.kind)));
            events.iter_mut().for_each(|event| drop(event.prev_kv.take_if(|_| !prev_kv)));
            ready(Ok((!events.is_empty()).then_some(events)))
        };
        Ok(Opened {
            id: watch_id,
            revision: found.revision(),
            events: events.map(|all| all.try_filter_map(select).boxed()),
        })
    }

    fn watch_ahead(self, name: &str, ticket: Ticket, start: i64) -> Result<Events<'a>, Status> {
        let (object, slot) = (ticket.object(name)?, self.api.watch_slot()?);
        let event = deleted(&ticket.ahead(name).key, start.max(NO_REVISION + 1));
        let turn = async move {
            tokio::select! {
                biased;
                () = self.keep_waiting(object.clone(), ticket) => Ok(vec![event]),
                status = self.leader_lost(object) => Err(status),
            }
        };
        // The watch counts toward the gateway's limit until it is cancelled.
        let idle = async move {
            let _slot = slot;
            std::future::pending().await
        };
        Ok(stream::once(turn).chain(stream::once(idle)).boxed())
    }
}

fn response(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { header: header(revision), watch_id, ..WatchResponse::default() }
}
