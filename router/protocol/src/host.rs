//! The addresses at which an instance can be registered.
//!
//! Logs and snapshots of 0.6.0 hold other addresses too, such as `0.0.0.0`. So `apply` checks only their syntax, and a
//! leader refuses them before it proposes a registration.

use std::net::IpAddr;

/// The maximum length of a host name without its final dot, and of each of its labels (RFC 1035, section 2.3.4).
const NAME_BYTES: usize = 253;
const LABEL_BYTES: usize = 63;

/// An address that clients can connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceHost<'a> {
    /// An IP address. An IPv4 address is never mapped to IPv6.
    Ip(IpAddr),
    /// A host name.
    Name(&'a str),
}

/// The reason why a string cannot be the address of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// It is neither an IP address nor a host name.
    #[error("must be a host name or an IP address, without a port")]
    Syntax,
    /// It ends in a number, as no host name does, but is no IP address.
    #[error("must be a host name or a valid IP address: four numbers from 0 to 255, without leading zeros")]
    Numeric,
    /// It is an unspecified, multicast or broadcast address.
    #[error("must be an address that clients can connect to, not a wildcard, multicast or broadcast address")]
    NoHost,
}

impl<'a> InstanceHost<'a> {
    /// Parses an IP address or a host name.
    pub fn parse(text: &'a str) -> Result<InstanceHost<'a>, AddressError> {
        if let Ok(ip) = text.parse().map(|ip: IpAddr| ip.to_canonical()) {
            return if names_one_host(ip) { Ok(InstanceHost::Ip(ip)) } else { Err(AddressError::NoHost) };
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        if name.len() > NAME_BYTES || !name.split('.').all(InstanceHost::is_label) {
            return Err(AddressError::Syntax);
        }
        if name.rsplit('.').next().is_some_and(is_number) {
            return Err(AddressError::Numeric);
        }
        Ok(InstanceHost::Name(text))
    }

    /// Whether resolvers accept a string between the dots of a host name. Beyond RFC 1123, they accept underscores.
    pub fn is_label(label: &str) -> bool {
        (1..=LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && !label.starts_with('-')
            && !label.ends_with('-')
    }
}

fn names_one_host(ip: IpAddr) -> bool {
    match ip {
        // All of 0.0.0.0/8 is only valid as a source (RFC 1122, section 3.2.1.3).
        IpAddr::V4(v4) => v4.octets()[0] != 0 && !v4.is_multicast() && !v4.is_broadcast(),
        IpAddr::V6(v6) => !v6.is_unspecified() && !v6.is_multicast(),
    }
}

/// `inet_aton` reads such labels as parts of an IPv4 address, so `0`, `0x0` and `010.0.0.1` would reach other hosts.
fn is_number(label: &str) -> bool {
    let (digits, radix) = match label.strip_prefix("0x").or_else(|| label.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None => (label, 10),
    };
    digits.chars().all(|digit| digit.is_digit(radix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_one_host() {
        for name in ["h", "db-1.example.net.", "web_1", "10.0.0.1.example", "3com", "0xg", "deadbeef"] {
            assert_eq!(InstanceHost::parse(name), Ok(InstanceHost::Name(name)));
        }
        for (text, ip) in [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::ffff:10.0.0.255", "10.0.0.255")] {
            assert_eq!(InstanceHost::parse(text), Ok(InstanceHost::Ip(ip.parse().unwrap())));
        }
        let too_long = "a.".repeat(126) + "bc";
        let no_host = ["0.0.0.0", "0.1.2.3", "::", "0::0", "::ffff:0:0", "224.0.0.1", "ff02::1", "255.255.255.255"];
        let numeric = ["10.0.0.256", "10.0.0", "010.0.0.1", "1.2.3.4.5", "10.0.0.1.", "0", "0x7f000001", "web.80"];
        let syntax = ["", ".", "a..b", "-a", "a-.b", "a:80", "[::1]", "*", &too_long];
        for (texts, error) in
            [(&no_host[..], AddressError::NoHost), (&numeric, AddressError::Numeric), (&syntax, AddressError::Syntax)]
        {
            for text in texts {
                assert_eq!(InstanceHost::parse(text), Err(error), "{text}");
            }
        }
    }
}
