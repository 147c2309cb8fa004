//! Sorts the requests of all fronts into the kinds and outcomes of [`requests`].

use std::{
    fmt::{self, Display},
    net::IpAddr,
    pin::Pin,
    time::Duration,
};

use http::{HeaderMap, StatusCode};
use tokio::time::Instant;
use wardlock_link::requests::{self, Measurement, Protocol, Sender};
use wardlock_wire::{FinishedRequest, RequestKind, RequestOutcome, RequestTrace, access::Proof};

use super::{Code, Problem, Route};

/// The length of a `traceparent` of version 00. A later version may append to it.
const TRACEPARENT_BYTES: usize = 55;

/// Where a request comes from. Only a slow one has its client and its headers read.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) protocol: Protocol,
    pub(crate) client: Option<&'a (dyn Display + Sync)>,
    pub(crate) headers: Option<&'a HeaderMap>,
}

impl Origin<'_> {
    /// HTTP, without any knowledge of the client.
    pub(crate) const HTTP: Origin<'static> = Origin { protocol: Protocol::Http, client: None, headers: None };

    fn sender(&self) -> Sender {
        Sender { client: self.client.map(ToString::to_string), traceparent: self.headers.and_then(traceparent) }
    }
}

/// A client's request in flight. It is counted when this is dropped, so also if its client has given up.
pub(crate) struct Measured<'a> {
    origin: Origin<'a>,
    /// `None` for the requests of operators and probes, which say nothing about the service that clients get.
    kind: Option<RequestKind>,
    /// Its outcome, unless its caller has cancelled it, and its duration.
    ended: Option<(Option<RequestOutcome>, Duration)>,
    measurement: Measurement,
}

impl<'a> Measured<'a> {
    pub(crate) fn begin(origin: Origin<'a>, kind: Option<RequestKind>, arrived: Instant) -> Measured<'a> {
        Measured { origin, kind, ended: None, measurement: Measurement::new(arrived) }
    }

    /// Counts the request that is being polled as given up now, instead of at its end.
    pub(crate) fn give_up(origin: Origin<'a>, kind: Option<RequestKind>, arrived: Instant) {
        drop(Measured { origin, kind, ended: None, measurement: Measurement::take_over(arrived) });
    }

    pub(crate) fn run<'b, F: Future>(&'b mut self, request: Pin<&'b mut F>) -> impl Future<Output = F::Output> {
        self.measurement.run(request)
    }

    /// Returns the request's whole duration.
    pub(crate) fn end(&mut self, outcome: RequestOutcome) -> Duration {
        self.end_with(Some(outcome))
    }

    /// The same for a request that its caller has cancelled, which counts like one whose caller has disconnected.
    pub(crate) fn end_cancelled(&mut self) -> Duration {
        self.end_with(None)
    }

    fn end_with(&mut self, outcome: Option<RequestOutcome>) -> Duration {
        let took = self.measurement.elapsed();
        self.ended = Some((outcome, took));
        took
    }
}

impl Drop for Measured<'_> {
    fn drop(&mut self) {
        let Some(kind) = self.kind.filter(|_| self.measurement.is_counted()) else { return };
        let (outcome, took) = self.ended.unwrap_or_else(|| (None, self.measurement.elapsed()));
        let request = self.measurement.finish(kind, outcome, took);
        requests::record(self.origin.protocol, request, || self.origin.sender());
    }
}

/// Counts a request that is turned away at once. The cluster has not served it, even if its status is 404.
pub(crate) fn count_rejected(protocol: Protocol, outcome: RequestOutcome) {
    let outcome = if outcome == RequestOutcome::Served { RequestOutcome::ClientError } else { outcome };
    let latency = Duration::ZERO;
    let request = FinishedRequest { kind: RequestKind::Other, outcome, latency, trace: RequestTrace::default() };
    requests::record(protocol, request, Sender::default);
}

/// The outcome of a request that has ended with this status, error code and detail.
pub(crate) fn outcome(status: StatusCode, code: &str, detail: &str) -> RequestOutcome {
    let is = |known: Code| known.name() == code;
    match status {
        StatusCode::NOT_FOUND if is(Code::UnknownPath) => RequestOutcome::ClientError,
        StatusCode::NOT_FOUND | StatusCode::CONFLICT | StatusCode::GONE | StatusCode::PRECONDITION_FAILED => {
            RequestOutcome::Served
        }
        _ if is(Code::StaleToken) => RequestOutcome::Served,
        _ if is(Code::OverQuota) => RequestOutcome::over_quota(detail),
        StatusCode::TOO_MANY_REQUESTS => RequestOutcome::Refused,
        StatusCode::SERVICE_UNAVAILABLE if REFUSALS.into_iter().any(is) => RequestOutcome::Refused,
        _ if status.is_client_error() || status == StatusCode::NOT_IMPLEMENTED => RequestOutcome::ClientError,
        _ if status.is_server_error() => RequestOutcome::Failed,
        _ => RequestOutcome::Served,
    }
}

/// The codes with status 503 that mean a lack of room.
const REFUSALS: [Code; 5] =
    [Code::DiskFull, Code::Overloaded, Code::TooManyConnections, Code::TooManyWatches, Code::TooStale];

impl Problem {
    pub(crate) fn request_outcome(&self) -> RequestOutcome {
        self.known_outcome().unwrap_or_else(|| outcome(self.status(), self.code(), self.detail()))
    }
}

impl Route {
    /// `None` for the calls of operators and probes, and for a batch, whose calls count one by one.
    pub(super) fn request_kind(&self) -> Option<RequestKind> {
        match self {
            Route::Acquire(_) | Route::AcquireJob(_) | Route::AcquireSet | Route::Convert(_) | Route::Elect(_) => {
                Some(RequestKind::Acquire)
            }
            Route::KeepAlive(_) => Some(RequestKind::KeepAlive),
            Route::FenceCheck => Some(RequestKind::Read),
            Route::Watch | Route::Observe(_) | Route::Socket | Route::Tunnel => Some(RequestKind::Other),
            Route::Batch | Route::Livez | Route::Readyz | Route::Metrics | Route::OpenApi => None,
            Route::Cluster | Route::Nodes | Route::Shards | Route::Moves | Route::Hottest | Route::Deadlocks => None,
            _ if self.is_audited() => None,
            _ if self.method().is_safe() => Some(RequestKind::Read),
            _ => Some(RequestKind::Write),
        }
    }
}

/// Names a client in the log by its certificate and address. Only the nodes know the identity behind a bearer token.
pub(crate) fn write_client(f: &mut fmt::Formatter<'_>, proof: &Proof, address: Option<IpAddr>) -> fmt::Result {
    match (proof, address) {
        (Proof::Certificate(identity), Some(address)) => write!(f, "{identity} at {address}"),
        (Proof::Certificate(identity), None) => write!(f, "{identity}"),
        (_, Some(address)) => write!(f, "{address}"),
        (_, None) => f.write_str("local"),
    }
}

/// The request's trace context, if it has the form of <https://www.w3.org/TR/trace-context/>.
fn traceparent(headers: &HeaderMap) -> Option<String> {
    let text = headers.get("traceparent")?.to_str().ok()?.get(..TRACEPARENT_BYTES)?;
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    (text.split('-').map(str::len).eq([2, 32, 16, 2]) && text.split('-').all(is_hex)).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::{FailedMember, Key, Limit, MemberFailure, Name, Outcome};
    use wardlock_wire::Response;

    use super::*;
    use crate::api::outcome::refusal;

    #[test]
    fn only_the_clusters_own_trouble_counts_against_it() {
        let codes_with = |wanted| {
            let codes = Code::ALL.iter().filter(|code| outcome(code.status(), code.name(), "") == wanted);
            codes.map(|code| code.name()).collect::<Vec<_>>()
        };
        let refused = ["quota", "disk-full", "overloaded", "too-many-connections", "too-many-watches", "too-stale"];
        assert_eq!(codes_with(RequestOutcome::Refused), refused);
        assert_eq!(codes_with(RequestOutcome::Failed), ["internal", "not-ready", "unavailable", "outcome-unknown"]);
        for code in ["held", "wait-timeout", "lock-free", "session-ended", "stale-token"] {
            assert!(codes_with(RequestOutcome::Served).contains(&code), "{code}");
        }
    }

    #[test]
    fn the_limit_of_one_session_or_lock_is_the_clients_and_that_of_a_shard_is_the_clusters() {
        for (limit, expected) in [
            (Limit::GrantsPerSession, RequestOutcome::ClientError),
            (Limit::Waiters, RequestOutcome::ClientError),
            (Limit::Sessions, RequestOutcome::Refused),
        ] {
            let key = Key::lock(Name::new("a").unwrap());
            let of_set = Outcome::Hindered(FailedMember { key, why: MemberFailure::Limit(limit) });
            for outcome in [Outcome::Limit(limit), of_set] {
                assert_eq!(refusal(outcome.clone()).request_outcome(), expected, "{outcome:?}");
                assert_eq!(Response::Outcome(outcome).request_outcome(), Some(expected));
            }
        }
    }

    #[test]
    fn only_a_well_formed_traceparent_reaches_the_log() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", text.parse().unwrap());
            traceparent(&headers)
        };
        let valid = format!("00-{}-{}-01", "4b".repeat(16), "0f".repeat(8));
        assert_eq!(read(&valid), Some(valid.clone()));
        assert_eq!(read(&format!("{valid}-more")), Some(valid.clone()));
        for wrong in ["", &valid[1..], &valid.replace('b', "\""), &valid.replace('-', "0")] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
