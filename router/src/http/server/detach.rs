//! Frees a connection's read buffer from the head of its request.
//!
//! hyper parses the target and the headers into slices of that buffer. While the request runs, hyper reads on to notice
//! a disconnect, and needs a new buffer of 8 KiB if the old one still has slices. A copy of a usual head is much smaller.

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Request, Uri};

/// Moves the target and the values of the headers into one allocation of their own.
pub(super) fn detach_head<B>(request: &mut Request<B>) {
    // Only a proxy gets targets with a host.
    let Some(target) = request.uri().path_and_query().filter(|_| request.uri().authority().is_none()) else { return };
    let (target, values) = (target.as_str().as_bytes(), request.headers().values());
    let mut copy = BytesMut::with_capacity(target.len() + values.map(HeaderValue::len).sum::<usize>());
    copy.extend_from_slice(target);
    request.headers().values().for_each(|value| copy.extend_from_slice(value.as_bytes()));
    let mut copy = Bytes::from(copy);
    // These bytes have been parsed before. If that should fail now, the originals stay.
    if let Ok(uri) = Uri::from_maybe_shared(copy.split_to(target.len())) {
        *request.uri_mut() = uri;
    }
    for value in request.headers_mut().values_mut() {
        if let Ok(copied) = HeaderValue::from_maybe_shared(copy.split_to(value.len())) {
            *value = copied;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detached_head_is_the_same_and_shares_nothing_with_its_buffer() {
        let buffer = Bytes::from(b"/locks/a?b=chostfirst\xffsecond".to_vec());
        let value = |range| HeaderValue::from_maybe_shared(buffer.slice(range)).unwrap();
        let head = || {
            let request = Request::get(Uri::from_maybe_shared(buffer.slice(..12)).unwrap());
            let request = request.header("twice", value(16..22)).header("host", value(12..16));
            request.header("empty", value(0..0)).header("twice", value(22..28)).body(()).unwrap()
        };
        let mut request = head();
        assert!(!buffer.is_unique());
        detach_head(&mut request);
        assert!(buffer.is_unique());
        assert_eq!((request.uri(), request.headers()), (head().uri(), head().headers()));
    }
}
