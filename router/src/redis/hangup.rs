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
