//! Reads the bodies of requests, within their limits.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;
use hyper::body::Body;

use crate::api::{
    Code, Problem,
    handlers::config,
    media_type::{essence, is_document},
};

/// The time that a body may take to arrive, after its headers.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a body of at most `limit` bytes. An announced length is checked before anything is read.
pub(crate) async fn read<R: Body<Data = Bytes>>(body: R, limit: usize) -> Result<Bytes, Problem> {
    if body.size_hint().lower() > limit as u64 {
        return Err(Problem::too_large("body", limit));
    }
    let mut collect = std::pin::pin!(async {
        let mut body = std::pin::pin!(body);
        let mut first = Bytes::new();
        let mut all = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else {
                return Err(Code::IncompleteBody.because("the connection closed before the end of the body"));
            };
            let Ok(data) = frame.into_data() else { continue };
            if first.len() + all.len() + data.len() > limit {
                return Err(Problem::too_large("body", limit));
            }
            if first.is_empty() && all.is_empty() {
                first = data;
            } else {
                all.extend_from_slice(&std::mem::take(&mut first));
                all.extend_from_slice(&data);
            }
        }
        Ok(if all.is_empty() { first } else { all.freeze() })
    });
    // Nearly every body arrives with its head, and needs no timer.
    if let Some(read) = collect.as_mut().now_or_never() {
        return read;
    }
    Box::pin(tokio::time::timeout(BODY_TIMEOUT, collect)).await.unwrap_or_else(|_| {
        let detail = "the body took more than 10 s to arrive";
        Err(Code::RequestTimeout.because(detail))
    })
}

/// Reads a body and drops it, because a client that is still sending does not read the response. A client that waits
/// for permission to send (`Expect`) gets the refusal at once.
pub(crate) async fn discard<R: Body<Data = Bytes>>(headers: &HeaderMap, body: R) {
    if headers.contains_key(header::EXPECT) {
        return;
    }
    let all = async {
        let mut body = std::pin::pin!(body);
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes += frame.data_ref().map_or(0, Bytes::len);
            if bytes > config::BODY_BYTES {
                break;
            }
        }
    };
    // The request is refused in any case.
    let _ = tokio::time::timeout(BODY_TIMEOUT, all).await;
}

/// Refuses a body whose type is neither JSON nor text. `fetch` sends strings as text/plain.
pub(crate) fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let is_text =
        |given: &HeaderValue| matches!(&*essence(given.to_str().unwrap_or_default()), "text/plain" | "text/json");
    if headers.get(header::CONTENT_TYPE).is_none_or(|given| is_document(given) || is_text(given)) {
        return Ok(());
    }
    let detail = "send the body as application/json";
    let problem = Code::UnsupportedMediaType.because(detail);
    Err(problem.asking(header::ACCEPT, "application/json"))
}

/// Refuses compressed and partial bodies. Otherwise compressed bytes, or a part in place of the whole, could be stored
/// as a value.
pub(crate) fn check_whole(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(header::CONTENT_RANGE) {
        let detail = "the header Content-Range marks the body as a part: send the whole body, without this header";
        return Err(Code::PartialBody.because(detail));
    }
    if !codings(headers, header::CONTENT_ENCODING).all(|coding| coding.eq_ignore_ascii_case("identity")) {
        let detail = "send the body uncompressed, without the header Content-Encoding";
        let problem = Code::UnsupportedEncoding.because(detail);
        return Err(problem.asking(header::ACCEPT_ENCODING, "identity"));
    }
    if !codings(headers, header::TRANSFER_ENCODING).all(|coding| coding.eq_ignore_ascii_case("chunked")) {
        let detail = "Transfer-Encoding can only be chunked";
        return Err(Code::UnsupportedTransfer.because(detail));
    }
    Ok(())
}

/// The members of a header's list. A line that is not ASCII counts as an unknown member.
fn codings(headers: &HeaderMap, name: header::HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.to_str().unwrap_or("?").split(',')).map(str::trim).filter(|coding| !coding.is_empty())
}
