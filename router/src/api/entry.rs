//! The one way into the API.
//!
//! A front passes each request to [`Api::serve`], which authenticates the caller, runs the request on the caller's
//! behalf, and counts it. These steps are private to the API, so a front cannot leave one out. A request is either a
//! call of the table ([`Api::run`]), or the front's own sequence of reads and writes, as a Redis command is.
//!
//! Thousands of requests wait at once, and each byte of their futures costs time in cache misses. An `async fn` stores
//! its arguments twice, so the functions on the way of a common call take references, or return an `async` block.

use std::{
    borrow::Cow,
    future::{Ready, poll_fn, ready},
    pin::{Pin, pin},
    task::Poll,
};

use http::StatusCode;
use tokio::{sync::SemaphorePermit, time::Instant};
use wardlock_link::requests::{Protocol, trace};
use wardlock_wire::{
    LARGE_BYTES, RequestKind, RequestOutcome,
    access::{Credential, Proof},
};

use super::{
    Api, Backend, Call, CallResult, Code, Origin, Problem, Reply, Route,
    measure::{self, Measured},
    openapi, overloaded,
};

/// The `op` label of a request that is refused before its call or its caller is known.
const NO_OP: &str = "none";

/// A request as the metrics and the audit log see it.
#[derive(Clone, Copy)]
pub(crate) struct Op<'a> {
    label: &'static str,
    arrived: Instant,
    origin: Origin<'a>,
    kind: Option<RequestKind>,
    is_in_table: bool,
    is_audited: bool,
}

impl<'a> Op<'a> {
    /// A call of the table.
    pub(crate) fn of(route: &Route, origin: Origin<'a>, arrived: Instant) -> Op<'a> {
        let (label, kind) = (route.op(), route.request_kind());
        Op { label, arrived, origin, kind, is_in_table: true, is_audited: route.is_audited() }
    }

    /// A client's request in the front's own terms, with its `op` label.
    pub(crate) fn named(label: &'static str, kind: RequestKind, origin: Origin<'a>, arrived: Instant) -> Op<'a> {
        Op { label, arrived, origin, kind: Some(kind), is_in_table: false, is_audited: false }
    }

    /// A request that no client waits for as such: a view of the console, or a front's own read.
    pub(crate) fn internal(label: &'static str) -> Op<'a> {
        Op { label, arrived: Instant::now(), origin: Origin::HTTP, kind: None, is_in_table: false, is_audited: false }
    }

    /// Counts the request at once, because its client has given up while it still has to clean up. Call this while the
    /// request is polled. A further call does nothing.
    pub(crate) fn give_up(&self) {
        Measured::give_up(self.origin, self.kind, self.arrived);
    }

    pub(super) fn measure(&self) -> Measured<'a> {
        Measured::begin(self.origin, self.kind, self.arrived)
    }
}

/// A front's answer to a request.
pub(crate) trait Answer {
    /// The status by which the metrics count it.
    fn status(&self) -> StatusCode {
        StatusCode::OK
    }

    /// Its outcome for the client.
    fn outcome(&self) -> RequestOutcome {
        RequestOutcome::Served
    }
}

impl Answer for Reply {
    fn status(&self) -> StatusCode {
        self.status
    }

    fn outcome(&self) -> RequestOutcome {
        self.problem().map_or(RequestOutcome::Served, Problem::request_outcome)
    }
}

impl<B: Backend> Api<B> {
    /// Makes a call for the caller with this credential, and counts it in the metrics. Any number of calls can be in
    /// flight. To abandon one, drop its future.
    ///
    /// [`path::route`](super::path::route) finds the route for a method and a path.
    pub async fn call(&self, credential: Credential, route: Route, mut call: Call<'_>) -> Reply {
        call.is_remote = credential.proof != Proof::Local;
        let op = Op::of(&route, call.origin(), call.began);
        let served = self.serve(credential, op, |caller| async move { caller.run(&route, &mut call, has_body).await });
        served.await.unwrap_or_else(Reply::from)
    }

    /// Authenticates the caller, gives `request` an API that acts for it, and counts the result.
    pub(crate) fn serve<'a, T: Answer, F: Future<Output = Result<T, Problem>>>(
        &'a self,
        mut credential: Credential,
        op: Op<'_>,
        request: impl FnOnce(Cow<'a, Api<B>>) -> F,
    ) -> impl Future<Output = Result<T, Problem>> {
        // In other calls the address would keep the clients of one identity from sharing a backend.
        credential.address = credential.address.filter(|_| op.is_audited);
        let (label, is_in_table, mut measured) = (op.label, op.is_in_table, op.measure());
        let caller = self.caller(credential);
        async move {
            let caller = match caller.await {
                Ok(caller) => caller,
                Err(problem) if is_in_table => return self.counted(NO_OP, &mut measured, Err(problem)),
                Err(problem) => return self.counted(label, &mut measured, Err(problem)),
            };
            let result = measured.run(pin!(request(caller))).await;
            self.counted(label, &mut measured, result)
        }
    }

    /// Runs a call of the table for the caller for whom this value acts. If the call takes a body, `read_body` gets its
    /// limit as soon as there is memory for it, and returns the body unless `call` has it already.
    pub(crate) async fn run<'a, F: Future<Output = Result<Option<&'a [u8]>, Problem>>>(
        &self,
        route: &Route,
        call: &mut Call<'a>,
        read_body: impl FnOnce(usize) -> F,
    ) -> CallResult {
        // A socket has applied its own limits.
        if let Some(limit) = route.body_limit().filter(|limit| !call.on_socket && call.body.len() > *limit) {
            return Err(Problem::too_large("body", limit));
        }
        let mut read = self.shared.reads.begin(route, call);
        if let Some(room) = read.wait(call) {
            room.await?;
        }
        let _permit = self.admit(route, call).await?;
        if let Some(limit) = route.body_limit()
            && let Some(body) = receive(pin!(read_body(limit)), call).await?
        {
            call.body = body;
        }
        if call.body.len() + call.attached.map_or(0, <[u8]>::len) > LARGE_BYTES {
            trace::large();
        }
        let handler = self.dispatch(route, call)?;
        read.finish(handler.await)
    }

    /// Refuses a request whose call is not known.
    pub(crate) fn refuse(&self, protocol: Protocol, problem: Problem) -> Reply {
        measure::count_rejected(protocol, problem.request_outcome());
        self.count_without_call(problem.status());
        problem.into()
    }

    /// Counts a request that a front answers by itself, such as a browser's preflight.
    pub(crate) fn count_without_call(&self, status: StatusCode) {
        self.shared.durations.record(NO_OP, status, std::time::Duration::ZERO);
    }

    /// Counts a request that has ended, with `label` as its `op`.
    pub(super) fn counted<T: Answer>(
        &self,
        label: &'static str,
        measured: &mut Measured<'_>,
        result: Result<T, Problem>,
    ) -> Result<T, Problem> {
        let status = result.as_ref().map_or_else(Problem::status, T::status);
        debug_assert!(openapi::allows(label, status.as_u16()), "{label} answers {status}, which is not in its spec");
        let took = match &result {
            Ok(answer) => measured.end(answer.outcome()),
            Err(problem) if problem.code() == Code::Cancelled.name() => measured.end_cancelled(),
            Err(problem) => measured.end(problem.request_outcome()),
        };
        self.shared.durations.record(label, status, took);
        result
    }

    /// Prepares a call before its body is read: finds the scope of its idempotency key, and waits until there is memory
    /// for its values. The permit must live until the call has its reply.
    async fn admit(&self, route: &Route, call: &mut Call<'_>) -> Result<Option<SemaphorePermit<'_>>, Problem> {
        if call.has_key() && !route.method().is_safe() && self.may_have_policy() {
            call.key_space = Box::pin(self.introduction(call.left())).await?.key_space.map(u128::to_be_bytes);
        }
        let permits @ 1.. = route.value_permits() else { return Ok(None) };
        // The box keeps the timer out of the futures of all other calls.
        match Box::pin(tokio::time::timeout(call.left_to_begin(), self.shared.values.acquire_many(permits))).await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            _ => Err(overloaded()),
        }
    }
}

/// Waits for a call's body. The client decides how long that takes, so the time does not count against the cluster.
async fn receive<F: Future>(mut body: Pin<&mut F>, call: &Call<'_>) -> F::Output {
    if let Poll::Ready(arrived) = poll_fn(|context| Poll::Ready(body.as_mut().poll(context))).await {
        return arrived;
    }
    let had_time = !call.left_to_begin().is_zero();
    trace::begin_wait();
    let arrived = body.await;
    trace::end_wait(None);
    if had_time && call.left_to_begin().is_zero() {
        trace::sent_late();
    }
    arrived
}

/// The `read_body` of a call that has arrived whole.
pub(super) fn has_body<'a>(_limit: usize) -> Ready<Result<Option<&'a [u8]>, Problem>> {
    ready(Ok(None))
}
