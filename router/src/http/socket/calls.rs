//! The calls of a socket, from their arrival until their answers are written.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{BufMut, BytesMut};
use futures_util::{FutureExt, future::BoxFuture};
use http::StatusCode;
use smol_str::SmolStr;
use tokio::{sync::oneshot, task::coop, time::Instant};
use tungstenite::protocol::frame::coding::Data;
use wardlock_link::requests::{self, Protocol, trace};
use wardlock_wire::RequestOutcome;

use super::{
    Budget, TURN,
    budget::{Account, Charge},
    message::{self, Item, Request},
    running::{KEPT, Running},
};
use crate::api::{Backend, CallResult, Caller, Code, Problem, Reply, Route};

/// The charge for a call beyond its input: its state, and an answer of up to [`SMALL_ANSWER_BYTES`].
const CALL_BYTES: usize = 4 << 10;
const SMALL_ANSWER_BYTES: usize = 2 << 10;
/// The maximum size of a message with several answers.
const MESSAGE_BYTES: usize = 1 << 20;
/// The maximum size of an answer without its body.
const ENVELOPE_BYTES: usize = 128;

const OVERLOADED: &str =
    "this socket or its gateway has too many calls in flight or unread answers; retry later, or use another gateway";

pub(super) struct Calls<B> {
    caller: Arc<Caller<B>>,
    account: Account,
    running: Running<InFlight>,
    answers: VecDeque<Answer>,
    /// The charge for the answers in the message that is being written.
    writing: Charge,
    is_unauthenticated: bool,
    /// Whether the client is known to connect again, and to retry its open calls.
    reconnects: bool,
    /// Whether the client has asked the gateway to close the socket.
    wants_drain: bool,
    /// All answered acquires from this id on were granted without a wait for their lock.
    granted_from: u64,
}

struct InFlight {
    charge: Charge,
    kind: Kind,
    /// The body of a change without a key. Only a socket that is about to close looks for a `seq` in it.
    unkeyed: Option<SmolStr>,
}

impl InFlight {
    /// Whether the client can send the call again without harm.
    fn is_repeatable(&self) -> bool {
        self.unkeyed.as_deref().is_none_or(message::has_seq)
    }
}

/// Decides what happens to an answer for which there is no memory, and to a call whose client has left.
#[derive(Clone, Copy)]
enum Kind {
    Read,
    Transaction,
    /// A request for locks, a watch or a snapshot. It may take long, and is of no use without its client.
    Acquire,
    Watch,
    Snapshot,
    /// The answer to any other change is small.
    Change,
}

struct Answer {
    id: Option<u64>,
    reply: Reply,
    charge: Charge,
    /// If another answer follows, its call goes on when this is dropped. So a call has at most one answer waiting.
    holds_back: Option<oneshot::Sender<()>>,
}

impl<B: Backend> Calls<B> {
    pub(super) fn new(caller: Arc<Caller<B>>, reconnects: bool, budget: &Arc<Budget>) -> Calls<B> {
        Calls {
            caller,
            account: Account::new(budget),
            running: Running::new(),
            answers: VecDeque::new(),
            writing: Charge::default(),
            is_unauthenticated: false,
            reconnects,
            wants_drain: false,
            granted_from: 0,
        }
    }

    /// Whether another message may be read.
    pub(super) fn has_room(&self) -> bool {
        !self.account.is_overdrawn()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.answers.is_empty()
    }

    pub(super) fn wants_drain(&self) -> bool {
        self.wants_drain
    }

    /// Whether the client would lose nothing if the socket closed now.
    pub(super) fn can_move(&self) -> bool {
        self.reconnects && self.running.notes().all(|(_, call)| call.is_repeatable())
    }

    /// Whether only waits are left, which the client will send to its next gateway. A watch still owes its last page.
    pub(super) fn has_only_movable_waits(&self) -> bool {
        let are_waits = self.running.notes().all(|(_, call)| matches!(call.kind, Kind::Acquire | Kind::Snapshot));
        self.answers.is_empty() && are_waits && self.can_move()
    }

    /// Whether a call has failed because the credential is not valid.
    pub(super) fn is_unauthenticated(&self) -> bool {
        self.is_unauthenticated
    }

    /// Starts or refuses the calls of a message, and returns their number.
    pub(super) fn start(&mut self, message: &[u8]) -> usize {
        let (arrived, mut items) = (Instant::now(), 0);
        message::parse(message, |item| {
            items += 1;
            match item {
                Err(problem) => self.refuse(None, problem),
                Ok((id, Ok(Item::Abandon { is_late: false }))) => self.abandon(id),
                Ok((id, Ok(Item::Abandon { is_late: true }))) => self.abandon_late(id),
                Ok((_, Ok(Item::Drain))) => (self.wants_drain, self.reconnects) = (true, true),
                Ok((_, Ok(Item::Failed(count)))) => requests::record_unseen_failures(count),
                Ok((id, _)) if self.running.contains(id) => {
                    self.refuse(None, Problem::field("id", format!("id: call {id} is still in flight")));
                }
                Ok((id, Ok(Item::Call(request)))) => self.start_call(id, request, arrived),
                Ok((id, Err(problem))) => self.refuse(Some(id), problem),
            }
        });
        items
    }

    fn start_call(&mut self, id: u64, request: Request<&str>, arrived: Instant) {
        let bytes = CALL_BYTES + request.size();
        let Some(charge) =
            self.account.charge(bytes).or_else(|| request.is_urgent().then(|| self.account.force(bytes)))
        else {
            let outcome =
                if self.account.fits_socket(bytes) { RequestOutcome::Refused } else { RequestOutcome::ClientError };
            return self.refuse(Some(id), Code::Overloaded.because(OVERLOADED).counted_as(outcome));
        };
        let kind = match request.route {
            Route::Acquire(_) | Route::AcquireSet | Route::Convert(_) | Route::Elect(_) if !request.is_urgent() => {
                Kind::Acquire
            }
            Route::Watch => Kind::Watch,
            Route::Snapshot => Kind::Snapshot,
            Route::Txn => Kind::Transaction,
            _ if request.route.method().is_safe() => Kind::Read,
            _ => Kind::Change,
        };
        self.reconnects = self.reconnects || request.shows_retries();
        let is_unkeyed = !request.has_key() && !request.route.method().is_safe();
        let request = request.into_owned();
        let unkeyed = is_unkeyed.then(|| request.input.body());
        let call = run(Arc::clone(&self.caller), request, arrived);
        self.running.insert(id, InFlight { charge, kind, unkeyed }, call);
    }

    fn abandon(&mut self, id: u64) {
        if let Some(call) = self.running.remove(id) {
            self.account.refund(call.charge);
        }
    }

    /// Abandons an acquire, and counts it as failed unless its lock was busy. Only the client knows how long it has taken:
    /// a gateway that is behind reads it late, or answers it before it reads that its caller has given up.
    fn abandon_late(&mut self, id: u64) {
        let is_unseen = if self.running.contains(id) {
            trace::take_delay_is_explained();
            self.abandon(id);
            !trace::take_delay_is_explained()
        } else {
            id >= self.granted_from
        };
        if is_unseen {
            requests::record_unseen_failures(1);
        }
    }

    /// Abandons the requests for locks and the watches, because their client has left.
    pub(super) fn abandon_waits(&mut self) {
        self.abandon_where(|kind| matches!(kind, Kind::Acquire | Kind::Watch | Kind::Snapshot));
    }

    /// Runs the changes in flight to their end, without answers, and abandons all other calls.
    pub(super) async fn finish_changes(mut self) {
        self.abandon_where(|kind| !matches!(kind, Kind::Change | Kind::Transaction));
        poll_fn(|cx| {
            self.poll(cx);
            self.drop_answers();
            if self.is_idle() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn abandon_where(&mut self, is_chosen: fn(Kind) -> bool) {
        let chosen = self.running.notes().filter(|(_, call)| is_chosen(call.kind));
        for id in chosen.map(|(id, _)| id).collect::<Vec<_>>() {
            self.abandon(id);
        }
    }

    /// Drops the answers that are ready.
    pub(super) fn drop_answers(&mut self) {
        self.account.refund(std::mem::take(&mut self.writing));
        self.answers.drain(..).for_each(|answer| self.account.refund(answer.charge));
    }

    fn refuse(&mut self, id: Option<u64>, problem: Problem) {
        self.granted_from = self.granted_from.max(id.map_or(0, |id| id.saturating_add(1)));
        let reply = self.caller.gateway().refuse(Protocol::Socket, problem);
        let charge = self.account.force(CALL_BYTES + reply.body.len());
        self.answers.push_back(Answer { id, reply, charge, holds_back: None });
    }

    /// Runs the calls that can go on.
    ///
    /// tokio's budget of 128 operations for each poll of a task is switched off here. Once it is used up, every other
    /// call would be polled in vain, and the answers could not be written. [`TURN`] takes its place.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        let turn = poll_fn(|cx| {
            self.running.collect_woken(cx);
            for _ in 0..TURN {
                let Some((id, call, reply)) = self.running.next_result() else { return Poll::Ready(()) };
                self.finish(id, call, reply);
            }
            Poll::Pending
        });
        if coop::unconstrained(turn).poll_unpin(cx).is_pending() {
            cx.waker().wake_by_ref();
        }
    }

    fn finish(&mut self, id: u64, call: InFlight, mut reply: Reply) {
        self.is_unauthenticated |= reply.status == StatusCode::UNAUTHORIZED;
        if matches!(call.kind, Kind::Acquire) && (trace::take_delay_is_explained() || !reply.status.is_success()) {
            self.granted_from = self.granted_from.max(id.saturating_add(1));
        }
        let (bytes, mut charge) = (reply.bytes(), Charge::default());
        if bytes > SMALL_ANSWER_BYTES {
            match (self.account.charge(bytes), call.kind) {
                (Some(more), _) => charge += more,
                (None, Kind::Change | Kind::Acquire) => charge += self.account.force(bytes),
                (None, Kind::Read | Kind::Watch | Kind::Snapshot) => {
                    reply = Code::Overloaded.because(OVERLOADED).into()
                }
                (None, Kind::Transaction) => {
                    let detail = "there was no memory for the answer; retry with the same key";
                    reply = Problem::outcome_unknown(detail).into();
                }
            }
        }
        let holds_back = match reply.take_next() {
            Some(next) => Some(self.continue_later(id, call, next)),
            None => {
                charge += call.charge;
                None
            }
        };
        self.answers.push_back(Answer { id: Some(id), reply, charge, holds_back });
    }

    /// Keeps a call in flight. Its next answer is made when the result is dropped.
    fn continue_later(&mut self, id: u64, call: InFlight, next: BoxFuture<'static, CallResult>) -> oneshot::Sender<()> {
        let (holds_back, written) = oneshot::channel();
        self.running.insert(id, call, written.then(|_| next).map(|result| result.unwrap_or_else(Reply::from)));
        holds_back
    }

    /// Returns a function that writes the answers that fit into one message, and returns the kind of that message. Call
    /// it when the previous message is sent.
    pub(super) fn next_message(&mut self) -> Option<impl FnOnce(&mut BytesMut) -> Data> {
        self.account.refund(std::mem::take(&mut self.writing));
        let mut size = 0;
        let fitting = self.answers.iter().take_while(|answer| {
            size += ENVELOPE_BYTES + answer.reply.bytes();
            size <= MESSAGE_BYTES
        });
        let count = fitting.count().max(1).min(self.answers.len());
        if count == 0 {
            // The queue is not charged, so it must not keep the size of a burst.
            self.answers.shrink_to(KEPT);
            return None;
        }
        Some(move |message: &mut BytesMut| {
            message.reserve(size);
            let mut attached = Vec::new();
            for (index, Answer { id, reply, charge, holds_back }) in self.answers.drain(..count).enumerate() {
                message.put_u8(if index == 0 { b'[' } else { b',' });
                message::write_answer(message, id, &reply, holds_back.is_some());
                attached.extend(reply.attached);
                self.writing += charge;
            }
            message.put_u8(b']');
            if attached.is_empty() {
                return Data::Text;
            }
            message.put_u8(0);
            attached.iter().flat_map(|attached| attached.values()).for_each(|value| message.extend_from_slice(value));
            Data::Binary
        })
    }
}

#[allow(clippy::manual_async_fn, reason = "an `async fn` would store the request twice")]
fn run<B: Backend>(caller: Arc<Caller<B>>, request: Request<SmolStr>, arrived: Instant) -> impl Future<Output = Reply> {
    async move {
        let mut call = match request.input.call(arrived) {
            Ok(call) => call,
            Err(problem) => return caller.gateway().refuse(Protocol::Socket, problem),
        };
        caller.call(&request.route, &mut call).await
    }
}

#[cfg(test)]
mod tests {
    use hyper::body::Incoming;
    use wardlock_client::Client;

    use super::*;
    use crate::{api::Api, http::Gateway};

    /// The size of the future that a function of four arguments returns.
    fn size<A, B, C, D, F: Future>(_: impl FnOnce(A, B, C, D) -> F) -> usize {
        size_of::<F>()
    }

    /// A limit is about 5 % above the size. To stay below it, box the rare path, or end a local before the `await`.
    #[test]
    fn the_futures_of_common_calls_stay_small() {
        let sizes = [
            (
                "a call on a socket, with the read of a lock",
                size(|(), caller, request, arrived| run::<Client>(caller, request, arrived)),
                1_400,
            ),
            ("an HTTP request, with the read of a lock", size(Gateway::<Client>::handle_for::<Incoming>), 2_080),
            ("an acquire", size(Api::<Client>::acquire_lock), 900),
            ("a release", size(Api::<Client>::release_lock), 900),
        ];
        assert!(sizes.iter().all(|(_, size, limit)| size <= limit), "sizes and limits in bytes: {sizes:#?}");
    }
}
