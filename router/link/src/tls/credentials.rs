//! Certificates and the key that belongs to them.

use std::sync::Arc;

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    crypto::CryptoProvider,
    server::WebPkiClientVerifier,
    sign::CertifiedKey,
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use wardlock_placement::NodeId;
use webpki::KeyUsage;

use super::{
    TlsError, explain,
    names::{holder, parse, peer_node},
    pem::{read_certificates, read_private_key},
    provider,
    trust::{Authority, Lifetime, Period, Trust, now, verify},
    verify::{AnyNode, NodesOrClients},
};

/// A certificate for handshakes, and the authorities that the other side's certificate must be signed by. They never
/// change.
pub(super) struct Credentials {
    pub(super) authorities: Vec<Arc<Authority>>,
    /// Further authorities, which make only clients.
    pub(super) client_authorities: Vec<Arc<Authority>>,
    pub(super) chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(super) node: Option<NodeId>,
    pub(super) lifetime: Lifetime,
    /// The authority that has signed the certificate. Clients can have one that only the nodes know.
    pub(super) signer: Option<Arc<Authority>>,
}

impl Credentials {
    pub(super) fn new(
        authorities: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Credentials, TlsError> {
        if authorities.is_empty() {
            return Err(TlsError::Empty("the CA file"));
        }
        let own = chain.first().ok_or(TlsError::Empty("the certificate's file"))?;
        let node = peer_node(own)?;
        let authorities = Authority::all("the CA file", authorities)?;
        let at = now().max(Period::in_chain(0, own)?.begins);
        let (lifetime, signer) = match verify(&chain, &authorities, KeyUsage::client_auth(), at) {
            Ok(Trust { authority, lifetime }) => (lifetime, Some(authority)),
            Err(_) => {
                let periods = chain.iter().enumerate().map(|(position, one)| Period::in_chain(position, one));
                let last = authorities.iter().map(|authority| authority.period).max_by_key(|period| period.ends);
                (Lifetime(periods.chain(last.map(Ok)).collect::<Result<_, _>>()?), None)
            }
        };
        Ok(Credentials { authorities, client_authorities: Vec::new(), chain, key, node, lifetime, signer })
    }

    pub(super) fn from_pem(authorities: &[u8], chain: &[u8], key: &[u8]) -> Result<Credentials, TlsError> {
        let key = read_private_key(key)?;
        let authorities = read_certificates("the CA file", authorities)?;
        Credentials::new(authorities, read_certificates("the certificate's file", chain)?, key)
    }

    /// Returns whether both have the same certificates and key.
    pub(super) fn is_same(&self, other: &Credentials) -> bool {
        let same = |own: &[Arc<Authority>], other: &[Arc<Authority>]| {
            own.iter().map(|one| &one.certificate).eq(other.iter().map(|one| &one.certificate))
        };
        same(&self.authorities, &other.authorities)
            && same(&self.client_authorities, &other.client_authorities)
            && self.chain == other.chain
            && self.key.secret_der() == other.key.secret_der()
    }

    /// Returns the authorities for the certificate of a client or of a node.
    fn authorities_for(&self, is_client: bool) -> impl Iterator<Item = &Arc<Authority>> {
        self.authorities.iter().chain(self.client_authorities.iter().filter(move |_| is_client))
    }

    pub(super) fn has_authority(&self, authority: &Authority, is_client: bool) -> bool {
        self.authorities_for(is_client).any(|known| known.certificate == authority.certificate)
    }

    /// Returns the path of a chain if all of it is valid at `now`, and else the reason.
    pub(super) fn trust(&self, chain: &[CertificateDer<'static>], usage: KeyUsage, now: i64) -> Result<Trust, String> {
        let is_client = chain.first().is_some_and(|own| peer_node(own) == Ok(None));
        let authorities: Vec<_> = self.authorities_for(is_client).cloned().collect();
        let trust = verify(chain, &authorities, usage, now);
        let trust = trust.map_err(|error| explain::chain(&error, chain, &authorities, now))?;
        // A CA that is not valid yet only shows a clock that is behind.
        let period = trust.authority.period;
        period.fault(now.max(period.begins)).map_or(Ok(trust), Err)
    }

    /// See [`Identity::check`](super::Identity::check).
    pub(super) fn check(&self, now: i64) -> Result<(), TlsError> {
        self.check_key()?;
        // The nodes' clocks decide when a client's certificate begins.
        let now = if self.node.is_some() { now } else { now.max(self.lifetime.0[0].begins) };
        let usage = KeyUsage::client_auth();
        if self.node.is_some() {
            self.trust(&self.chain, KeyUsage::server_auth(), now).map_err(TlsError::Unusable)?;
        } else if let Err(
            webpki::Error::UnknownIssuer
            | webpki::Error::InvalidSignatureForPublicKey
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
        ) = verify(&self.chain, &self.authorities, usage, now)
        {
            // Only the nodes can tell.
            return Ok(());
        }
        self.trust(&self.chain, usage, now).map(drop).map_err(TlsError::Unusable)
    }

    fn check_key(&self) -> Result<(), TlsError> {
        let key = provider().key_provider.load_private_key(self.key.clone_key());
        let key = key.map_err(|_| TlsError::Unusable(explain::key(&self.chain[0])))?;
        let why = match CertifiedKey::new(self.chain.clone(), key).keys_match() {
            Err(rustls::Error::InconsistentKeys(_)) if parse(&self.chain[0])?.is_ca() => {
                "the certificate's file begins with a CA; put the certificate first, then its intermediate CAs"
            }
            Err(rustls::Error::InconsistentKeys(_)) => "the private key does not match the certificate",
            // The verification of the chain explains a malformed certificate.
            _ => return Ok(()),
        };
        Err(TlsError::Unusable(why.to_owned()))
    }

    /// Returns an error unless these can replace the credentials `old` in new connections.
    pub(super) fn may_replace(&self, old: &Credentials) -> Result<(), TlsError> {
        let now = now();
        if self.node != old.node {
            let why = format!("the certificate is for {}, not for {}", holder(self.node), holder(old.node));
            return Err(TlsError::Unusable(why));
        }
        self.check(now)?;
        if let Some(why) = self.lifetime.0[0].fault(now) {
            return Err(TlsError::Unusable(why));
        }
        if old.signer.is_some() {
            self.trust(&self.chain, KeyUsage::client_auth(), now).map_err(TlsError::Unusable)?;
        }
        self.client_config(&[], provider())?;
        self.server_config(&[], true).map(drop)
    }

    /// See [`Identity::server_config`](super::Identity::server_config).
    pub(super) fn server_config(&self, alpn: &[&[u8]], is_mandatory: bool) -> Result<ServerConfig, TlsError> {
        let verifier = |authorities: &[Arc<Authority>]| {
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
    pub(super) fn client_config(
        &self,
        alpn: &[&[u8]],
        provider: Arc<CryptoProvider>,
    ) -> Result<ClientConfig, TlsError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots(&self.authorities)?, Arc::clone(&provider))
            .build()
            .map_err(|error| TlsError::Unusable(error.to_string()))?;
        let mut config = ClientConfig::builder_with_provider(provider)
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

fn roots(authorities: &[Arc<Authority>]) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.certificate.clone())?;
    }
    Ok(Arc::new(roots))
}
