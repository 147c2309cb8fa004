//! The vocabulary of Wardlock: names and ids, limits, commands with their outcomes, queries with their answers, and
//! events. Clients and the state machine share it.
//!
//! The crate is pure: it opens no socket, reads no clock and starts no thread. `.clippy.toml` forbids them.
//!
//! Logs and messages encode these types by position. So a field or variant never changes its place, and a new variant
//! goes to the end.

#![forbid(unsafe_code)]

mod blob;
mod commands;
mod event;
mod facts;
pub mod fields;
mod host;
mod ids;
mod instance;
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
pub use commands::{
    Acquire, Batch, CREATE_REVISION, Command, Outcome, config::*, convert::*, jobs::*, outcome_parts::*, services::*,
    sets::*, staged::*, txn::*, webhooks::*,
};
pub use event::*;
pub use facts::{CommandFacts, QueryTarget};
pub use host::{AddressError, InstanceHost};
pub use ids::*;
pub use instance::*;
pub use keyed::{KEY_RECORD, keyed_request};
pub use past::PastGrant;
pub use path::{PathError, check_path, hierarchy_root};
pub use queries::{Answer, Query, ScanDetail, path_list::PathList, size::ENTRY_FIXED_BYTES, views::*};
pub use secret::Secret;
pub use terms::*;
pub use waits::*;
