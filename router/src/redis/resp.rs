//! The Redis protocol as a server needs it: commands in, replies out.
//!
//! A command is a flat array of strings in both RESP2 and RESP3, or a line of words. The `redis-protocol` crate does not
//! fit: it decodes nested arrays by unbounded recursion, has no size limits, and knows no inline commands.

use std::fmt::Display;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Maximum size of a command in bytes, as for the body of an HTTP call.
pub const COMMAND_BYTES: usize = crate::api::input::BODY_BYTES;
/// Maximum number of arguments, including the command's name.
pub const ARGUMENTS: usize = 256;
/// Maximum length of a line such as `$5\r\n`.
const HEADER_BYTES: usize = 24;
/// The code of [`Reply::refused`].
pub(super) const REFUSED: &str = "REFUSED";

/// The reason why the bytes of a connection are no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The command exceeds [`COMMAND_BYTES`] or [`ARGUMENTS`].
    #[error("a command may have at most {COMMAND_BYTES} bytes and {ARGUMENTS} arguments")]
    TooLarge,
    /// The bytes are not RESP.
    #[error("expected an array of bulk strings, or a line of words without quotes")]
    Malformed,
    /// Any web page can make a browser send a request to a local port, with commands in its body.
    #[error("this port speaks the Redis protocol, not HTTP")]
    Http,
}

/// The arguments of a command, and the number of bytes that it takes. An empty line has no arguments.
pub type Parsed<'a> = (Vec<&'a [u8]>, usize);

/// Parses the first command of `input`. Returns `None` if it is incomplete.
///
/// # Errors
/// No further bytes can make the input a valid command.
pub fn parse(input: &[u8]) -> Result<Option<Parsed<'_>>, ProtocolError> {
    let allowed = &input[..input.len().min(COMMAND_BYTES)];
    let parsed = match input.first() {
        None => None,
        Some(b'*') => array(allowed)?,
        Some(_) => inline(allowed)?,
    };
    match parsed {
        None if allowed.len() == COMMAND_BYTES => Err(ProtocolError::TooLarge),
        parsed => Ok(parsed),
    }
}

fn array(input: &[u8]) -> Result<Option<Parsed<'_>>, ProtocolError> {
    let Some((count, mut rest)) = header(input, b'*', ARGUMENTS)? else { return Ok(None) };
    let mut arguments = Vec::with_capacity(count);
    for _ in 0..count {
        let Some((length, body)) = header(rest, b'$', COMMAND_BYTES)? else { return Ok(None) };
        let Some((argument, after)) = body.split_at_checked(length + 2) else { return Ok(None) };
        arguments.push(argument.strip_suffix(b"\r\n").ok_or(ProtocolError::Malformed)?);
        rest = after;
    }
    Ok(Some((arguments, input.len() - rest.len())))
}

/// Reads a line with a marker and a number. Returns the number and the bytes after the line.
fn header(input: &[u8], marker: u8, max: usize) -> Result<Option<(usize, &[u8])>, ProtocolError> {
    let Some(end) = input.iter().take(HEADER_BYTES).position(|byte| *byte == b'\n') else {
        return if input.len() < HEADER_BYTES { Ok(None) } else { Err(ProtocolError::Malformed) };
    };
    let digits = input[..end].strip_prefix(&[marker]).and_then(|line| line.strip_suffix(b"\r"));
    match digits.and_then(|digits| usize::try_from(integer(digits)?).ok()) {
        Some(number) if number <= max => Ok(Some((number, &input[end + 1..]))),
        Some(_) => Err(ProtocolError::TooLarge),
        None => Err(ProtocolError::Malformed),
    }
}

fn inline(input: &[u8]) -> Result<Option<Parsed<'_>>, ProtocolError> {
    // Redis would remove quotes, and a control character starts a TLS handshake, whose sender waits for an answer.
    let is_wrong = |byte: &u8| b"\"'".contains(byte) || byte.is_ascii_control() && !byte.is_ascii_whitespace();
    let Some(end) = input.iter().position(|byte| *byte == b'\n' || is_wrong(byte)) else { return Ok(None) };
    if input[end] != b'\n' {
        return Err(ProtocolError::Malformed);
    }
    let words = input[..end].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let words: Vec<&[u8]> = words.take(ARGUMENTS + 1).collect();
    match words[..] {
        [_, _, version] if version.starts_with(b"HTTP/") => Err(ProtocolError::Http),
        _ if words.len() > ARGUMENTS => Err(ProtocolError::TooLarge),
        _ => Ok(Some((words, end + 1))),
    }
}

/// The rest of an array that is too large. It is discarded as it arrives, so that the connection can continue.
pub(super) struct Oversized {
    arguments: usize,
    /// The rest of the current argument, with its line break.
    bytes: usize,
}

impl Oversized {
    /// The length beyond which Redis closes the connection, too.
    const MAX: usize = 512 << 20;

    /// Begins to discard the command at the start of `input`, if it is an array.
    pub(super) fn begin(input: &mut BytesMut) -> Option<Oversized> {
        let (arguments, rest) = header(input, b'*', Self::MAX).ok()??;
        input.advance(input.len() - rest.len());
        Some(Oversized { arguments, bytes: 0 })
    }

    /// Removes the command's bytes from `input`. Returns whether it has ended.
    pub(super) fn discard(&mut self, input: &mut BytesMut) -> Result<bool, ProtocolError> {
        loop {
            let arrived = self.bytes.min(input.len());
            input.advance(arrived);
            self.bytes -= arrived;
            if self.bytes > 0 || self.arguments == 0 {
                return Ok(self.bytes == 0);
            }
            let Some((length, rest)) = header(input, b'$', Self::MAX)? else { return Ok(false) };
            input.advance(input.len() - rest.len());
            (self.arguments, self.bytes) = (self.arguments - 1, length + 2);
        }
    }
}

/// Parses a decimal integer.
pub(super) fn integer(digits: &[u8]) -> Option<i64> {
    let is_canonical = matches!(digits, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    str::from_utf8(digits).ok().filter(|_| is_canonical)?.parse().ok()
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Status(&'static str),
    /// The text begins with a code such as `ERR`.
    Error(String),
    Integer(i64),
    Bulk(Bytes),
    Null,
    NullArray,
    Array(Vec<Reply>),
    /// A message of a subscription.
    Push(Vec<Reply>),
    /// The replies of a command that has one for each argument.
    Several(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
}

impl Reply {
    pub(super) const OK: Reply = Reply::Status("OK");

    /// An error that Redis gives too, or whose code clients rely on.
    pub(super) fn error(message: impl Display) -> Reply {
        Reply::Error(format!("ERR {message}"))
    }

    /// An error for a command that Redis would run. It has a code of its own, because phpredis turns `ERR` into `false`,
    /// which a program takes for a held lock.
    pub(super) fn refused(message: impl Display) -> Reply {
        Reply::Error(format!("{REFUSED} {message}"))
    }

    pub(super) fn text(text: impl Into<String>) -> Reply {
        Reply::Bulk(text.into().into())
    }

    pub(super) fn encode(&self, resp3: bool, out: &mut BytesMut) {
        match self {
            Reply::Status(status) => line(out, '+', status),
            // An error may quote the client, whose line breaks would start another reply.
            Reply::Error(message) => line(out, '-', message.replace(char::is_control, " ")),
            Reply::Integer(number) => line(out, ':', number),
            Reply::Bulk(bytes) => {
                line(out, '$', bytes.len());
                out.put_slice(bytes);
                out.put_slice(b"\r\n");
            }
            Reply::Null => out.put_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
            Reply::NullArray => out.put_slice(if resp3 { b"_\r\n" } else { b"*-1\r\n" }),
            Reply::Several(replies) => replies.iter().for_each(|reply| reply.encode(resp3, out)),
            Reply::Array(items) | Reply::Push(items) => {
                line(out, if resp3 && matches!(self, Reply::Push(_)) { '>' } else { '*' }, items.len());
                items.iter().for_each(|item| item.encode(resp3, out));
            }
            Reply::Map(entries) => {
                let (marker, length) = if resp3 { ('%', entries.len()) } else { ('*', 2 * entries.len()) };
                line(out, marker, length);
                for (key, value) in entries {
                    Reply::text(*key).encode(resp3, out);
                    value.encode(resp3, out);
                }
            }
        }
    }
}

fn line(out: &mut BytesMut, marker: char, content: impl Display) {
    // The buffer grows as needed, so this cannot fail.
    let _ = std::fmt::Write::write_fmt(out, format_args!("{marker}{content}\r\n"));
}
