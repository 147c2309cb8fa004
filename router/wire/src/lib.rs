//! The messages between Wardlock's nodes and clients, their encoding and their bounds.
//!
//! The crate is pure: it opens no socket, reads no clock and starts no thread. `.clippy.toml` forbids them.

#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
mod compat;
pub mod frame;
pub mod health;
#[doc(hidden)]
pub mod internal;
mod messages;
pub mod observed_leader;
pub mod policy;
pub mod presence;
pub mod raft;
mod starts;
pub mod stats;

pub use compat::{message, message::*};
pub use health::*;
pub use observed_leader::ObservedLeader;
pub use presence::*;
pub use starts::Starts;
pub use stats::*;

/// The earlier name of [`LeadershipClaim`].
#[deprecated = "renamed to `LeadershipClaim`"]
pub type Claim = LeadershipClaim;
/// The earlier name of [`ObservedLeader`].
#[deprecated = "renamed to `ObservedLeader`"]
pub type Leading<'a> = ObservedLeader<'a>;
/// The earlier name of [`LeaderQuery`].
#[deprecated = "renamed to `LeaderQuery`"]
pub type Recall = LeaderQuery;
/// The earlier name of [`LeaderAnswer`].
#[deprecated = "renamed to `LeaderAnswer`"]
pub type Recalled = LeaderAnswer;
