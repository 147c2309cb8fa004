//! The frames of a socket.
//!
//! tungstenite implements the protocol, and this module owns the buffers. The library allocates a frame as soon as it
//! sees its length, and never shrinks a buffer, which would let each of 50,000 sockets keep megabytes. So it gets one
//! frame at a time, after the memory for it is reserved, and its state is replaced after each large message.

use std::{
    io::{self, Cursor, ErrorKind},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::OwnedSemaphorePermit,
    time::Sleep,
};
use tokio_util::sync::PollSemaphore;
use tungstenite::{
    Error, Message,
    protocol::{
        CloseFrame, Role, WebSocketConfig, WebSocketContext,
        frame::{
            FrameHeader,
            coding::{Data, OpCode},
        },
    },
};

use super::{Budget, End};

/// The maximum size of a message from the client. It has room for the largest transaction.
const MESSAGE_BYTES: u64 = 5 << 20;
/// A message of up to this size needs no permit, and a buffer of up to this size is kept.
const SMALL_BYTES: usize = 64 << 10;
/// The maximum size of a control frame (RFC 6455, section 5.5).
const CONTROL_BYTES: u64 = 125;
/// The maximum size of a header without a mask.
const HEADER_BYTES: usize = 10;
/// The size of the buffer for reads, and the same during a large message.
const READ_BYTES: usize = 16 << 10;
const LARGE_READ_BYTES: usize = SMALL_BYTES;
/// The number of unsent pongs at which reading stops.
const PONGS: usize = 64;
/// The time that a large message may take to arrive.
const ARRIVAL: Duration = Duration::from_secs(10);
/// The time that the client has to read the close frame and to close the connection.
const LINGER: Duration = Duration::from_secs(2);

/// A connection that carries frames.
pub(super) struct Frames<S> {
    stream: S,
    protocol: WebSocketContext,
    buffers: Buffers,
    /// The size of the current message, by the headers of its frames so far.
    message_bytes: u64,
    arriving: PollSemaphore,
    /// The memory and the deadline of the current message, if it is large.
    large: Option<(OwnedSemaphorePermit, Pin<Box<Sleep>>)>,
    unsent_pongs: usize,
    heard: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Frames<S> {
    pub(super) fn new(stream: S, early: &[u8], budget: &Budget) -> Frames<S> {
        Frames {
            stream,
            protocol: protocol(),
            buffers: Buffers { input: early.into(), frame_left: 0, output: BytesMut::new() },
            message_bytes: 0,
            arriving: PollSemaphore::new(Arc::clone(&budget.arriving)),
            large: None,
            unsent_pongs: 0,
            heard: false,
        }
    }

    /// Reads the next message. `None`: a ping or a pong has arrived.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, End>> {
        loop {
            if self.large.as_mut().is_some_and(|(_, deadline)| deadline.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Err(End::Slow));
            }
            if self.buffers.frame_left == 0 {
                ready!(self.poll_header(cx))?;
            } else if self.buffers.input.is_empty() {
                ready!(self.poll_fill(cx))?;
            }
            return Poll::Ready(match self.protocol.read(&mut self.buffers) {
                Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(Error::Utf8(_)) => Err(End::NotUtf8),
                Err(_) => Err(End::Protocol),
                Ok(Message::Close(_)) => Err(End::Closed),
                Ok(Message::Pong(_)) => Ok(None),
                Ok(Message::Ping(_)) => {
                    self.unsent_pongs += 1;
                    self.protocol.flush(&mut self.buffers).map(|()| None).map_err(|_| End::Protocol)
                }
                Ok(message) => {
                    self.message_bytes = 0;
                    if self.large.take().is_some() {
                        self.protocol = protocol();
                        self.buffers.input = self.buffers.input[..].into();
                    }
                    Ok(Some(message.into_data()))
                }
            });
        }
    }

    /// Waits for the header of the next frame and for the memory that it needs, then shows the frame to tungstenite.
    fn poll_header(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        let (header, length, header_bytes) = loop {
            let mut cursor = Cursor::new(&self.buffers.input);
            match FrameHeader::parse(&mut cursor).map_err(|_| End::Protocol)? {
                Some((header, length)) => break (header, length, cursor.position()),
                None => ready!(self.poll_fill(cx))?,
            }
        };
        if let OpCode::Data(_) = header.opcode {
            let total = self.message_bytes.saturating_add(length);
            if total > MESSAGE_BYTES {
                return Poll::Ready(Err(End::TooLarge));
            }
            if total > SMALL_BYTES as u64 && self.large.is_none() {
                let most = if header.is_final { total } else { MESSAGE_BYTES };
                let permit = ready!(self.arriving.poll_acquire_many(cx, most as u32)).ok_or(End::Shutdown)?;
                self.large = Some((permit, Box::pin(tokio::time::sleep(ARRIVAL))));
            }
            self.message_bytes = total;
        } else if length > CONTROL_BYTES {
            return Poll::Ready(Err(End::Protocol));
        }
        self.buffers.frame_left = (header_bytes + length) as usize;
        Poll::Ready(Ok(()))
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        let input = &mut self.buffers.input;
        // A large message has memory of its own.
        let room = if self.large.is_some() { LARGE_READ_BYTES } else { READ_BYTES };
        input.reserve(room.saturating_sub(input.len()));
        let read = ready!(pin!(self.stream.read_buf(input)).poll(cx)).map_err(broken)?;
        self.heard = true;
        Poll::Ready(if read == 0 { Err(End::Broken) } else { Ok(()) })
    }

    /// Whether another frame may be read. A client that sends pings must read their pongs.
    pub(super) fn has_room(&self) -> bool {
        self.unsent_pongs < PONGS
    }

    /// Whether the client has sent anything since the last call.
    pub(super) fn take_heard(&mut self) -> bool {
        std::mem::take(&mut self.heard)
    }

    /// Queues a message.
    pub(super) fn send(&mut self, kind: Data, message: &[u8]) {
        let header = FrameHeader { opcode: OpCode::Data(kind), ..FrameHeader::default() };
        let output = &mut self.buffers.output;
        output.reserve(header.len(message.len() as u64) + message.len());
        header.format(message.len() as u64, &mut output.writer()).expect("a write to memory succeeds");
        output.extend_from_slice(message);
    }

    /// Queues a message that `write` appends straight to the output, which must be flushed. `write` returns its kind.
    pub(super) fn send_with(&mut self, write: impl FnOnce(&mut BytesMut) -> Data) {
        let output = &mut self.buffers.output;
        assert!(output.is_empty(), "the unused room of a header can only be cut off at the front");
        output.put_bytes(0, HEADER_BYTES);
        let kind = write(output);
        let length = (output.len() - HEADER_BYTES) as u64;
        let header = FrameHeader { opcode: OpCode::Data(kind), ..FrameHeader::default() };
        output.advance(HEADER_BYTES - header.len(length));
        header.format(length, &mut &mut output[..]).expect("the header has room");
    }

    /// Queues a ping.
    pub(super) fn ping(&mut self) {
        // This only fails after a close frame, which ends the socket anyway.
        let _ = self.protocol.write(&mut self.buffers, Message::Ping(Bytes::new()));
    }

    /// Writes all that is queued.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        let output = &mut self.buffers.output;
        while !output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, output)).map_err(broken)? {
                0 => return Poll::Ready(Err(End::Broken)),
                written => output.advance(written),
            }
        }
        if output.try_reclaim(SMALL_BYTES + 1) {
            *output = BytesMut::new();
        }
        self.unsent_pongs = 0;
        Pin::new(&mut self.stream).poll_flush(cx).map_err(broken)
    }

    /// Sends a close frame, or the answer to the client's, and closes the connection.
    pub(super) async fn close(self, end: End) {
        if matches!(end, End::Broken | End::Unread) {
            return;
        }
        let Frames { mut stream, mut protocol, mut buffers, large, arriving, .. } = self;
        let frame = end.frame().map(|(code, reason)| CloseFrame { code, reason: reason.into() });
        // After the client's close frame, tungstenite queues its answer and reports the end as an error.
        let _ = protocol.close(&mut buffers, frame);
        drop((protocol, large, arriving));
        let linger = async {
            stream.write_all(&buffers.output).await?;
            stream.shutdown().await?;
            // Closing with unread input resets the connection, and the client would lose the close frame.
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        if !matches!(tokio::time::timeout(LINGER, linger).await, Ok(Ok(_))) {
            tracing::debug!("a client did not complete the closing handshake");
        }
    }
}

fn protocol() -> WebSocketContext {
    // tungstenite fills its buffer with zeros before each read, so the buffer has room for only a few calls.
    let config = WebSocketConfig::default().read_buffer_size(512).write_buffer_size(0);
    WebSocketContext::new(Role::Server, Some(config))
}

/// The server's stream reports a client that does not read as a timeout.
fn broken(error: io::Error) -> End {
    if error.kind() == ErrorKind::TimedOut { End::Unread } else { End::Broken }
}

/// The connection as tungstenite sees it: a read ends with the current frame, and a write never blocks.
struct Buffers {
    input: BytesMut,
    /// The bytes of the current frame that tungstenite has not read yet.
    frame_left: usize,
    output: BytesMut,
}

impl io::Read for Buffers {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = into.len().min(self.input.len()).min(self.frame_left);
        if length == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.input.copy_to_slice(&mut into[..length]);
        self.frame_left -= length;
        Ok(length)
    }
}

impl io::Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
