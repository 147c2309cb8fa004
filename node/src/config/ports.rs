//! Finds listeners that would compete for a port, without opening it.

use std::net::SocketAddr;

use super::Error;

/// Checks the listen addresses of one protocol, each with the name of its setting.
///
/// # Errors
/// [`Error::Field`], for the later one of two that overlap.
pub fn check_ports(listeners: &[(&'static str, Option<SocketAddr>)]) -> Result<(), Error> {
    let mut taken: Vec<(&str, SocketAddr)> = Vec::new();
    for &(field, address) in listeners {
        let Some(address) = address.filter(|address| address.port() != 0) else { continue };
        if let Some((other, _)) = taken.iter().find(|(_, at)| covers(*at, address) || covers(address, *at)) {
            return Err(Error::Field { field, why: format!("port {} is already used by {other}", address.port()) });
        }
        taken.push((field, address));
    }
    Ok(())
}

fn covers(one: SocketAddr, other: SocketAddr) -> bool {
    one == other || one.port() == other.port() && one.ip().is_unspecified() && (one.is_ipv6() || other.is_ipv4())
}
