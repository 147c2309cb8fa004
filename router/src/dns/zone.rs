//! The names of the zone, and their meaning.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::Name;

use super::labels::is_plain;

const SERVICE: &str = "service";
const ADDRESS: &str = "addr";
/// The longest label.
const LABEL: usize = 63;
/// The longest name of a zone, which leaves room for the names of instances.
const ZONE: usize = 100;

/// The zone that this server answers for.
#[derive(Clone, Debug)]
pub struct Zone {
    origin: Name,
    labels: Vec<String>,
    ttl: u32,
}

/// The reason why a zone cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZoneError {
    /// The text is not a valid zone.
    #[error("{0:?} is not a valid zone: use letters, digits, hyphens and underscores between dots, 100 at most")]
    Name(String),
    /// The TTL is too long: resolvers would send callers to instances that have gone.
    #[error("the TTL of DNS records must be 0 or 1 seconds, not {0}")]
    Ttl(u32),
}

/// The meaning of a name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    /// A name outside of the zone.
    Foreign,
    /// The zone itself.
    Apex,
    /// A name without records that has names below it.
    Branch,
    /// A service, by its label in lower case.
    Service(String),
    /// An instance of a service.
    Instance { service: String, instance: String },
    /// An address.
    Address(IpAddr),
    /// A name that does not exist and cannot be registered.
    Nothing,
}

impl Zone {
    /// Creates a zone whose records have a TTL of `ttl` seconds.
    pub fn new(name: &str, ttl: u32) -> Result<Zone, ZoneError> {
        let text = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        let labels: Vec<String> = text.split('.').map(str::to_owned).collect();
        let invalid = || ZoneError::Name(name.to_owned());
        if text.len() > ZONE || !labels.iter().all(|label| is_label(label.as_bytes())) {
            return Err(invalid());
        }
        if ttl > 1 {
            return Err(ZoneError::Ttl(ttl));
        }
        let origin = Name::from_labels(labels.iter().map(String::as_bytes)).map_err(|_| invalid())?;
        Ok(Zone { origin, labels, ttl })
    }

    /// Returns the zone's name.
    pub fn origin(&self) -> &Name {
        &self.origin
    }

    /// Returns the TTL of its records in seconds.
    pub fn ttl(&self) -> u32 {
        self.ttl
    }

    /// Returns the meaning of a name.
    pub(super) fn meaning(&self, name: &Name) -> NameKind {
        let queried: Vec<&[u8]> = name.iter().collect();
        let Some(depth) = queried.len().checked_sub(self.labels.len()) else { return NameKind::Foreign };
        let (below, zone) = queried.split_at(depth);
        if !zone.iter().zip(&self.labels).all(|(queried, own)| queried.eq_ignore_ascii_case(own.as_bytes())) {
            return NameKind::Foreign;
        }
        let labels: Option<Vec<String>> = below.iter().map(|label| label_of(label)).collect();
        let Some(labels) = labels else { return NameKind::Nothing };
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        match *labels.as_slice() {
            [] => NameKind::Apex,
            [SERVICE | ADDRESS] => NameKind::Branch,
            // A resolver that asks label by label takes NXDOMAIN to mean that there are no names below (RFC 8020).
            [protocol, SERVICE] if is_protocol(protocol) => NameKind::Branch,
            [service, SERVICE] => NameKind::Service(service.to_owned()),
            [service, protocol, SERVICE] if is_protocol(protocol) && service.starts_with('_') => {
                NameKind::Service(service[1..].to_owned())
            }
            [instance, service, SERVICE] => {
                NameKind::Instance { service: service.to_owned(), instance: instance.to_owned() }
            }
            [address, ADDRESS] => parse_address(address).map_or(NameKind::Nothing, NameKind::Address),
            _ => NameKind::Nothing,
        }
    }

    /// Whether a name is that of the service with this label, or of one of its instances.
    pub(super) fn is_in_service(&self, name: &Name, label: &str) -> bool {
        matches!(self.meaning(name), NameKind::Service(service) | NameKind::Instance { service, .. } if service == label)
    }

    /// Returns the name of an instance, if it is a valid host name. One other target would make Go fail the whole lookup.
    pub(super) fn instance_name(&self, service: &str, instance: &str) -> Option<Name> {
        (is_plain(service) && is_plain(instance)).then(|| self.child(&[instance, service, SERVICE]))?
    }

    /// Returns the name that stands for an address.
    pub(super) fn address_name(&self, address: IpAddr) -> Option<Name> {
        self.child(&[&address_label(address), ADDRESS])
    }

    /// Returns a name below the zone.
    pub(super) fn child(&self, labels: &[&str]) -> Option<Name> {
        let labels = labels.iter().copied().chain(self.labels.iter().map(String::as_str));
        Name::from_labels(labels.map(str::as_bytes)).ok()
    }
}

/// Whether the label is a protocol by which RFC 2782 names services.
fn is_protocol(label: &str) -> bool {
    matches!(label, "_tcp" | "_udp")
}

fn is_label(label: &[u8]) -> bool {
    (1..=LABEL).contains(&label.len()) && label.iter().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(b))
}

/// Returns a label in lower case if it can name a registered service or instance.
fn label_of(label: &[u8]) -> Option<String> {
    str::from_utf8(label).ok().map(str::to_ascii_lowercase)
}

/// Writes an address as a label: its bytes in hexadecimal.
fn address_label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => format!("{:08x}", u32::from(v4)),
        IpAddr::V6(v6) => format!("{:032x}", u128::from(v6)),
    }
}

fn parse_address(label: &str) -> Option<IpAddr> {
    let is_hex = label.bytes().all(|b| b.is_ascii_hexdigit());
    match label.len() {
        8 if is_hex => u32::from_str_radix(label, 16).ok().map(|bits| Ipv4Addr::from(bits).into()),
        32 if is_hex => u128::from_str_radix(label, 16).ok().map(|bits| Ipv6Addr::from(bits).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meaning(name: &str) -> NameKind {
        let zone = Zone::new("Wardlock.", 0).expect("a zone");
        // Built from labels, because names on the wire can have bytes that are invalid in text.
        let labels = name.split('.').filter(|label| !label.is_empty());
        zone.meaning(&Name::from_labels(labels.map(str::as_bytes)).expect("a name"))
    }

    #[test]
    fn each_form_of_name_has_its_meaning() {
        assert_eq!(meaning("wardlock."), NameKind::Apex);
        assert_eq!(meaning("service.wardlock."), NameKind::Branch);
        assert_eq!(meaning("PayMents.Service.WARDLOCK."), NameKind::Service("payments".into()));
        let instance = NameKind::Instance { service: "payments".into(), instance: "i-1".into() };
        assert_eq!(meaning("I-1.payments.service.wardlock."), instance);
        for standard in ["_payments._tcp.service.wardlock.", "_Payments._UDP.service.wardlock."] {
            assert_eq!(meaning(standard), NameKind::Service("payments".into()), "{standard}");
        }
        assert_eq!(meaning("7f000001.addr.wardlock."), NameKind::Address(Ipv4Addr::LOCALHOST.into()));
        let six = format!("{}1.addr.wardlock.", "0".repeat(31));
        assert_eq!(meaning(&six), NameKind::Address(Ipv6Addr::LOCALHOST.into()));
        for nothing in ["+f000001.addr.wardlock.", "7f0001.addr.wardlock.", "a.b.c.service.wardlock.", "x.wardlock."] {
            assert_eq!(meaning(nothing), NameKind::Nothing, "{nothing}");
        }
        for foreign in [".", "service.", "wardlock.example.", "payments.service.consul.", "xwardlock."] {
            assert_eq!(meaning(foreign), NameKind::Foreign, "{foreign}");
        }
    }

    #[test]
    fn a_label_can_be_any_string() {
        let zone = Zone::new("wardlock", 1).expect("a zone");
        let meaning =
            |label: &[u8]| zone.meaning(&Name::from_labels([label, b"service", b"wardlock"]).expect("a name"));
        assert_eq!(meaning("Pay.EU/ü".as_bytes()), NameKind::Service("pay.eu/ü".into()));
        assert_eq!(meaning(b"\xff"), NameKind::Nothing);
    }

    #[test]
    fn invalid_zones_are_refused() {
        for zone in ["", ".", "a..b", "a b", "-ü", &"a".repeat(64), &format!("{0}.{0}", "a".repeat(60))] {
            assert!(Zone::new(zone, 0).is_err(), "{zone:?}");
        }
        assert_eq!(Zone::new("wardlock", 2).err(), Some(ZoneError::Ttl(2)));
    }
}
