//! Makes certificates: a CA, and the certificates that it signs for nodes and clients.
//!
//! They are for trials, and for clusters without a CA of their own. The subject alternative names of a
//! certificate name its holder ([`wardlock_link::tls`]). Keys are ECDSA on P-256, and files are PEM.
//!
//! # Promises
//! 1. Only its owner can read a key file, from the moment it exists.
//! 2. An existing file is replaced only on request, because a lost CA key cannot be restored.
//! 3. No `Debug` shows a key.

mod bundle;
mod key;

pub use bundle::{Bundle, Wanted};

use std::{
    collections::HashSet,
    fmt, fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use wardlock_link::tls::{CLIENT_NAME, Identity, node_name, read_certificates, read_private_key};
use wardlock_placement::NodeId;

/// Certificates are valid from a little before they are made, for clocks that are behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// The reasons why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The certificate cannot be made, or the CA cannot be read.
    #[error("cannot create the certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// The file exists already.
    #[error("{0} already exists: to issue a new certificate, delete this file and its key first")]
    Exists(PathBuf),
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
}

/// The holder of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node.
    Node(NodeId),
    /// A client or a router.
    Client,
}

impl Holder {
    /// The name of its files, without an ending: `node-7` or `client`.
    pub fn file_name(self) -> String {
        match self {
            Holder::Node(node) => format!("node-{node}"),
            Holder::Client => "client".to_owned(),
        }
    }

    fn alternative_name(self) -> String {
        match self {
            Holder::Node(node) => node_name(node),
            Holder::Client => CLIENT_NAME.to_owned(),
        }
    }
}

/// A certificate and its private key, as PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    key: String,
}

impl Issued {
    /// The private key.
    pub fn key(&self) -> &str {
        &self.key
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued(..)")
    }
}

/// A CA. It signs every certificate of a cluster.
pub struct Authority {
    issued: Issued,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority(..)")
    }
}

/// Makes a new CA.
pub fn make_ca(common_name: &str, validity: Duration) -> Result<Authority, Error> {
    let mut params = params(common_name, Vec::new(), validity)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = key::generate()?;
    let issued = Issued { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
    Ok(Authority { issued, issuer: Issuer::new(params, key) })
}

impl Authority {
    /// A CA from its certificate and key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Authority, Error> {
        Authority::load(Path::new(""), certificate.as_bytes(), key.as_bytes())
    }

    /// The CA in a directory: `ca.pem` and `ca.key`.
    pub fn from_dir(dir: &Path) -> Result<Authority, Error> {
        Authority::load(dir, &read(&dir.join("ca.pem"))?, &read(&dir.join("ca.key"))?)
    }

    /// Of several certificates, as during a change of the CA, the one with this key signs.
    fn load(dir: &Path, certificates: &[u8], key: &[u8]) -> Result<Authority, Error> {
        let wrong = |file: &str, why: &dyn fmt::Display| Error::File {
            path: dir.join(file),
            source: io::Error::new(io::ErrorKind::InvalidData, why.to_string()),
        };
        let certificates = read_certificates("the CA file", certificates).map_err(|error| wrong("ca.pem", &error))?;
        let key = read_private_key(key).map_err(|error| wrong("ca.key", &error))?;
        let supported = "the key must be ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";
        let key = key::pair(&key).ok_or_else(|| wrong("ca.key", &supported))?;
        let own = certificates.iter().find_map(|certificate| {
            let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
            (*parsed.public_key().subject_public_key.data == *key.der_bytes()).then_some((certificate, parsed))
        });
        let (own, parsed) = own.ok_or_else(|| wrong("ca.key", &"the key does not match any certificate in ca.pem"))?;
        let cannot_sign = |why: &dyn fmt::Display| {
            wrong("ca.pem", &format_args!("this command cannot sign with this CA, so use the CA's own tools: {why}"))
        };
        // rcgen keeps one value of each attribute, so its certificates would name another issuer.
        let mut attributes = HashSet::new();
        if !parsed.subject().iter_attributes().all(|attribute| attributes.insert(attribute.attr_type().to_id_string()))
        {
            return Err(cannot_sign(&format_args!("its subject \"{}\" repeats an attribute", parsed.subject())));
        }
        let issued =
            Issued { certificate: certificates.iter().map(|one| pem(one)).collect(), key: key.serialize_pem() };
        let authority = Authority { issued, issuer: Issuer::from_ca_cert_der(own, key)? };
        // A CA that has expired, for example, would sign certificates that no node accepts.
        let trial = authority.issue(Holder::Node(NodeId(1)), CLOCK_TOLERANCE, &[])?;
        let trusted = authority.issued.certificate.as_bytes();
        let trial = Identity::from_pem(trusted, trial.certificate.as_bytes(), trial.key.as_bytes());
        trial.and_then(|trial| trial.check()).map_err(|error| cannot_sign(&error))?;
        Ok(authority)
    }

    /// The CA's own certificate and key.
    pub fn issued(&self) -> &Issued {
        &self.issued
    }

    /// Signs a new certificate. `names` are further host names and IP addresses of its holder, which browsers, for
    /// example, check.
    pub fn issue(&self, holder: Holder, validity: Duration, names: &[String]) -> Result<Issued, Error> {
        self.sign(holder, holder.alternative_name(), validity, names)
    }

    /// Signs a certificate for a client with an identity of its own.
    pub fn issue_named(&self, identity: &str, validity: Duration, names: &[String]) -> Result<Issued, Error> {
        self.sign(Holder::Client, format!("{identity}.{CLIENT_NAME}"), validity, names)
    }

    fn sign(&self, holder: Holder, name: String, validity: Duration, names: &[String]) -> Result<Issued, Error> {
        let mut all = vec![name];
        all.extend_from_slice(names);
        self.certify(&key::generate()?, holder, all, validity)
    }

    /// The first of `all` names is the holder's identity, and the others are its hosts.
    fn certify(&self, key: &KeyPair, holder: Holder, all: Vec<String>, validity: Duration) -> Result<Issued, Error> {
        let has_hosts = all.len() > 1;
        let mut params = params(&holder.file_name(), all, validity)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match holder {
            Holder::Node(_) => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            // A router serves HTTP with the same certificate.
            Holder::Client if has_hosts => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Holder::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(key, &self.issuer)?.pem();
        Ok(Issued { certificate, key: key.serialize_pem() })
    }
}

fn params(common_name: &str, names: Vec<String>, validity: Duration) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_TOLERANCE).into();
    params.not_after = (now + validity).into();
    Ok(params)
}

/// Writes `<name>.pem` and `<name>.key` into the directory, and creates that if necessary. Without `replace` neither
/// file may exist.
pub fn write_dir(dir: &Path, name: &str, issued: &Issued, replace: bool) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(|source| Error::File { path: dir.to_owned(), source })?;
    let (certificate, key) = (dir.join(format!("{name}.pem")), dir.join(format!("{name}.key")));
    if !replace && let Some(there) = [&certificate, &key].into_iter().find(|path| path.exists()) {
        return Err(Error::Exists(there.clone()));
    }
    write(&key, issued.key(), 0o600, replace)?;
    write(&certificate, &issued.certificate, 0o644, replace)
}

/// Writes a directory for `--certs`: a client's certificate and key, and the CA's certificate.
pub fn write_client_dir(dir: &Path, authority: &Authority, issued: &Issued) -> Result<(), Error> {
    write_dir(dir, &Holder::Client.file_name(), issued, false)?;
    write(&dir.join("ca.pem"), &authority.issued.certificate, 0o644, true)
}

fn write(path: &Path, text: &str, mode: u32, replace: bool) -> Result<(), Error> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AlreadyExists => Error::Exists(path.to_owned()),
        _ => Error::File { path: path.to_owned(), source },
    };
    if replace && path.exists() {
        // A new file gets the new mode. An old one would keep its own.
        fs::remove_file(path).map_err(failed)?;
    }
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
}

fn pem(certificate: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::File { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use wardlock_link::tls::Identity;

    use super::*;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    #[test]
    fn the_written_files_are_an_identity() {
        let dir = tempfile::tempdir().unwrap();
        let authority = make_ca("Wardlock test", YEAR).unwrap();
        write_dir(dir.path(), "ca", authority.issued(), false).unwrap();
        // The CA is read back, as a later run of the command does.
        let authority = Authority::from_dir(dir.path()).unwrap();
        let node = Holder::Node(NodeId(3));
        let issued = authority.issue(node, YEAR / 2, &["localhost".into(), "127.0.0.1".into()]).unwrap();
        write_dir(dir.path(), &node.file_name(), &issued, false).unwrap();

        let identity = Identity::from_dir(dir.path(), "node-3").unwrap();
        assert_eq!(identity.node(), Some(NodeId(3)));
        identity.server_config(&[]).unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
        let left = identity.expires().unwrap() - now;
        assert!((180 * 86_400..184 * 86_400).contains(&left), "{left} s");

        for name in ["ca.key", "node-3.key"] {
            let mode = fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
    }

    #[test]
    fn files_are_replaced_only_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (make_ca("first", YEAR).unwrap(), make_ca("second", YEAR).unwrap());
        write_dir(dir.path(), "ca", first.issued(), false).unwrap();
        assert!(matches!(write_dir(dir.path(), "ca", second.issued(), false), Err(Error::Exists(_))));
        assert_eq!(read(&dir.path().join("ca.key")).unwrap(), first.issued().key().as_bytes());
        write_dir(dir.path(), "ca", second.issued(), true).unwrap();
        assert_eq!(read(&dir.path().join("ca.key")).unwrap(), second.issued().key().as_bytes());
    }

    #[test]
    fn debug_shows_no_key() {
        let authority = make_ca("Wardlock test", YEAR).unwrap();
        let issued = authority.issue(Holder::Client, YEAR, &[]).unwrap();
        assert!(!format!("{authority:?} {issued:?}").contains("PRIVATE"));
    }
}
