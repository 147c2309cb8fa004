//! A UDP socket that answers from the address that was asked.
//!
//! On a wildcard address, the kernel would choose the source by its routes, and a client that has asked a floating IP would
//! discard the answer. `quinn-udp` has the same job, but it forbids the fragments that a large answer needs.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::SocketAddr,
    os::fd::AsRawFd,
};

use nix::{
    cmsg_space,
    libc::{in_pktinfo, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    },
};
use tokio::{io::Interest, net::UdpSocket};

#[derive(Debug)]
pub(super) struct Socket(UdpSocket);

/// The two ends of a query.
pub(super) struct Route {
    pub(super) client: SocketAddr,
    server: Option<Local>,
}

/// The source of an answer. It names no interface, because the way back may lead through another one.
enum Local {
    V4(in_pktinfo),
    /// A socket for both IP versions has IPv4 addresses mapped to IPv6.
    V6(in6_pktinfo),
}

impl Socket {
    pub(super) fn bind(address: SocketAddr) -> io::Result<Socket> {
        let socket = wardlock_link::bind_udp(address)?;
        if socket.local_addr()?.is_ipv4() {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        }
        UdpSocket::from_std(socket).map(Socket)
    }

    /// Receives a datagram, and returns its length. Dropping the future is harmless.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Route)> {
        let mut control = cmsg_space!(in6_pktinfo);
        let receive = || {
            let mut parts = [IoSliceMut::new(buffer)];
            let received =
                recvmsg::<SockaddrStorage>(self.0.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
            let client = received.address.as_ref().and_then(ip_address).ok_or(io::ErrorKind::InvalidData)?;
            Ok((received.bytes, Route { client, server: received.cmsgs()?.find_map(local_address) }))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    /// Sends a datagram back along the route of its query.
    pub(super) async fn reply(&self, bytes: &[u8], route: &Route) -> io::Result<usize> {
        let send = || {
            let source = route.server.as_ref().map(|local| match local {
                Local::V4(info) => ControlMessage::Ipv4PacketInfo(info),
                Local::V6(info) => ControlMessage::Ipv6PacketInfo(info),
            });
            let (parts, client) = ([IoSlice::new(bytes)], SockaddrStorage::from(route.client));
            Ok(sendmsg(self.0.as_raw_fd(), &parts, source.as_slice(), MsgFlags::empty(), Some(&client))?)
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }
}

fn ip_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    address.as_sockaddr_in().map(|v4| (*v4).into()).or_else(|| address.as_sockaddr_in6().map(|v6| (*v6).into()))
}

fn local_address(message: ControlMessageOwned) -> Option<Local> {
    match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(Local::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: info.ipi_addr, ..info }))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(Local::V6(in6_pktinfo { ipi6_ifindex: 0, ..info })),
        _ => None,
    }
}
