//! A watch that stays open on a socket: each page of events is another answer to the same call.
//!
//! The next page is made only when the socket has taken the last one. Meanwhile the watch's own queue fills up to its
//! bound, so a slow reader holds little memory, and in the end gets a gap.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use wardlock_client::{WatchEvent, WatchToken, internal::EventSource};
use wardlock_protocol::Pattern;

use super::{Slot, gap, page::Page, stream::StreamKeepAlive};
use crate::api::{Api, Backend, Call, CallResult, call::TIMEOUT, documents::config::Form};

/// The most events of an answer. A watch opens with as many of each shard, so a shorter first page has all there are.
const EVENTS: usize = 256;
/// The time between two confirmations.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(4);
/// A call with confirmations ends after this time. They count from its start, so the drift between the client's clock and
/// the gateway's would add up.
pub(crate) const LIFETIME: Duration = Duration::from_secs(600);

struct OpenWatch<B: Backend> {
    api: Api<B>,
    patterns: Vec<Pattern>,
    events: B::Watch,
    form: Form,
    began: Instant,
    /// When the next confirmation is due, if the client wants them.
    confirm_at: Option<Instant>,
    keep_alive: StreamKeepAlive,
    closing: CancellationToken,
    _slot: Slot,
}

impl<B: Backend> Api<B> {
    pub(super) async fn watch_on_socket(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        form: Form,
        confirms: bool,
        call: &Call<'_>,
    ) -> CallResult {
        call.check_room(true)?;
        let (slot, began) = (self.watch_slot()?, Instant::now());
        let mut events = self.backend().watch(patterns.clone(), since, call.timeout).await?;
        let (keep_alive, confirm_at) =
            (StreamKeepAlive::new(events.token()), confirms.then(|| began + CONFIRM_INTERVAL));
        let (api, closing) = (self.clone(), self.closing(call).clone());
        let watch = OpenWatch { api, patterns, events, form, began, confirm_at, keep_alive, closing, _slot: slot };
        watch.answer(None, confirms.then_some(began)).await
    }
}

impl<B: Backend> OpenWatch<B> {
    /// Answers with the events that are ready. If the watch was just opened, it had every event from before `opened`.
    async fn answer(mut self, first: Option<WatchEvent>, opened: Option<Instant>) -> CallResult {
        // The last page must be made after the socket has begun to close.
        let is_last = self.closing.is_cancelled() || self.confirm_at.is_some() && self.began.elapsed() >= LIFETIME;
        let mut page = Page::collect(&mut self.events, first, EVENTS, self.form);
        let error = page.error.take();
        let has_all = !page.is_full && error.is_none() && !self.events.is_cut_short();
        self.keep_alive.sent(page.next.clone());
        let complete_after = opened.filter(|_| has_all).map(|opened| opened - self.began);
        let reply = page.reply(self.api.backend(), complete_after).await?;
        Ok(match error {
            Some(error) => reply.followed_by(Box::pin(async { Err(gap(error)) })),
            None if is_last => reply,
            None => reply.followed_by(self.next()),
        })
    }

    fn next(mut self) -> BoxFuture<'static, CallResult> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(self.confirm_at.unwrap_or(self.began)), if self.confirm_at.is_some() => {
                        return self.confirm().await;
                    }
                    first = self.events.next() => return self.answer(Some(first.map_err(gap)?), None).await,
                    () = self.closing.cancelled() => return self.answer(None, None).await,
                    () = self.keep_alive.wait(true) => {
                        if self.keep_alive.due(Some(self.events.token())).is_some() {
                            return self.answer(None, None).await;
                        }
                    }
                }
            }
        })
    }

    /// Opens the watch again. That is a linearizable read, whereas an open watch is also silent if its leader is deposed.
    async fn confirm(mut self) -> CallResult {
        let (opened, since) = (Instant::now(), self.events.token());
        self.events = self.api.backend().watch(self.patterns.clone(), Some(since), TIMEOUT).await.map_err(gap)?;
        self.confirm_at = Some(Instant::now() + CONFIRM_INTERVAL);
        self.answer(None, Some(opened)).await
    }
}
