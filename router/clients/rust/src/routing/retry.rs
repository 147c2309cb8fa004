//! The retry rules of the client: when a call is sent again, and to which node.
//!
//! A call goes to the node that should lead its group. The answer decides the next step:
//!
//! | answer | next |
//! |---|---|
//! | not the leader, with a hint | the hinted node, at once |
//! | no connection | the same node through another one, at once |
//! | no leader, no quorum, stopping, not sent, no answer | the next replica, after a short pause |
//! | a newer map exists | fetch that map, then send again |
//! | overloaded | the leader, after a backoff and within the [budget](super::retry_budget) |
//! | locked by a transaction | the same node, at once: the call waits there |
//! | token expired or invalid | the same node, if [another token](super::credentials) may be accepted |
//! | disk full, not allowed, malformed, access denied, over quota | return the error |
//! | connection lost, outcome unknown | the *same* command again, if it can be repeated |
//!
//! # Promises
//! 1. Every retry is the same command with the same request id.
//! 2. A command that must not run twice is not sent again once it may have been proposed.
//! 3. If any attempt may have been proposed, a failed call returns [`Error::OutcomeUnknown`]. Every other error means
//!    that nothing was changed.
//!
//! Nearly every call is answered at its first attempt, so that path is cheap: the request is encoded in place, there is
//! no timer, and the clock is read once. The state for retries is allocated only after a failed attempt.
//!
//! If no node accepts a call for [`GIVE_UP`], the call fails even if its timeout is longer. So a caller that wants to
//! queue for an hour soon learns that the shard has no leader. A call that may have been proposed goes on until its
//! timeout, because its answer is worth the wait.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, timeout_at};
use wardlock_link::{
    internal::{CallError, CallResult, PendingReply, requests::trace},
    random,
};
use wardlock_placement::{GroupId, MapVersion, NodeId};
use wardlock_wire::{
    Lane,
    internal::{Body, Op, Refusal, Response},
};

use super::{
    ShardRouter,
    detour::Detour,
    leader_reach::LeaderReach,
    request::{FOREVER, ShardReply, ShardRequest},
    route_table::{GroupRoute, RouteTable},
};
use crate::{Error, clock::BootTime};

/// The time after which a call fails if no node accepts it.
pub(crate) const GIVE_UP: Duration = Duration::from_secs(5);
/// The time that a call waits for a newer map before it retries with the old one.
const MAP_WAIT: Duration = Duration::from_millis(500);
/// The number of hints that are followed before the next pause, because two replicas may name each other.
const HINTS: u32 = 3;
/// The shortest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause between two attempts.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The first and the longest backoff of a new write after "overloaded". Without a budget, other calls get the longest.
const OVERLOAD_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// The granularity of timers, with a margin.
const TICK: Duration = Duration::from_millis(12);

/// One attempt in flight.
struct Attempt {
    routes: Arc<RouteTable>,
    group: GroupId,
    node: NodeId,
    began: Instant,
    until: Instant,
    sent: Option<BootTime>,
    reply: PendingReply,
    detour: Option<Box<Detour>>,
}

impl Attempt {
    /// Returns `None` if the node did not answer in time.
    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<CallResult>> {
        let answered = ready!(self.reply.poll_by(context, Some(self.until)));
        if let (Some(Ok(_)), Some(group)) = (&answered, self.routes.group(self.group)) {
            group.set_leader(self.node);
        }
        Poll::Ready(answered)
    }
}

/// The next step after a failed attempt.
pub(crate) enum RetryAction {
    /// Ask this node now: it should be the leader.
    Hint(NodeId),
    /// Ask another replica after a pause.
    Other,
    /// Ask the same node after a pause.
    Same,
    /// Wait for a map of at least this version, which the last node has.
    Map(MapVersion),
}

/// The state of a call that is sent more than once.
pub(crate) struct RetryState {
    deadline: Instant,
    /// Whether some attempt may have been proposed.
    maybe_applied: bool,
    /// The time since which no node has accepted the call.
    unserved_since: Option<Instant>,
    /// The error of the last attempt.
    last: Error,
    pause: Duration,
    pause_max: Duration,
    hints: u32,
    /// The number of other tokens that were tried after refusals.
    renewals: u32,
    leader: LeaderReach,
}

/// A call in flight. Callers keep thousands of these, so it is small: one request, one attempt, and a box for retries
/// only if there are any. It sends nothing before it is polled.
pub(crate) struct CallFuture<'a> {
    router: &'a ShardRouter,
    timeout: Duration,
    /// The request, until it is answered or retried.
    request: Option<ShardRequest>,
    first_attempt: Option<Attempt>,
    retries: Option<BoxFuture<'a, Result<ShardReply, Error>>>,
}

impl Future for CallFuture<'_> {
    type Output = Result<ShardReply, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let CallFuture { router, timeout, request, first_attempt, retries } = &mut *self;
        if let Some(sending) = request {
            let answer_timeout = router.answer_time.extend(sending.answer_timeout(*timeout));
            let (deadline, answered) = match first_attempt {
                Some(attempt) => (attempt.began + (*timeout).min(FOREVER), ready!(attempt.poll(context))),
                None => {
                    let began = Instant::now();
                    let deadline = began + (*timeout).min(FOREVER);
                    *first_attempt = router.attempt(sending, None, began, deadline, answer_timeout, false);
                    let answered = match first_attempt {
                        Some(attempt) => ready!(attempt.poll(context)),
                        None => None,
                    };
                    (deadline, answered)
                }
            };
            let last_attempt = match (first_attempt.take(), answered) {
                (Some(attempt), Some(Ok(response))) if sending.is_answered_by(&response) => {
                    sending.note_end(Some(&response));
                    *request = None;
                    return Poll::Ready(Ok(ShardReply { response, sent: attempt.sent }));
                }
                (attempt, answered) => attempt.map(|attempt| (attempt, answered)),
            };
            *retries = request.take().map(|request| router.retry(request, last_attempt, deadline, answer_timeout));
        }
        match retries {
            Some(retries) => retries.as_mut().poll(context),
            None => panic!("a call was polled after its end"),
        }
    }
}

impl ShardRouter {
    /// Sends a request, and retries it until it is answered or `timeout` ends.
    pub(crate) fn run(&self, request: ShardRequest, timeout: Duration) -> CallFuture<'_> {
        CallFuture {
            router: self,
            timeout,
            request: Some(request.for_caller_of(self)),
            first_attempt: None,
            retries: None,
        }
    }

    /// Sends the request to `node`, or to the node that should lead its group. `None` if the map has no such group,
    /// or if the client is closed.
    fn attempt(
        &self,
        request: &mut ShardRequest,
        node: Option<NodeId>,
        began: Instant,
        deadline: Instant,
        answer_timeout: Duration,
        is_retry: bool,
    ) -> Option<Attempt> {
        if self.is_closed_for(request) {
            return None;
        }
        let routes = self.routes();
        let (group, epoch) = request.target().and_then(|target| routes.resolve(target))?;
        let node = node.or_else(|| group.leader()).or_else(|| group.replicas.first().copied())?;
        let group = group.id;
        // Only keep-alives need the time, because the session's TTL counts from it.
        let sent = request.is_keep_alive().then(|| self.clock.now());
        // It must not queue behind a flood of other calls.
        let lane = if request.is_keep_alive() { Lane::Urgent } else { Lane::Client };
        request.note_attempt(group, node, began);
        let body = request.address(group, epoch, deadline.saturating_duration_since(began));
        let witnessed = self.witnessed(node, body);
        let direct = self.send_attempt(node, lane, witnessed.as_ref().unwrap_or(body), is_retry);
        let (detour, reply, hops) = match self.detour(&direct, routes.map(), node, lane, body, is_retry) {
            Some((detour, reply)) => (Some(detour), reply, 2),
            None => (None, direct, 1),
        };
        let until = deadline.min(began + request.server_wait() + hops * answer_timeout);
        Some(Attempt { routes, group, node, began, until, sent, reply, detour })
    }

    /// A closed client still cancels, releases and ends its sessions.
    fn is_closed_for(&self, request: &ShardRequest) -> bool {
        self.closing.is_closed() && !request.finishes
    }

    /// Retries after a first attempt that was not answered or could not be made.
    fn retry(
        &self,
        mut request: ShardRequest,
        first: Option<(Attempt, Option<CallResult>)>,
        deadline: Instant,
        answer_timeout: Duration,
    ) -> BoxFuture<'_, Result<ShardReply, Error>> {
        let began = first.as_ref().map_or_else(Instant::now, |(attempt, _)| attempt.began);
        let answered = first.as_ref().and_then(|(_, answered)| answered.as_ref());
        let measured = self.measure(request.operation().and_then(Op::request_kind), answered, began);
        let retrying = async move {
            let retries = pin!(async {
                let result = self.run_retries(&mut request, first, began, deadline, answer_timeout).await;
                request.note_end(result.as_ref().ok().map(|reply| &reply.response));
                result
            });
            let Some(mut call) = measured else { return retries.await };
            let result = call.run(retries).await;
            call.end(result.as_ref().map(|reply| reply.response.request_outcome()));
            result
        };
        retrying.boxed()
    }

    async fn run_retries(
        &self,
        request: &mut ShardRequest,
        mut last_attempt: Option<(Attempt, Option<CallResult>)>,
        first_began: Instant,
        deadline: Instant,
        mut answer_timeout: Duration,
    ) -> Result<ShardReply, Error> {
        // Keep-alives are many and have more time.
        let pause_max = if request.is_keep_alive() { 5 * PAUSE_MAX } else { PAUSE_MAX };
        let mut call = RetryState::new(deadline, pause_max, "no shard map yet");
        let mut next_node = None;
        let mut timed_out_at = None;
        if let Some((first, _)) = &last_attempt {
            request.note_attempt(first.group, first.node, first.began);
        }
        loop {
            if last_attempt.is_none() {
                self.credentials.refresh(request.body_mut());
                trace::retry(first_began.elapsed(), call.maybe_applied, Instant::now());
            }
            let (attempt, answered) = match last_attempt.take() {
                Some(last_attempt) => last_attempt,
                None => {
                    match self.attempt(request, next_node.take(), Instant::now(), call.deadline, answer_timeout, true) {
                        Some(mut attempt) => {
                            let answered = poll_fn(|context| attempt.poll(context)).await;
                            (attempt, answered)
                        }
                        None if self.is_closed_for(request) => return Err(call.final_error(Error::Closed)),
                        None if request.target().is_none() => {
                            return Err(Error::Malformed("this request needs the name of a group".into()));
                        }
                        None => {
                            self.wait_for_map(self.routes().map().version, None, call.deadline).await;
                            call.pause_before(RetryAction::Other).await?;
                            continue;
                        }
                    }
                }
            };
            let Attempt { routes, node, began, sent, detour, .. } = attempt;
            let answered = match (answered, detour) {
                (Some(Err(CallError::Refused(Refusal::Unreachable))), Some(detour)) => {
                    self.relays.failed(&detour);
                    Some(Err(detour.not_sent))
                }
                (None, Some(detour)) => {
                    self.relays.failed(&detour);
                    None
                }
                (answered, _) => answered,
            };
            if timed_out_at == Some(node) && matches!(answered, Some(Ok(_))) {
                self.answer_time.was_late(answer_timeout, Instant::now());
            }
            if !request.server_wait().is_zero() && began.elapsed() > answer_timeout {
                // The node accepted the call and held it, so earlier trouble is over.
                (call.unserved_since, call.renewals) = (None, 0);
            }
            self.reporting.note_answer(node, answered.as_ref());
            call.leader.note(routes.map(), node, answered.as_ref());
            let known = routes.map().version;
            let Some(group) = routes.group(attempt.group) else { continue };
            let next = match answered {
                Some(Ok(response)) if call.maybe_applied && request.may_be_own_effect(&response) => {
                    return Err(Error::OutcomeUnknown);
                }
                Some(Ok(response)) if request.is_answered_by(&response) => {
                    return Ok(ShardReply { response, sent });
                }
                Some(Ok(_)) => {
                    call.last = Error::unavailable("the shard's range has changed");
                    RetryAction::Map(MapVersion(known.0 + 1))
                }
                Some(Err(error)) => call.after_error(self, error, request, group, node, known)?,
                None => {
                    // Retries must not overload a cluster that is merely slow.
                    answer_timeout *= 2;
                    timed_out_at = timed_out_at.or(Some(node));
                    call.after_lost_answer(request, "the node does not answer")?
                }
            };
            next_node = match next {
                RetryAction::Hint(hint) => {
                    group.set_leader(hint);
                    Some(hint)
                }
                // Only an answer changes the known leader: after a full queue, other calls must not move to another
                // node.
                RetryAction::Other => group.next(node),
                RetryAction::Same if call.last == Error::Overloaded => None,
                RetryAction::Same => Some(node),
                RetryAction::Map(version) => {
                    self.wait_for_map(MapVersion(version.0.saturating_sub(1)), Some(node), call.deadline).await;
                    None
                }
            };
            call.pause_before(next).await?;
        }
    }

    /// Requests a map newer than `known`, and waits for it for a short while.
    pub(crate) async fn wait_for_map(&self, known: MapVersion, from: Option<NodeId>, deadline: Instant) {
        let until = deadline.min(Instant::now() + MAP_WAIT);
        if let Some(node) = from {
            self.map_source.store(node.0, Ordering::Relaxed);
        }
        // If this fails, the next attempt shows it.
        let _ = timeout_at(until, self.newer_than(known)).await;
    }
}

impl RetryState {
    pub(crate) fn new(deadline: Instant, pause_max: Duration, why: &str) -> RetryState {
        let last = Error::no_answer(why);
        RetryState {
            deadline,
            maybe_applied: false,
            unserved_since: None,
            last,
            pause: PAUSE_MIN,
            pause_max,
            hints: 0,
            renewals: 0,
            leader: LeaderReach::default(),
        }
    }

    /// Decides the next step after an attempt without a response.
    pub(crate) fn after_error(
        &mut self,
        router: &ShardRouter,
        error: CallError,
        request: &mut ShardRequest,
        group: &GroupRoute,
        node: NodeId,
        known: MapVersion,
    ) -> Result<RetryAction, Error> {
        let refusal = match error {
            CallError::Lost => return self.after_lost_answer(request, "the connection was lost before the answer"),
            CallError::NotSent(why) => {
                self.last = Error::not_connected(why, router.dialer.rejection(node));
                return Ok(RetryAction::Other);
            }
            CallError::Refused(refusal) => refusal,
        };
        // The retry of a command that may have been applied only fetches its outcome.
        let finishes = request.finishes || self.maybe_applied;
        if router.credentials.may_retry(request.body_mut(), &refusal, finishes, &mut self.renewals) {
            self.last = error_of(refusal);
            return Ok(RetryAction::Same);
        }
        let (last, next) = match refusal {
            Refusal::OutcomeUnknown => return self.after_lost_answer(request, "the answer was lost"),
            Refusal::NotLeader { hint: Some(hint) } if hint != node && self.hints < HINTS => {
                self.hints += 1;
                (Error::unavailable("the shard's leader is changing"), RetryAction::Hint(hint))
            }
            // After the pause, hints are followed again.
            Refusal::NotLeader { hint: Some(hint) } if hint != node => {
                self.hints = 0;
                (Error::unavailable("the shard's leader is changing"), RetryAction::Other)
            }
            Refusal::NotLeader { .. } => (Error::unavailable("the shard has no leader"), RetryAction::Other),
            // A leader without a majority may regain it; with a single replica there is no other node to ask.
            refusal @ Refusal::NoQuorum => (Error::unavailable(refusal.to_string()), RetryAction::Other),
            ref refusal @ (Refusal::StaleEpoch { map, .. } | Refusal::NoReplica { map }) => {
                let last = Error::unavailable(refusal.to_string());
                match map > known {
                    true => (last, RetryAction::Map(map)),
                    // This node has no newer map, but another node may: a new map is on its way.
                    false if group.replicas.len() < 2 => (last, RetryAction::Map(MapVersion(known.0 + 1))),
                    false => (last, RetryAction::Other),
                }
            }
            Refusal::Overloaded => {
                // A node slows down readers of large answers in this way, so a read keeps its whole timeout.
                self.unserved_since.take_if(|_| !request.is_write());
                let is_new_write = request.is_write() && !self.maybe_applied;
                // An attempt that is still unanswered at the deadline would turn a clear refusal into an unknown outcome.
                let has_time = !is_new_write || Instant::now() + self.pause + OVERLOAD_BACKOFF.1 < self.deadline;
                match request.is_urgent() || has_time && router.retry_budget.take(Instant::now()) {
                    true if is_new_write && !request.is_urgent() => {
                        (self.pause, self.pause_max) = (self.pause.max(OVERLOAD_BACKOFF.0), OVERLOAD_BACKOFF.1);
                    }
                    true => {}
                    false if is_new_write => return Err(Error::Overloaded),
                    false => self.pause = OVERLOAD_BACKOFF.1,
                }
                (Error::Overloaded, RetryAction::Same)
            }
            refusal @ Refusal::Stopping => (Error::unavailable(refusal.to_string()), RetryAction::Other),
            Refusal::TooStale => (Error::TooStale, RetryAction::Other),
            // The node already waited for the transaction, or will wait now.
            refusal @ Refusal::Locked => (Error::unavailable(refusal.to_string()), RetryAction::Hint(node)),
            refusal @ (Refusal::PolicyUnconfirmed | Refusal::Unreachable) => {
                (Error::unavailable(refusal.to_string()), RetryAction::Other)
            }
            refusal @ (Refusal::DiskFull
            | Refusal::NotAllowed(_)
            | Refusal::Malformed(_)
            | Refusal::Denied(_)
            | Refusal::Unauthenticated(_)
            | Refusal::CredentialExpired
            | Refusal::OverQuota(_)
            | Refusal::TtlTooLong { .. }
            | Refusal::SnapshotTooLarge { .. }) => return Err(self.final_error(error_of(refusal))),
        };
        self.last = last;
        Ok(next)
    }

    /// Decides the next step after an attempt that may have been proposed.
    pub(crate) fn after_lost_answer(&mut self, request: &ShardRequest, why: &str) -> Result<RetryAction, Error> {
        if request.is_write() {
            self.maybe_applied = true;
            if !request.is_repeatable() {
                return Err(Error::OutcomeUnknown);
            }
        }
        self.last = Error::unavailable(why);
        Ok(RetryAction::Other)
    }

    /// Returns the error for the caller (promise 3).
    fn final_error(&self, error: Error) -> Error {
        if self.maybe_applied { Error::OutcomeUnknown } else { error }
    }

    /// Returns the error of a call whose time is over.
    fn give_up(&self) -> Error {
        self.final_error(self.leader.failure().map_or_else(|| self.last.clone(), Error::unavailable))
    }

    /// Pauses before the next attempt, or ends the call with its error.
    pub(crate) async fn pause_before(&mut self, next: RetryAction) -> Result<(), Error> {
        let now = Instant::now();
        let unserved_since = *self.unserved_since.get_or_insert(now);
        let hopeless = !self.maybe_applied && now.duration_since(unserved_since) >= GIVE_UP;
        if now >= self.deadline || hopeless {
            return Err(self.give_up());
        }
        if matches!(next, RetryAction::Hint(_)) {
            return Ok(());
        }
        // The client's own tasks have no span. They must not log, because a blocked log would stop the keep-alives.
        if !tracing::Span::current().is_none() {
            tracing::debug!(error = %self.last, "retrying a call");
        }
        let pause = random::within(self.pause / 2..=self.pause);
        self.pause = (self.pause * 2).min(self.pause_max);
        // An attempt so close to the deadline could only make the outcome unknown. Timers fire up to a tick late.
        if now + pause + TICK >= self.deadline {
            return Err(self.give_up());
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// The error for a refusal. It is [`Error::Unavailable`] if a retry of the call may succeed.
fn error_of(refusal: Refusal) -> Error {
    match refusal {
        Refusal::DiskFull => Error::DiskFull,
        Refusal::NotAllowed(why) => Error::NotAllowed(why),
        Refusal::Malformed(why) => Error::Malformed(why),
        Refusal::Denied(why) => Error::Denied(why),
        Refusal::Unauthenticated(why) => Error::Unauthenticated(why),
        Refusal::CredentialExpired => Error::CredentialExpired,
        Refusal::OverQuota(why) => Error::OverQuota(why),
        Refusal::TtlTooLong { max } => Error::TtlTooLong { max },
        passing => Error::unavailable(passing.to_string()),
    }
}

/// Calls to a given node rather than to a group's leader.
impl ShardRouter {
    /// Asks `node`, and retries the call if it was not sent, until `timeout` ends.
    pub(crate) async fn ask(&self, node: NodeId, body: Body, timeout: Duration) -> Result<Response, Error> {
        let (mut body, deadline) = (self.for_caller(body), Instant::now() + timeout.min(FOREVER));
        let mut call = RetryState::new(deadline, PAUSE_MAX, "the node does not answer");
        loop {
            self.closing.check()?;
            let answered = self.dialer.send_borrowed(node, Lane::Client, &body).by(call.deadline).await;
            call.last = match answered {
                Some(Ok(response)) => return Ok(response),
                Some(Err(CallError::NotSent(why))) => Error::not_connected(why, self.dialer.rejection(node)),
                Some(Err(CallError::Refused(refusal)))
                    if self.credentials.may_retry(&mut body, &refusal, false, &mut call.renewals) =>
                {
                    error_of(refusal)
                }
                Some(Err(CallError::Refused(refusal))) => match error_of(refusal) {
                    passing @ Error::Unavailable { .. } => passing,
                    error => return Err(error),
                },
                Some(Err(error)) => Error::unavailable(error.to_string()),
                None => Error::no_answer(format!("node {node} does not answer")),
            };
            call.pause_before(RetryAction::Same).await?;
            self.credentials.refresh(&mut body);
        }
    }
}
