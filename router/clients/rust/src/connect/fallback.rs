//! The fallback to TCP where UDP is blocked: the client's QUIC datagrams go through a WebSocket of a gateway.
//!
//! A listener for TCP on each node would need further open ports, and could pass no HTTP load balancer. The tunnel needs
//! only the URL that the user has given. The choice is made once, when the client connects.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        protocol::{Role, WebSocketConfig},
    },
};
use wardlock_link::{
    log_queue,
    quic::{Endpoint, Tunnel},
    random,
    tls::Identity,
};
use wardlock_placement::NodeId;

use super::gateway::Gateway;
use crate::{Client, ClientBuilder, ConnectError, Error};

/// The minimum time that UDP has before the tunnel is tried, too.
const HEAD_START: Duration = Duration::from_millis(250);
/// The minimum time for the last attempt over UDP.
const LAST_CHANCE: Duration = Duration::from_millis(400);
/// A tunnel that is silent for this long is opened again. Nodes acknowledge a keep-alive each second.
const SILENCE: Duration = Duration::from_secs(3);
/// The range of the pause before a tunnel is opened again, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 50..250;
/// The maximum size of a message from the gateway, which is one datagram.
const MESSAGE_BYTES: usize = 64 << 10;

/// Connects to the seeds over UDP, or else to these nodes through the gateway, which has named them in `answered_in`.
pub(super) async fn connect(
    builder: ClientBuilder,
    seeds: Vec<String>,
    gateway: &Gateway,
    nodes: &[NodeId],
    answered_in: Duration,
) -> Result<Client, ConnectError> {
    let identity = builder.load_identity()?;
    // A slow gateway means slow nodes or a slow machine, and the handshakes of a tunnel would add to their load.
    let head_start = (4 * answered_in).min(builder.timeout / 2).max(HEAD_START);
    let builder = builder.identity(identity.clone());
    let mut direct = pin!(builder.clone().connect_here(seeds.clone()));
    let mut tunneled = pin!(async {
        sleep(head_start).await;
        let began = Instant::now();
        // This attempt ends before the one over UDP, so that the error can name both causes.
        let limit = builder.timeout.saturating_sub(head_start + 3 * HEAD_START).max(builder.timeout / 4);
        through_tunnel(&builder.clone().timeout(limit), &identity, gateway, nodes)
            .await
            .map(|client| (client, began.elapsed()))
    });
    let mut has_socket = true;
    let (client, took) = tokio::select! {
        biased;
        connected = &mut direct => match connected {
            // The process may not even open a UDP socket.
            Err(error @ ConnectError::Bind(_)) => {
                has_socket = false;
                tunneled.await.map_err(|why| with_cause(error, &why))?
            }
            connected => return connected,
        },
        connected = &mut tunneled => match connected {
            Ok(connected) => connected,
            Err(why) => return direct.await.map_err(|error| with_cause(error, &why)),
        },
    };
    // The nodes may have been down or slow until now. A client that can do without the gateway must not depend on it.
    let last_chance = timeout(LAST_CHANCE.max(2 * took), builder.clone().connect_here(seeds));
    tokio::select! {
        biased;
        Ok(client) = &mut direct, if has_socket => return Ok(client),
        connected = last_chance => if let Ok(Ok(client)) = connected { return Ok(client) },
    }
    log_queue::emit(move || tracing::info!("no node answers over UDP: connected over TCP, through the gateway"));
    Ok(client)
}

/// Connects to a `wardlock dev --insecure`, whose nodes listen only inside its container. The builder's own certificates
/// take precedence over those in `pem`.
pub(super) async fn connect_to_open(
    builder: ClientBuilder,
    [ca, certificate, key]: &[String; 3],
    gateway: &Gateway,
    nodes: &[NodeId],
) -> Result<Client, ConnectError> {
    let identity = match builder.load_identity() {
        Err(ConnectError::NoCertificates) => Identity::from_pem(ca.as_bytes(), certificate.as_bytes(), key.as_bytes())?,
        loaded => loaded?,
    };
    through_tunnel(&builder, &identity, gateway, nodes).await.map_err(|why| Error::Unreachable { why }.into())
}

/// Adds the failure of the tunnel to that of UDP.
fn with_cause(error: ConnectError, tunnel: &str) -> ConnectError {
    let direct = error.to_string();
    if direct == tunnel {
        return error;
    }
    Error::Unreachable { why: format!("{direct}; the fallback to TCP through the gateway failed, too: {tunnel}") }
        .into()
}

async fn through_tunnel(
    builder: &ClientBuilder,
    identity: &Identity,
    gateway: &Gateway,
    nodes: &[NodeId],
) -> Result<Client, String> {
    let first = gateway.tunnel(identity).await?;
    let (endpoint, tunnel) =
        Endpoint::tunneled(identity, &builder.cluster, builder.link.clone()).map_err(|error| error.to_string())?;
    tokio::spawn(keep_open(tunnel, first, gateway.clone(), identity.clone()));
    let client = Client::with_dialer(Arc::new(endpoint), nodes.iter().copied().map(Tunnel::seed));
    client.connected(builder.timeout).await.map_err(|error| error.to_string())?;
    Ok(client)
}

/// Carries the packets until the endpoint is gone. QUIC makes up for those that are lost between two connections.
async fn keep_open(mut tunnel: Tunnel, first: TokioIo<Upgraded>, gateway: Gateway, identity: Identity) {
    let mut connection = Ok(first);
    loop {
        match connection {
            Ok(connection) => carry(&mut tunnel, connection).await,
            Err(why) => tracing::debug!(why, "the tunnel cannot be opened"),
        }
        if tunnel.outgoing.is_closed() {
            return;
        }
        sleep(Duration::from_millis(random::within(PAUSE_MS))).await;
        // A load balancer may have a gateway that works, while this attempt hangs.
        connection = timeout(SILENCE, gateway.tunnel(&identity)).await.unwrap_or_else(|late| Err(late.to_string()));
        // Old packets would only start handshakes that the endpoint has given up.
        while tunnel.outgoing.try_recv().is_ok() {}
    }
}

/// Carries packets until the connection fails or the endpoint is gone.
async fn carry(Tunnel { outgoing, incoming }: &mut Tunnel, connection: TokioIo<Upgraded>) {
    let limit = Some(MESSAGE_BYTES);
    let config = WebSocketConfig::default().read_buffer_size(16 << 10).max_message_size(limit).max_frame_size(limit);
    let (mut sink, mut messages) =
        WebSocketStream::from_raw_socket(connection, Role::Client, Some(config)).await.split();
    let write = async {
        let mut packets = Vec::new();
        while outgoing.recv_many(&mut packets, 64).await > 0 {
            for packet in packets.drain(..) {
                sink.feed(Message::Binary(packet)).await.ok()?;
            }
            sink.flush().await.ok()?;
        }
        sink.close().await.ok()
    };
    let read = async {
        loop {
            if let Message::Binary(packet) = timeout(SILENCE, messages.next()).await.ok()??.ok()? {
                incoming.send(packet).await.ok()?;
            }
        }
    };
    let _: Option<()> = tokio::select! {
        ended = write => ended,
        ended = read => ended,
    };
}
