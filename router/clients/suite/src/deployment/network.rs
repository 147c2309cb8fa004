//! The hosts of the deployment, and the NAT between them.
//!
//! ```text
//! routers, 198.51.100.N ── the suite, its clients and HAProxy ── nodes, 192.0.2.N
//!                                                     masquerade ┘
//! ```
//!
//! Each host is a network namespace. The suite moves into one too, and forwards between the two subnets. The nodes have
//! no route to the routers, so only translated packets are answered. No namespace has a name or a link to the machine's
//! network: each ends with its last process, however the suite exits.

use std::{ffi::OsStr, fs, net::Ipv4Addr, time::Duration};

use anyhow::Result;
use tokio::{process::Command, time::sleep};

use crate::{
    namespace::{Namespace, ip},
    process,
};

/// The last byte of the suite's address in both subnets.
const SUITE: u8 = 254;

/// Like most firewalls, this one has a rule that keeps connection tracking on while the masquerade rule is missing.
const FIREWALL: &str = "table ip firewall {
    chain forward { type filter hook forward priority filter; ct state invalid drop; }
    chain postrouting { type nat hook postrouting priority srcnat; }
}";

#[derive(Clone, Copy)]
pub(super) enum Subnet {
    Nodes,
    Routers,
}

impl Subnet {
    pub(super) fn address(self, host: u8) -> Ipv4Addr {
        match self {
            Subnet::Nodes => Ipv4Addr::new(192, 0, 2, host),
            Subnet::Routers => Ipv4Addr::new(198, 51, 100, host),
        }
    }

    pub(super) fn suite_address(self) -> Ipv4Addr {
        self.address(SUITE)
    }

    fn bridge(self) -> &'static str {
        match self {
            Subnet::Nodes => "nodes",
            Subnet::Routers => "routers",
        }
    }
}

/// Proves that the suite has left the machine's network, whose links and firewall it must never change.
pub(super) struct Network(());

impl Network {
    /// Moves the calling thread into a new namespace for good. The suite's runtime has only this thread, so all later
    /// sockets and processes are in that namespace.
    pub(super) async fn enter() -> Result<Network> {
        let namespace = Namespace::create().await?;
        namespace.enter()?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        ip(process::command("ip"), "link set lo up").await?;
        for subnet in [Subnet::Nodes, Subnet::Routers] {
            let (bridge, address) = (subnet.bridge(), subnet.suite_address());
            // Without an address of its own, a bridge can change it when a host joins.
            let mac = format!("02:00:00:00:00:{:02x}", subnet as u8 + 1);
            ip(process::command("ip"), &format!("link add name {bridge} address {mac} up type bridge")).await?;
            ip(process::command("ip"), &format!("address add {address}/24 dev {bridge}")).await?;
        }
        let network = Network(());
        network.nft(FIREWALL).await?;
        network.masquerade().await?;
        Ok(network)
    }

    pub(super) async fn add_host(&self, subnet: Subnet, number: u8) -> Result<Host> {
        let host = Host { address: subnet.address(number), namespace: Namespace::create().await? };
        let (bridge, pid) = (subnet.bridge(), host.namespace.pid);
        let link = format!("link add name {bridge}{number} master {bridge} up type veth peer name eth0 netns {pid}");
        ip(process::command("ip"), &link).await?;
        ip(host.command("ip"), "link set lo up").await?;
        ip(host.command("ip"), "link set eth0 up").await?;
        ip(host.command("ip"), &format!("address add {}/24 dev eth0", host.address)).await?;
        if let Subnet::Routers = subnet {
            ip(host.command("ip"), &format!("route add default via {}", subnet.suite_address())).await?;
        }
        Ok(host)
    }

    /// Does what a reload of a firewall does: it forgets all translations, and makes none for a while.
    pub(super) async fn break_nat(&self, duration: Duration) -> Result<()> {
        self.nft("flush chain ip firewall postrouting").await?;
        let flushed = process::output(process::command("conntrack").arg("--flush")).await;
        sleep(duration).await;
        self.masquerade().await?;
        flushed.map(drop)
    }

    async fn masquerade(&self) -> Result<()> {
        let (routers, nodes) = (Subnet::Routers.address(0), Subnet::Nodes.address(0));
        self.nft(&format!("add rule ip firewall postrouting ip saddr {routers}/24 ip daddr {nodes}/24 masquerade"))
            .await
    }

    async fn nft(&self, commands: &str) -> Result<()> {
        process::output(process::command("nft").arg(commands)).await.map(drop)
    }
}

pub(super) struct Host {
    pub(super) address: Ipv4Addr,
    namespace: Namespace,
}

impl Host {
    /// Returns a command that runs on this host.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = process::command("nsenter");
        command.arg(format!("--net={}", self.namespace.path().display())).arg("--").arg(program);
        command
    }
}
