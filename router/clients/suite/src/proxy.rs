//! The network between one client and the cluster, with faults.
//!
//! Every client of a scenario has its own proxy, so a fault hits nobody else, and scenarios can share a cluster.
//! [`network`] decides the fate of each message. [`tcp`] feeds it the calls of WebSockets, and [`udp`] the datagrams of
//! QUIC.

mod frame;
mod item;
pub(crate) mod network;
mod tcp;
mod udp;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
};

use anyhow::{Result, bail};
use serde_json::{Map, Value, json};
use tokio::{
    net::{TcpListener, TcpSocket, UdpSocket},
    task::JoinSet,
};

use self::{network::Network, tcp::Entrance};
use crate::{client::Transport, cluster::Cluster};

const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

type SharedNetwork = Arc<Mutex<Network>>;

pub(crate) struct Proxy {
    network: SharedNetwork,
    /// The fields of `connect` that lead a client through this proxy.
    pub(crate) settings: Value,
    tasks: JoinSet<()>,
    /// Sockets that are bound but do not listen: connections are refused, and nobody else gets the port.
    closed_ports: Vec<TcpSocket>,
}

impl Proxy {
    /// Starts a proxy with one address for each of `kinds`: `up`, `down`, `socketless`, `tls` or `misnamed`.
    pub(crate) async fn start(cluster: &Cluster, transport: Transport, kinds: &[String]) -> Result<Proxy> {
        let network = SharedNetwork::default();
        let mut proxy = Proxy { network, settings: json!({}), tasks: JoinSet::new(), closed_ports: Vec::new() };
        proxy.settings = match transport {
            Transport::Socket => proxy.listen_for_gateways(cluster, kinds).await?,
            Transport::Quic => proxy.listen_for_nodes(cluster, kinds).await?,
        };
        Ok(proxy)
    }

    pub(crate) fn network(&self) -> MutexGuard<'_, Network> {
        self.network.lock().unwrap()
    }

    async fn listen_for_gateways(&mut self, cluster: &Cluster, kinds: &[String]) -> Result<Value> {
        let mut addresses = Vec::new();
        for (index, kind) in kinds.iter().enumerate() {
            let tls = match kind.as_str() {
                "up" | "socketless" => None,
                "tls" => Some(cluster.certs().await?.server.clone()),
                "misnamed" => Some(cluster.certs().await?.misnamed_server.clone()),
                "down" => {
                    let socket = TcpSocket::new_v4()?;
                    socket.bind(ANY_PORT)?;
                    addresses.push(format!("http://{}", socket.local_addr()?));
                    self.closed_ports.push(socket);
                    continue;
                }
                _ => bail!("there is no kind of address named {kind:?}"),
            };
            let listener = TcpListener::bind(ANY_PORT).await?;
            addresses.push(format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr()?));
            let (network, gateways) = (self.network.clone(), cluster.gateways.clone());
            let is_socketless = kind == "socketless";
            self.tasks.spawn(Entrance { network, gateways, index, tls, is_socketless }.serve(listener));
        }
        Ok(json!({"addresses": addresses}))
    }

    /// A client learns the nodes' real addresses from the cluster, so `relays` tells its driver how to replace them.
    async fn listen_for_nodes(&mut self, cluster: &Cluster, kinds: &[String]) -> Result<Value> {
        let mut relays = Map::new();
        for node in &cluster.nodes {
            let socket = UdpSocket::bind(ANY_PORT).await?;
            relays.insert(node.to_string(), json!(socket.local_addr()?));
            self.tasks.spawn(udp::relay(self.network.clone(), socket, *node));
        }
        let mut addresses = Vec::new();
        for (kind, relay) in kinds.iter().zip(relays.values().cycle()) {
            addresses.push(match kind.as_str() {
                "up" | "tls" => relay.clone(),
                "down" => {
                    let socket = UdpSocket::bind(ANY_PORT).await?;
                    let address = socket.local_addr()?;
                    self.tasks.spawn(async move { while socket.recv(&mut [0]).await.is_ok() {} });
                    json!(address)
                }
                _ => bail!("QUIC has no kind of address named {kind:?}"),
            });
        }
        Ok(json!({"addresses": addresses, "relays": relays, "certs": cluster.certs_directory()}))
    }
}
