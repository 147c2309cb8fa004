//! Parsing of addresses that users write.

/// Splits `host:port`. The host is a name, an IPv4 address, or an IPv6 address in brackets.
///
/// # Errors
/// A description of the fault in the text.
pub fn split_host_port(text: &str) -> Result<(&str, u16), String> {
    let (host, port) = text.rsplit_once(':').ok_or_else(|| format!("{text:?} is not HOST:PORT"))?;
    let port: u16 = port.parse().map_err(|_| format!("{port:?} in {text:?} is not a port"))?;
    let bracketed = host.starts_with('[') && host.ends_with(']') && host.len() > 2;
    if host.is_empty() || (host.contains(':') && !bracketed) || host.contains(['/', ' ', '@']) {
        return Err(format!("{host:?} in {text:?} is not a host (an IPv6 address goes in brackets)"));
    }
    if port == 0 {
        return Err(format!("{text:?} has port 0, to which no connection can be made"));
    }
    Ok((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_addresses_are_accepted() {
        assert_eq!(split_host_port("wl1.example.net:7401"), Ok(("wl1.example.net", 7401)));
        assert_eq!(split_host_port("[::1]:1"), Ok(("[::1]", 1)));
        for wrong in ["host", "host:", ":1", "::1:7401", "host:0", "host:70000", "http://h:1", "a b:1"] {
            assert!(split_host_port(wrong).is_err(), "{wrong}");
        }
    }
}
