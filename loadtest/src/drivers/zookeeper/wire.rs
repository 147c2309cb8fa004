//! Encodes and decodes the records of ZooKeeper's protocol that a lock needs.
//!
//! Numbers are big-endian. Strings, buffers and frames start with their length. This module uses no sockets.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The largest frame, which is far above the size of any expected answer.
const LONGEST: usize = 16 << 20;

/// Request types.
pub(super) const DELETE: i32 = 2;
pub(super) const EXISTS: i32 = 3;
pub(super) const GET_DATA: i32 = 4;
pub(super) const GET_CHILDREN: i32 = 8;
pub(super) const SYNC: i32 = 9;
pub(super) const CREATE: i32 = 15;
pub(super) const CLOSE: i32 = -11;

/// The `xid` of a watch event.
pub(super) const NEWS: i32 = -1;
/// The `xid` of a ping and of its answer.
pub(super) const PING: i32 = -2;
const PING_KIND: i32 = 11;

/// Error codes.
pub(super) const OK: i32 = 0;
pub(super) const NO_NODE: i32 = -101;
pub(super) const NODE_EXISTS: i32 = -110;
pub(super) const SESSION_EXPIRED: i32 = -112;

/// Types of nodes.
pub(super) const PERSISTENT: i32 = 0;
pub(super) const EPHEMERAL: i32 = 1;
pub(super) const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// The error of malformed bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// Writes a frame around the output of `body`.
fn frame(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    let at = out.len();
    out.put_i32(0);
    body(out);
    let length = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
}

/// Removes the next complete frame from the buffer, if there is one.
pub(super) fn next_frame(buffer: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
    let Some(length) = buffer.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if length > LONGEST {
        return Err(Malformed);
    }
    if buffer.len() < 4 + length {
        return Ok(None);
    }
    buffer.advance(4);
    Ok(Some(buffer.split_to(length).freeze()))
}

pub(super) fn request(out: &mut BytesMut, xid: i32, kind: i32, body: &[u8]) {
    frame(out, |out| {
        out.put_i32(xid);
        out.put_i32(kind);
        out.put_slice(body);
    });
}

pub(super) fn ping(out: &mut BytesMut) {
    request(out, PING, PING_KIND, &[]);
}

/// The identity of a session. All fields are zero before there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) session: i64,
    pub(super) password: Bytes,
    pub(super) timeout_ms: i32,
}

/// Writes the first request of a connection, for a new session or an old one.
pub(super) fn connect(out: &mut BytesMut, identity: &Identity) {
    frame(out, |out| {
        out.put_i32(0);
        // The last seen transaction: 0 works, because no answer depends on earlier connections.
        out.put_i64(0);
        out.put_i32(identity.timeout_ms);
        out.put_i64(identity.session);
        put_bytes(out, if identity.session == 0 { &[0; 16] } else { &identity.password });
        // Do not accept a read-only member, which has lost the others.
        out.put_u8(0);
    });
}

/// Parses the answer to [`connect`]. A session of 0 means that the requested one has ended.
pub(super) fn connected(mut frame: Bytes) -> Result<Identity, Malformed> {
    i32_of(&mut frame)?;
    let timeout_ms = i32_of(&mut frame)?;
    let session = i64_of(&mut frame)?;
    let password = bytes_of(&mut frame)?;
    Ok(Identity { session: if timeout_ms > 0 { session } else { 0 }, password, timeout_ms })
}

/// The header of an answer.
pub(super) struct Header {
    pub(super) xid: i32,
    pub(super) error: i32,
}

pub(super) fn header(frame: &mut Bytes) -> Result<Header, Malformed> {
    let xid = i32_of(frame)?;
    i64_of(frame)?;
    Ok(Header { xid, error: i32_of(frame)? })
}

/// Parses a watch event, and returns the path. The watcher then reads the node.
pub(super) fn news(mut frame: Bytes) -> Result<Bytes, Malformed> {
    i32_of(&mut frame)?;
    i32_of(&mut frame)?;
    bytes_of(&mut frame)
}

/// Encodes the creation of a node that everybody may access.
pub(super) fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    const ALL: i32 = 31;
    let mut out = Vec::with_capacity(path.len() + data.len() + 48);
    put_bytes(&mut out, path.as_bytes());
    put_bytes(&mut out, data);
    out.put_i32(1);
    out.put_i32(ALL);
    put_bytes(&mut out, b"world");
    put_bytes(&mut out, b"anyone");
    out.put_i32(flags);
    out
}

/// Parses the answer to a creation: the path and the transaction.
pub(super) fn created(mut body: Bytes) -> Result<(Bytes, i64), Malformed> {
    Ok((bytes_of(&mut body)?, i64_of(&mut body)?))
}

/// Encodes the deletion of a node with any version.
pub(super) fn delete(path: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(path.len() + 8);
    put_bytes(&mut out, path.as_bytes());
    out.put_i32(-1);
    out
}

/// Encodes a sync.
pub(super) fn path(path: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(path.len() + 4);
    put_bytes(&mut out, path.as_bytes());
    out
}

/// Encodes a read of a node, its data or its children.
pub(super) fn look(path: &str, watch: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(path.len() + 5);
    put_bytes(&mut out, path.as_bytes());
    out.put_u8(watch.into());
    out
}

/// Parses the answer to a read of a node: the transaction that created it.
pub(super) fn existing(mut body: Bytes) -> Result<i64, Malformed> {
    i64_of(&mut body)
}

/// Parses the answer to a read of data: the data, and the transaction that created the node.
pub(super) fn data(mut body: Bytes) -> Result<(Bytes, i64), Malformed> {
    Ok((bytes_of(&mut body)?, i64_of(&mut body)?))
}

/// Parses the answer to a read of children: their names.
pub(super) fn children(mut body: Bytes) -> Result<Vec<Bytes>, Malformed> {
    let count = i32_of(&mut body)?;
    // The loop ends at the end of the frame, whatever the count says.
    (0..count.max(0)).map(|_| bytes_of(&mut body)).collect()
}

fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

fn i32_of(from: &mut Bytes) -> Result<i32, Malformed> {
    from.try_get_i32().map_err(|_| Malformed)
}

fn i64_of(from: &mut Bytes) -> Result<i64, Malformed> {
    from.try_get_i64().map_err(|_| Malformed)
}

/// A length of -1 means "none", which counts as empty.
fn bytes_of(from: &mut Bytes) -> Result<Bytes, Malformed> {
    let length = usize::try_from(i32_of(from)?).unwrap_or(0);
    match length <= from.len() {
        true => Ok(from.split_to(length)),
        false => Err(Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_frames_are_returned() {
        let mut buffer = BytesMut::new();
        request(&mut buffer, 7, EXISTS, &look("/a", true));
        let whole = buffer.clone();
        for short in 0..whole.len() {
            assert_eq!(next_frame(&mut BytesMut::from(&whole[..short])), Ok(None));
        }
        let frame = next_frame(&mut buffer).expect("well formed").expect("whole");
        assert_eq!(&frame[..], b"\0\0\0\x07\0\0\0\x03\0\0\0\x02/a\x01");
        assert!(buffer.is_empty());
    }

    #[test]
    fn wrong_lengths_are_malformed() {
        assert_eq!(next_frame(&mut BytesMut::from(&[0xff; 8][..])), Err(Malformed));
        assert_eq!(children(Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff])), Err(Malformed));
        assert_eq!(data(Bytes::from_static(&[0, 0, 0, 9, 1])), Err(Malformed));
        assert_eq!(connected(Bytes::from_static(&[0; 7])), Err(Malformed));
    }

    #[test]
    fn an_ended_session_has_no_id() {
        let mut gone = BytesMut::new();
        gone.put_i32(0);
        gone.put_i32(0);
        gone.put_i64(99);
        put_bytes(&mut gone, &[0; 16]);
        assert_eq!(connected(gone.freeze()).expect("well formed").session, 0);
    }
}
