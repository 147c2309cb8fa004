//! The address of a gateway, with the certificates and the bearer token by which the generator connects to it.

use std::{io, net::IpAddr, path::Path, sync::Arc};

use anyhow::{Context, bail, ensure};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::ServerName},
};
use tokio_util::either::Either;
use wardlock_client::internal::split_host_port;
use wardlock_link::tls::{Identity, read_certificates};

use super::{Failure, TargetArgs};
use crate::args::read_text;

/// Far above the size of any JWT.
const TOKEN_BYTES: u64 = 64 << 10;

/// A connection, with or without TLS.
pub(crate) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A server that takes TCP connections.
#[derive(Clone)]
pub(crate) struct Server {
    /// `host:port`.
    pub(crate) address: String,
    /// The value of the header `Authorization`.
    pub(crate) authorization: Option<String>,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Server {
    /// A server without TLS and without a token.
    pub(crate) fn plain(address: &str) -> Server {
        Server { address: address.to_owned(), authorization: None, tls: None }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    pub(crate) async fn connect(&self) -> Result<Stream, Failure> {
        let stream = connect(&self.address).await.map_err(|error| Failure(error.kind().to_string()))?;
        let Some((connector, name)) = &self.tls else { return Ok(Either::Left(stream)) };
        let stream = connector.connect(name.clone(), stream).await;
        Ok(Either::Right(Box::new(stream.map_err(|error| Failure(format!("the TLS handshake failed: {error}")))?)))
    }
}

pub(crate) async fn connect(server: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(server).await?;
    // Requests are small and complete, so waiting for more data would only delay them.
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl TargetArgs {
    /// Reads `--token-file`.
    pub(crate) fn token(&self) -> anyhow::Result<Option<String>> {
        let Some(path) = &self.token_file else { return Ok(None) };
        let token = read_text(path, TOKEN_BYTES).context("--token-file")?.trim().to_owned();
        let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        ensure!(is_token, "--token-file: {} must hold one bearer token or JWT, and nothing else", path.display());
        Ok(Some(token))
    }

    /// Parses URLs with commas between them. Only the first needs its scheme. The token never travels unencrypted to
    /// another machine.
    pub(crate) fn servers(&self, urls: &str) -> anyhow::Result<Vec<Server>> {
        let authorization = self.token()?.map(|token| format!("Bearer {token}"));
        let wrong = || format!("{urls:?} is not http://HOST:PORT or https://HOST:PORT, with a comma between several");
        let first_scheme = urls.trim().split_once("://").with_context(wrong)?.0;
        let server = |url: &str| {
            let url = url.trim().trim_end_matches('/');
            let (scheme, address) = url.split_once("://").unwrap_or((first_scheme, url));
            let is_tls = match scheme.to_ascii_lowercase().as_str() {
                "http" => false,
                "https" => true,
                _ => bail!(wrong()),
            };
            let has_port = address.contains(':') && !address.ends_with(']');
            let address = if is_tls && !has_port { format!("{address}:443") } else { address.to_owned() };
            let host = split_host_port(&address).ok().with_context(wrong)?.0.trim_matches(['[', ']']).to_owned();
            let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
            let tls = match is_tls {
                true => Some((connector(self.certs.as_deref())?, ServerName::try_from(host).with_context(wrong)?)),
                false => None,
            };
            Ok(Server { address, authorization: authorization.clone().filter(|_| is_tls || is_loopback), tls })
        };
        urls.split(',').map(server).collect()
    }
}

/// Trusts the CAs in `ca.pem`, and shows the client's certificate if the directory has one.
fn connector(certs: Option<&Path>) -> anyhow::Result<TlsConnector> {
    let dir = certs.context("https:// needs --certs DIR with ca.pem, and client.pem or --token-file")?;
    if dir.join("client.pem").exists() {
        let config = Identity::from_dir(dir, "client").and_then(|identity| identity.client_config(&[b"http/1.1"]));
        return Ok(Arc::new(config.context("--certs")?).into());
    }
    let mut roots = RootCertStore::empty();
    let pem = read_text(&dir.join("ca.pem"), 1 << 20).context("--certs")?;
    roots.add_parsable_certificates(read_certificates("ca.pem", pem.as_bytes()).context("--certs")?);
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    Ok(Arc::new(config).into())
}

#[cfg(test)]
mod tests {
    use crate::bench::run::tests::options;

    #[test]
    fn a_token_is_read_as_people_save_it_and_stays_off_plain_networks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = options(&["--token-file", file.path().to_str().unwrap()]).target_args;
        for saved in [&b"\xef\xbb\xbft0\r\n"[..], b"\xff\xfet\x000\x00\n\x00"] {
            std::fs::write(&file, saved).unwrap();
            let servers = args.servers("http://localhost:1/, 10.0.0.1:2").unwrap();
            let sent: Vec<_> = servers.iter().map(|server| server.authorization.as_deref()).collect();
            assert_eq!(sent, [Some("Bearer t0"), None]);
        }
        for wrong in ["", "a\r\nx-injected: 1"] {
            std::fs::write(&file, wrong).unwrap();
            assert!(args.token().is_err(), "{wrong:?}");
        }
    }
}
