//! Connections between Wardlock's processes: calls and replies over long-lived streams of frames.
//!
//! All code above this crate uses [`Transport`] to call a node and [`CallHandler`] to answer calls. [`quic`] implements
//! them over the network, with the certificates of [`tls`].
//!
//! The client builds on this crate, so it must compile for macOS and Windows, and keep few dependencies. The parts that
//! only servers need are features:
//!
//! | feature | adds |
//! |---|---|
//! | `memory` | a network in memory, with faults, for tests and the simulator |
//! | `metrics` | the gauge for the expiry of this process's certificate |

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod address_shares;
mod compat;
mod local;
#[doc(hidden)]
pub mod log_queue;
mod log_throttle;
#[cfg(feature = "memory")]
pub mod memory;
#[doc(hidden)]
pub mod pending;
mod prefetch;
pub mod quic;
#[doc(hidden)]
pub mod race;
pub mod random;
mod requests;
mod sockets;
pub mod tls;
mod transport;
#[doc(hidden)]
pub mod wakeups;

pub use log_throttle::LogThrottle;
pub use transport::{Audience, CallHandler, ClientPeer, Peer, Rejection, Replier, ReplyPacer, ReplySink, Transport};

pub use self::compat::{CallError, CallResult, PendingReply};

/// For Wardlock's own crates. It can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::quic::{
        duplicates::{remember_starts, set_idle, set_members, set_ready},
        threads::set_threads,
    };
    pub use crate::{
        __released_methods as released_methods,
        log_queue::internal::write_log_on_this_thread,
        prefetch::CacheLines,
        sockets::{bind_tcp, bind_udp},
        tls::provider::provider as crypto_provider,
        transport::{CallError, CallResult, PendingReply},
        wakeups::signal::Signal,
    };

    /// Measures the clients' requests, on every protocol.
    pub mod requests {
        pub use crate::requests::*;
    }

    /// Attributes a call to another connection, because a node has relayed it.
    pub fn set_connection(reply: &mut crate::Replier, connection: u64) {
        reply.set_connection(connection);
    }

    /// Lets a node stand for a release that reads this level: its messages take the earlier forms, and it reports that level.
    #[cfg(feature = "memory")]
    pub fn set_level(
        network: &crate::memory::MemoryNetwork,
        node: wardlock_placement::NodeId,
        level: wardlock_placement::Level,
    ) {
        network.set_level(node, level);
    }
}
