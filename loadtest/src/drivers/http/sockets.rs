//! A fixed number of WebSockets that stay open, like those of so many processes with a client library.
//!
//! # Promises
//! 1. A socket that closes is replaced at once, so no later call waits for the handshake.
//! 2. While no gateway takes it, a socket is opened again only for a call, and after a backoff.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::de::DeserializeOwned;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    channel::Call,
    retry::{Reply, Unanswered, backoff},
    socket::Socket,
};
use crate::drivers::{
    Failure, TIMEOUT,
    connections::OPENING,
    failover::{Route, Servers},
    server::Server,
};

/// The sockets, with bodies of the type `B`.
pub(super) struct Sockets<B> {
    gateways: Arc<Servers>,
    slots: Vec<Slot<B>>,
}

/// The result of the last attempt to open a socket.
type Opened<B> = Result<Arc<(Route, Socket<B>)>, Failure>;

struct Slot<B> {
    current: watch::Receiver<Opened<B>>,
    /// Asks for another attempt to open the socket.
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl<B: DeserializeOwned + Send + 'static> Sockets<B> {
    /// Opens `count` sockets in all to `gateways`.
    pub(super) async fn open(gateways: &[Server], count: u32) -> Result<Sockets<B>, Failure> {
        let gateways = Arc::new(Servers::new(gateways.to_vec()));
        let slots = stream::iter(0..count as usize).map(|number| Slot::open(Arc::clone(&gateways), number));
        let slots = slots.buffered(OPENING).try_collect().await?;
        Ok(Sockets { gateways, slots })
    }

    pub(super) fn count(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Sends a call once. `should_leave` tells by a response whether another gateway may do better.
    pub(super) async fn call(
        &self,
        call: &Call<'_>,
        limit: Duration,
        should_leave: fn(StatusCode, Option<&B>) -> bool,
    ) -> Result<Reply<B>, Unanswered> {
        let timed_out = || Unanswered::Lost(Failure::new("timeout"));
        let exchange = async {
            let link = self.slots[call.socket].link().await.map_err(Unanswered::NotSent)?;
            let (route, socket) = &*link;
            let sent = socket.exchange(&call.method, call.path, call.body);
            let answered = match call.patience {
                Some(patience) => timeout(patience, sent).await.inspect_err(|_| socket.close()),
                None => Ok(sent.await),
            };
            let reply = match answered.map_err(|_| timed_out())? {
                Ok(reply) => reply,
                Err(_) if socket.was_closed_as_planned() => return Err(Unanswered::Reconnect),
                Err(failure) => return Err(Unanswered::Lost(failure)),
            };
            // The credential of the handshake applies to every call.
            let needs_credential = reply.status == StatusCode::UNAUTHORIZED;
            if needs_credential || should_leave(reply.status, Some(&reply.body)) && self.gateways.may_leave(*route) {
                socket.close();
            }
            Ok(reply)
        };
        timeout(limit, exchange).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

impl<B: DeserializeOwned + Send + 'static> Slot<B> {
    async fn open(gateways: Arc<Servers>, number: usize) -> Result<Slot<B>, Failure> {
        let (opened, current) = watch::channel(Ok(connect(&gateways, number).await?));
        let wanted = Arc::new(Notify::new());
        let task = tokio::spawn(keep_open(gateways, number, opened, Arc::clone(&wanted)));
        Ok(Slot { current, wanted, _task: AbortOnDropHandle::new(task) })
    }

    /// The open socket, or the result of the next attempt to open one.
    async fn link(&self) -> Opened<B> {
        let open = |opened: &Opened<B>| opened.as_ref().ok().filter(|link| link.1.is_open()).cloned();
        if let Some(link) = open(&self.current.borrow()) {
            return Ok(link);
        }
        let mut current = self.current.clone();
        if let Some(link) = open(&current.borrow_and_update()) {
            return Ok(link);
        }
        self.wanted.notify_one();
        current.changed().await.map_err(|_| Failure::new("closing"))?;
        current.borrow().clone()
    }
}

async fn keep_open<B: DeserializeOwned + Send + 'static>(
    gateways: Arc<Servers>,
    number: usize,
    opened: watch::Sender<Opened<B>>,
    wanted: Arc<Notify>,
) {
    loop {
        let last = opened.borrow().clone();
        if let Ok(link) = last {
            let (route, socket) = &*link;
            socket.closed().await;
            if !socket.was_closed_as_planned() {
                gateways.failed(*route);
            }
            // A gateway may close each new socket at once.
            if let Some(pause) = backoff().checked_sub(route.opened.elapsed()) {
                sleep(pause).await;
            }
        } else {
            sleep(backoff()).await;
            wanted.notified().await;
        }
        // The box keeps the handshake out of the task of every open socket.
        drop(opened.send_replace(Box::pin(connect(&gateways, number)).await));
    }
}

async fn connect<B: DeserializeOwned + Send + 'static>(gateways: &Servers, number: usize) -> Opened<B> {
    let connected = timeout(TIMEOUT, gateways.connect(number, Socket::open_as_library)).await;
    connected.map_err(|_| Failure::new("timeout"))?.map(Arc::new)
}
