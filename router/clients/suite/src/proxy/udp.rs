//! Passes the datagrams of QUIC from a client to one node, through the [network](super::network).

use std::{
    collections::{HashMap, hash_map::Entry},
    io,
    net::SocketAddr,
    sync::Arc,
};

use tokio::{net::UdpSocket, task::JoinSet};

use super::{
    ANY_PORT, SharedNetwork,
    network::{ConnectionId, Direction, Message, Outlets, Route},
};

const DATAGRAM_BYTES: usize = 1 << 16;
/// The bit in the first byte that marks the packets of a handshake (RFC 9000, section 17.2).
const LONG_HEADER: u8 = 0x80;

pub(super) async fn relay(network: SharedNetwork, socket: UdpSocket, node: SocketAddr) {
    let socket = Arc::new(socket);
    let (mut flows, mut tasks, mut buffer) = (HashMap::new(), JoinSet::new(), vec![0; DATAGRAM_BYTES]);
    while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
        let mut locked = network.lock().unwrap();
        let id = match flows.entry(client) {
            Entry::Occupied(flow) => *flow.get(),
            Entry::Vacant(flow) => {
                let (id, outlets) = locked.open(Route::Udp);
                tasks.spawn(Flow { network: network.clone(), id, socket: socket.clone(), client, node }.run(outlets));
                *flow.insert(id)
            }
        };
        if buffer[0] & LONG_HEADER != 0 {
            locked.revive(id);
        }
        locked.receive(id, Direction::Requests, Message::Bytes(buffer[..length].to_vec()));
    }
}

/// The datagrams between one socket of the client and the node.
struct Flow {
    network: SharedNetwork,
    id: ConnectionId,
    /// The socket to which the client sends.
    socket: Arc<UdpSocket>,
    client: SocketAddr,
    node: SocketAddr,
}

impl Flow {
    async fn run(self, mut outlets: Outlets) -> io::Result<()> {
        let (upstream, mut buffer) = (UdpSocket::bind(ANY_PORT).await?, vec![0; DATAGRAM_BYTES]);
        // A datagram that cannot be sent is lost, as on any network.
        loop {
            tokio::select! {
                Some(Message::Bytes(bytes)) = outlets.to_cluster.recv() => {
                    let _ = upstream.send_to(&bytes, self.node).await;
                }
                Some(Message::Bytes(bytes)) = outlets.to_client.recv() => {
                    let _ = self.socket.send_to(&bytes, self.client).await;
                }
                length = upstream.recv(&mut buffer) => {
                    let message = Message::Bytes(buffer[..length?].to_vec());
                    self.network.lock().unwrap().receive(self.id, Direction::Responses, message);
                }
            }
        }
    }
}
