//! The retry rules of the client: when a call is sent again, and to which node.
//!
//! A call goes to the node that should lead its group. The answer decides the next step:
//!
//! | answer | next |
//! |---|---|
//! | not the leader, with a hint | the hinted node, at once |
//! | no connection | the same node through another one, at once |
//! | no leader, no quorum, stopping, not sent | the next replica, after a short pause |
//! | no answer yet | the same, while the attempt [stays open](super::attempts) |
//! | a newer map exists | fetch that map, then send again |
//! | overloaded | the leader, after a backoff and within the [budget](super::retry_budget) |
//! | the cluster version is too low | the same node, after a pause |
//! | locked by a transaction | the same node, at once: the call waits there |
//! | token expired or invalid | the same node, if [another token](super::credentials) may be accepted |
//! | disk full, not allowed, malformed, access denied, over quota | return the error |
//! | connection lost, outcome unknown | the *same* command again, if it can be repeated |
//!
//! # Promises
//! 1. Every retry is the same command with the same request id.
//! 2. A command that must not run twice is not sent again once it may have been proposed. Nor is one whose id the
//!    shard may have forgotten.
//! 3. If any attempt may have been proposed, a failed call returns [`Error::OutcomeUnknown`]. Every other error means
//!    that nothing was changed.
//! 4. The answer to any attempt ends the call, if it arrives within the timeout.
//!
//! Nearly every call is answered at its first attempt, so that path is cheap: the request is encoded in place, there is
//! no timer, and the clock is read once. The state for retries is allocated only after a failed attempt.
//!
//! If no node accepts a call for [`GIVE_UP`], the call fails even if its timeout is longer. So a caller that wants to
//! queue for an hour soon learns that the shard has no leader. A call that a node holds, or that may have been
//! proposed, goes on until its timeout, because its answer is worth the wait.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep_until, timeout_at};
use wardlock_link::{Backoff, CallError, requests::trace};
use wardlock_placement::{MapVersion, NodeId};
use wardlock_protocol::{Outcome, limits};
use wardlock_wire::{Body, Op, Refusal, Response, access::Credential};

use super::{
    ShardRouter,
    attempts::{Attempt, OpenAttempts, Polled},
    leader_reach::LeaderReach,
    request::{FOREVER, ShardReply, ShardRequest},
    route_table::GroupRoute,
};
use crate::{BootTime, Error};

/// The time after which a call fails if no node accepts it.
pub(crate) const GIVE_UP: Duration = Duration::from_secs(5);
/// The time after its first attempt for which a change is sent again. It is half of the time for which a shard knows its
/// id, so that a retry may be slow to arrive.
const RESEND_LIMIT: Duration = Duration::from_millis(limits::KEY_LIFE.0 / 2);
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
/// The error for a command that the shard's leader does not propose yet. During an upgrade that lasts about a second.
const VERSION_TOO_LOW: &str = "the cluster version is too low for this request; run `wardlock cluster finalize`";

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
    /// Whether an attempt that has ended may have been proposed.
    maybe_applied: bool,
    /// Whether an overdue attempt is still open.
    is_held: bool,
    /// The time since which no node has accepted the call.
    unserved_since: Option<Instant>,
    /// The error of the last attempt.
    last: Error,
    backoff: Backoff,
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
    /// The caller's credential. The request contains it only while it is sent, and in retries, because a request with a
    /// credential is boxed, and the box would cost each answer a cache miss.
    credential: Option<Arc<Credential>>,
    first_attempt: Option<Attempt>,
    retries: Option<BoxFuture<'a, Result<ShardReply, Error>>>,
}

impl Future for CallFuture<'_> {
    type Output = Result<ShardReply, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let CallFuture { router, timeout, request, credential, first_attempt, retries } = &mut *self;
        if let Some(sending) = request {
            let began = first_attempt.as_ref().map_or_else(Instant::now, |attempt| attempt.began);
            let deadline = || began + (*timeout).min(FOREVER);
            if first_attempt.is_none() {
                sending.add_credential(credential.as_ref());
                let answer_timeout = sending.answer_timeout(*timeout);
                *first_attempt = router.attempt(sending, None, began, deadline(), answer_timeout, None);
                sending.remove_credential();
            }
            let answered = match first_attempt {
                Some(attempt) => ready!(attempt.poll(context, Some(attempt.due))),
                None => None,
            };
            let last_attempt = match (first_attempt.take(), answered) {
                (Some(attempt), Some(Ok(response))) if sending.is_answered_by(&response) => {
                    sending.note_end(Some(&response));
                    *request = None;
                    return Poll::Ready(Ok(ShardReply { response, sent: attempt.sent }));
                }
                (attempt, answered) => attempt.map(|attempt| (attempt, answered)),
            };
            sending.add_credential(credential.as_ref());
            let answer_timeout = sending.answer_timeout(*timeout);
            *retries = request.take().map(|request| router.retry(request, last_attempt, deadline(), answer_timeout));
        }
        match retries {
            Some(retries) => retries.as_mut().poll(context),
            None => panic!("a call was polled after its end"),
        }
    }
}

impl Drop for CallFuture<'_> {
    fn drop(&mut self) {
        if let Some(attempt) = self.first_attempt.as_ref().filter(|attempt| !attempt.has_queued()) {
            let kind = self.request.as_ref().and_then(ShardRequest::operation).and_then(Op::request_kind);
            self.router.report_abandoned(kind, attempt.began);
        }
    }
}

impl ShardRouter {
    /// Sends a request, and retries it until it is answered or `timeout` ends.
    pub(crate) fn run(&self, request: ShardRequest, timeout: Duration) -> CallFuture<'_> {
        CallFuture {
            router: self,
            timeout,
            request: Some(request),
            credential: self.credentials.current(),
            first_attempt: None,
            retries: None,
        }
    }

    /// Retries after a first attempt that was not answered or could not be made.
    fn retry(
        &self,
        mut request: ShardRequest,
        first: Option<Polled>,
        deadline: Instant,
        answer_timeout: Duration,
    ) -> BoxFuture<'_, Result<ShardReply, Error>> {
        let began = first.as_ref().map_or_else(Instant::now, |(attempt, _)| attempt.began);
        let answered = first.as_ref().and_then(|(_, answered)| answered.as_ref());
        let measured = self.measure(request.operation().and_then(Op::request_kind), answered, began);
        let retrying = async move {
            let retries = pin!(async {
                // Keep-alives are many and have more time.
                let pause_max = if request.is_keep_alive() { 5 * PAUSE_MAX } else { PAUSE_MAX };
                let mut call = RetryState::new(deadline, pause_max, "no shard map yet");
                let mut open = OpenAttempts::default();
                let result = self.run_retries(&mut request, &mut call, &mut open, first, began, answer_timeout).await;
                let result = call.conclude(&request, &mut open, result).await;
                let response = result.as_ref().ok().map(|reply| &reply.response);
                request.note_end(response);
                if request.operation().is_some_and(Op::is_large) || response.is_some_and(Response::is_large) {
                    trace::large();
                }
                result
            });
            let Some(mut call) = measured else { return retries.await };
            let result = call.run(retries).await;
            call.end(result.as_ref().map(|reply| reply.response.request_outcome()));
            result
        };
        retrying.boxed()
    }

    /// Makes attempts until one is answered, or until no further one can help.
    async fn run_retries(
        &self,
        request: &mut ShardRequest,
        call: &mut RetryState,
        open: &mut OpenAttempts,
        mut polled: Option<Polled>,
        first_began: Instant,
        mut answer_timeout: Duration,
    ) -> Result<ShardReply, Error> {
        let (mut next_node, mut resume_at) = (None, first_began);
        let mut first_sent: Option<BootTime> = None;
        if let Some((first, _)) = &polled {
            request.note_attempt(first.group, first.node);
            if first.has_queued() {
                trace::begin_wait_at(first.began);
            }
        }
        loop {
            if polled.is_none() && resume_at > Instant::now() {
                polled = open.next_result(resume_at).await;
            }
            let Some((attempt, answered)) = polled.take() else {
                let is_late = first_sent.is_some_and(|sent| self.clock.now().since(sent) >= RESEND_LIMIT);
                if is_late && call.is_in_doubt(request) {
                    return Err(Error::OutcomeUnknown);
                }
                self.credentials.refresh(request.body_mut());
                trace::retry(first_began.elapsed());
                let node = next_node.take();
                match self.attempt(request, node, Instant::now(), call.deadline, answer_timeout, Some(open)) {
                    Some(attempt) => polled = Some(open.wait_with(attempt).await),
                    None if self.is_closed_for(request) => return Err(Error::Closed),
                    None if request.target().is_none() => {
                        return Err(Error::Malformed("this request needs the name of a group".into()));
                    }
                    None => {
                        self.wait_for_map(self.routes().map().version, None, call.deadline).await;
                        resume_at = call.end_of_pause(&RetryAction::Other)?;
                    }
                }
                continue;
            };
            first_sent = first_sent.or(attempt.sent);
            let answered = self.relays.check(attempt.detour.as_deref(), answered);
            let (routes, node) = (attempt.routes.clone(), attempt.node);
            if attempt.is_overdue || !request.server_wait().is_zero() && attempt.began.elapsed() > answer_timeout {
                // The node accepted the call and held it, so earlier trouble is over.
                (call.unserved_since, call.renewals) = (None, 0);
            }
            call.is_held = answered.is_none() || open.has_overdue();
            call.leader.note(routes.map(), node, answered.as_ref());
            let known = routes.map().version;
            let Some(group) = routes.group(attempt.group) else { continue };
            let next = match answered {
                Some(Ok(response)) if request.is_answered_by(&response) => {
                    return Ok(ShardReply { response, sent: attempt.sent });
                }
                Some(Ok(Response::Outcome(Outcome::Unsupported))) => {
                    call.last = Error::unavailable(VERSION_TOO_LOW);
                    RetryAction::Same
                }
                Some(Ok(_)) => {
                    call.last = Error::unavailable("the shard's range has changed");
                    RetryAction::Map(MapVersion(known.0 + 1))
                }
                Some(Err(error)) => call.after_error(self, error, request, group, node, known)?,
                None => {
                    // Retries must not overload a cluster that is merely slow.
                    answer_timeout *= 2;
                    open.keep_overdue(attempt);
                    call.last = Error::unavailable("the node does not answer");
                    RetryAction::Other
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
            // A hint from one attempt does not shorten the backoff after another.
            resume_at = resume_at.max(call.end_of_pause(&next)?);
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
            is_held: false,
            unserved_since: None,
            last,
            backoff: Backoff::new(PAUSE_MIN, pause_max),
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
        let finishes = request.finishes || self.is_in_doubt(request);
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
                let is_new_write = request.is_write() && !self.is_in_doubt(request);
                // An attempt that is still unanswered at the deadline would turn a clear refusal into an unknown outcome.
                let has_time =
                    !is_new_write || Instant::now() + self.backoff.peek() + OVERLOAD_BACKOFF.1 < self.deadline;
                match request.is_urgent() || has_time && router.retry_budget.take(Instant::now()) {
                    true if is_new_write && !request.is_urgent() => {
                        self.backoff = Backoff::new(self.backoff.peek().max(OVERLOAD_BACKOFF.0), OVERLOAD_BACKOFF.1);
                    }
                    true => {}
                    false if is_new_write => return Err(Error::Overloaded),
                    false => self.backoff.skip_to(OVERLOAD_BACKOFF.1),
                }
                (Error::Overloaded, RetryAction::Same)
            }
            refusal @ Refusal::RaisingVersion => (Error::unavailable(refusal.to_string()), RetryAction::Same),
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
            | Refusal::SnapshotTooLarge { .. }) => return Err(error_of(refusal)),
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

    /// Whether the request is a write that may have been proposed.
    fn is_in_doubt(&self, request: &ShardRequest) -> bool {
        self.maybe_applied || self.is_held && request.is_write()
    }

    /// Returns the result for the caller. Unless `result` is certain, the open attempts get the rest of the timeout
    /// (promises 3 and 4).
    async fn conclude(
        &mut self,
        request: &ShardRequest,
        open: &mut OpenAttempts,
        result: Result<ShardReply, Error>,
    ) -> Result<ShardReply, Error> {
        let is_certain = |response: &Response| request.is_answered_by(response) && !request.may_be_own_effect(response);
        if result.as_ref().is_ok_and(|reply| is_certain(&reply.response)) {
            return result;
        }
        while !open.is_empty()
            && let Some((attempt, answered)) = open.next_result(self.deadline).await
        {
            match answered {
                Some(Ok(response)) if is_certain(&response) => return Ok(ShardReply { response, sent: attempt.sent }),
                Some(Err(CallError::Lost | CallError::Refused(Refusal::OutcomeUnknown))) => self.maybe_applied = true,
                _ => {}
            }
        }
        if request.is_write() && (self.maybe_applied || !open.is_empty()) { Err(Error::OutcomeUnknown) } else { result }
    }

    /// Returns the error of a call whose time is over.
    fn give_up(&self) -> Error {
        self.leader.failure().map_or_else(|| self.last.clone(), Error::unavailable)
    }

    /// Returns the time of the next attempt, or the call's error if there is to be none.
    fn end_of_pause(&mut self, next: &RetryAction) -> Result<Instant, Error> {
        let now = Instant::now();
        let unserved_since = *self.unserved_since.get_or_insert(now);
        let hopeless = !self.maybe_applied && !self.is_held && now.duration_since(unserved_since) >= GIVE_UP;
        if now >= self.deadline || hopeless {
            return Err(self.give_up());
        }
        if matches!(next, RetryAction::Hint(_)) {
            return Ok(now);
        }
        // The client's own tasks have no span. They must not log, because a blocked log would stop the keep-alives.
        if !tracing::Span::current().is_none() {
            tracing::debug!(error = %self.last, "retrying a call");
        }
        let pause = self.backoff.next_jittered();
        // An attempt so close to the deadline could only make the outcome unknown. Timers fire up to a tick late.
        if now + pause + TICK >= self.deadline {
            return Err(self.give_up());
        }
        Ok(now + pause)
    }

    /// Pauses before the next attempt, or ends the call with its error.
    pub(crate) async fn pause(&mut self) -> Result<(), Error> {
        sleep_until(self.end_of_pause(&RetryAction::Other)?).await;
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
            call.last = match self.call_node(node, &body, call.deadline).await {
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
            call.pause().await?;
            self.credentials.refresh(&mut body);
        }
    }
}
