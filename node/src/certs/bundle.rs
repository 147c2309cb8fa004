//! Keeps the certificate files of a whole cluster complete and valid, without touching those that are.
//!
//! A renewal keeps the key, because a process may have no way to get a new one. It also keeps the host names, because
//! clients may use some that the caller does not know.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::{Duration, SystemTime},
};

use rcgen::{KeyPair, PublicKeyData};
use wardlock_link::tls::{CLIENT_NAME, read_certificates, read_private_key};
use x509_parser::{parse_x509_certificate, prelude::GeneralName};

use super::{Authority, Error, Holder, key};

/// The contents of certificate files, by their names.
pub type Bundle = BTreeMap<String, Vec<u8>>;

/// A certificate that a [`Bundle`] must have.
#[derive(Clone, Debug)]
pub struct Wanted {
    holder: Holder,
    file_name: String,
    identity: String,
    hosts: BTreeSet<String>,
}

impl Wanted {
    /// The certificate of a node, or of the identity `client`.
    pub fn new(holder: Holder, hosts: &[String]) -> Wanted {
        let canonical = |host: &String| host.parse::<IpAddr>().map_or_else(|_| host.clone(), |ip| ip.to_string());
        let hosts = hosts.iter().map(canonical).collect();
        Wanted { holder, file_name: holder.file_name(), identity: holder.alternative_name(), hosts }
    }

    /// The certificate of a client whose identity is also the name of its files.
    pub fn named(name: &str, hosts: &[String]) -> Wanted {
        let identity = format!("{name}.{CLIENT_NAME}");
        Wanted { file_name: name.to_owned(), identity, ..Wanted::new(Holder::Client, hosts) }
    }

    /// The names of the certificate's file and of the key's.
    pub fn files(&self) -> [String; 2] {
        ["pem", "key"].map(|extension| format!("{}.{extension}", self.file_name))
    }
}

impl Authority {
    /// Returns the files to add to a bundle, or to replace in it. A certificate is renewed if it is in the last third of
    /// its lifetime at `now`, lacks a host, or is from another CA.
    ///
    /// # Errors
    /// If a key cannot be read, or the bundle's `ca.pem` lacks this CA: its users would then reject each other.
    pub fn renewals(
        &self,
        bundle: &Bundle,
        wanted: &[Wanted],
        validity: Duration,
        now: SystemTime,
    ) -> Result<Bundle, Error> {
        let own = self.issued.certificate.as_bytes();
        let trusted = bundle.get("ca.pem");
        let signer = self.find_in(trusted.map_or(own, Vec::as_slice)).ok_or_else(|| {
            invalid(
                "ca.pem",
                "the cluster does not trust the CA of this ca.key: add that CA first, and change the key later",
            )
        })?;
        let mut changes = Bundle::new();
        if trusted.is_none_or(|trusted| trusted != own) {
            changes.insert("ca.pem".to_owned(), own.to_vec());
        }
        for wanted in wanted {
            let [certificate_file, key_file] = wanted.files();
            let key = match bundle.get(&key_file) {
                Some(text) => {
                    let key = read_private_key(text).ok().and_then(|key| key::pair(&key));
                    key.ok_or_else(|| invalid(&key_file, "this is no usable private key: delete it to get a new one"))?
                }
                None => {
                    let key = key::generate()?;
                    changes.insert(key_file, key.serialize_pem().into_bytes());
                    key
                }
            };
            let present = bundle.get(&certificate_file).and_then(|text| inspect(text, &key, &signer, now));
            let Present { is_good, names } = present.unwrap_or_default();
            if is_good && names.contains(&wanted.identity) && names.is_superset(&wanted.hosts) {
                continue;
            }
            let hosts = names.union(&wanted.hosts).filter(|name| **name != wanted.identity);
            let all = [&wanted.identity].into_iter().chain(hosts).cloned().collect();
            let issued = self.certify(&key, wanted.holder, all, validity)?;
            changes.insert(certificate_file, issued.certificate.into_bytes());
        }
        Ok(changes)
    }

    /// The certificate with this CA's key in a CA file, as DER.
    fn find_in(&self, file: &[u8]) -> Option<Vec<u8>> {
        let key = self.issuer.key().der_bytes();
        let has_key = |der: &[u8]| {
            parse_x509_certificate(der).is_ok_and(|(_, ca)| *ca.public_key().subject_public_key.data == *key)
        };
        read_certificates("the CA file", file).ok()?.iter().find(|der| has_key(der)).map(|der| der.to_vec())
    }
}

#[derive(Default)]
struct Present {
    /// Whether it belongs to the key, is from the CA, and is not due for renewal.
    is_good: bool,
    names: BTreeSet<String>,
}

fn inspect(file: &[u8], key: &KeyPair, signer: &[u8], now: SystemTime) -> Option<Present> {
    let chain = read_certificates("the certificate's file", file).ok()?;
    let (_, certificate) = parse_x509_certificate(chain.first()?).ok()?;
    let (_, signer) = parse_x509_certificate(signer).ok()?;
    let validity = certificate.validity();
    let (begins, ends) = (validity.not_before.to_datetime(), validity.not_after.to_datetime());
    let is_good = *certificate.public_key().subject_public_key.data == *key.der_bytes()
        && certificate.verify_signature(Some(signer.public_key())).is_ok()
        && now < SystemTime::from(ends - (ends - begins) / 3_i32);
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    let names = certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(text).collect();
    Some(Present { is_good, names })
}

fn invalid(file: &str, why: &str) -> Error {
    Error::File { path: file.into(), source: io::Error::new(io::ErrorKind::InvalidData, why) }
}
