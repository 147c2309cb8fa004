//! Just enough of RFC 6455 to take a WebSocket apart and put it together again.
//!
//! A WebSocket library would answer pings and close frames by itself. Here they must suffer the same faults as the
//! calls, or a cut connection would seem alive.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use super::{
    item::{self, Payload},
    network::{Direction, Message},
};

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTROL: u8 = 0x08;
const TEXT: u8 = 0x01;
const BINARY: u8 = 0x02;
const MAX_FRAME_BYTES: u64 = 64 << 20;

/// Reads the messages of one direction.
pub(super) struct Reader<R> {
    source: R,
    direction: Direction,
    /// The first bytes of a message's frames so far, combined. Only the first frame has the opcode.
    flags: u8,
    /// The payload of a fragmented message so far.
    fragments: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(source: R, direction: Direction) -> Reader<R> {
        Reader { source, direction, flags: 0, fragments: Vec::new() }
    }

    pub(super) async fn next(&mut self) -> io::Result<Message> {
        loop {
            let (first, payload) = self.frame().await?;
            if first & CONTROL != 0 {
                return Ok(Message::Bytes(encode_frame(first, &payload, self.direction)));
            }
            self.flags |= first;
            self.fragments.extend(payload);
            if first & FINAL != 0 {
                let (flags, payload) = (std::mem::take(&mut self.flags), std::mem::take(&mut self.fragments));
                // The gateway is the one to refuse a malformed message.
                let malformed = || Message::Bytes(encode_frame(flags, &payload, self.direction));
                return Ok(item::split(&payload).map_or_else(malformed, Message::Items));
            }
        }
    }

    /// Returns the first byte of a frame, and its unmasked payload.
    async fn frame(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let [first, second] = self.source.read_u16().await?.to_be_bytes();
        let length = match second & !MASKED {
            126 => self.source.read_u16().await?.into(),
            127 => self.source.read_u64().await?,
            length => length.into(),
        };
        let is_masked = second & MASKED != 0;
        if length > MAX_FRAME_BYTES || is_masked != (self.direction == Direction::Requests) {
            return Err(io::Error::other("the frame violates RFC 6455"));
        }
        let mask = if is_masked { self.source.read_u32().await?.to_be_bytes() } else { [0; 4] };
        let mut payload = vec![0; length as usize];
        self.source.read_exact(&mut payload).await?;
        payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        Ok((first, payload))
    }
}

/// Returns the bytes to write for a message.
pub(super) fn encode(message: Message, direction: Direction) -> Vec<u8> {
    match message {
        Message::Bytes(bytes) => bytes,
        Message::Items(items) => match item::join(items) {
            Payload::Text(payload) => encode_frame(FINAL | TEXT, &payload, direction),
            Payload::Binary(payload) => encode_frame(FINAL | BINARY, &payload, direction),
        },
    }
}

fn encode_frame(first: u8, payload: &[u8], direction: Direction) -> Vec<u8> {
    let mut frame = match payload.len() {
        length @ ..126 => vec![first, length as u8],
        length @ ..65536 => [&[first, 126][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[first, 127][..], &(length as u64).to_be_bytes()].concat(),
    };
    if direction == Direction::Requests {
        // A mask of zeros leaves the payload as it is.
        frame[1] |= MASKED;
        frame.extend([0; 4]);
    }
    frame.extend(payload);
    frame
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn messages_of_every_length_survive() {
        for direction in [Direction::Requests, Direction::Responses] {
            for length in [0, 121, 122, 65531, 65532] {
                let message = || Message::Items(vec![json!("x".repeat(length)).into()]);
                let bytes = encode(message(), direction);
                assert_eq!(Reader::new(&bytes[..], direction).next().await.unwrap(), message());
            }
        }
    }

    #[tokio::test]
    async fn a_ping_passes_between_fragments() {
        let bytes = b"\x01\x02[1\x89\x00\x80\x01]";
        let mut reader = Reader::new(&bytes[..], Direction::Responses);
        assert_eq!(reader.next().await.unwrap(), Message::Bytes(b"\x89\x00".to_vec()));
        assert_eq!(reader.next().await.unwrap(), Message::Items(vec![json!(1).into()]));
    }

    #[tokio::test]
    async fn each_item_keeps_its_attached_bytes() {
        let frame = |opcode, payload: &[u8]| encode_frame(FINAL | opcode, payload, Direction::Responses);
        let bytes = frame(BINARY, b"[{\"attached\":2},{},{\"attached\":3}]\0a\0\xffcd");
        let Message::Items(items) = Reader::new(&bytes[..], Direction::Responses).next().await.unwrap() else {
            panic!("the message is not split");
        };
        let alone: Vec<_> =
            items.into_iter().map(|it| encode(Message::Items(vec![it]), Direction::Responses)).collect();
        let (first, last) = (frame(BINARY, b"[{\"attached\":2}]\0a\0"), frame(BINARY, b"[{\"attached\":3}]\0\xffcd"));
        assert_eq!(alone, [first, frame(TEXT, b"[{}]"), last]);
    }

    #[tokio::test]
    async fn a_message_with_too_few_or_too_many_bytes_passes_unchanged() {
        for payload in [&b"[{\"attached\":2}]\0a"[..], b"[{\"attached\":2}]\0abc"] {
            let bytes = encode_frame(FINAL | BINARY, payload, Direction::Requests);
            let message = Reader::new(&bytes[..], Direction::Requests).next().await.unwrap();
            assert_eq!(message, Message::Bytes(bytes));
        }
    }
}
