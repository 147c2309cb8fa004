//! The names in certificates.

use std::cmp::Reverse;

use wardlock_placement::NodeId;
use wardlock_protocol::{Name, limits};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The usual subject alternative name of a client.
pub const CLIENT_NAME: &str = "client.wardlock";

/// The name to dial if any node will do. No certificate has it.
pub const SEED_NAME: &str = "seed.wardlock";

const PREFIX: &str = "node-";
const SUFFIX: &str = ".wardlock";

/// Returns the subject alternative name of a node.
pub fn node_name(node: NodeId) -> String {
    format!("{PREFIX}{node}{SUFFIX}")
}

/// The reason why the holder of a certificate is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The certificate cannot be parsed.
    #[error("a certificate is malformed: {0}")]
    Malformed(String),
    /// The certificate names two nodes.
    #[error("a certificate names both node {0} and node {1}")]
    Ambiguous(NodeId, NodeId),
}

/// Returns the node that a certificate belongs to, or `None` for a client. It does not verify the signature: use it
/// only for certificates that the handshake has verified.
pub fn peer_node(certificate: &[u8]) -> Result<Option<NodeId>, NameError> {
    let certificate = parse(certificate)?;
    let names = certificate.subject_alternative_name().map_err(|error| NameError::Malformed(error.to_string()))?;
    let Some(names) = names else {
        return Ok(None);
    };
    let mut found = None;
    for name in &names.value.general_names {
        let GeneralName::DNSName(name) = name else { continue };
        match (found, parse_node(name)) {
            (Some(first), Some(second)) if first != second => return Err(NameError::Ambiguous(first, second)),
            (_, Some(node)) => found = Some(node),
            (_, None) => {}
        }
    }
    Ok(found)
}

/// Returns the identity of a client's certificate, or the reason why it has none. Like [`peer_node`] it does not verify
/// the signature. The subject is never read. The first of these that the certificate has counts:
///
/// | name | identity |
/// |---|---|
/// | `node-7.wardlock` | `node:7`, which has no rights of its own |
/// | the URI `spiffe://…`, which must be the only URI | the URI |
/// | `NAME.client.wardlock`, `client.wardlock`, of which there may be one | `NAME`, `client` |
/// | other DNS names | `dns:HOST`, with the longest of them that has no wildcard |
pub fn client_identity(certificate: &[u8]) -> Result<Name, String> {
    let identity = match peer_node(certificate).map_err(|error| error.to_string())? {
        Some(node) => format!("node:{node}"),
        None => {
            let certificate = parse(certificate).map_err(|error| error.to_string())?;
            let names = certificate.subject_alternative_name().map_err(|error| error.to_string())?;
            identity_among(names.map_or(&[][..], |names| &names.value.general_names[..]))?
        }
    };
    let is_plain = identity.len() <= limits::LABEL_BYTES && identity.bytes().all(|byte| byte.is_ascii_graphic());
    let name = Name::new(&identity).ok().filter(|_| is_plain);
    name.ok_or_else(|| format!("the certificate's name must have at most {} visible characters", limits::LABEL_BYTES))
}

fn identity_among(names: &[GeneralName<'_>]) -> Result<String, String> {
    let (mut uris, mut clients, mut hosts) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        match name {
            GeneralName::URI(uri) => uris.push(*uri),
            GeneralName::DNSName(host) => match host.to_ascii_lowercase() {
                host if host == CLIENT_NAME => clients.push("client".to_owned()),
                host => match host.strip_suffix(CLIENT_NAME).and_then(|name| name.strip_suffix('.')) {
                    Some(name) => clients.push(name.to_owned()),
                    None => hosts.push(host),
                },
            },
            _ => {}
        }
    }
    if !uris.iter().any(|uri| uri.starts_with("spiffe://")) && clients.len() + hosts.len() > 0 {
        uris.clear();
    }
    clients.dedup();
    // The longest name is the most specific: many workloads share `api` or `localhost`. The order does not count, because
    // a renewal may change it.
    let host = hosts.iter().max_by_key(|&host| (!host.starts_with('*'), host.len(), Reverse(host)));
    match (&uris[..], &clients[..], host) {
        ([uri], ..) if uri.starts_with("spiffe://") => Ok((*uri).to_owned()),
        ([_], ..) => Err("the certificate's URI is no SPIFFE id".to_owned()),
        ([], [name], _) if is_client_name(name) => Ok(name.clone()),
        ([], [_], _) => Err("the certificate has a client's name that is reserved or malformed".to_owned()),
        ([], [], Some(host)) => Ok(format!("dns:{host}")),
        ([], [], None) => Err("the certificate has no subject alternative name".to_owned()),
        ([], ..) => Err(format!("the certificate has several names that end in {CLIENT_NAME}")),
        _ => Err("the certificate has several URIs".to_owned()),
    }
}

/// Whether a text can be the `NAME` of `NAME.client.wardlock`. It has no colon, so it never passes for a token or a JWT.
pub fn is_client_name(name: &str) -> bool {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    starts_well && name.len() <= 63 && name.bytes().all(is_plain) && !["anonymous", "console"].contains(&name)
}

/// Names the holder of a certificate in messages.
pub fn holder(node: Option<NodeId>) -> String {
    node.map_or("a client".to_owned(), |node| format!("node {node}"))
}

/// Returns the period in which a certificate is valid, in seconds since the Unix epoch.
pub(crate) fn validity(certificate: &[u8]) -> Result<(i64, i64), NameError> {
    let certificate = parse(certificate)?;
    let validity = certificate.validity();
    Ok((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

pub(super) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, NameError> {
    match X509Certificate::from_der(certificate) {
        Ok((_, certificate)) => Ok(certificate),
        Err(error) => Err(NameError::Malformed(error.to_string())),
    }
}

/// Parses only the form that [`node_name`] writes, so that each node has one name.
fn parse_node(name: &str) -> Option<NodeId> {
    let node = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()?;
    (node_name(node) == name).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed_for(names: &[&str]) -> Vec<u8> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        rcgen::generate_simple_self_signed(names).unwrap().cert.der().to_vec()
    }

    #[test]
    fn a_node_is_named_by_one_name_only() {
        assert_eq!(peer_node(&signed_for(&["localhost", "node-7.wardlock"])), Ok(Some(NodeId(7))));
        assert_eq!(peer_node(&signed_for(&["client.wardlock", "127.0.0.1"])), Ok(None));
        assert_eq!(
            peer_node(&signed_for(&["node-1.wardlock", "node-2.wardlock"])),
            Err(NameError::Ambiguous(NodeId(1), NodeId(2)))
        );
        for odd in
            ["node-007.wardlock", "node-+7.wardlock", "node-7.wardlock.evil", "x.node-7.wardlock", "node-.wardlock"]
        {
            assert_eq!(parse_node(odd), None, "{odd}");
        }
        assert!(peer_node(b"garbage").is_err());
    }
}
