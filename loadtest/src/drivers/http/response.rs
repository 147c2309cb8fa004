//! Finds the end and the body of an HTTP/1.1 response, by RFC 9112, section 6.3. `httparse` reads the head.

use std::{borrow::Cow, time::Duration};

use http::StatusCode;
use httparse::Status::{Complete, Partial};

/// The most fields in a head.
const FIELDS: usize = 64;

/// A whole response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response<'a> {
    pub(crate) status: StatusCode,
    /// Zero unless the header `Retry-After` has a number of seconds.
    pub(crate) retry_after: Duration,
    pub(crate) body: Cow<'a, [u8]>,
    /// Whether the connection can take another request.
    pub(crate) is_reusable: bool,
}

/// The bytes are not the start of a final response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Parses all bytes that have arrived. `closed`: no more will. Returns `None` if the response is incomplete.
pub(crate) fn parse(bytes: &[u8], closed: bool) -> Result<Option<Response<'_>>, Malformed> {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS];
    let mut head = httparse::Response::new(&mut fields);
    let Complete(head_bytes) = head.parse(bytes).map_err(|_| Malformed)? else { return Ok(None) };
    // No request asks for an interim response.
    let status = head.code.filter(|code| *code >= 200).and_then(|code| StatusCode::from_u16(code).ok());
    let (status, rest) = (status.ok_or(Malformed)?, &bytes[head_bytes..]);
    let field = |name: &str| Some(head.headers.iter().find(|field| field.name.eq_ignore_ascii_case(name))?.value);
    let lists = |name: &str, token: &[u8]| {
        let mut tokens = field(name).unwrap_or_default().split(|byte| *byte == b',');
        tokens.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(token))
    };
    let first = |length: usize| rest.split_at_checked(length).map(|(body, surplus)| (Cow::Borrowed(body), surplus));
    let split = match field("content-length") {
        _ if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) => first(0),
        // The gateway gives a length, but a proxy before it may not.
        _ if lists("transfer-encoding", b"chunked") => join_chunks(rest)?,
        Some(length) => first(str::from_utf8(length).ok().and_then(|length| length.parse().ok()).ok_or(Malformed)?),
        None => first(rest.len()).filter(|_| closed),
    };
    let stays_open = !closed && head.version == Some(1) && !lists("connection", b"close");
    let seconds = field("retry-after").and_then(|value| str::from_utf8(value).ok()?.parse::<u32>().ok());
    let retry_after = Duration::from_secs(seconds.unwrap_or(0).into());
    Ok(split.map(|(body, surplus)| Response {
        status,
        retry_after,
        body,
        is_reusable: stays_open && surplus.is_empty(),
    }))
}

/// A body, and the bytes behind its response.
type Split<'a> = (Cow<'a, [u8]>, &'a [u8]);

fn join_chunks(mut rest: &[u8]) -> Result<Option<Split<'_>>, Malformed> {
    let mut body = Vec::new();
    loop {
        let Complete((line, length)) = httparse::parse_chunk_size(rest).map_err(|_| Malformed)? else {
            return Ok(None);
        };
        rest = &rest[line..];
        if length == 0 {
            return match httparse::parse_headers(rest, &mut [httparse::EMPTY_HEADER; FIELDS]).map_err(|_| Malformed)? {
                Complete((trailers, _)) => Ok(Some((Cow::Owned(body), &rest[trailers..]))),
                Partial => Ok(None),
            };
        }
        match rest.split_at_checked(usize::try_from(length).map_err(|_| Malformed)?) {
            Some((chunk, [b'\r', b'\n', after @ ..])) => {
                body.extend_from_slice(chunk);
                rest = after;
            }
            None | Some((_, [] | [b'\r'])) => return Ok(None),
            Some(_) => return Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status, the body, and whether the connection is reusable.
    fn parsed(text: &str, closed: bool) -> Option<(u16, String, bool)> {
        let Response { status, body, is_reusable, .. } = parse(text.as_bytes(), closed).expect(text)?;
        Some((status.as_u16(), String::from_utf8(body.into_owned()).expect("text"), is_reusable))
    }

    #[test]
    fn a_response_is_complete_with_its_last_byte() {
        for (text, status, body) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", 200, "{}"),
            ("HTTP/1.1 204 No Content\r\n\r\n", 204, ""),
            ("HTTP/1.1 409 \r\nTransfer-Encoding: Chunked\r\n\r\n1\r\n{\r\n2;a=b\r\n }\r\n0\r\n\r\n", 409, "{ }"),
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n7\r\n0\r\ntrailer: a\r\n\r\n", 200, "7"),
        ] {
            for (length, closed) in (0..text.len()).flat_map(|length| [(length, false), (length, true)]) {
                assert_eq!(parsed(&text[..length], closed), None, "{:?}", &text[..length]);
            }
            assert_eq!(parsed(text, false), Some((status, body.to_owned(), true)));
            assert_eq!(parsed(&format!("{text}x"), false), Some((status, body.to_owned(), false)), "a byte too many");
        }
    }

    #[test]
    fn a_connection_that_ends_is_not_reusable() {
        let last = Some((200, "{}".to_owned(), false));
        assert_eq!(parsed("HTTP/1.1 200 OK\r\nconnection: a, Close\r\ncontent-length: 2\r\n\r\n{}", false), last);
        assert_eq!(parsed("HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\n{}", false), last);
        assert_eq!(parsed("HTTP/1.1 200 OK\r\n\r\n{}", false), None);
        assert_eq!(parsed("HTTP/1.1 200 OK\r\n\r\n{}", true), last);
    }

    #[test]
    fn other_bytes_are_malformed() {
        for text in [
            "-ERR unknown command\r\n",
            "HTTP/1.1 100 Continue\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nx\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nab\r\n",
        ] {
            assert_eq!(parse(text.as_bytes(), false), Err(Malformed), "{text:?}");
        }
    }
}
