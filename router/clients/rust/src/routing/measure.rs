//! The client's part in the [cluster's metrics](wardlock_link::requests).
//!
//! A node sees only attempts, so it cannot tell how long a retried call has taken, or whether it has failed in the end.
//! The client measures such a call, and sends the result to a node. So it does for a call that its caller gives up.

use std::{
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::time::Instant;
use wardlock_link::{
    CallError, CallResult, PendingReply,
    requests::{Measurement, abandoned_after},
};
use wardlock_placement::NodeId;
use wardlock_wire::{Body, Lane, RequestKind, RequestOutcome};

use super::Routing;
use crate::{Client, Error};

/// Decides who counts a client's calls.
#[derive(Default)]
pub(crate) struct Reporting {
    is_gateway: AtomicBool,
}

/// Declares that a client serves a gateway, which counts the requests behind its calls itself.
pub fn mark_as_gateway(client: &Client) {
    client.router().reporting.is_gateway.store(true, Relaxed);
}

impl Routing {
    /// Sends one attempt of a call.
    pub(crate) fn send_attempt(&self, node: NodeId, lane: Lane, body: &Body, is_retry: bool) -> PendingReply {
        match is_retry || self.reporting.is_gateway.load(Relaxed) {
            true => self.dialer.call_measured(node, lane, body),
            false => self.dialer.call_borrowed(node, lane, body),
        }
    }

    /// Reports a call whose caller has given up before any retry, if it has waited long enough to count as failed.
    pub(crate) fn report_abandoned(&self, kind: Option<RequestKind>, began: Instant) {
        if abandoned_after(began.elapsed(), 0) == RequestOutcome::Failed {
            drop(self.measure(kind, None, began));
        }
    }

    /// Begins to measure a call after its first attempt, unless another process counts it.
    pub(crate) fn measure(
        &self,
        kind: Option<RequestKind>,
        first: Option<&CallResult>,
        began: Instant,
    ) -> Option<RetriedCall<'_>> {
        let is_counted = matches!(first, Some(Err(CallError::Refused(refusal))) if refusal.request_outcome().is_some());
        let is_server = self.reporting.is_gateway.load(Relaxed) || self.home.get().is_some();
        let kind = kind.filter(|_| !is_counted && !is_server)?;
        Some(RetriedCall { routing: self, kind, outcome: None, measurement: Measurement::new(began) })
    }
}

/// A call that is reported when it ends, or when its caller gives up.
pub(crate) struct RetriedCall<'a> {
    routing: &'a Routing,
    kind: RequestKind,
    outcome: Option<RequestOutcome>,
    measurement: Measurement,
}

impl RetriedCall<'_> {
    /// Runs the retries, and traces them.
    pub(crate) async fn run<F: Future>(&mut self, retries: Pin<&mut F>) -> F::Output {
        self.measurement.run(retries).await
    }

    /// Ends the call with the outcome of its response, or with its error.
    pub(crate) fn end(mut self, result: Result<Option<RequestOutcome>, &Error>) {
        self.outcome = result.unwrap_or_else(|error| Some(outcome_of_error(error)));
    }
}

impl Drop for RetriedCall<'_> {
    fn drop(&mut self) {
        let request = self.measurement.finish(self.kind, self.outcome, self.measurement.elapsed());
        self.routing.dialer.report(request);
    }
}

fn outcome_of_error(error: &Error) -> RequestOutcome {
    match error {
        Error::Unavailable { .. } | Error::Unreachable { .. } | Error::OutcomeUnknown => RequestOutcome::Failed,
        Error::DiskFull | Error::Overloaded | Error::TooStale => RequestOutcome::Refused,
        Error::OverQuota(why) => RequestOutcome::over_quota(why),
        Error::NotAllowed(_)
        | Error::Malformed(_)
        | Error::Denied(_)
        | Error::Unauthenticated(_)
        | Error::CredentialExpired
        | Error::Closed
        | Error::TtlTooLong { .. } => RequestOutcome::ClientError,
    }
}
