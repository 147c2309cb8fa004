//! Finds free ports for processes that bind them later.
//!
//! A port is unused until its process starts, and while that is down. The kernel could give an ephemeral port to any
//! other socket in that time, so these ports lie above Linux's ephemeral range. A UDP socket on the next port tells
//! other instances of `wardlock dev` that the port is taken.

use std::{
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
};

use crate::common::failure::Failure;

const PORTS: Range<u16> = 61_000..65_534;

/// Reserves a port that is free for both TCP and UDP, until this process ends.
pub(super) fn reserve(ip: IpAddr) -> Result<SocketAddr, Failure> {
    // A random start keeps the clients of a cluster that has just ended away from the next one.
    reserve_from(ip, wardlock_link::random::within(0..PORTS.len()))
}

fn reserve_from(ip: IpAddr, start: usize) -> Result<SocketAddr, Failure> {
    let claim = |port: u16| {
        let claim = UdpSocket::bind((ip, port + 1)).ok()?;
        UdpSocket::bind((ip, port)).and(TcpListener::bind((ip, port))).ok()?;
        std::mem::forget(claim);
        Some(SocketAddr::new(ip, port))
    };
    let ports = PORTS.step_by(2);
    ports.clone().cycle().skip(start).take(ports.len()).find_map(claim).ok_or_else(|| {
        let Range { start, end } = PORTS;
        Failure::error(format!(
            "no port from {start} to {end} can be used on {ip}; choose one with --listen-http IP:PORT"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_nothing_is_bound_to_it() {
        let reserve = || reserve_from([127, 0, 0, 1].into(), 0).unwrap();
        let first = reserve();
        assert_ne!(reserve(), first);
        assert!(PORTS.contains(&first.port()));
    }
}
