//! The vocabulary of Wardlock: names and ids, limits, commands with their outcomes, queries with their answers, and
//! events. Clients and the state machine share it.
//!
//! The crate is pure: it opens no socket, reads no clock and starts no thread. `.clippy.toml` forbids them.
//!
//! Logs and messages encode these types by position. So a field or variant never changes its place, and a new variant
//! goes to the end. The commands and queries here are those of version 0.4.0, which every later cluster accepts.

#![forbid(unsafe_code)]

mod blob;
mod commands;
mod compat;
mod event;
mod facts;
pub mod fields;
pub mod ids;
mod instance;
#[doc(hidden)]
pub mod internal;
pub mod keyed;
pub mod limits;
mod past;
mod path;
mod queries;
mod secret;
mod terms;
mod time;
mod waits;

pub use blob::Blob;
pub use compat::{command, command::*, query, query::*};
pub use event::*;
pub use facts::{CommandFacts, QueryTarget};
pub use ids::*;
pub use instance::*;
pub use keyed::{KEY_RECORD, keyed_request};
pub use past::PastGrant;
pub use path::{NoPath, check_path};
pub use secret::Secret;
pub use terms::*;
pub use waits::*;
