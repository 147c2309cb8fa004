//! Reads that combine the answers of many shards.
//!
//! Each shard's part is linearizable. The parts are not read at one common moment, but a page of the configuration has
//! only whole transactions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::try_join_all;
use wardlock_placement::GroupId;
use wardlock_protocol::{Answer, JOB_PAGE, Key, Object, Query, Revision, Token, limits};
use wardlock_wire::{Op, Response};

use crate::{
    Error, Raw, WatchToken,
    routing::{
        request::ShardRequest,
        route_table::Target,
        unpack::{unexpected, unpack},
    },
};

/// A check, and its index among all checks.
type Placed = (usize, (Key, Token));

impl Raw<'_> {
    /// Returns a page of the cluster's objects in the order of their names, by a [`Query::List`] to every shard. At
    /// most [`limits::PAGE`] objects.
    pub async fn list(self, query: Query, timeout: Duration) -> Result<Vec<Object>, Error> {
        if !matches!(query, Query::List { .. }) {
            return Err(Error::Malformed("this query does not list objects".into()));
        }
        unpack!(Answer::List, self.page(query, timeout).await?)
    }

    /// Returns a page of a list ([`Query::is_list`]) as [`Raw::read`] does, and a token. A watch since that token
    /// delivers every event that the page lacks. To list several pages, watch since the
    /// token of the first: a change between two pages is delivered, even if the later page already shows it.
    pub async fn page_with_token(self, query: Query, timeout: Duration) -> Result<(Answer, WatchToken), Error> {
        if let Query::Service { key, .. } = &query {
            let key = key.clone();
            return self.page_of_owner(&key, query, timeout).await;
        }
        let query = within_bounds(query)?;
        if let Query::Configs { prefix, after, limit } = query {
            let (paths, token) = self.config_page(prefix, after, limit as usize, timeout).await?;
            return Ok((Answer::Configs(paths), token));
        }
        // The token is of the map that names these shards. A watch then detects a restore in between.
        self.client.ready(timeout).await?;
        let origin = WatchToken::of(&self.client.raw().shard_map());
        let mut positions = BTreeMap::new();
        let mut pages = Vec::new();
        for (group, response) in self.every_shard(&Op::Marked(query.clone()), timeout).await? {
            let (revision, answer) = marked(response)?;
            positions.insert(group, revision);
            pages.push(answer);
        }
        Ok((merge(&query, pages)?, WatchToken { positions, ..origin }))
    }

    /// Returns the page of the shard that owns a key, and its token.
    async fn page_of_owner(self, key: &Key, query: Query, timeout: Duration) -> Result<(Answer, WatchToken), Error> {
        self.client.ready(timeout).await?;
        let origin = WatchToken::of(&self.client.raw().shard_map());
        let owner = self.router().routes().resolve(Target::Key(key)).map(|(group, _)| group.id);
        let owner = owner.ok_or_else(|| Error::unavailable("no shard owns this name"))?;
        let replied = self.router().run(ShardRequest::op_for(owner, Op::Marked(query)), timeout).await?;
        let (revision, answer) = marked(replied.response)?;
        Ok((answer, WatchToken { positions: [(owner, revision)].into(), ..origin }))
    }

    /// Returns a page over all shards.
    pub(crate) async fn page(self, query: Query, timeout: Duration) -> Result<Answer, Error> {
        if let Query::Configs { .. } = query {
            return Ok(self.page_with_token(query, timeout).await?.0);
        }
        let query = within_bounds(query)?;
        let pages = self.every_shard(&Op::Read(query.clone()), timeout).await?;
        let pages = pages.into_iter().map(|(_, response)| unpack!(Response::Answer, response));
        merge(&query, pages.collect::<Result<_, _>>()?)
    }

    pub(crate) async fn every_shard(self, op: &Op, timeout: Duration) -> Result<Vec<(GroupId, Response)>, Error> {
        self.client.ready(timeout).await?;
        let shards: BTreeSet<GroupId> = self.router().routes().shards().collect();
        let requests = shards.iter().map(|group| ShardRequest::op_for(*group, op.clone())).collect();
        Ok(shards.into_iter().zip(self.router().read_shards(requests, timeout).await?).collect())
    }
}

impl Raw<'_> {
    /// Returns a lock or an election as a list shows it, and the token from which a watch delivers its later events.
    pub async fn object_with_token(self, key: Key, timeout: Duration) -> Result<(Option<Object>, WatchToken), Error> {
        let (prefix, kind) = (key.name.as_str().to_owned(), key.kind);
        let query = Query::List { kind, prefix, held: None, session: None, after: None, limit: 1 };
        match self.client.raw().page_of_owner(&key, query, timeout).await? {
            // Without that object, the first in the list can be one with a longer name.
            (Answer::List(page), token) => Ok((page.into_iter().next().filter(|object| object.key == key), token)),
            (other, _) => Err(unexpected(&other)),
        }
    }

    /// Like [`Client::fence`](crate::Client::fence), for locks and elections.
    pub async fn fence_keys(self, checks: Vec<(Key, Token)>, timeout: Duration) -> Result<Vec<bool>, Error> {
        let routes = self.router().routes();
        let mut verdicts = vec![false; checks.len()];
        // Without a map all checks are one part, whose call waits for the map. If a shard's range changes meanwhile,
        // the shard refuses the part, and a retry divides the checks again.
        let mut parts: BTreeMap<Option<GroupId>, Vec<Placed>> = BTreeMap::new();
        for (place, check) in checks.into_iter().enumerate() {
            let owner = routes.resolve(Target::Key(&check.0)).map(|(group, _)| group.id);
            parts.entry(owner).or_default().push((place, check));
        }
        let asked = parts.values().flat_map(|part| part.chunks(limits::FENCE_CHECKS)).map(|part| async move {
            let checks = part.iter().map(|(_, check)| check.clone()).collect();
            match self.client.raw().read(Query::Fence { checks }, timeout).await? {
                Answer::Fence(held) if held.len() == part.len() => Ok((part, held)),
                other => Err(unexpected(&other)),
            }
        });
        for (part, held) in try_join_all(asked).await? {
            for ((place, _), held) in part.iter().zip(held) {
                verdicts[*place] = held;
            }
        }
        Ok(verdicts)
    }
}

fn marked(response: Response) -> Result<(Revision, Answer), Error> {
    match response {
        Response::Marked { revision, answer } => Ok((revision, answer)),
        other => Err(unexpected(&other)),
    }
}

/// Limits a page to the size that each shard returns in one answer. A shard that cut its own part short would leave a
/// gap in the middle of a longer page.
pub(crate) fn within_bounds(mut query: Query) -> Result<Query, Error> {
    match &mut query {
        Query::List { limit, .. }
        | Query::Sessions { limit, .. }
        | Query::Configs { limit, .. }
        | Query::Services { limit, .. } => *limit = (*limit).min(limits::PAGE as u32),
        Query::Webhooks { limit, .. } => *limit = (*limit).min(limits::HOOK_PAGE as u32),
        Query::UnfilteredJobs { limit, .. } | Query::Jobs { limit, .. } => *limit = (*limit).min(JOB_PAGE as u32),
        _ => return Err(Error::Malformed("this query has no page over all shards".into())),
    }
    match query.is_within_bounds() {
        true => Ok(query),
        false => Err(Error::Malformed("the prefix is longer than a name can be".into())),
    }
}

/// Merges the shards' pages in order, and cuts the result to the query's limit.
pub(crate) fn merge(query: &Query, pages: Vec<Answer>) -> Result<Answer, Error> {
    /// Returns the rows in the order of their keys, without duplicates: a name that moves between shards can be in
    /// both.
    fn rows<T, K: Ord>(
        pages: Vec<Answer>,
        limit: u32,
        rows: impl Fn(Answer) -> Result<Vec<T>, Error>,
        key: impl Fn(&T) -> K,
    ) -> Result<Vec<T>, Error> {
        let mut all = Vec::new();
        for page in pages {
            all.extend(rows(page)?);
        }
        all.sort_by_cached_key(&key);
        all.dedup_by_key(|row| key(row));
        all.truncate(limit as usize);
        Ok(all)
    }
    macro_rules! rows {
        ($limit:ident, $answer:ident, $key:expr) => {{
            let page = |answer| match answer {
                Answer::$answer(page) => Ok(page),
                other => Err(unexpected(&other)),
            };
            rows(pages, *$limit, page, $key).map(Answer::$answer)
        }};
    }
    match query {
        Query::List { limit, .. } => rows!(limit, List, |row| row.key.clone()),
        Query::Sessions { limit, .. } => rows!(limit, Sessions, |row| row.session),
        Query::Configs { limit, .. } => rows!(limit, Configs, |row| row.path.clone()),
        Query::Services { limit, .. } => rows!(limit, Services, |row| row.service.clone()),
        Query::Webhooks { limit, .. } => rows!(limit, Webhooks, |row| row.name.clone()),
        Query::UnfilteredJobs { limit, .. } | Query::Jobs { limit, .. } => rows!(limit, Jobs, |row| row.name.clone()),
        _ => Err(Error::Malformed("this query has no page over all shards".into())),
    }
}
