//! Divides the memory that a process has for its gateway. All fronts take their limits from here.
//!
//! | part | share | beyond it |
//! |---|---|---|
//! | connections | three quarters, at 32 KiB each | as at the limit of connections |
//! | answers and events that clients have not read | an eighth | [stalled clients are cut off](slow_readers) |
//! | events that watches have not delivered | an eighth | watches read fewer at a time |
//! | calls on sockets, large messages, values, and the larger buffers of connections | an eighth each | calls wait or are refused |
//!
//! The shares add up to more than the whole, because no client uses all of them.

pub(crate) mod slow_readers;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory of a connection with a request that waits.
const CONNECTION_BYTES: usize = 32 << 10;
/// Even a very small gateway can take the largest message.
const SHARE_MIN: usize = 12 << 20;
/// The least that a buffer of a connection may hold.
const BUFFER_MIN: usize = 64 << 10;

static BYTES: AtomicUsize = AtomicUsize::new(usize::MAX);
static OPEN_CONNECTIONS: AtomicUsize = AtomicUsize::new(0);

/// Sets the gateway's memory. It is unlimited until then.
pub fn set(bytes: u64) {
    BYTES.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    wardlock_client::internal::set_watch_memory(share());
}

/// The number of connections for which the memory is enough.
pub fn connections() -> usize {
    connections_in(BYTES.load(Relaxed))
}

pub(crate) fn connections_in(bytes: usize) -> usize {
    bytes / 4 * 3 / CONNECTION_BYTES
}

/// An eighth of the memory.
pub(crate) fn share() -> usize {
    (BYTES.load(Relaxed) / 8).max(SHARE_MIN)
}

/// The limit of a buffer that each connection has, if it is `usual` while connections are few.
pub(crate) fn per_connection(usual: usize) -> usize {
    (share() / OPEN_CONNECTIONS.load(Relaxed).max(1)).max(BUFFER_MIN).min(usual)
}

pub(crate) fn connection_opened() {
    OPEN_CONNECTIONS.fetch_add(1, Relaxed);
}

pub(crate) fn connection_closed() {
    OPEN_CONNECTIONS.fetch_sub(1, Relaxed);
}
