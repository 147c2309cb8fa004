//! Carries calls to the gateways, over HTTP or WebSockets, until they are answered or given up.

use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use serde::Deserialize;

use super::{
    request,
    retry::{Attempt, Effect, Reply, Retries, Unanswered, backoff},
    sockets::Sockets,
};
use crate::drivers::{Failure, connections::Connections};

/// The connections that carry the calls.
pub(super) enum Channel {
    Requests(Connections),
    Sockets(Sockets<Answer>),
}

/// The relevant fields of all answers.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Answer {
    /// The problem code of a refusal.
    pub(super) code: Option<String>,
    pub(super) session_id: Option<String>,
    pub(super) fencing_token: Option<u64>,
    pub(super) waited_ms: u64,
}

/// A call. Its path needs no escapes, and its body is JSON or empty.
pub(super) struct Call<'a> {
    /// The number of its socket. Over HTTP it takes any connection.
    pub(super) socket: usize,
    pub(super) method: Method,
    pub(super) path: &'a str,
    pub(super) body: &'a str,
    pub(super) effect: Effect,
    /// The time for all attempts.
    pub(super) timeout: Duration,
    /// The time without an answer after which the connection counts as broken.
    pub(super) patience: Option<Duration>,
}

/// The last response to a call, or the reason why there is none.
pub(super) struct Ended {
    pub(super) result: Result<(StatusCode, Answer), Failure>,
    /// Whether an attempt without a final answer may have been applied.
    pub(super) is_in_doubt: bool,
}

impl Channel {
    pub(super) fn count(&self) -> u32 {
        match self {
            Channel::Requests(connections) => connections.count(),
            Channel::Sockets(sockets) => sockets.count(),
        }
    }

    pub(super) async fn call(&self, call: &Call<'_>) -> Ended {
        let (began, mut retries) = (Instant::now(), Retries::new(call.effect));
        let mut left = call.timeout;
        loop {
            let result = self.attempt(call, left).await;
            let attempt = match &result {
                Ok(reply) => Attempt::Answered(reply.status, reply.body.code.as_deref(), reply.retry_after),
                Err(Unanswered::Reconnect) => Attempt::Reconnect,
                Err(Unanswered::Lost(_)) => Attempt::Lost,
                Err(Unanswered::NotSent(_)) => Attempt::NotSent,
            };
            let elapsed = began.elapsed();
            let pause = retries.pause(attempt, elapsed, backoff()).filter(|pause| elapsed + *pause < call.timeout);
            let Some(pause) = pause else {
                let result = result.map(|reply| (reply.status, reply.body)).map_err(Failure::from);
                return Ended { result, is_in_doubt: retries.is_in_doubt };
            };
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            left = call.timeout.saturating_sub(began.elapsed());
        }
    }

    async fn attempt(&self, call: &Call<'_>, left: Duration) -> Result<Reply<Answer>, Unanswered> {
        match self {
            Channel::Sockets(sockets) => sockets.call(call, left, should_leave).await,
            Channel::Requests(connections) => {
                let timeout = call.patience.map_or(left, |patience| patience.min(left));
                // The error page of a proxy is no JSON, and only its status counts.
                let decode = |body: &[u8]| serde_json::from_slice::<Answer>(body).ok();
                let leaves = |reply: &Reply<Option<Answer>>| should_leave(reply.status, reply.body.as_ref());
                let sent = request(connections, call.method.clone(), call.path, call.body, timeout, decode, leaves);
                let Reply { status, retry_after, body } = sent.await?;
                let body = body.unwrap_or_else(|| Answer {
                    code: Some(format!("status {} without JSON", status.as_u16())),
                    ..Answer::default()
                });
                Ok(Reply { status, retry_after, body })
            }
        }
    }
}

/// Whether another gateway may do better: this one may be full, or cut off from the cluster.
fn should_leave(status: StatusCode, answer: Option<&Answer>) -> bool {
    let code = answer.and_then(|answer| answer.code.as_deref());
    status == StatusCode::SERVICE_UNAVAILABLE && !matches!(code, Some("overloaded" | "disk-full"))
}
