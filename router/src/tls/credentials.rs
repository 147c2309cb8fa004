//! Certificates and the key that belongs to them.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject};
use wardlock_placement::NodeId;

use super::{
    TlsError, certificates,
    names::{NameError, holder, peer_node, validity},
    provider,
    verify::{AnyNode, NodesOrClients},
};

/// A certificate for handshakes, and the authorities that the other side's certificate must be signed by. They never
/// change.
pub(super) struct Credentials {
    authorities: Vec<CertificateDer<'static>>,
    /// Further authorities, which make only clients.
    pub(super) client_authorities: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(super) node: Option<NodeId>,
    /// The time at which the first of them expires, in seconds since the Unix epoch.
    pub(super) ends: Result<i64, NameError>,
    /// Whether one of the authorities had signed the certificate when these were read. Clients can have an authority
    /// that only the nodes know.
    of_authority: bool,
}

impl Credentials {
    pub(super) fn new(
        authorities: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Credentials, TlsError> {
        if authorities.is_empty() {
            return Err(TlsError::Empty("the authority's file"));
        }
        let own = chain.first().ok_or(TlsError::Empty("the certificate's file"))?;
        let node = peer_node(own)?;
        let signed_by: Vec<_> =
            authorities.iter().filter(|one| verify(&chain, std::slice::from_ref(one)).is_ok()).collect();
        let of_authority = !signed_by.is_empty();
        let ends = ends(&chain, &authorities, &signed_by);
        Ok(Credentials { authorities, client_authorities: Vec::new(), chain, key, node, ends, of_authority })
    }

    pub(super) fn from_pem(authorities: &[u8], chain: &[u8], key: &[u8]) -> Result<Credentials, TlsError> {
        let key =
            PrivateKeyDer::from_pem_slice(key).map_err(|source| TlsError::Pem { what: "the private key", source })?;
        Credentials::new(
            certificates("the authority's certificate", authorities)?,
            certificates("the certificate", chain)?,
            key,
        )
    }

    /// Returns whether both have the same certificates and key.
    pub(super) fn is_same(&self, other: &Credentials) -> bool {
        self.authorities == other.authorities
            && self.client_authorities == other.client_authorities
            && self.chain == other.chain
            && self.key.secret_der() == other.key.secret_der()
    }

    /// Returns an error unless these can replace the credentials `old` in new connections.
    pub(super) fn may_replace(&self, old: &Credentials) -> Result<(), TlsError> {
        let unusable = |why: &str| Err(TlsError::Unusable(why.to_owned()));
        if self.node != old.node {
            return unusable(&format!("the certificate is for {}, not for {}", holder(self.node), holder(old.node)));
        }
        // This fails if the key belongs to another certificate.
        self.client_config(&[])?;
        self.server_config(&[], true)?;
        let (begins, ends) = validity(&self.chain[0])?;
        let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
        if now >= ends {
            return unusable("the certificate has expired");
        }
        if now < begins {
            return unusable("the certificate is not valid yet");
        }
        match verify(&self.chain, &self.authorities) {
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) if old.of_authority => {
                unusable("no authority in the authority's file has signed the certificate")
            }
            Err(error) if old.of_authority => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// See [`Identity::server_config`](super::Identity::server_config).
    pub(super) fn server_config(&self, alpn: &[&[u8]], is_mandatory: bool) -> Result<ServerConfig, TlsError> {
        let verifier = |authorities: &[CertificateDer<'static>]| {
            let built = WebPkiClientVerifier::builder_with_provider(roots(authorities)?, provider()).build();
            built.map_err(|error| TlsError::Unusable(error.to_string()))
        };
        let all = [&self.authorities[..], &self.client_authorities].concat();
        let verifier =
            Arc::new(NodesOrClients { nodes: verifier(&self.authorities)?, clients: verifier(&all)?, is_mandatory });
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        config.max_early_data_size = 0;
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// See [`Identity::client_config`](super::Identity::client_config).
    pub(super) fn client_config(&self, alpn: &[&[u8]]) -> Result<ClientConfig, TlsError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots(&self.authorities)?, provider())
            .build()
            .map_err(|error| TlsError::Unusable(error.to_string()))?;
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyNode(verifier)))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        config.enable_early_data = false;
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    pub(super) fn derived_secret(&self, purpose: &[u8]) -> Option<[u8; 32]> {
        let suite = rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13()?;
        let mut secret = [0; 32];
        let expander = suite.hkdf_provider.extract_from_secret(None, self.key.secret_der());
        expander.expand_slice(&[purpose], &mut secret).ok()?;
        Some(secret)
    }
}

fn roots(authorities: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    Ok(Arc::new(roots))
}

/// Verifies a chain as the other side of a handshake does. Nodes and clients both dial, so the certificate must allow
/// that.
fn verify(chain: &[CertificateDer<'static>], authorities: &[CertificateDer<'static>]) -> Result<(), rustls::Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(authorities)?, provider())
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let (own, others) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    verifier.verify_client_cert(own, others, UnixTime::now()).map(drop)
}

/// Returns the time at which the first certificate expires. If the old and the new authority are both in the file, the
/// end of the old one does not concern a certificate of the new one.
fn ends(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
    signed_by: &[&CertificateDer<'static>],
) -> Result<i64, NameError> {
    let end = |certificate: &CertificateDer<'static>| validity(certificate).map(|(_, ends)| ends);
    let mut first = i64::MAX;
    for certificate in chain {
        first = first.min(end(certificate)?);
    }
    let mut last = None;
    for authority in signed_by {
        last = last.max(Some(end(authority)?));
    }
    if let Some(last) = last {
        return Ok(first.min(last));
    }
    for authority in authorities {
        first = first.min(end(authority)?);
    }
    Ok(first)
}
