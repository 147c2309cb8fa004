//! Reads pages and events from the shards until they make up a state with whole transactions.
//!
//! A *round* reads the events of every shard up to the present.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::try_join_all;
use tokio::time::Instant;
use wardlock_placement::GroupId;
use wardlock_protocol::{Answer, ConfigView, Kind, PathList, Pattern, Query, Revision, ScanDetail, TxnMark, limits};
use wardlock_wire::{Op, Response};

use super::{
    memory::Reservation,
    pending::{Choice, Pending},
    rows::{Row, Rows},
};
use crate::{
    BootTime, Client, Error, WatchError, WatchEvent, WatchToken,
    routing::{request::ShardRequest, unpack::unexpected},
    watch::{self, backlog::bytes_with_value, marked},
};

/// The size of a shard's first page, which is read before any memory is reserved.
const FIRST_PAGE_BYTES: usize = 64 << 10;
/// Merging pages of bare paths takes this many times their size, for an index and a copy.
const MERGE_FACTOR: usize = 4;
/// The number of values that are read at once, if their events lack them.
const VALUE_READS: usize = 8;

/// What a reader reads.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) prefix: String,
    pub(super) detail: ScanDetail,
    /// The timeout of each request.
    pub(super) timeout: Duration,
}

/// One answer of a shard to a scan.
struct Page {
    revision: Revision,
    views: Vec<ConfigView>,
    /// In place of the views, for [`ScanDetail::Paths`].
    paths: PathList,
    more: bool,
    /// As in [`Answer::Values`].
    settled: Option<Revision>,
}

/// The result of a scan.
struct Scanned {
    /// The path up to which all shards were read, unless they were read to their ends.
    end: Option<String>,
    /// Whether the rows need no events, because each shard was read once and [no transaction was under way](super::reached).
    is_whole: bool,
    path_pages: Vec<(Revision, PathList)>,
}

/// The changes that lead from one whole state to the next.
pub(super) struct Step {
    pub(super) rows: Rows,
    /// The pages of a scan for [`ScanDetail::Paths`]. The rows then have only the events.
    pub(super) path_pages: Vec<(Revision, PathList)>,
    /// The new state has every change up to here, and the rows may have later ones.
    pub(super) token: WatchToken,
    /// The new state has every change that was complete at this time, if the shards were asked.
    pub(super) complete_at: Option<BootTime>,
    pub(super) memory: Reservation,
}

pub(super) struct Reader {
    client: Client,
    scope: Scope,
    /// The token without its positions.
    origin: WatchToken,
    pub(super) pending: Pending,
}

impl Scope {
    pub(super) fn pattern(&self) -> Pattern {
        Pattern { kind: Kind::Config, name: self.prefix.clone(), prefix: true }
    }
}

impl Reader {
    /// A reader that has no position in any shard yet, and the shards of its scope.
    async fn new(client: &Client, scope: Scope) -> Result<(Reader, BTreeSet<GroupId>), WatchError> {
        if scope.prefix.len() > limits::NAME_BYTES {
            return Err(WatchError::Malformed("the prefix is longer than a name can be".into()));
        }
        client.ready(scope.timeout).await?;
        let routes = client.router().routes();
        let (origin, shards) = (WatchToken::of(routes.map()), watch::shards(&routes, &[scope.pattern()]));
        Ok((Reader { client: client.clone(), scope, origin, pending: Pending::new(BTreeMap::new()) }, shards))
    }

    /// A reader of the changes after a token.
    pub(super) async fn since(client: &Client, scope: Scope, token: &WatchToken) -> Result<Reader, WatchError> {
        let (mut reader, shards) = Reader::new(client, scope).await?;
        if (token.cluster, token.incarnation) != (reader.origin.cluster, reader.origin.incarnation) {
            return Err(WatchError::Restored);
        }
        for shard in shards {
            let position = token.positions.get(&shard).ok_or(WatchError::Token("it does not cover the prefix"))?;
            reader.pending.advance(shard, *position);
        }
        Ok(reader)
    }

    /// Reads the paths after `after`: at least the first `count` of them, or all if they are fewer.
    pub(super) async fn load(
        client: &Client,
        scope: Scope,
        after: Option<String>,
        count: usize,
    ) -> Result<Step, WatchError> {
        let (until, mut scanned) = (Instant::now() + scope.timeout, count);
        loop {
            let (mut reader, shards) = Reader::new(client, scope.clone()).await?;
            match reader.read_range(shards, after.as_deref(), scanned).await {
                Ok((step, is_all)) if is_all || step.rows.iter().filter(|row| !row.view.deleted).count() >= count => {
                    return Ok(step);
                }
                // Paths of the page were deleted meanwhile.
                Ok(_) => scanned = scanned.saturating_mul(2),
                Err(WatchError::Compacted { .. } | WatchError::Restored) if Instant::now() < until => {}
                Err(WatchError::Compacted { .. } | WatchError::Restored) => return Err(Error::Overloaded.into()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the state of a range with about `count` paths. Also returns whether it reaches the end of the prefix.
    async fn read_range(
        &mut self,
        shards: BTreeSet<GroupId>,
        after: Option<&str>,
        count: usize,
    ) -> Result<(Step, bool), WatchError> {
        let (mut rows, mut memory) = (Vec::new(), Reservation::default());
        let began = self.client.router().clock.now();
        let Scanned { end, is_whole, path_pages } = self.scan(shards, after, count, &mut rows, &mut memory).await?;
        let mut step = self.settle(Rows::sorted(rows), memory, !is_whole).await?;
        step.complete_at.get_or_insert(began);
        step.path_pages = path_pages;
        let is_inside =
            |path: &str| after.is_none_or(|after| path > after) && end.as_deref().is_none_or(|end| path <= end);
        if after.is_some() || end.is_some() {
            step.rows.retain(|row| is_inside(row.view.path.as_str()));
        }
        Ok((step, end.is_none()))
    }

    /// Reads pages, each of another moment. The events after each shard's first page make up for that.
    async fn scan(
        &mut self,
        shards: BTreeSet<GroupId>,
        after: Option<&str>,
        count: usize,
        rows: &mut Vec<Row>,
        memory: &mut Reservation,
    ) -> Result<Scanned, WatchError> {
        // A shard has about its share of the first paths. The margin makes a second request rare.
        let limit = (count / shards.len().max(1)).saturating_mul(2).saturating_add(16).min(limits::SCAN);
        let mut unfinished: Vec<_> = shards.into_iter().map(|shard| (shard, after.map(str::to_owned))).collect();
        let (mut page_bytes, reached) = (FIRST_PAGE_BYTES, self.client.router().reached.positions(&self.origin));
        let (mut is_whole, mut path_pages) = (true, Vec::new());
        loop {
            let pages = self.pages(&unfinished, limit, page_bytes).await?;
            let (mut bytes, mut seen) = (0, self.origin.clone());
            for ((shard, after), page) in std::mem::take(&mut unfinished).into_iter().zip(pages) {
                let Page { revision, views, paths, more, settled } = page;
                is_whole &= settled.is_some_and(|settled| settled <= reached.get(&shard).copied().unwrap_or_default());
                self.pending.positions.entry(shard).or_insert(revision);
                seen.positions.insert(shard, revision);
                if more {
                    let last = views.last().map(|last| last.path.as_str()).or(paths.last());
                    unfinished.push((shard, last.map(str::to_owned).or(after)));
                }
                bytes += views.iter().map(ConfigView::bytes).sum::<usize>() + MERGE_FACTOR * paths.bytes();
                path_pages.extend((!paths.is_empty()).then_some((revision, paths)));
                rows.extend(views.into_iter().map(|view| Row { shard, view }));
            }
            self.client.router().reached.note(&seen);
            let end = unfinished.iter().map(|(_, after)| after.as_deref().unwrap_or_default()).min();
            let has_enough =
                |end| rows.len() >= count && rows.iter().filter(|row| row.view.path.as_str() <= end).count() >= count;
            let is_done = end.is_none_or(has_enough);
            self.grow(memory, bytes, !is_done).await?;
            if is_done {
                return Ok(Scanned { end: end.map(str::to_owned), is_whole, path_pages });
            }
            is_whole = false;
            // A long scan must fetch its events before busy shards drop them.
            if self.token().fades_before(&seen) {
                self.round(&[], memory).await?;
            }
            page_bytes = limits::ANSWER_BYTES;
        }
    }

    /// Reads a page of each of these shards, after its path.
    async fn pages(
        &self,
        shards: &[(GroupId, Option<String>)],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<Page>, Error> {
        let (detail, listed) = (self.scope.detail, limit.min(limits::PAGE));
        let has_marks = marked::has_marks(self.client.router());
        let requests = shards.iter().map(|(shard, after)| {
            let (prefix, after) = (self.scope.prefix.clone(), after.clone());
            let query = if has_marks {
                Query::Values { prefix, after, limit: limit as u32, bytes: bytes as u32, detail }
            } else {
                Query::Configs { prefix, after, limit: listed as u32 }
            };
            ShardRequest::op_for(*shard, Op::Marked(query))
        });
        let pages = self.ask(requests.collect()).await?.into_iter().map(|response| match response {
            Response::Marked { revision, answer: Answer::Values { values, more, settled } } => {
                Ok(Page { revision, views: values, paths: PathList::default(), more, settled })
            }
            Response::Marked { revision, answer: Answer::Paths { paths, more, settled } } => {
                Ok(Page { revision, views: Vec::new(), paths, more, settled })
            }
            Response::Marked { revision, answer: Answer::Configs(views) } => {
                let more = views.len() >= listed;
                Ok(Page { revision, views, paths: PathList::default(), more, settled: None })
            }
            other => Err(unexpected(&other)),
        });
        pages.collect()
    }

    /// Makes a step of the events that have arrived, and of all that are complete now if `asks_shards`.
    pub(super) async fn step(&mut self, asks_shards: bool) -> Result<Step, WatchError> {
        self.settle(Rows::default(), Reservation::default(), asks_shards).await
    }

    async fn settle(
        &mut self,
        mut rows: Rows,
        mut memory: Reservation,
        mut asks_shards: bool,
    ) -> Result<Step, WatchError> {
        loop {
            let complete_at = asks_shards.then(|| self.client.router().clock.now());
            // A transaction that is still prepared in one shard may be visible in another, or acknowledged.
            let undecided = if asks_shards { self.round(&[], &mut memory).await? } else { BTreeSet::new() };
            let (held, token) = (self.pending.len(), self.token());
            let choice = self.complete(held, &undecided, &mut memory).await?;
            rows.apply(self.pending.chosen(&choice));
            if self.fetch_values(&mut rows, &mut memory).await? {
                self.pending.remove(&choice);
                if WatchToken::of(self.client.router().routes().map()) != self.origin {
                    return Err(WatchError::Restored);
                }
                return Ok(Step { rows, path_pages: Vec::new(), token, complete_at, memory: memory.finish() });
            }
            // A later event has replaced the missing value.
            asks_shards = true;
        }
    }

    /// Reads rounds until all events have arrived that belong with the first `held`, or to an `undecided` transaction.
    /// That ends, because a further round is only ever for transactions that committed before those.
    async fn complete(
        &mut self,
        held: usize,
        undecided: &BTreeSet<TxnMark>,
        memory: &mut Reservation,
    ) -> Result<Choice, WatchError> {
        let (mut unasked, mut whole) = (undecided.clone(), BTreeSet::new());
        loop {
            let choice = self.pending.choose(held, undecided);
            let open: BTreeSet<TxnMark> = choice.txns.difference(&whole).chain(&unasked).copied().collect();
            if open.is_empty() {
                return Ok(choice);
            }
            let awaited: Vec<TxnMark> = open.into_iter().take(limits::PAGE).collect();
            self.round(&awaited, memory).await?;
            unasked.retain(|mark| awaited.binary_search(mark).is_err());
            // Only a transaction that had shown an event before the round was prepared in all its shards by then.
            whole.extend(awaited.into_iter().filter(|mark| choice.txns.contains(mark)));
        }
    }

    /// Reads a round once the `awaited` transactions have ended. Returns those that it finds undecided.
    async fn round(&mut self, awaited: &[TxnMark], memory: &mut Reservation) -> Result<BTreeSet<TxnMark>, WatchError> {
        let mut unfinished: Vec<GroupId> = self.pending.positions.keys().copied().collect();
        let mut undecided = BTreeSet::new();
        while !unfinished.is_empty() {
            let asked = unfinished.iter().map(|shard| {
                let (after, patterns) = (self.pending.positions[shard], vec![self.scope.pattern()]);
                let query = marked::query(self.client.router(), after, patterns, limits::PAGE, awaited);
                ShardRequest::op_for(*shard, Op::Read(query))
            });
            let (responses, mut all_bytes) = (self.ask(asked.collect()).await?, 0);
            for (shard, response) in std::mem::take(&mut unfinished).into_iter().zip(responses) {
                let page = marked::page(response)?.map_err(|_| WatchError::Compacted { resume: self.token() })?;
                let bytes: usize = page.events.iter().map(|(event, _)| bytes_with_value(event)).sum();
                // A page does not say whether it has ended at one of its limits.
                if page.events.len() >= limits::PAGE || bytes > limits::ANSWER_BYTES / 2 {
                    unfinished.push(shard);
                }
                for (event, mark) in page.events {
                    self.pending.push((WatchEvent { shard, event: Arc::new(event) }, mark));
                }
                self.pending.advance(shard, page.upto);
                undecided.extend(page.undecided);
                all_bytes += bytes;
            }
            self.grow(memory, all_bytes, !unfinished.is_empty()).await?;
        }
        Ok(undecided)
    }

    /// Reads the values that the rows lack, each by its version. Returns false if one is no longer stored.
    async fn fetch_values(&self, rows: &mut Rows, memory: &mut Reservation) -> Result<bool, WatchError> {
        let views = rows.views_mut();
        if self.scope.detail != ScanDetail::Values {
            views.for_each(|view| view.value = None);
            return Ok(true);
        }
        let mut lacking: Vec<_> = views.filter(|view| !view.deleted && view.value.is_none()).collect();
        for views in lacking.chunks_mut(VALUE_READS) {
            self.grow(memory, views.iter().map(|view| view.size as usize).sum(), false).await?;
            let raw = self.client.raw();
            let asked =
                views.iter().map(|view| raw.value_of(&view.path, view.version, view.revision, self.scope.timeout));
            let values = try_join_all(asked).await?;
            views.iter_mut().zip(values).for_each(|(view, value)| view.value = value);
        }
        Ok(lacking.iter().all(|view| view.value.is_some()))
    }

    async fn ask(&self, requests: Vec<ShardRequest>) -> Result<Vec<Response>, Error> {
        self.client.router().read_shards(requests, self.scope.timeout).await
    }

    async fn grow(&self, memory: &mut Reservation, bytes: usize, expects_more: bool) -> Result<(), WatchError> {
        memory.grow(&self.client.router().watch_memory.snapshots, bytes, expects_more).await
    }

    fn token(&self) -> WatchToken {
        WatchToken { positions: self.pending.positions.clone(), ..self.origin }
    }
}
