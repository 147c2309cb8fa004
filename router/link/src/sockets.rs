//! Binds sockets so that `[::]` means every address of the host, whichever IP versions it has.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
};

use socket2::{Domain, Socket, Type};

/// A listener that expects bursts of connections raises it.
const BACKLOG: i32 = 1_024;

/// Returns a non-blocking listener.
pub fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let (socket, address) = open(address, Type::STREAM)?;
    // A restart must not wait for connections in TIME_WAIT. On Windows the option would let others take the port.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Returns a non-blocking socket.
pub fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let (socket, address) = open(address, Type::DGRAM)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Returns a socket and the address to bind it to.
fn open(address: SocketAddr, kind: Type) -> io::Result<(Socket, SocketAddr)> {
    let socket = match Socket::new(Domain::for_address(address), kind, None) {
        // The kernel has no IPv6.
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            return open((Ipv4Addr::UNSPECIFIED, address.port()).into(), kind);
        }
        socket => socket?,
    };
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}
