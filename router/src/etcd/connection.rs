//! One HTTP/2 connection. Its calls run in its task, so the responses that are ready together share a write.

use std::{future::poll_fn, io, net::SocketAddr, pin::pin, sync::OnceLock, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use h2::{Reason, RecvStream};
use http::Request;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, SemaphorePermit},
    time::{sleep, timeout},
};
use wardlock_link::tls::PeerCertificate;
use wardlock_wire::access::{BEARER_BYTES, Proof};

use super::{
    Server, calls,
    grpc::{MESSAGE_BYTES, Outgoing},
    status::{Code, Status},
};
use crate::{api::Backend, connections::Regular, logins::Login, memory::slow_readers::Evictable};

/// Maximum number of calls in flight on a connection, and on one that has not authenticated.
const CALLS: usize = 4_096;
const UNAUTHENTICATED_CALLS: usize = 64;
/// Maximum size of the headers of a call.
const HEADER_BYTES: u32 = BEARER_BYTES as u32 + (8 << 10);
/// Maximum size of the unread requests of a connection.
const WINDOW_BYTES: usize = 1 << 20;
/// Maximum memory for the frames that carry them. A client with 16,000 leases can send all its keep-alives at once.
const FRAME_OVERHEAD_BYTES: usize = 4 << 20;
/// The time that an idle client has to acknowledge a shutdown. Some libraries read only during a call.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Any byte stream, so that HTTP/2 is compiled once.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

pub(super) struct Connection<'a, B> {
    pub(super) server: &'a Server<B>,
    pub(super) proof: Proof,
    /// The client's address, for people who look at a lock or the log.
    pub(super) address: String,
    /// Permits for calls that wait for a lock. They leave room for the calls that release one.
    pub(super) waits: Semaphore,
    login: Mutex<Option<Login>>,
    slot: OnceLock<Regular>,
}

impl<'a, B: Backend> Connection<'a, B> {
    pub(super) fn new(server: &'a Server<B>, proof: Proof, peer: Option<(SocketAddr, Login)>) -> Self {
        let (from, login) = peer.unzip();
        let address = from.map(|from| from.to_string()).unwrap_or_default();
        let waits = Semaphore::new(CALLS / 2);
        Connection { server, proof, address, waits, login: Mutex::new(login), slot: OnceLock::new() }
    }

    pub(super) async fn run(self, stream: Box<dyn Transport>, certificate: Option<PeerCertificate>) -> io::Result<()> {
        if self.proof != Proof::Nothing {
            // If the gateway is full, the first call gets that error.
            let _ = self.admit();
        }
        let mut calls = FuturesUnordered::new();
        let ended = OptionFuture::from(certificate.as_ref().map(PeerCertificate::ended));
        let result = tokio::select! {
            biased;
            Some(why) = ended => Err(io::Error::other(why)),
            result = self.exchange(stream, &mut calls) => result,
        };
        // Calls that wait for a lock still have to leave its queue.
        while calls.next().await.is_some() {}
        result
    }

    /// Gives an authenticated connection one of the gateway's slots.
    pub(super) fn admit(&self) -> Result<(), Status> {
        if self.slot.get().is_none() {
            let full = Code::Unavailable.with("the gateway has reached its limit of connections");
            let _ = self.slot.set(self.server.slots.take().ok_or(full)?);
            self.login.lock().take();
        }
        Ok(())
    }

    /// Answers a call of a connection that has not authenticated, and holds the permit until the call ends or it has.
    async fn answer_stranger<'c>(
        &'c self,
        request: Request<RecvStream>,
        outgoing: Outgoing,
        permit: SemaphorePermit<'c>,
    ) {
        let (mut answer, mut permit) = (pin!(calls::answer(self, request, outgoing)), Some(permit));
        poll_fn(|context| {
            let polled = answer.as_mut().poll(context);
            permit.take_if(|_| self.slot.get().is_some());
            polled
        })
        .await;
    }

    async fn exchange<'c>(
        &'c self,
        stream: Box<dyn Transport>,
        calls: &mut FuturesUnordered<BoxFuture<'c, ()>>,
    ) -> io::Result<()> {
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(CALLS as u32)
            // A program that cancels a context resets all of its calls at once.
            .max_pending_accept_reset_streams(CALLS)
            .max_header_list_size(HEADER_BYTES)
            .initial_connection_window_size(self.server.api.memory().per_connection(WINDOW_BYTES) as u32)
            .data_frame_budget(FRAME_OVERHEAD_BYTES)
            .max_send_buffer_size(MESSAGE_BYTES)
            .handshake(Evictable::new(stream, self.server.api.unread(), 0));
        let login_time = self.server.config.header_timeout;
        let (mut login_over, mut stopping) = (pin!(sleep(login_time)), pin!(self.server.stopping.cancelled()));
        let mut http = timeout(login_time, handshake).await?.map_err(io::Error::other)?;
        let mut is_stopping = false;
        // Libraries connect long before their first call, and connect again at once if the connection is closed.
        let may_idle = self.login.lock().as_ref().is_some_and(Login::is_spare);
        loop {
            let is_done = is_stopping && calls.is_empty();
            tokio::select! {
                biased;
                () = &mut login_over, if !may_idle && self.slot.get().is_none() => if self.slot.get().is_none() {
                    return Err(io::ErrorKind::TimedOut.into());
                },
                () = &mut stopping, if !is_stopping => {
                    is_stopping = true;
                    http.graceful_shutdown();
                }
                Some(()) = calls.next() => {}
                accepted = http.accept() => {
                    let Some(accepted) = accepted else { return Ok(()) };
                    let (request, mut response) = accepted.map_err(io::Error::other)?;
                    // HTTP/2 does not count a cancelled call, which may still be running.
                    if self.slot.get().is_some() && calls.len() < CALLS {
                        calls.push(calls::answer(self, request, Outgoing::new(response)).boxed());
                    } else if calls.len() < UNAUTHENTICATED_CALLS
                        && let Ok(permit) = self.server.unauthenticated_calls.try_acquire()
                    {
                        calls.push(self.answer_stranger(request, Outgoing::new(response), permit).boxed());
                    } else {
                        response.send_reset(Reason::REFUSED_STREAM);
                    }
                    // Only now, because an idle client may not read. Open streams go on, and new calls move.
                    if !is_stopping && self.server.api.turnover().is_leaving() {
                        is_stopping = true;
                        http.graceful_shutdown();
                    }
                }
                () = async { sleep(CLOSE_TIMEOUT).await }, if is_done => return Ok(()),
            }
        }
    }
}
