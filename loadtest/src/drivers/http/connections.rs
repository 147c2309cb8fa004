//! A limited number of persistent connections to one gateway, with one request at a time each.
//!
//! The caller's own task writes and reads the socket. hyper's client needs a task and channels for each connection.
//! With them the generator needs 1.5 times the processor time, which a cluster on the same machine then lacks.
//!
//! # Promises
//! 1. There are never more connections than requested. A request without a free one waits.
//! 2. A connection is not used again after a failed request, or once the gateway has closed it.

use std::{
    io::{self, ErrorKind, Write},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::{Method, StatusCode};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Semaphore,
};

use super::response::{self, Malformed};
use crate::drivers::Failure;

/// The largest answer, in bytes.
const BYTES: usize = 1 << 20;
/// The least free space for each read.
const READ_BYTES: usize = 1 << 10;

/// The connections to a gateway.
pub(super) struct Connections {
    gateway: String,
    count: u32,
    permits: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    stream: TcpStream,
    /// The request, then its response.
    buffer: Vec<u8>,
}

impl Connections {
    /// Creates connections to `host:port` when they are needed.
    pub(super) fn new(gateway: &str, count: u32) -> Connections {
        let permits = Semaphore::new(count as usize);
        Connections { gateway: gateway.to_owned(), count, permits, idle: Mutex::default() }
    }

    /// The largest number of connections.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Waits for a free connection, sends a request, and hands the body of the answer to `decode`. The path needs no
    /// escapes.
    pub(super) async fn send<T>(
        &self,
        method: Method,
        path: &str,
        body: &str,
        timeout: Duration,
        decode: fn(&[u8]) -> T,
    ) -> Result<(StatusCode, T), Failure> {
        let exchange = async {
            let _permit = self.permits.acquire().await.map_err(|_| Failure::new("closing"))?;
            let Connection { mut stream, mut buffer } = match self.reuse() {
                Some(connection) => connection,
                // This is rare and needs much space, which every request would otherwise reserve.
                None => Box::pin(self.connect()).await.map_err(|error| Failure(error.kind().to_string()))?,
            };
            let lost = |_| Failure::new("connection lost");
            buffer.clear();
            let (host, length) = (&self.gateway, body.len());
            write!(buffer, "{method} {path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {length}\r\n\r\n{body}")
                .map_err(lost)?;
            stream.write_all(&buffer).await.map_err(lost)?;
            buffer.clear();
            loop {
                buffer.reserve(READ_BYTES);
                let closed = stream.read_buf(&mut buffer).await.map_err(lost)? == 0;
                match response::parse(&buffer, closed) {
                    Ok(Some(response)) => {
                        let answer = (response.status, decode(&response.body));
                        if response.is_reusable {
                            self.idle().push(Connection { stream, buffer });
                        }
                        return Ok(answer);
                    }
                    Ok(None) if buffer.is_empty() => return Err(Failure::new("connection lost")),
                    Ok(None) if closed || buffer.len() > BYTES => return Err(Failure::new("answer cut off")),
                    Ok(None) => {}
                    Err(Malformed) => return Err(Failure::new("the answer is not HTTP")),
                }
            }
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| Err(Failure::new("timeout")))
    }

    /// Returns a free connection that is still open. The check needs no system call unless something has arrived.
    fn reuse(&self) -> Option<Connection> {
        let is_silent =
            |stream: &TcpStream| stream.try_read(&mut [0]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock);
        std::iter::from_fn(|| self.idle().pop()).find(|connection| is_silent(&connection.stream))
    }

    async fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(&self.gateway).await?;
        // Requests are small and complete, so waiting for more data would only delay them.
        stream.set_nodelay(true)?;
        Ok(Connection { stream, buffer: Vec::new() })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
