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
    follow::{Events, deleted},
    grpc::{Incoming, decode, encode},
    keys::{self, Target, Ticket},
    locks::Locks,
    messages::*,
    recipe::{self, is_prefix, refuse},
    status::{Code, Status, unsupported},
};
use crate::api::Backend;

/// The ID in the response to a watch that is refused.
const NO_WATCH: i64 = -1;

/// A watch that has been opened.
struct Opened<'a> {
    /// The ID that the client has chosen, or 0.
    id: i64,
    revision: i64,
    events: Events<'a>,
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
                Some(_) => {
                    let refusal = Err(unsupported("a request for the progress of watches"));
                    return self.call.serve("etcd_watch", |_| ready(refusal)).await;
                }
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
            // Some clients overlook a refused watch, but none a failed call. After `Unavailable` they resume all watches.
            Err(status) if self.open.is_empty() || status.code == Code::Unavailable => return Err(status),
            Err(status) => return Ok(refused(status.message.into_owned())),
        };
        let id = if id == 0 { self.unused_id() } else { id };
        let respond = move |event: Event| {
            let revision = event.kv.as_ref().map_or(NO_REVISION, |kv| kv.mod_revision);
            encode(&WatchResponse { events: vec![event], ..response(id, revision) })
        };
        let (responses, handle) = stream::abortable(events.map_ok(respond).boxed());
        self.open.insert(id, handle);
        self.responses.push(responses);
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
        let (revision, events) = match (range_end.is_empty(), Ticket::in_key(&text)) {
            (true, Some((name, ticket))) => (NO_REVISION, self.watch_ahead(name, ticket)?),
            (true, None) => self.follow(Target::Key(text), start_revision).await?,
            // An observer has its revision from the read that found no leader.
            _ if is_prefix(text.as_bytes(), &range_end) && start_revision > 0 => {
                self.follow(Target::First(text), start_revision).await?
            }
            _ => return Err(refuse("watching a range of keys", &key)),
        };
        let wanted = [PUT, DELETE].map(|kind| Some(kind).filter(|kind| !filters.contains(kind)));
        let events = events
            .try_filter(move |event| ready(wanted.contains(&Some(event.kind))))
            .map_ok(move |event| Event { prev_kv: event.prev_kv.filter(|_| prev_kv), ..event });
        Ok(Opened { id: watch_id, revision, events: events.boxed() })
    }

    fn watch_ahead(self, name: &str, ticket: Ticket) -> Result<Events<'a>, Status> {
        let (lock, slot) = (keys::lock(name)?, self.api.watch_slot()?);
        let event = deleted(&ticket.ahead(&lock.name).key, NO_REVISION);
        let turn = async move {
            self.keep_waiting(lock, ticket).await;
            Ok(event)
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
