//! One connection: its lanes, its waiting calls, and the task that runs it.
//!
//! # Promises
//! 1. A connection ends as a whole: if one stream breaks the protocol, all of its streams are closed. Other connections
//!    are not affected.
//! 2. When a connection ends, every waiting call is completed first. Then the handler is informed, once.
//! 3. Only nodes have the lanes for logs and snapshots. A client that opens one is disconnected.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use quinn::{ConnectionError, RecvStream, SendStream};
use tokio::{io::AsyncReadExt, task::JoinSet};
use wardlock_placement::{ClusterVersion, Lineage};
use wardlock_wire::{Body, ClientCertificate, Lane, Message, Op, Refusal, frame::Decoder, operation};

use super::{
    DialError, Shared,
    code::{self, CloseCode},
    duplicates,
    hello::Handshake,
    lane::{self, Outgoing},
    peer_timeout::PeerTimeout,
    renewal::Certificates,
    settings,
    silence::Silence,
    threads::Driver,
};
use crate::{
    CallError, Peer, PendingReply, Replier,
    address_shares::Place,
    log_queue,
    pending::Pending,
    requests::{self, Sender, Stopwatch},
    wakeups::batched,
};

/// The least free space in the buffer for each read.
const READ_BYTES: usize = 32 << 10;
/// An empty receive buffer larger than this is freed.
const KEEP_BYTES: usize = 1 << 20;
/// The time for readers to deliver what had arrived when the connection ended.
const LAST_WORDS: Duration = Duration::from_millis(200);

pub(super) struct Connection {
    pub(super) peer: Peer,
    /// The number of the peer's process.
    pub(super) boot: u64,
    /// The highest cluster version that both sides read.
    pub(super) cluster_version: ClusterVersion,
    /// The lineage that the peer named in its hello.
    pub(super) lineage: Option<Lineage>,
    /// Whether this side dialed.
    pub(super) dialed: bool,
    pub(super) since: Instant,
    pub(super) certificates: Certificates,
    pub(super) silence: Silence,
    quic: quinn::Connection,
    /// Only for a peer that is a node.
    timeout: Option<Arc<PeerTimeout>>,
    pending: Arc<Pending>,
    lanes: [Option<Arc<Outgoing>>; Lane::ALL.len()],
    /// The place of an accepted client, which is free again when the connection is dropped.
    slot: Option<Place>,
}

/// Returns whether two peers have a lane.
fn has_lane(between_nodes: bool, lane: Lane) -> bool {
    between_nodes || matches!(lane, Lane::Urgent | Lane::Client)
}

impl Connection {
    /// Opens the other lanes, registers the connection and starts its tasks.
    pub(super) async fn start(
        shared: &Arc<Shared>,
        (quic, driver): (quinn::Connection, Driver),
        peer: Peer,
        dialed: bool,
        handshake: Handshake,
        certificates: Certificates,
        slot: Option<Place>,
    ) -> Result<Arc<Connection>, DialError> {
        if let Some(node) = peer.node {
            settings::raise_receive_window(&quic);
            shared.resolver.connected(node, quic.remote_address());
        }
        let between_nodes = peer.node.is_some() && shared.hello.node.is_some();
        let mut lanes = [const { None }; Lane::ALL.len()];
        let mut writers = Vec::with_capacity(Lane::ALL.len());
        let mut urgent = Some(handshake.sending);
        for lane in Lane::ALL.into_iter().filter(|lane| has_lane(between_nodes, *lane)) {
            // The urgent stream is the first, and already carries the hello.
            let (stream, announced) = match urgent.take() {
                Some(stream) => (stream, true),
                None => (open(&quic, lane).await?, false),
            };
            let call_bytes = if shared.hello.node.is_some() { lane.frame_bytes() } else { lane.call_bytes() };
            let outgoing =
                Arc::new(Outgoing::new(lane, call_bytes, handshake.cluster_version, quic.clone(), announced));
            writers.push((outgoing.clone(), stream));
            lanes[lane as usize] = Some(outgoing);
        }
        let connection = Arc::new(Connection {
            timeout: peer.node.map(|_| Arc::new(PeerTimeout::new(quic.clone()))),
            peer,
            boot: handshake.hello.boot,
            cluster_version: handshake.cluster_version,
            lineage: handshake.lineage,
            dialed,
            since: Instant::now(),
            certificates,
            silence: Silence::new(Instant::now()),
            quic,
            pending: Pending::new(),
            lanes,
            slot,
        });
        shared.table.insert(shared, &connection);
        let runtime = shared.threads.assign(driver, connection.peer.node).unwrap_or_else(|| shared.runtime.clone());
        for (outgoing, stream) in writers {
            let writer = batched(lane::write(outgoing, stream, connection.timeout.clone()));
            shared.writers.spawn_on(writer, &runtime);
        }
        let running = run(shared.clone(), connection.clone(), handshake.receiving, handshake.buffer);
        runtime.spawn(running);
        Ok(connection)
    }

    /// Sends a call to the peer. `is_measured` says that this side measures its request.
    pub(super) fn call(&self, lane: Lane, body: &Body, is_measured: bool) -> PendingReply {
        let Some(outgoing) = &self.lanes[lane as usize] else {
            return PendingReply::failed(CallError::NotSent("clients have no such lane".into()));
        };
        if self.cluster_version < ClusterVersion::LATEST
            && let Err(refusal) = body.check_readable(self.cluster_version)
        {
            return PendingReply::failed(refusal.into());
        }
        if outgoing.sheds(body) {
            return PendingReply::failed(Refusal::Overloaded.into());
        }
        let waiting = match self.pending.enter() {
            Ok(waiting) => waiting,
            Err(error) => return PendingReply::failed(error),
        };
        // A node of the previous release does not say when a call has queued.
        if self.cluster_version < ClusterVersion::LATEST && operation(body).is_some_and(Op::may_queue) {
            self.pending.set_queued(waiting.id());
        }
        self.silence.note_call(Instant::now);
        match outgoing.call(waiting.id(), body, is_measured) {
            Ok(()) => PendingReply::sent(waiting),
            Err(error) => PendingReply::failed(CallError::NotSent(error.to_string())),
        }
    }

    /// Sends a [`Message::Retried`], and returns whether that was possible.
    pub(super) fn report(&self, retried: &Message) -> bool {
        self.lanes[Lane::Client as usize].as_ref().is_some_and(|outgoing| outgoing.notify(retried))
    }

    /// Returns the certificate of the peer if it is a client.
    pub(super) fn client(&self) -> Option<ClientCertificate> {
        let expires = self.slot.as_ref().and(u64::try_from(self.certificates.peer.expires()).ok())?;
        Some(ClientCertificate { from: self.remote_address(), expires })
    }

    pub(super) fn remote_address(&self) -> SocketAddr {
        let from = self.quic.remote_address();
        SocketAddr::new(from.ip().to_canonical(), from.port())
    }

    /// Returns whether calls can be sent.
    pub(super) fn is_open(&self) -> bool {
        self.pending.is_open()
    }

    /// Closes the connection now.
    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        self.pending.retire();
        code::close(&self.quic, code, reason);
    }

    /// Refuses new calls, and sends what is queued.
    pub(super) fn finish(&self) {
        self.pending.retire();
        self.lanes.iter().flatten().for_each(|outgoing| outgoing.finish());
    }

    /// Handles a message.
    fn dispatch(
        &self,
        shared: &Shared,
        sink: &Arc<Outgoing>,
        message: Message,
        arrived: tokio::time::Instant,
    ) -> Result<(), &'static str> {
        let caller = self.peer.client.as_ref().zip(shared.hello.node);
        let is_measured = matches!(message, Message::MeasuredCall { .. });
        match message {
            Message::Call { id, body } | Message::MeasuredCall { id, body } => {
                let counted = caller.filter(|_| !is_measured);
                let stopwatch = counted.and_then(|(client, here)| Stopwatch::start(&body, client, here, arrived));
                let reply = Replier::new(sink.clone(), id, self.peer.connection).timed(stopwatch);
                shared.service.call(&self.peer, body, reply);
                Ok(())
            }
            Message::Timing { id, timing } => {
                self.pending.set_timing(id, timing);
                Ok(())
            }
            Message::Queued { id } => {
                self.pending.set_queued(id);
                Ok(())
            }
            Message::Retried(request) => {
                if let Some((client, _)) = caller {
                    requests::record_reported(*request, || Sender::named(client));
                }
                Ok(())
            }
            Message::Reply { id, result } => {
                self.pending.complete(id, result.map_err(Into::into));
                Ok(())
            }
            Message::Hello(_) | Message::Greeting(..) | Message::NodeHello(..) => Err("a second hello"),
        }
    }
}

async fn open(quic: &quinn::Connection, lane: Lane) -> Result<SendStream, ConnectionError> {
    let stream = quic.open_uni().await?;
    let _ = stream.set_priority(lane::priority(lane));
    Ok(stream)
}

/// Runs the connection until it ends.
async fn run(shared: Arc<Shared>, connection: Arc<Connection>, urgent: RecvStream, buffer: BytesMut) {
    let mut readers = JoinSet::new();
    let mut opened = [false; Lane::ALL.len()];
    opened[Lane::Urgent as usize] = true;
    readers.spawn(read(shared.clone(), connection.clone(), Lane::Urgent, urgent, buffer));
    let expiry = shared.runtime.spawn(close_with_certificate(connection.clone()));
    // The lane numbers are read here, one stream after another, because a peer sends them at once.
    let timed_out = async {
        match &connection.timeout {
            Some(timeout) => timeout.elapsed().await,
            None => std::future::pending().await,
        }
        connection.close(CloseCode::Silent, "the peer does not acknowledge anything");
        std::future::pending::<()>().await;
    };
    tokio::pin!(timed_out);
    let ended = loop {
        let accepted = tokio::select! {
            accepted = connection.quic.accept_uni() => accepted,
            () = &mut timed_out => continue,
        };
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err(ended) => break ended,
        };
        let number = match stream.read_u8().await {
            Ok(number) => number,
            Err(_) => {
                connection.close(CloseCode::Protocol, "a stream without a lane");
                continue;
            }
        };
        match Lane::from_number(number) {
            Some(lane) if connection.lanes[lane as usize].is_some() && !opened[lane as usize] => {
                opened[lane as usize] = true;
                readers.spawn(read(shared.clone(), connection.clone(), lane, stream, BytesMut::new()));
            }
            _ => connection.close(CloseCode::Protocol, "a lane that is not open to this peer"),
        }
    };
    expiry.abort();
    tracing::debug!(peer = ?connection.peer, %ended, "a connection has ended");
    if let Some(node) = connection.peer.node {
        duplicates::note_close(&shared, node, &connection.quic);
    }
    // Readers end by themselves once they have delivered what had arrived.
    let delivered = async { while readers.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(LAST_WORDS, delivered).await;
    readers.shutdown().await;
    shared.table.remove(&connection);
    connection.lanes.iter().flatten().for_each(|outgoing| outgoing.close());
    connection.pending.end();
    shared.service.closed(&connection.peer);
}

async fn close_with_certificate(connection: Arc<Connection>) {
    let why = connection.certificates.peer.ended().await;
    let peer = connection.quic.remote_address();
    connection.close(CloseCode::Identity, &why);
    // No warning: after a renewal this is normal, and otherwise the next handshake fails with one.
    log_queue::emit(move || tracing::info!(%peer, why, "closing a connection"));
}

/// Reads one lane until it ends.
async fn read(shared: Arc<Shared>, connection: Arc<Connection>, lane: Lane, stream: RecvStream, buffer: BytesMut) {
    match frames(&shared, &connection, lane, stream, buffer).await {
        // The peer is closing and reads no more calls.
        Ok(()) => connection.pending.retire(),
        Err(why) => {
            if let Some(suppressed) = shared.refusals.allow(&why) {
                let (peer, why) = (format!("{:?}", connection.peer), why.clone());
                log_queue::emit(
                    move || tracing::warn!(%peer, ?lane, why, suppressed, "closing a connection that breaks the protocol"),
                );
            }
            connection.close(CloseCode::Protocol, &why);
        }
    }
}

/// Reads frames. Returns an error only if the peer broke the protocol.
async fn frames(
    shared: &Shared,
    connection: &Connection,
    lane: Lane,
    mut stream: RecvStream,
    mut buffer: BytesMut,
) -> Result<(), String> {
    let Some(sink) = &connection.lanes[lane as usize] else { return Ok(()) };
    // A client is never called, so it sends only calls.
    let limit = if connection.peer.node.is_some() { lane.frame_bytes() } else { lane.call_bytes() };
    let decoder = Decoder::new(limit);
    loop {
        let arrived = tokio::time::Instant::now();
        connection.silence.note_message();
        while let Some(message) = decoder.decode(&mut buffer).map_err(|error| error.to_string())? {
            connection.dispatch(shared, sink, message, arrived)?;
        }
        if buffer.is_empty() && buffer.capacity() > KEEP_BYTES {
            buffer = BytesMut::new();
        }
        // The buffer grows with the received bytes, not with the length that a frame claims.
        buffer.reserve(READ_BYTES);
        match stream.read_buf(&mut buffer).await {
            Ok(0) if buffer.is_empty() => return Ok(()),
            Ok(0) => return Err("the stream ended within a frame".into()),
            // A stream that always has more to read must not block the thread.
            Ok(READ_BYTES..) if lane == Lane::Client => tokio::task::yield_now().await,
            Ok(_) => tokio::task::consume_budget().await,
            // The peer has reset the stream, or the connection has ended: there is nothing more to read.
            Err(_) => return Ok(()),
        }
    }
}
