//! The client of a connection, and the credential of each of its requests.

use std::{fmt, net::IpAddr};

use http::{HeaderMap, header};
use wardlock_protocol::Secret;
use wardlock_wire::access::{BEARER_BYTES, Credential, Proof};

use crate::api::measure;

/// The client of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Visitor {
    pub(crate) proof: Proof,
    pub(crate) address: Option<IpAddr>,
}

impl Visitor {
    /// The credential of a request with these headers.
    pub(super) fn credential(&self, headers: &HeaderMap) -> Credential {
        Credential { proof: self.proof.clone(), bearer: bearer(headers), address: self.address }
    }
}

impl fmt::Display for Visitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        measure::write_client(f, &self.proof, self.address)
    }
}

/// The token in the header `Authorization`. Any other content gives an empty token, which no node accepts: it must not
/// pass for a request without a credential.
fn bearer(headers: &HeaderMap) -> Option<Secret> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let first = values.next()?;
    let parts = first.to_str().ok().filter(|_| values.next().is_none()).and_then(|text| text.trim().split_once(' '));
    let token = parts.filter(|(scheme, token)| scheme.eq_ignore_ascii_case("bearer") && token.len() <= BEARER_BYTES);
    Some(Secret::new(token.map_or("", |(_, token)| token.trim())))
}
