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

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use wardlock_client::{Client, internal::WatchMemory};

/// The memory of a connection with a request that waits.
const CONNECTION_BYTES: usize = 32 << 10;
/// Even a very small gateway can take the largest message.
const SHARE_MIN: usize = 12 << 20;
/// The least that a buffer of a connection may hold.
const BUFFER_MIN: usize = 64 << 10;

/// The memory of one gateway. Clones share it. By default it is unlimited.
#[derive(Clone, Debug)]
pub struct GatewayMemory(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    bytes: AtomicUsize,
    share: AtomicUsize,
    open_connections: AtomicUsize,
    watches: Option<Arc<WatchMemory>>,
}

impl Default for GatewayMemory {
    fn default() -> GatewayMemory {
        GatewayMemory::unlimited(None)
    }
}

impl GatewayMemory {
    /// The memory of a gateway that reaches the cluster through `client`.
    pub fn new(client: &Client, bytes: u64) -> GatewayMemory {
        let memory = GatewayMemory::unlimited(Some(WatchMemory::of(client)));
        memory.resize(bytes);
        memory
    }

    fn unlimited(watches: Option<Arc<WatchMemory>>) -> GatewayMemory {
        let (bytes, share) = (usize::MAX.into(), (usize::MAX / 8).into());
        GatewayMemory(Arc::new(Parts { bytes, share, open_connections: 0.into(), watches }))
    }

    /// Follows a change of the process's limit.
    pub fn resize(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.0.bytes.store(bytes, Relaxed);
        self.set_share((bytes / 8).max(SHARE_MIN));
    }

    /// Sets the size of each share. Tests use it to reach the limits with small messages.
    pub fn set_share(&self, bytes: usize) {
        self.0.share.store(bytes, Relaxed);
        if let Some(watches) = &self.0.watches {
            watches.set_limit(bytes);
        }
    }

    /// An eighth of the memory.
    pub(crate) fn share(&self) -> usize {
        self.0.share.load(Relaxed)
    }

    /// The number of connections for which the memory is enough.
    pub(crate) fn connections(&self) -> usize {
        connections_in(self.0.bytes.load(Relaxed) as u64)
    }

    /// The limit of a buffer that each connection has, if it is `usual` while connections are few.
    pub(crate) fn per_connection(&self, usual: usize) -> usize {
        (self.share() / self.0.open_connections.load(Relaxed).max(1)).max(BUFFER_MIN).min(usual)
    }

    pub(crate) fn connection_opened(&self) {
        self.0.open_connections.fetch_add(1, Relaxed);
    }

    pub(crate) fn connection_closed(&self) {
        self.0.open_connections.fetch_sub(1, Relaxed);
    }
}

/// The number of connections for which a gateway with this much memory has room.
pub fn connections_in(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX) / 4 * 3 / CONNECTION_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_gateways_in_one_process_have_their_own_limits() {
        let (small, other) = (GatewayMemory::default(), GatewayMemory::default());
        small.resize(128 << 20);
        (0..64).for_each(|_| small.connection_opened());
        assert_eq!((small.connections(), small.per_connection(1 << 20)), (3_072, 256 << 10));
        assert_eq!(other.per_connection(1 << 20), 1 << 20);
    }
}
