//! An HTTP proxy that leads every host to the node or the router, and is also a reverse proxy for the path `/behind`.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{Context, Result, ensure};
use http::Uri;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{NODE, ROUTER};

const HTTP_PORT: u16 = 80;

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    is_used: Arc<AtomicBool>,
    _task: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn start() -> Result<Proxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let mut proxy = Proxy { address: listener.local_addr()?, is_used: Arc::default(), _task: JoinSet::new() };
        let is_used = Arc::clone(&proxy.is_used);
        proxy._task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                is_used.store(true, Ordering::Relaxed);
                // An error closes the connection, and the client sees that.
                connections.spawn(forward(BufReader::new(client)));
            }
        });
        Ok(proxy)
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }
}

/// Handles the first request of a connection, and then only copies bytes.
async fn forward(mut client: BufReader<TcpStream>) -> Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(client.read_line(&mut head).await? > 0, "the request ends early");
    }
    let target = head.split(' ').nth(1).context("the request has no target")?;
    let uri: Uri = target.parse()?;
    let mut gateway;
    if head.starts_with("CONNECT ") {
        gateway = TcpStream::connect(if uri.port_u16() == Some(HTTP_PORT) { ROUTER } else { NODE }).await?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    } else {
        let path = if uri.host().is_some() { Some(uri.path()) } else { target.strip_prefix("/behind") };
        gateway = TcpStream::connect(ROUTER).await?;
        gateway.write_all(head.replacen(target, path.context("the path lacks the prefix")?, 1).as_bytes()).await?;
    }
    copy_bidirectional(&mut client, &mut gateway).await?;
    Ok(())
}
