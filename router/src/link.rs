//! Connections between processes: those of [`wardlock_link`], and the admin socket of a node.

pub mod unix;

pub use wardlock_link::{
    Audience, CallError, CallHandler, CallResult, ClientPeer, Peer, PendingReply, Rejection, Replier, ReplySink,
    Transport, memory, pending, quic, wakeups,
};
