//! Calls with the frozen messages, for the programs of version 0.4.0.
//!
//! The traits keep the methods that such programs implement and call. Each has a successor whose default converts and
//! calls it. Our own types implement the successors, and get the released methods from `released_methods!`.

#![allow(clippy::disallowed_methods, reason = "the successors' defaults call the released methods")]

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::time::Instant;
use wardlock_placement::NodeId;
use wardlock_wire::{Lane, Refusal, Response, internal as wire};

use crate::{
    Audience, CallHandler, Peer, Replier, Transport, internal,
    pending::{Pending, PendingCall},
};

/// The result of a call.
pub type CallResult = Result<Response, CallError>;

/// The reason why a call has no response. Each variant says what the caller can do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call was not sent: there is no connection to that node, or its queue is full. Retry at any node.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The call was sent, and the connection ended before the answer. A write may have been applied.
    #[error("the connection was lost before the answer")]
    Lost,
    /// The node refused the call.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl From<CallError> for internal::CallError {
    fn from(released: CallError) -> Self {
        match released {
            CallError::NotSent(why) => Self::NotSent(why),
            CallError::Lost => Self::Lost,
            CallError::Refused(refusal) => Self::Refused(wire::Refusal::from_released(refusal)),
        }
    }
}

impl internal::CallError {
    /// The error as programs know it.
    pub fn into_released(self) -> CallError {
        match self {
            Self::NotSent(why) => CallError::NotSent(why),
            Self::Lost => CallError::Lost,
            Self::Refused(refusal) => CallError::Refused(refusal.into_released()),
        }
    }
}

/// The future reply to a call.
pub struct PendingReply(internal::PendingReply);

impl internal::PendingReply {
    /// The reply as programs know it.
    pub fn into_released(self) -> PendingReply {
        PendingReply(self)
    }
}

impl PendingReply {
    /// Creates the reply of a call that failed at once.
    pub fn failed(error: CallError) -> PendingReply {
        PendingReply(internal::PendingReply::failed(error.into()))
    }

    /// Creates the reply of a call that was sent.
    pub fn sent(waiting: PendingCall) -> PendingReply {
        PendingReply(internal::PendingReply::sent(waiting))
    }

    /// Returns the answer, or `None` if there is none by the deadline. It can return 10 ms late, but is much cheaper
    /// than a timer of the runtime. Must be awaited within a tokio runtime.
    pub fn by(mut self, deadline: Instant) -> impl Future<Output = Option<CallResult>> + Send + Unpin {
        poll_fn(move |context| self.poll_by(context, Some(deadline)))
    }

    /// Polls [`PendingReply::by`]. The deadline may change between polls.
    pub fn poll_by(&mut self, context: &Context<'_>, deadline: Option<Instant>) -> Poll<Option<CallResult>> {
        let released = |result: internal::CallResult| {
            result.map(wire::Response::into_released).map_err(internal::CallError::into_released)
        };
        self.0.poll_by(context, deadline).map(|answered| answered.map(released))
    }
}

impl Future for PendingReply {
    type Output = CallResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<CallResult> {
        self.poll_by(context, None).map(|answered| answered.unwrap_or(Err(CallError::Lost)))
    }
}

impl Replier {
    /// Sends the answer.
    pub fn send(self, result: Result<Response, Refusal>) {
        self.answer(result.map(wire::Response::from_released).map_err(wire::Refusal::from_released));
    }
}

impl Pending {
    /// Enters a call.
    pub fn enter(self: &Arc<Self>) -> Result<PendingCall, CallError> {
        self.begin().map_err(internal::CallError::into_released)
    }

    /// Completes a call with its reply.
    pub fn complete(&self, id: u64, answered: CallResult) {
        self.settle(id, answered.map(wire::Response::from_released).map_err(Into::into));
    }
}

pub(crate) fn send(
    transport: &(impl Transport + ?Sized),
    to: NodeId,
    lane: Lane,
    body: wire::Body,
) -> internal::PendingReply {
    match body.into_released() {
        Ok(body) => transport.call(to, lane, body).0,
        Err(refusal) => PendingReply::failed(refusal.into()).0,
    }
}

pub(crate) fn handle(handler: &(impl CallHandler + ?Sized), peer: &Peer, body: wire::Body, reply: Replier) {
    // The caller then goes on as if it had asked no relay.
    if matches!(body, wire::Body::Relay(..)) {
        return reply.answer(Err(wire::Refusal::Unreachable));
    }
    match body.into_released() {
        Ok(body) => handler.call(peer, body, reply),
        Err(refusal) => reply.send(Err(refusal)),
    }
}

pub(crate) fn filter(audience: &(impl Audience + ?Sized), response: &mut wire::Response) {
    let mut released = response.clone().into_released();
    audience.redact(&mut released);
    *response = wire::Response::from_released(released);
}

/// Implements the released method of a trait by its successor. The crate must depend on `wardlock-wire`.
#[doc(hidden)]
#[macro_export]
macro_rules! __released_methods {
    (Transport) => {
        fn call(
            &self,
            to: wardlock_placement::NodeId,
            lane: wardlock_wire::Lane,
            body: wardlock_wire::Body,
        ) -> $crate::PendingReply {
            self.send(to, lane, wardlock_wire::internal::Body::from_released(body)).into_released()
        }
    };
    (CallHandler) => {
        fn call(&self, peer: &$crate::Peer, body: wardlock_wire::Body, reply: $crate::Replier) {
            self.handle(peer, wardlock_wire::internal::Body::from_released(body), reply);
        }
    };
    (ReplySink) => {
        fn reply(&self, id: u64, result: Result<wardlock_wire::Response, wardlock_wire::Refusal>) {
            let result = result.map(wardlock_wire::internal::Response::from_released);
            self.deliver(id, result.map_err(wardlock_wire::internal::Refusal::from_released));
        }
    };
    (ReplyPacer) => {
        fn send(&self, reply: $crate::Replier, response: wardlock_wire::Response) {
            self.pace(reply, wardlock_wire::internal::Response::from_released(response));
        }
    };
    (Audience) => {
        fn redact(&self, response: &mut wardlock_wire::Response) {
            let mut successor = wardlock_wire::internal::Response::from_released(response.clone());
            self.filter(&mut successor);
            *response = successor.into_released();
        }
    };
}
