//! The calls of a socket, from their arrival until their answers are written.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{BufMut, BytesMut};
use futures_util::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use http::StatusCode;
use tokio::task::coop;
use wardlock_link::internal::requests::Protocol;
use wardlock_wire::internal::RequestOutcome;

use super::{
    Budget, TURN,
    budget::{Account, Charge},
    message::{self, Item, Request},
};
use crate::{
    api::{Backend, Caller, Code, Problem, Reply, Route, read_window::SocketWindows},
    random,
};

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
    windows: Arc<SocketWindows>,
    running: FuturesUnordered<Abortable<BoxFuture<'static, (u64, Reply)>>>,
    in_flight: random::Map<u64, InFlight>,
    answers: VecDeque<Answer>,
    /// The charge for the answers in the message that is being written.
    writing: Charge,
    is_unauthenticated: bool,
    /// Whether the client is known to connect again, and to retry its open calls.
    reconnects: bool,
}

struct InFlight {
    abort: AbortHandle,
    charge: Charge,
    kind: Kind,
    /// The body of a change without a key. Only a socket that is about to close looks for a `seq` in it.
    unkeyed: Option<Arc<str>>,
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
    /// A request for locks, or a page of a watch. It may take long, and is of no use without its client.
    Acquire,
    Watch,
    /// The answer to any other change is small.
    Change,
}

struct Answer {
    id: Option<u64>,
    reply: Reply,
    charge: Charge,
}

impl<B: Backend> Calls<B> {
    pub(super) fn new(caller: Arc<Caller<B>>, reconnects: bool, budget: &Arc<Budget>) -> Calls<B> {
        Calls {
            caller,
            account: Account::new(budget),
            windows: Arc::default(),
            running: FuturesUnordered::new(),
            in_flight: random::Map::default(),
            answers: VecDeque::new(),
            writing: Charge::default(),
            is_unauthenticated: false,
            reconnects,
        }
    }

    /// Whether another message may be read.
    pub(super) fn has_room(&self) -> bool {
        !self.account.is_overdrawn()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.answers.is_empty()
    }

    pub(super) fn reconnects(&self) -> bool {
        self.reconnects
    }

    /// Whether the client would lose nothing if the socket closed now.
    pub(super) fn can_move(&self) -> bool {
        self.reconnects && self.in_flight.values().all(InFlight::is_repeatable)
    }

    /// Whether only waits are left, which the client will send to its next gateway.
    pub(super) fn has_only_movable_waits(&self) -> bool {
        let are_waits = self.in_flight.values().all(|call| matches!(call.kind, Kind::Acquire | Kind::Watch));
        self.answers.is_empty() && are_waits && self.can_move()
    }

    /// Whether a call has failed because the credential is not valid.
    pub(super) fn is_unauthenticated(&self) -> bool {
        self.is_unauthenticated
    }

    /// Starts or refuses the calls of a message, and returns their number.
    pub(super) fn start(&mut self, message: &[u8]) -> usize {
        let mut items = 0;
        message::parse(message, |item| {
            items += 1;
            match item {
                Err(problem) => self.refuse(None, problem),
                Ok((id, Ok(Item::Abandon))) => self.abandon(id),
                Ok((id, _)) if self.in_flight.contains_key(&id) => {
                    self.refuse(None, Problem::field("id", format!("id: call {id} is still in flight")));
                }
                Ok((id, Ok(Item::Call(request)))) => self.start_call(id, request),
                Ok((id, Err(problem))) => self.refuse(Some(id), problem),
            }
        });
        items
    }

    fn start_call(&mut self, id: u64, request: Request<&str>) {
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
            Route::Txn => Kind::Transaction,
            _ if request.route.method().is_safe() => Kind::Read,
            _ => Kind::Change,
        };
        self.reconnects = self.reconnects || request.shows_retries();
        let is_unkeyed = !request.has_key() && !request.route.method().is_safe();
        let Request { route, input } = request.into_owned();
        let unkeyed = is_unkeyed.then(|| input.body());
        let (caller, windows) = (Arc::clone(&self.caller), Arc::clone(&self.windows));
        let run = async move {
            let mut call = match input.call() {
                Ok(call) => call,
                Err(problem) => return (id, caller.gateway().refuse(Protocol::Socket, problem)),
            };
            call.client = Some(&*caller);
            call.socket_windows = Some(&windows);
            (id, caller.call(route, &mut call).await)
        };
        let (abort, registration) = AbortHandle::new_pair();
        self.running.push(Abortable::new(run.boxed(), registration));
        self.in_flight.insert(id, InFlight { abort, charge, kind, unkeyed });
    }

    fn abandon(&mut self, id: u64) {
        if let Some(call) = self.in_flight.remove(&id) {
            call.abort.abort();
            self.account.refund(call.charge);
        }
    }

    /// Abandons the requests for locks and the watches, because their client has left.
    pub(super) fn abandon_waits(&mut self, cx: &mut Context<'_>) {
        self.abandon_where(|kind| matches!(kind, Kind::Acquire | Kind::Watch));
        self.poll(cx);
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
        let chosen = self.in_flight.iter().filter(|(_, call)| is_chosen(call.kind));
        for id in chosen.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.abandon(id);
        }
    }

    /// Drops the answers that are ready.
    pub(super) fn drop_answers(&mut self) {
        self.account.refund(std::mem::take(&mut self.writing));
        self.answers.drain(..).for_each(|answer| self.account.refund(answer.charge));
    }

    fn refuse(&mut self, id: Option<u64>, problem: Problem) {
        let reply = self.caller.gateway().refuse(Protocol::Socket, problem);
        let charge = self.account.force(CALL_BYTES + reply.body.len());
        self.answers.push_back(Answer { id, reply, charge });
    }

    /// Runs the calls that can go on.
    ///
    /// tokio's budget of 128 operations for each poll of a task is switched off here. Once it is used up, every other
    /// call would be polled in vain, and the answers could not be written. [`TURN`] takes its place.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        let turn = poll_fn(|cx| {
            for _ in 0..TURN {
                match self.running.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok((id, reply)))) => self.finish(id, reply),
                    Poll::Ready(Some(Err(_abandoned))) => {}
                    Poll::Ready(None) | Poll::Pending => return Poll::Ready(()),
                }
            }
            Poll::Pending
        });
        if coop::unconstrained(turn).poll_unpin(cx).is_pending() {
            cx.waker().wake_by_ref();
        }
    }

    fn finish(&mut self, id: u64, mut reply: Reply) {
        let Some(InFlight { mut charge, kind, .. }) = self.in_flight.remove(&id) else { return };
        self.is_unauthenticated |= reply.status == StatusCode::UNAUTHORIZED;
        let bytes = reply.body.len();
        if bytes > SMALL_ANSWER_BYTES {
            match (self.account.charge(bytes), kind) {
                (Some(more), _) => charge += more,
                (None, Kind::Change | Kind::Acquire) => charge += self.account.force(bytes),
                (None, Kind::Read | Kind::Watch) => reply = Code::Overloaded.because(OVERLOADED).into(),
                (None, Kind::Transaction) => {
                    let detail = "there was no memory for the answer; retry with the same key";
                    reply = Problem::outcome_unknown(detail).into();
                }
            }
        }
        self.answers.push_back(Answer { id: Some(id), reply, charge });
    }

    /// Returns a function that writes the answers that fit into one message. Call it when the previous message is sent.
    pub(super) fn next_message(&mut self) -> Option<impl FnOnce(&mut BytesMut)> {
        self.account.refund(std::mem::take(&mut self.writing));
        let mut size = 0;
        let fitting = self.answers.iter().take_while(|answer| {
            size += ENVELOPE_BYTES + answer.reply.body.len();
            size <= MESSAGE_BYTES
        });
        let count = fitting.count().max(1).min(self.answers.len());
        if count == 0 {
            self.shrink();
            return None;
        }
        Some(move |message: &mut BytesMut| {
            message.reserve(size);
            for (index, Answer { id, reply, charge }) in self.answers.drain(..count).enumerate() {
                message.put_u8(if index == 0 { b'[' } else { b',' });
                message::write_answer(message, id, &reply);
                self.writing += charge;
            }
            message.put_u8(b']');
        })
    }

    /// Frees the tables after a burst, because they are not charged.
    fn shrink(&mut self) {
        const KEPT: usize = 256;
        self.answers.shrink_to(KEPT);
        if self.in_flight.capacity() > 8 * self.in_flight.len().max(KEPT) {
            self.in_flight.shrink_to(KEPT);
        }
    }
}
