//! The settings of QUIC: limits, transport parameters, the socket, and the key for resets.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use quinn::{
    AckFrequencyConfig, ClientConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig, TransportConfig,
    VarInt,
    congestion::CubicConfig,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use quinn_proto::{
    HashedConnectionIdGenerator,
    crypto::{CryptoError, HmacKey},
};
use rustls::crypto::tls13::{Hkdf, OkmBlock};
use socket2::{SockRef, Socket};
use wardlock_wire::Lane;

use super::accept::HANDSHAKES;
use crate::{
    log_queue,
    tls::{Identity, TlsError, protocol_names},
};

/// The limits and timings of an endpoint.
#[derive(Clone, Debug)]
pub struct LinkConfig {
    /// The most connected clients, an eighth of them only for addresses that have few. A router counts as one client;
    /// each takes some tens of kilobytes. Default 4,096.
    pub clients: usize,
    /// The timeout of a new connection, with the hello. Default 4 s.
    pub handshake_timeout: Duration,
    /// The time without any packet after which a connection is dead. A shorter one detects a frozen peer sooner, but
    /// can end connections to peers that only stall. Default 4 s.
    pub idle_timeout: Duration,
    /// How often an idle connection sends a keep-alive. Default 1 s.
    pub keep_alive: Duration,
    /// Whether connections search for the largest datagram that their path carries. That takes a dozen probes each,
    /// which a process with only a few small calls does not earn back. Default true.
    pub probes_mtu: bool,
}

impl Default for LinkConfig {
    fn default() -> LinkConfig {
        LinkConfig {
            clients: 4_096,
            handshake_timeout: Duration::from_secs(4),
            idle_timeout: Duration::from_secs(4),
            keep_alive: Duration::from_secs(1),
            probes_mtu: true,
        }
    }
}

/// The requested size of the kernel's buffers for datagrams in each direction. The kernel may give less.
const SOCKET_BYTES: usize = 4 << 20;
/// How much a peer can send ahead of its reader, on one lane and on all together. Any peer begins with the window of a
/// client, because there can be thousands of these.
const STREAM_WINDOW: u32 = 8 << 20;
const CLIENT_WINDOW: u32 = 1 << 20;
const NODE_WINDOW: u32 = 16 << 20;

/// The largest datagram of a node, if its network has jumbo frames. The library hands the kernel ten at once, which
/// together must stay below 64 KiB.
const NODE_DATAGRAM_BYTES: u16 = 6_400;

/// The size that every path carries, by the rules of QUIC.
const MIN_DATAGRAM_BYTES: u16 = 1_200;

/// The number of packets that a peer may receive before it must acknowledge them at once.
const UNACKNOWLEDGED_PACKETS: u32 = 10;
/// The first congestion window in bytes. It must hold more packets than that, or the first large message of a connection
/// waits 25 ms for a delayed acknowledgement.
const INITIAL_WINDOW: u64 = 3 * UNACKNOWLEDGED_PACKETS as u64 * 1_500;

/// Raises the receive window for a peer that is a node.
pub(super) fn raise_receive_window(connection: &quinn::Connection) {
    connection.set_receive_window(VarInt::from_u32(NODE_WINDOW));
}

fn transport(identity: &Identity, config: &LinkConfig, window: u32) -> Result<Arc<TransportConfig>, TlsError> {
    let idle = IdleTimeout::try_from(config.idle_timeout).map_err(|error| TlsError::Unusable(error.to_string()))?;
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_PACKETS));
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_uni_streams(VarInt::from_u32(Lane::ALL.len() as u32))
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(config.keep_alive))
        .initial_rtt(Duration::from_millis(20))
        .send_fairness(false)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(congestion))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(window))
        .send_window(u64::from(NODE_WINDOW));
    if !config.probes_mtu {
        transport.mtu_discovery_config(None);
    } else if identity.node().is_some() {
        // A client may be behind a tunnel, which takes only datagrams of the usual size.
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(NODE_DATAGRAM_BYTES);
        transport.mtu_discovery_config(Some(discovery));
    }
    Ok(Arc::new(transport))
}

pub(super) fn server(identity: &Identity, config: &LinkConfig) -> Result<ServerConfig, TlsError> {
    let mut server = ServerConfig::with_crypto(server_crypto(identity)?);
    server.transport_config(transport(identity, config, CLIENT_WINDOW)?);
    server.max_incoming(2 * HANDSHAKES).incoming_buffer_size(64 << 10);
    Ok(server)
}

/// Returns the same configuration with other certificates.
pub(super) fn with_certificates(server: &ServerConfig, identity: &Identity) -> Result<ServerConfig, TlsError> {
    let mut server = server.clone();
    server.crypto = server_crypto(identity)?;
    Ok(server)
}

fn server_crypto(identity: &Identity) -> Result<Arc<QuicServerConfig>, TlsError> {
    let tls = QuicServerConfig::try_from(identity.server_config(&protocol_names())?);
    tls.map(Arc::new).map_err(|error| TlsError::Unusable(error.to_string()))
}

pub(super) fn client(identity: &Identity, config: &LinkConfig) -> Result<ClientConfig, TlsError> {
    let tls = QuicClientConfig::try_from(identity.quic_client_config()?)
        .map_err(|error| TlsError::Unusable(error.to_string()))?;
    let mut client = ClientConfig::new(Arc::new(tls));
    client.transport_config(transport(identity, config, NODE_WINDOW)?);
    Ok(client)
}

/// Returns the endpoint's configuration. A restarted node must tell its peers at once that their connections are gone,
/// so that they need not wait for the timeout. So the key of its resets and the prefix of its connection ids must not
/// change at a restart: both are derived from its private key.
pub(super) fn endpoint(identity: &Identity, link: &LinkConfig, is_tunneled: bool) -> EndpointConfig {
    let suite = rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13();
    let secrets = (identity.derived_secret(b"wardlock quic reset"), identity.derived_secret(b"wardlock quic ids"));
    let mut config = match (suite, secrets) {
        (Some(suite), (Some(reset), Some(ids))) if identity.node().is_some() => {
            let key = ResetKey { hkdf: suite.hkdf_provider, key: OkmBlock::new(&reset) };
            let mut config = EndpointConfig::new(Arc::new(key));
            let [a, b, c, d, e, f, g, h, ..] = ids;
            let ids = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
            config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
            config
        }
        _ => EndpointConfig::default(),
    };
    // The peer probes up to this size.
    let largest = match (link.probes_mtu, is_tunneled) {
        (false, _) => MIN_DATAGRAM_BYTES,
        // A tunnel takes only datagrams of the usual size.
        (true, true) => return config,
        (true, false) => NODE_DATAGRAM_BYTES,
    };
    config.max_udp_payload_size(largest).expect("the size is within the bounds of QUIC");
    config
}

/// HMAC-SHA-256, by the cryptography provider of TLS.
struct ResetKey {
    hkdf: &'static dyn Hkdf,
    key: OkmBlock,
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature: &mut [u8]) {
        signature.copy_from_slice(self.hkdf.hmac_sign(&self.key, data).as_ref());
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let expected = self.hkdf.hmac_sign(&self.key, data);
        let expected = expected.as_ref();
        let differs = expected.iter().zip(signature).fold(0, |differs, (a, b)| differs | (a ^ b));
        if signature.len() == expected.len() && differs == 0 { Ok(()) } else { Err(CryptoError) }
    }
}

/// Binds a socket with large buffers.
pub(super) fn socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::from(crate::sockets::bind_udp(address)?);
    // Best effort: the kernel limits these sizes, and smaller buffers only cost throughput.
    let _ = socket.set_recv_buffer_size(SOCKET_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BYTES);
    Ok(socket.into())
}

/// Logs it if the kernel has cut a socket's receive buffer.
pub(super) fn report_small_buffer(socket: &UdpSocket) {
    let Ok(reported) = SockRef::from(socket).recv_buffer_size() else { return };
    // Linux reports twice the size, to allow for its bookkeeping.
    if cfg!(target_os = "linux") && reported / 2 < SOCKET_BYTES {
        log_queue::emit(move || {
            tracing::info!(
                "the UDP receive buffer is limited to {} bytes, so a busy node may drop datagrams; set the sysctls \
                 net.core.rmem_max and net.core.wmem_max to {SOCKET_BYTES}",
                reported / 2
            );
        });
    }
}

/// Returns the runtime for the sockets and tasks of an endpoint with this configuration.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "the library's own socket needs no size"))]
pub(super) fn runtime(config: &EndpointConfig) -> Arc<dyn quinn::Runtime> {
    #[cfg(target_os = "linux")]
    let runtime = super::socket::LinkRuntime { datagram_bytes: config.get_max_udp_payload_size() as usize };
    #[cfg(not(target_os = "linux"))]
    let runtime = quinn::TokioRuntime;
    Arc::new(runtime)
}
