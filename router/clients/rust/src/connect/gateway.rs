//! The client's requests to a gateway, over HTTP or HTTPS.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, StatusCode, Uri, header, uri::InvalidUri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{body::Incoming, upgrade::Upgraded};
use hyper_util::{client::proxy::matcher::Intercept, rt::TokioIo};
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, ToSocketAddrs, lookup_host},
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};
use tokio_util::either::Either;
use wardlock_link::{
    race::{NEXT_ADDRESS_DELAY, first_success},
    tls::Identity,
};

use super::{proxy::proxy_for, settings::text_variable};

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The advice for a newcomer whose connection fails.
const NOT_RUNNING: &str = " (is it running? `wardlock dev` starts a cluster)";
/// The path that names the nodes.
const CLUSTER: &str = "/api/v1/cluster";
/// The path that relays datagrams to the nodes.
const TUNNEL: &str = "/api/v1/tunnel";
/// The maximum size in bytes of a document that is read.
const DOCUMENT_BYTES: usize = 1 << 20;
/// The maximum size in bytes of a text that is fetched, such as the metrics of many shards.
const TEXT_BYTES: usize = 32 << 20;

/// The address of a gateway.
#[derive(Clone, Debug)]
pub(crate) struct Gateway {
    /// A name or an IP address, without brackets.
    host: String,
    port: u16,
    /// The host and the port as they were given.
    authority: String,
    /// The path below which a proxy serves the gateway, or nothing.
    prefix: String,
    pub(crate) is_tls: bool,
    proxy: Option<Intercept>,
}

impl Gateway {
    /// Parses an `http://` or `https://` URL. Returns `None` for a text that is no URL.
    pub(crate) fn parse(text: &str) -> Result<Option<Gateway>, String> {
        if !text.contains("://") {
            return Ok(None);
        }
        if text.contains('@') {
            return Err("a gateway's URL must not have a user or a password".to_owned());
        }
        let invalid = |why: &str| format!("{text:?} is not a gateway's URL: {why}");
        let url: Uri = text.parse().map_err(|error: InvalidUri| invalid(&error.to_string()))?;
        let is_tls = match url.scheme_str() {
            Some(scheme @ ("http" | "https")) => scheme == "https",
            _ => return Err(format!("{text:?} is neither http(s)://HOST:PORT nor HOST:PORT of a node")),
        };
        if text.contains(['?', '#']) {
            return Err(invalid("it has a query or a fragment"));
        }
        let authority = url.authority().filter(|it| !it.host().is_empty()).ok_or_else(|| invalid("it has no host"))?;
        let port = match authority.port_u16() {
            Some(port @ 1..) => port,
            None if authority.as_str() == authority.host() => {
                if is_tls {
                    443
                } else {
                    80
                }
            }
            _ => return Err(invalid("its port must be a number from 1 to 65535")),
        };
        let path = url.path().trim_end_matches('/');
        let mut gateway = Gateway {
            host: without_brackets(authority.host()).to_ascii_lowercase(),
            port,
            authority: authority.to_string(),
            prefix: path.strip_suffix("/api/v1").unwrap_or(path).to_owned(),
            is_tls,
            proxy: None,
        };
        if !gateway.is_loopback() && !gateway.host.ends_with(".localhost") {
            gateway.proxy = proxy_for(&url, text_variable)?;
        }
        Ok(Some(gateway))
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    fn get(&self, path: &str) -> http::request::Builder {
        Request::get(format!("{}{path}", self.prefix))
    }

    /// Fetches the `/cluster` document. HTTPS needs the identity.
    pub(crate) async fn cluster(&self, identity: Option<&Identity>) -> Result<Value, String> {
        let read = async {
            let response = self.send(self.get(CLUSTER), identity).await?;
            if !response.status().is_success() {
                return Err(refusal(CLUSTER, response).await);
            }
            document(response).await
        };
        within_timeout(read).await
    }

    /// Opens the connection of a tunnel. It carries WebSocket frames.
    pub(crate) async fn tunnel(&self, identity: &Identity) -> Result<TokioIo<Upgraded>, String> {
        let key: u128 = wardlock_link::random::any();
        let request = self
            .get(TUNNEL)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(
                header::SEC_WEBSOCKET_KEY,
                base64::Engine::encode(&base64::prelude::BASE64_STANDARD, key.to_be_bytes()),
            );
        let open = async {
            let response = self.send(request, Some(identity)).await?;
            match response.status() {
                StatusCode::SWITCHING_PROTOCOLS => {
                    hyper::upgrade::on(response).await.map(TokioIo::new).map_err(|error| error.to_string())
                }
                StatusCode::NOT_FOUND => Err("it has no tunnel".to_owned()),
                _ => Err(refusal(TUNNEL, response).await),
            }
        };
        within_timeout(open).await
    }

    async fn send(
        &self,
        request: http::request::Builder,
        identity: Option<&Identity>,
    ) -> Result<Response<Incoming>, String> {
        let request = request.header(header::HOST, &self.authority).body(Empty::new()).map_err(|e| e.to_string())?;
        let stream = if let Some(proxy) = &self.proxy {
            let through = Box::pin(self.connect_through(proxy)).await;
            Either::Left(through.map_err(|why| format!("the proxy {} has failed: {why}", proxy.uri()))?)
        } else {
            // `wardlock dev` is no advice for an installed cluster that is down.
            let advice = if self.is_tls || !self.is_loopback() { "" } else { NOT_RUNNING };
            Either::Right(connect((self.host.as_str(), self.port)).await.map_err(|e| format!("{e}{advice}"))?)
        };
        let Some(identity) = identity.filter(|_| self.is_tls) else { return exchange(stream, request).await };
        let config = identity.client_config(&[b"http/1.1"]).map_err(|e| e.to_string())?;
        let name = ServerName::try_from(self.host.clone()).map_err(|e| e.to_string())?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        exchange(stream.map_err(|error| handshake_failure(&error))?, request).await
    }

    /// Has a proxy connect to the gateway.
    async fn connect_through(&self, proxy: &Intercept) -> Result<TokioIo<Upgraded>, String> {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let target = format!("{host}:{}", self.port);
        let mut request = Request::connect(&target).header(header::HOST, &target);
        if let Some(credentials) = proxy.basic_auth() {
            request = request.header(header::PROXY_AUTHORIZATION, credentials);
        }
        let request = request.body(Empty::new()).map_err(|e| e.to_string())?;
        let address = (without_brackets(proxy.uri().host().unwrap_or_default()), proxy.uri().port_u16().unwrap_or(80));
        let response = exchange(connect(address).await.map_err(|e| e.to_string())?, request).await?;
        if !response.status().is_success() {
            return Err(format!("it answers {} to CONNECT", response.status()));
        }
        hyper::upgrade::on(response).await.map(TokioIo::new).map_err(|error| error.to_string())
    }
}

fn without_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

/// Reads the text at a path of a gateway. The bearer token is sent only over TLS or loopback.
pub async fn fetch(url: &str, path: &str, identity: Option<&Identity>, bearer: Option<&str>) -> Result<String, String> {
    let gateway = Gateway::parse(url)?.ok_or("it is not a URL")?;
    if gateway.is_tls && identity.is_none() {
        return Err("HTTPS needs a client certificate".to_owned());
    }
    let mut request = gateway.get(path);
    if let Some(bearer) = bearer.filter(|_| gateway.is_tls || gateway.is_loopback()) {
        request = request.header(header::AUTHORIZATION, format!("Bearer {bearer}"));
    }
    let read = async {
        let response = gateway.send(request, identity).await.map_err(|why| why.replace(NOT_RUNNING, ""))?;
        if !response.status().is_success() {
            return Err(refusal(path, response).await);
        }
        let body = Limited::new(response.into_body(), TEXT_BYTES).collect().await.map_err(|e| e.to_string())?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    };
    within_timeout(read).await
}

/// Connects to the first address of a host that answers.
async fn connect(host: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let attempts = lookup_host(host).await?.map(TcpStream::connect);
    let stream = first_success(attempts, NEXT_ADDRESS_DELAY, io::Error::other("the host has no address")).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn exchange<S>(stream: S, request: Request<Empty<Bytes>>) -> Result<Response<Incoming>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // In TLS 1.3 a client learns only from its first read that its certificate was refused.
    let text = |error: hyper::Error| match std::error::Error::source(&error) {
        _ if error.is_parse() => "it does not speak plain HTTP; try https://".to_owned(),
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(text)?;
    // The task ends with the response, which also reports its errors.
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(text)
}

fn handshake_failure(error: &io::Error) -> String {
    let advice = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(tokio_rustls::rustls::Error::InvalidCertificate(_)) => {
            "its certificate must have this host's name, and come from a CA in ca.pem"
        }
        _ => "it must speak TLS 1.3; a gateway on loopback speaks plain http://",
    };
    format!("the TLS handshake failed: {error}; {advice}")
}

async fn within_timeout<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let late = |_| Err(format!("no answer within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(late)
}

async fn document(response: Response<Incoming>) -> Result<Value, String> {
    let body = Limited::new(response.into_body(), DOCUMENT_BYTES).collect().await.map_err(|e| e.to_string())?;
    serde_json::from_slice(&body.to_bytes()).map_err(|e| format!("its answer is not JSON: {e}"))
}

/// Describes an unexpected response, with the `detail` of a problem document.
async fn refusal(path: &str, response: Response<Incoming>) -> String {
    let text = format!("it answers {} to {path}", response.status());
    match document(response).await.unwrap_or_default()["detail"].as_str() {
        Some(detail) => format!("{text}: {}", detail.escape_debug()),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn parsed(url: &str) -> Gateway {
        Gateway::parse(url).expect(url).expect(url)
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next_one() {
        let [silent, live] = [1, 8].map(|backlog| {
            let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
            socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
            socket.listen(backlog).expect("a listener")
        });
        let addresses = [&silent, &live].map(|listener| listener.local_addr().expect("an address"));
        // A listener whose backlog is full answers no further connection.
        let _backlog = [(); 3].map(|()| std::net::TcpStream::connect_timeout(&addresses[0], NEXT_ADDRESS_DELAY));
        let stream = tokio::time::timeout(TIMEOUT, connect(&addresses[..])).await.expect("in time");
        assert_eq!(stream.and_then(|stream| stream.peer_addr()).ok(), Some(addresses[1]));
    }

    #[test]
    fn https_has_a_default_port() {
        for (url, host, port) in [("https://a/", "a", 443), ("https://[::1]", "::1", 443), ("https://a:1", "a", 1)] {
            let gateway = parsed(url);
            assert_eq!((gateway.host.as_str(), gateway.port, gateway.is_tls), (host, port, true));
        }
    }

    #[test]
    fn a_url_may_have_a_prefix_and_the_path_of_the_api() {
        for (url, prefix) in [("HTTP://A", ""), ("http://a/api/v1/", ""), ("http://a:80/locks/api/v1", "/locks")] {
            let gateway = parsed(url);
            assert_eq!((gateway.host.as_str(), gateway.port, gateway.prefix.as_str()), ("a", 80, prefix));
        }
    }

    #[tokio::test]
    async fn a_proxy_gets_the_gateways_name_and_its_own_credentials() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = format!("me:secret@{}", listener.local_addr().expect("an address"));
        let url = "http://wl.test:7400/locks";
        let proxy = proxy_for(&url.parse().expect(url), |name| (name == "HTTP_PROXY").then(|| proxy.clone()));
        let gateway = Gateway { proxy: proxy.expect("valid"), ..parsed(url) };
        let serve = async {
            let (mut stream, mut heads) = (listener.accept().await.expect("a connection").0, String::new());
            for answer in ["HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7"] {
                while !heads.ends_with("\r\n\r\n") {
                    heads.push(stream.read_u8().await.expect("a request").into());
                }
                heads.push('|');
                stream.write_all(answer.as_bytes()).await.expect("written");
            }
            heads
        };
        let (document, heads) = tokio::join!(gateway.cluster(None), serve);
        assert_eq!(document, Ok(7.into()));
        let (outer, inner) = heads.split_once('|').expect("two requests");
        assert!(outer.starts_with("CONNECT wl.test:7400 ") && outer.contains("Basic bWU6c2VjcmV0"), "{outer}");
        assert!(inner.starts_with("GET /locks/api/v1/cluster ") && !inner.contains("Basic"), "{inner}");
    }

    #[test]
    fn only_this_machine_is_loopback() {
        for is_local in ["127.0.0.1:7400", "127.9.9.9:1", "[::1]:7400", "localhost:7400"] {
            assert!(parsed(&format!("http://{is_local}")).is_loopback(), "{is_local}");
        }
        for elsewhere in ["10.0.0.1:7400", "localhost.example.net:7400", "0.0.0.0:7400"] {
            assert!(!parsed(&format!("http://{elsewhere}")).is_loopback(), "{elsewhere}");
        }
    }
}
