//! One HTTP connection of a client. It is never replaced, so that a connection that the gateway closes is noticed.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, anyhow, bail};
use http::StatusCode;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::sleep,
};

use crate::drivers::http::response;

/// The backoff after a response that asks for a retry.
const BACKOFF: Duration = Duration::from_millis(100);

/// An open connection to a gateway.
pub(super) struct Connection {
    stream: TcpStream,
    /// The number of calls that were sent again.
    pub(super) retries: usize,
}

impl Connection {
    /// Connects from this address, or from the one that the system chooses.
    pub(super) async fn open(gateway: SocketAddr, from: Option<IpAddr>) -> anyhow::Result<Connection> {
        let socket = if gateway.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(from) = from {
            socket.bind((from, 0).into()).with_context(|| format!("cannot connect from {from}"))?;
        }
        let stream = socket.connect(gateway).await.with_context(|| format!("cannot connect to {gateway}"))?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream, retries: 0 })
    }

    /// Sends a call until the cluster serves it. Any refusal is an error.
    pub(super) async fn call(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let length = body.len();
        let request =
            format!("{method} /api/v1{path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n{body}");
        loop {
            let (status, answer) = self.exchange(&request).await?;
            match answer["code"].as_str() {
                _ if status.is_success() => return Ok(answer),
                Some("unavailable" | "overloaded" | "outcome-unknown") => self.retries += 1,
                code => bail!("{} {}", status.as_u16(), code.unwrap_or_default()),
            }
            sleep(BACKOFF).await;
        }
    }

    async fn exchange(&mut self, request: &str) -> anyhow::Result<(StatusCode, Value)> {
        let cut = || anyhow!("the connection was cut");
        self.stream.write_all(request.as_bytes()).await.map_err(|_| cut())?;
        let mut buffer = Vec::new();
        loop {
            buffer.reserve(512);
            if self.stream.read_buf(&mut buffer).await.unwrap_or(0) == 0 {
                return Err(cut());
            }
            if let Some(response) = response::parse(&buffer, false).map_err(|_| anyhow!("the response is not HTTP"))? {
                return Ok((response.status, serde_json::from_slice(&response.body)?));
            }
        }
    }
}
