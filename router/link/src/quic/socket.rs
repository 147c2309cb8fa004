//! The UDP socket under the QUIC library, tuned for Linux. Other systems use the library's own.
//!
//! Each datagram takes one system call to send. One call receives all datagrams that have arrived. If it returns fewer
//! than it had room for, the socket is empty, so no second call is needed to find that out. For a client, whose
//! datagrams arrive one by one, this saves half of the reads.
//!
//! The poller is registered for reading only. Registered for writing as well, it would wake the thread for every
//! datagram that the kernel has sent, just to report free space, which there nearly always is. On a machine that is not
//! busy this would be every second wake-up. Only if the socket is full, a second registration waits for space.

use std::{
    fmt,
    future::Future,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use quinn::{
    AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller,
    udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    runtime::Handle,
};

use crate::{LogThrottle, log_queue};

/// The error for a datagram that is too large, which is normal while QUIC probes the MTU.
const EMSGSIZE: i32 = 90;

/// How long a sender waits for space if no registration is possible.
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// The tokio runtime, with the sockets of this module.
#[derive(Debug)]
pub(super) struct LinkRuntime {
    /// The largest datagram that the endpoint receives.
    pub(super) datagram_bytes: usize,
}

impl Runtime for LinkRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        super::threads::spawn(future);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let state = UdpSocketState::new((&socket).into())?;
        let io = registered(socket, Interest::READABLE)?;
        // The library sizes its buffers for this many of the largest datagrams. The kernel joins at most 64 KiB.
        let receive_segments = state.gro_segments().min((64_usize << 10).div_ceil(self.datagram_bytes));
        Ok(Arc::new(Socket { state, receive_segments, io, full: AtomicBool::new(false), runtime: Handle::current() }))
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[derive(Debug)]
struct Socket {
    io: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    receive_segments: usize,
    /// Whether a send has found the socket full since the last wait.
    full: AtomicBool,
    /// The runtime that polls the socket. That of a connection may have no I/O driver.
    runtime: Handle,
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        static FAILURES: LogThrottle = LogThrottle::new();
        // `send` would log a failure on this thread.
        let Err(error) = self.state.try_send(self.io.get_ref().into(), transmit) else { return Ok(()) };
        if error.kind() == io::ErrorKind::WouldBlock {
            self.full.store(true, Relaxed);
            return Err(error);
        }
        if error.raw_os_error() != Some(EMSGSIZE)
            && let Some(suppressed) = FAILURES.allow(&error.to_string())
        {
            let to = transmit.destination;
            log_queue::emit(move || tracing::warn!(%to, %error, suppressed, "cannot send a datagram"));
        }
        // QUIC treats the datagram as lost.
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // If there are fewer datagrams than room for them, there are no more.
        let room = buffers.len().min(BATCH_SIZE);
        loop {
            let mut ready = ready!(self.io.poll_read_ready(context))?;
            let mut received = None;
            // `WouldBlock` makes tokio wait for the next readiness event. No datagram is missed: if one arrived after
            // this read, its event is newer than the readiness that was taken before the call, and tokio keeps it.
            let _ = ready.try_io(|io| {
                let count = self.state.recv(io.get_ref().into(), buffers, about)?;
                received = Some(count);
                if count < room { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            // Errors of a socket without a peer concern earlier datagrams, so they are ignored.
            if let Some(count) = received {
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.receive_segments
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

#[expect(deprecated, reason = "the warning concerns types that can lose their descriptor: a socket keeps its own")]
fn registered(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

/// Waits until a datagram can be sent. Nearly always it can, and this only reads a flag.
struct Writable {
    socket: Arc<Socket>,
    waiting: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>>,
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.waiting.is_none() && !self.socket.full.load(Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let socket = self.socket.clone();
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(room(socket)));
        let ready = waiting.as_mut().poll(context);
        if ready.is_ready() {
            self.waiting = None;
        }
        ready
    }
}

/// Completes when the kernel has space. A duplicate of the descriptor is registered for that time.
async fn room(socket: Arc<Socket>) -> io::Result<()> {
    let own = socket.io.get_ref().try_clone().and_then(|own| {
        let _entered = socket.runtime.enter();
        registered(own, Interest::WRITABLE)
    });
    // Clear the flag before the wait: a send that finds the socket full sets it again.
    socket.full.store(false, Relaxed);
    match own {
        Ok(own) => own.writable().await.map(drop),
        // There are no more descriptors. An error would end the connection's driver without closing the connection.
        Err(_) => {
            tokio::time::sleep(FULL_PAUSE).await;
            Ok(())
        }
    }
}

impl fmt::Debug for Writable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Writable").field(&self.socket.io).finish()
    }
}
