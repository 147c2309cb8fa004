//! The attempts of a call that have no result yet.
//!
//! A node that is late may be slow or frozen, and the client cannot tell which. So it asks the other replicas, but keeps
//! listening: an attempt is open until it has a result, its connection ends, or the call does.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, timeout_at};
use wardlock_link::{CallResult, PendingReply};
use wardlock_placement::{GroupId, NodeId};
use wardlock_wire::Lane;

use super::{ShardRouter, detour::Detour, request::ShardRequest, route_table::RouteTable};
use crate::clock::BootTime;

/// One attempt in flight.
pub(super) struct Attempt {
    pub(super) routes: Arc<RouteTable>,
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) began: Instant,
    /// The time at which the call turns to another replica.
    pub(super) due: Instant,
    /// Whether that has happened.
    pub(super) is_overdue: bool,
    pub(super) sent: Option<BootTime>,
    reply: PendingReply,
    pub(super) detour: Option<Box<Detour>>,
}

/// An attempt with its result, or with `None` if it is overdue.
pub(super) type Polled = (Attempt, Option<CallResult>);

impl Attempt {
    /// Whether the node has said that the call waits in the queue of a lock.
    pub(super) fn has_queued(&self) -> bool {
        self.reply.has_queued()
    }

    /// Returns `None` if there is no result by `deadline`. The attempt can then be polled again.
    pub(super) fn poll(&mut self, context: &Context<'_>, deadline: Option<Instant>) -> Poll<Option<CallResult>> {
        let answered = ready!(self.reply.poll_by(context, deadline));
        if let (Some(Ok(_)), Some(group)) = (&answered, self.routes.group(self.group)) {
            group.set_leader(self.node);
        }
        Poll::Ready(answered)
    }
}

/// The open attempts of one call, the oldest first.
#[derive(Default)]
pub(super) struct OpenAttempts(Vec<Attempt>);

impl OpenAttempts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a node holds the call for longer than it takes to refuse it.
    pub(super) fn has_overdue(&self) -> bool {
        self.0.iter().any(|attempt| attempt.is_overdue)
    }

    /// Keeps listening for an attempt that is overdue.
    pub(super) fn keep_overdue(&mut self, attempt: Attempt) {
        self.0.push(Attempt { is_overdue: true, ..attempt });
    }

    /// Adds an attempt. Returns the first one that has a result, or else this one when it is due.
    pub(super) async fn wait_with(&mut self, attempt: Attempt) -> Polled {
        let due = attempt.due;
        self.0.push(attempt);
        self.next_result(due).await.unwrap_or_else(|| (self.0.pop().expect("it was just added"), None))
    }

    /// Removes the first attempt that has a result by `deadline`.
    pub(super) async fn next_result(&mut self, deadline: Instant) -> Option<Polled> {
        let first = poll_fn(|context| {
            for at in 0..self.0.len() {
                if let Poll::Ready(answered) = self.0[at].poll(context, None) {
                    return Poll::Ready((self.0.remove(at), answered));
                }
            }
            Poll::Pending
        });
        timeout_at(deadline, first).await.ok()
    }

    /// Removes the attempt at this node. A relayed one that is overdue does not count: its relay may be what is late.
    fn take(&mut self, group: GroupId, node: NodeId) -> Option<Attempt> {
        let counts = |it: &Attempt| it.detour.is_none() || !it.is_overdue;
        let at = self.0.iter().position(|it| (it.group, it.node) == (group, node) && counts(it))?;
        Some(self.0.remove(at))
    }
}

impl ShardRouter {
    /// Sends the request to `node`, or to the node that should lead its group. `None` if the map has no such group,
    /// or if the client is closed. A retry has the call's `open` attempts.
    ///
    /// If that node still has the request, its attempt gets more time instead. A copy would only queue behind it, and
    /// add to the load that has made it late.
    pub(super) fn attempt(
        &self,
        request: &mut ShardRequest,
        node: Option<NodeId>,
        began: Instant,
        deadline: Instant,
        answer_timeout: Duration,
        open: Option<&mut OpenAttempts>,
    ) -> Option<Attempt> {
        if self.is_closed_for(request) {
            return None;
        }
        let routes = self.routes();
        let (group, epoch) = request.target().and_then(|target| routes.resolve(target))?;
        let node = node.or_else(|| group.leader()).or_else(|| group.replicas.first().copied())?;
        let (group, is_retry) = (group.id, open.is_some());
        request.note_attempt(group, node);
        if let Some(earlier) = open.and_then(|open| open.take(group, node)) {
            let due = deadline.min(earlier.due.max(began + answer_timeout));
            return Some(Attempt { routes, due, ..earlier });
        }
        // The session's TTL counts from this time, and so does the life of an id.
        let sent = (request.is_keep_alive() || request.has_expiring_id()).then(|| self.clock.now());
        // It must not queue behind a flood of other calls.
        let lane = if request.is_keep_alive() { Lane::Urgent } else { Lane::Client };
        let body = request.address(group, epoch, deadline.saturating_duration_since(began));
        let witness = self.witness(node, body).or_else(|| request.expected_in(group));
        let direct = request.with_witness(witness, |body| self.send_attempt(node, lane, body, is_retry));
        let (detour, reply, hops) = match self.detour(&direct, routes.map(), node, lane, request.body(), is_retry) {
            Some((detour, reply)) => (Some(detour), reply, 2),
            None => (None, direct, 1),
        };
        let due = if request.is_repeatable() {
            deadline.min(began + request.server_wait() + hops * answer_timeout)
        } else {
            deadline
        };
        Some(Attempt { routes, group, node, began, due, is_overdue: false, sent, reply, detour })
    }

    /// A closed client still cancels, releases and ends its sessions.
    pub(super) fn is_closed_for(&self, request: &ShardRequest) -> bool {
        self.closing.is_closed() && !request.finishes
    }
}
