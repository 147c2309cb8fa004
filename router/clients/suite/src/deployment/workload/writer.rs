//! A program that writes over HTTP through the load balancer, and never retries.

use std::{cell::Cell, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Request, header};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;

use super::SharedTally;
use crate::api::Connection;

/// The time between two writes.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time that a write may take. The gateway gives up sooner.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Writer {
    balancer: SocketAddr,
    tls: TlsConnector,
    /// Whether the writer uses a connection for as long as it is open, or only once.
    keeps_alive: bool,
    tally: SharedTally,
    /// The time at which the last successful write began.
    last_success: Cell<Option<Instant>>,
}

impl Writer {
    pub(super) fn new(balancer: SocketAddr, tls: TlsConnector, keeps_alive: bool, tally: SharedTally) -> Writer {
        Writer { balancer, tls, keeps_alive, tally, last_success: Cell::new(None) }
    }

    pub(super) async fn run(&self) {
        let mut kept = None;
        // Several paths reach all shards.
        for path in (0..8).cycle() {
            sleep(INTERVAL).await;
            let began = Instant::now();
            let written = timeout(TIMEOUT, self.write(path, &mut kept)).await.context("no response").flatten();
            if self.tally.borrow_mut().writes.count(self.name(), written).is_some() {
                self.last_success.set(Some(began));
            }
        }
    }

    async fn write(&self, path: u8, kept: &mut Option<Connection>) -> Result<()> {
        // Like any HTTP library, the writer does not use a connection that it knows to be closed.
        let mut connection = match kept.take().filter(Connection::is_open) {
            Some(connection) => connection,
            None => self.connect().await.context("cannot connect")?,
        };
        let request = Request::put(format!("/api/v1/config/written/{path}"))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Bytes::from_static(br#"{"value": ""}"#))?;
        let (status, body) = connection.send(request).await?;
        *kept = self.keeps_alive.then_some(connection);
        ensure!(status < 300, "{status} {}", String::from_utf8_lossy(&body));
        Ok(())
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(self.balancer).await?;
        stream.set_nodelay(true)?;
        Connection::over(self.tls.connect(self.balancer.ip().into(), stream).await?, self.balancer).await
    }

    pub(super) fn ensure_written_since(&self, since: Instant) -> Result<()> {
        ensure!(self.last_success.get() >= Some(since), "{}: no write succeeds", self.name());
        Ok(())
    }

    fn name(&self) -> &'static str {
        if self.keeps_alive { "HTTP with keep-alive" } else { "HTTP without keep-alive" }
    }
}
