//! The two ways to reach Redis: connections that all clients share, with pipelining, or one for each client.

use std::{io, sync::Arc};

use redis::{
    Cmd, ErrorKind, Pipeline, RedisError, RedisFuture, Value,
    aio::{ConnectionLike, ConnectionManager},
};

use crate::drivers::{
    Failure, TIMEOUT,
    connections::{Connections, Parsed},
};

/// A way to send a command.
#[derive(Clone)]
pub(super) enum Connection {
    /// A connection of the client library, which writes all waiting commands together.
    Pipelined(ConnectionManager),
    /// Connections with one command at a time, like those for HTTP.
    PerClient(Arc<Connections>),
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        match self {
            Connection::Pipelined(connection) => connection.req_packed_command(command),
            Connection::PerClient(connections) => Box::pin(async move {
                send(connections, command).await.map_err(|Failure(why)| {
                    let kind = if why == "timeout" { io::ErrorKind::TimedOut } else { io::ErrorKind::Other };
                    RedisError::from(io::Error::new(kind, why))
                })
            }),
        }
    }

    fn req_packed_commands<'a>(&'a mut self, _: &'a Pipeline, _: usize, _: usize) -> RedisFuture<'a, Vec<Value>> {
        Box::pin(async { Err(RedisError::from((ErrorKind::Client, "the load sends single commands"))) })
    }

    fn get_db(&self) -> i64 {
        0
    }
}

/// Sends a command whose reply is no array.
pub(super) async fn send(connections: &Connections, command: &Cmd) -> Result<Value, Failure> {
    connections.exchange(TIMEOUT, |_, buffer| command.write_packed_command(buffer), parse, |_| false).await
}

/// Parses a reply. The library's parser cannot tell an incomplete reply from a wrong one, and allocates a buffer for
/// each, so it gets only the rare ones: errors and statuses.
fn parse(bytes: &[u8], _closed: bool) -> Result<Option<Parsed<Value>>, Failure> {
    let malformed = || Failure::new("the answer is not RESP");
    let Some(line) = bytes.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
    let number = || str::from_utf8(&bytes[1..line]).ok().and_then(|text| text.parse::<i64>().ok());
    let (answer, rest) = match (bytes[0], &bytes[line + 2..]) {
        (b':', rest) => (Value::Int(number().ok_or_else(malformed)?), rest),
        (b'$', rest) => match usize::try_from(number().ok_or_else(malformed)?) {
            Err(_) => (Value::Nil, rest),
            Ok(length) => match rest.split_at_checked(length) {
                Some((value, [b'\r', b'\n', rest @ ..])) => (Value::BulkString(value.to_vec()), rest),
                None | Some((_, [] | [b'\r'])) => return Ok(None),
                Some(_) => return Err(malformed()),
            },
        },
        (b'+' | b'-', rest) => (redis::parse_redis_value(&bytes[..line + 2]).map_err(|_| malformed())?, rest),
        _ => return Err(malformed()),
    };
    Ok(Some(Parsed { answer, is_reusable: rest.is_empty() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_complete_with_its_last_byte_and_is_parsed_as_the_library_does() {
        for text in [":42\r\n", "$-1\r\n", "$0\r\n\r\n", "$4\r\n7\r\n9\r\n", "+OK\r\n", "-NOSCRIPT No script\r\n"] {
            let bytes = text.as_bytes();
            assert!((0..bytes.len()).all(|length| matches!(parse(&bytes[..length], false), Ok(None))), "{text:?}");
            let Ok(Some(Parsed { answer, is_reusable: true })) = parse(bytes, false) else { panic!("{text:?}") };
            assert_eq!(answer, redis::parse_redis_value(bytes).expect(text));
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        for text in ["\r\n", ":x\r\n", "$1\r\nabc", "HTTP/1.1 400 Bad Request\r\n"] {
            assert!(parse(text.as_bytes(), false).is_err(), "{text:?}");
        }
    }
}
