//! Right and wrong certificates, for clients and for the proxy.
//!
//! A gateway serves plain HTTP on loopback, and the scenarios listen nowhere else. So the proxy terminates TLS, with the
//! library and the certificates that a gateway uses.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Result;
use rustls::{ClientConfig, RootCertStore, ServerConfig, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use serde_json::{Value, json};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{process, provider::provider};

pub(crate) struct Certs {
    /// The directories for clients, as scripts see them in `$certs`.
    pub(crate) directories: Value,
    /// A server with the cluster's CA that requires a client certificate.
    pub(crate) server: TlsAcceptor,
    /// The same, with a certificate for another host.
    pub(crate) misnamed_server: TlsAcceptor,
}

impl Certs {
    /// Creates the wrong certificates in `directory`, given the cluster's own in `trusted`.
    pub(crate) async fn create(binary: &Path, trusted: PathBuf, directory: PathBuf) -> Result<Certs> {
        let assemble = |name: &str, files: &[(&Path, &str)]| -> Result<PathBuf> {
            let target = directory.join(name);
            fs::create_dir_all(&target)?;
            for (source, file) in files {
                fs::copy(source.join(file), target.join(file))?;
            }
            Ok(target)
        };
        let issue = async |directory: &Path, what: &str| {
            process::output(process::command(binary).args(["certs", what, "--dir"]).arg(directory)).await
        };
        let foreign = assemble("foreign", &[])?;
        issue(&foreign, "--client").await?;
        let misnamed = assemble("misnamed", &[(&trusted, "ca.pem"), (&trusted, "ca.key")])?;
        issue(&misnamed, "--node=1=elsewhere.example").await?;
        let mix = |name, ca, client| assemble(name, &[(ca, "ca.pem"), (client, "client.pem"), (client, "client.key")]);
        Ok(Certs {
            directories: json!({
                "trusted": trusted,
                "wrongCa": mix("wrong-ca", &foreign, &trusted)?,
                "wrongClient": mix("wrong-client", &trusted, &foreign)?,
            }),
            server: acceptor(&trusted)?,
            misnamed_server: acceptor(&misnamed)?,
        })
    }
}

fn acceptor(directory: &Path) -> Result<TlsAcceptor> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(directory)?, provider()).build()?;
    let chain = CertificateDer::pem_file_iter(directory.join("node-1.pem"))?.collect::<Result<_, _>>()?;
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(directory.join("node-1.key"))?)?;
    Ok(Arc::new(config).into())
}

/// Returns a TLS client with the CA and the client certificate in a directory.
pub(crate) fn connector(directory: &Path) -> Result<TlsConnector> {
    let chain = CertificateDer::pem_file_iter(directory.join("client.pem"))?.collect::<Result<_, _>>()?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots(directory)?)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(directory.join("client.key"))?)?;
    Ok(Arc::new(config).into())
}

fn roots(directory: &Path) -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(directory.join("ca.pem"))?)?;
    Ok(Arc::new(roots))
}
