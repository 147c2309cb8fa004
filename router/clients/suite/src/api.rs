//! The suite's own calls of the HTTP API. They pass no proxy, so they show what the cluster really holds.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{
    outcome::Outcome,
    process::{START_TIMEOUT, retry},
};

/// Makes a call, and retries it while the gateway cannot serve it. For `GET`, `fields` become the query.
pub(crate) async fn call(gateway: SocketAddr, method: &str, path: &str, fields: &Value) -> Result<Outcome> {
    let (target, body) = match (method, fields.as_object().filter(|fields| !fields.is_empty())) {
        (_, None) => (encode(path), String::new()),
        ("GET", Some(fields)) => {
            let pairs: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={}", encode(&text(value)))).collect();
            (format!("{}?{}", encode(path), pairs.join("&")), String::new())
        }
        (_, Some(_)) => (encode(path), fields.to_string()),
    };
    let mut request = Request::builder().method(method).uri(format!("/api/v1{target}"));
    if !matches!(method, "GET") && !path.ends_with("/break") {
        request = request.header("idempotency-key", rand::random::<u64>());
    }
    let request = request.header(header::CONTENT_TYPE, "application/json").body(Bytes::from(body))?;
    retry(START_TIMEOUT, || async {
        let (status, body) = send(gateway, request.clone()).await?;
        let body: Value = serde_json::from_slice(&body)?;
        ensure!(status < 500, "{method} {path}: {body}");
        let code = if status < 300 { "ok".to_owned() } else { text(&body["code"]) };
        Ok(Outcome { code, body })
    })
    .await
}

/// Returns the document at a path.
pub(crate) async fn get(gateway: SocketAddr, path: &str, query: &Value) -> Result<Value> {
    call(gateway, "GET", path, query).await?.into_body()
}

/// Succeeds if the server answers a `GET` of the path with 200.
pub(crate) async fn probe(server: SocketAddr, path: &str) -> Result<()> {
    page(server, path).await.map(drop)
}

/// Returns the text at a path outside the API.
pub(crate) async fn page(server: SocketAddr, path: &str) -> Result<String> {
    fetch(server, Request::get(path).body(Bytes::new())?).await
}

/// Sends a document to a path outside the API, and returns that of the response.
pub(crate) async fn post(server: SocketAddr, path: &str, document: &Value) -> Result<Value> {
    Ok(serde_json::from_str(&fetch(server, Request::post(path).body(document.to_string().into())?).await?)?)
}

async fn fetch(server: SocketAddr, request: Request<Bytes>) -> Result<String> {
    let path = request.uri().clone();
    let (status, body) = send(server, request).await?;
    let body = String::from_utf8_lossy(&body);
    ensure!(status == 200, "{server}{path}: {status} {body}");
    Ok(body.into_owned())
}

async fn send(server: SocketAddr, request: Request<Bytes>) -> Result<(u16, Bytes)> {
    Connection::over(TcpStream::connect(server).await?, server).await?.send(request).await
}

/// An HTTP/1.1 connection.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    server: SocketAddr,
}

impl Connection {
    pub(crate) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        server: SocketAddr,
    ) -> Result<Connection> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection { sender, server })
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Returns the status and the body of the response.
    pub(crate) async fn send(&mut self, mut request: Request<Bytes>) -> Result<(u16, Bytes)> {
        request.headers_mut().insert(header::HOST, self.server.to_string().try_into()?);
        let response = self.sender.send_request(request.map(Full::new)).await?;
        Ok((response.status().as_u16(), response.into_body().collect().await?.to_bytes()))
    }
}

/// Returns a string without its quotes, and any other value as JSON.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn encode(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.:".contains(&byte);
    text.bytes().map(|byte| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
