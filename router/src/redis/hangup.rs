//! Tells a client that has closed its connection from one that has only shut down its sending side, as `nc` does.
//!
//! Both look the same to a reader. Only a closed socket answers further data with a reset, and the reply cannot be that
//! data, because a client that reads `OK` must keep its lock. So the probe is one byte of TCP urgent data, which is no
//! part of the stream that the client reads.

use std::{io, time::Duration};

use futures_util::FutureExt;
use socket2::SockRef;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

/// The time for the reset to arrive.
const ROUND_TRIP: Duration = Duration::from_millis(50);

/// Returns the TCP connection under a stream, if it has one.
pub(super) type TcpOf<S> = fn(&S) -> Option<&TcpStream>;

/// Whether the client of a stream whose input has ended is known to read no more.
pub(super) async fn is_closed<S: AsyncWrite + Unpin>(stream: &mut S, tcp_of: TcpOf<S>) -> bool {
    let has_failed = |sent: io::Result<usize>| sent.is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock);
    let Some(tcp) = tcp_of(stream) else { return stream.write(&[]).now_or_never().is_some_and(has_failed) };
    let is_reset = || has_failed(SockRef::from(tcp).send(&[]));
    if has_failed(SockRef::from(tcp).send_out_of_band(b"\n")) || is_reset() {
        return true;
    }
    tokio::time::sleep(ROUND_TRIP).await;
    is_reset()
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt, net::TcpListener, time::timeout};

    use super::*;

    #[tokio::test]
    async fn the_probe_finds_a_closed_client_and_is_invisible_to_a_half_closed_one() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        let (mut stream, mut reply) = (listener.accept().await?.0, [0; 3]);
        client.shutdown().await?;
        assert!(!is_closed(&mut stream, |tcp| Some(tcp)).await);
        stream.write_all(b"+OK").await?;
        client.read_exact(&mut reply).await?;
        assert_eq!(&reply, b"+OK");
        drop(client);
        let is_found = async { while !is_closed(&mut stream, |tcp| Some(tcp)).await {} };
        Ok(timeout(Duration::from_secs(60), is_found).await?)
    }
}
