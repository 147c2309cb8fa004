//! Stale reads: answered by any replica of a shard, with the age of the data.
//!
//! A read goes to a random replica, so that all share the load. If that one does not answer, has moved, or cannot prove
//! that its data is fresh enough, the next is asked. Each gets a part of the caller's timeout, so that one that is cut
//! off does not use up all of it. Its answer still counts if it arrives later.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use tokio::time::{Instant, timeout_at};
use wardlock_link::{PendingReply, random, requests::trace};
use wardlock_placement::{GroupId, MapVersion};
use wardlock_protocol::{Answer, Query};
use wardlock_wire::{Lane, Op, RequestKind, RequestOutcome, Response};

use super::fan_out;
use crate::{
    Error, Raw,
    routing::{
        ShardRouter,
        measure::RetriedCall,
        request::{FOREVER, ShardRequest, millis, read_from},
        retry::{PAUSE_MAX, RetryAction, RetryState},
        route_table::Target,
        unpack::{unexpected, unpack},
    },
};

/// The timeout of each replica in the first round. It doubles with each round.
const FIRST_TIMEOUT: Duration = Duration::from_millis(400);
/// The time for the answer's way back, beyond the replica's own timeout.
const GRACE: Duration = Duration::from_millis(50);

/// An answer, and its greatest possible age in milliseconds.
type Aged = (Answer, Option<u64>);

impl<'a> Raw<'a> {
    /// Reads from any replica. The result has every write that was acknowledged up to the returned age before the call;
    /// `None` means that the age is unknown. If no replica can prove in time that it is within `max_age`, the call
    /// fails with [`Error::TooStale`]. Zero makes the read linearizable. A page over all shards is as old as its oldest
    /// part.
    pub fn read_stale(
        self,
        query: Query,
        max_age: Option<Duration>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(Answer, Option<Duration>), Error>> {
        let max_age_ms = max_age.map(millis);
        let reading = async move {
            if matches!(query, Query::Events { .. } | Query::Changes { .. } | Query::Fence { .. }) {
                return Err(Error::Malformed("events and fencing tokens have no stale reads".into()));
            }
            if !query.is_within_bounds() {
                return Err(Error::Malformed("the query is larger than its limits allow".into()));
            }
            let (answer, age) = match read_from(&query) {
                Some(_) => self.router().stale(None, &query, max_age_ms, timeout).await?,
                None => self.stale_page(query, max_age_ms, timeout).await?,
            };
            Ok((answer, age.map(Duration::from_millis)))
        };
        reading.boxed()
    }

    async fn stale_page(self, query: Query, max_age_ms: Option<u32>, timeout: Duration) -> Result<Aged, Error> {
        let query = fan_out::within_bounds(query)?;
        self.client.ready(timeout).await?;
        let shards: BTreeSet<GroupId> = self.router().routes().shards().collect();
        let node = shards.into_iter().map(|shard| self.router().stale(Some(shard), &query, max_age_ms, timeout));
        let (answers, ages): (Vec<Answer>, Vec<Option<u64>>) = try_join_all(node).await?.into_iter().unzip();
        // If the age of one part is unknown, so is that of the page.
        let oldest = ages.into_iter().try_fold(0, |oldest, age| age.map(|age: u64| age.max(oldest)));
        Ok((fan_out::merge(&query, answers)?, oldest))
    }
}

impl Raw<'_> {
    /// Returns the log index up to which a group's leader has applied, proved by a read round that begins after this
    /// call. For nodes.
    pub async fn read_index(self, group: GroupId, timeout: Duration) -> Result<u64, Error> {
        unpack!(Response::ReadIndex, self.client.raw().call(group, Op::ReadIndex, timeout).await?)
    }
}

impl ShardRouter {
    /// Reads from the given shard, or from the shard that owns the query's key.
    async fn stale(
        &self,
        shard: Option<GroupId>,
        query: &Query,
        max_age_ms: Option<u32>,
        timeout: Duration,
    ) -> Result<Aged, Error> {
        let (mut retried, mut overdue) = (None, Vec::new());
        let deadline = Instant::now() + timeout.min(FOREVER);
        let mut result = self.ask_replicas(shard, query, max_age_ms, deadline, &mut retried, &mut overdue).await;
        if result.is_err() {
            let late = poll_fn(|context| poll_overdue(&mut overdue, context));
            if let Ok(Some(response)) = timeout_at(deadline, late).await {
                result = aged(response);
            }
        }
        if let Some(call) = retried {
            call.end(result.as_ref().map(|_| Some(RequestOutcome::Served)));
        }
        result
    }

    /// Asks one replica after another. `retried` is set if the first one fails.
    async fn ask_replicas<'a>(
        &'a self,
        shard: Option<GroupId>,
        query: &Query,
        max_age_ms: Option<u32>,
        deadline: Instant,
        retried: &mut Option<RetriedCall<'a>>,
        overdue: &mut Vec<PendingReply>,
    ) -> Result<Aged, Error> {
        let began = Instant::now();
        let mut call = RetryState::new(deadline, PAUSE_MAX, "no shard map yet");
        let mut request = ShardRequest::op(Op::Stale { query: query.clone(), max_age_ms });
        request.add_credential(self.credentials.current().as_ref());
        let (mut next, mut tries, mut answer_timeout) = (None, 0, FIRST_TIMEOUT);
        loop {
            let routes = self.routes();
            let target = shard.map(Target::Group).or_else(|| read_from(query));
            let Some((group, epoch)) = target.and_then(|target| routes.resolve(target)) else {
                self.wait_for_map(routes.map().version, None, deadline).await;
                call.pause().await?;
                continue;
            };
            let replicas = &group.replicas;
            let any = || replicas.get(random::within(0..replicas.len().max(1))).copied();
            let Some(node) = next.take().filter(|node| replicas.contains(node)).or_else(any) else {
                return Err(Error::unavailable("the shard has no replicas"));
            };
            self.closing.check()?;
            self.credentials.refresh(request.body_mut());
            let now = Instant::now();
            let own_timeout = answer_timeout.min(deadline.saturating_duration_since(now));
            if tries > 0 {
                trace::retry(now - began);
            }
            request.note_attempt(group.id, node);
            let body = request.address(group.id, epoch, own_timeout);
            let mut reply = self.send_attempt(node, Lane::Client, body, tries > 0);
            let known = routes.map().version;
            let due = deadline.min(now + own_timeout + GRACE);
            let first = poll_fn(|context| match poll_overdue(overdue, context) {
                Poll::Ready(Some(response)) => Poll::Ready(Some(Ok(response))),
                _ => reply.poll_by(context, Some(due)),
            });
            let answered = first.await;
            if tries == 0 && !matches!(answered, Some(Ok(_))) {
                *retried = self.measure(Some(RequestKind::Read), answered.as_ref(), now);
            }
            let then = match answered {
                Some(Ok(response)) => return aged(response),
                Some(Err(error)) => call.after_error(self, error, &mut request, group, node, known)?,
                None => {
                    overdue.push(reply);
                    call.after_lost_answer(&request, "the node does not answer")?
                }
            };
            next = group.next(node);
            tries += 1;
            if tries % replicas.len() == 0 {
                answer_timeout *= 2;
            }
            if let RetryAction::Map(version) = then {
                self.wait_for_map(MapVersion(version.0.saturating_sub(1)), Some(node), deadline).await;
            }
            call.pause().await?;
        }
    }
}

/// Returns the first response to an overdue attempt, or `None` if all have failed.
fn poll_overdue(overdue: &mut Vec<PendingReply>, context: &Context<'_>) -> Poll<Option<Response>> {
    for at in (0..overdue.len()).rev() {
        if let Poll::Ready(answered) = overdue[at].poll_by(context, None) {
            overdue.remove(at);
            if let Some(Ok(response)) = answered {
                return Poll::Ready(Some(response));
            }
        }
    }
    if overdue.is_empty() { Poll::Ready(None) } else { Poll::Pending }
}

fn aged(response: Response) -> Result<Aged, Error> {
    match response {
        Response::Stale { answer, age_ms } => Ok((answer, age_ms)),
        other => Err(unexpected(&other)),
    }
}
