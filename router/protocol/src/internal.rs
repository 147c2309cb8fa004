//! The commands and queries that Wardlock's own crates use, with all that the crate's root exports. This module can
//! change in any release.
//!
//! The root has types of the same names, which are frozen. These grow, at their ends.

mod acquire;
mod commands;
mod encoding;
mod jobs;
mod outcomes;
mod queries;

pub use self::{
    acquire::Acquire,
    commands::{Batch, Command},
    jobs::*,
    outcomes::Outcome,
    queries::{Answer, Query},
};
pub use crate::{compat::NotReleased, *};

/// The metadata with the create revision of an etcd key, if that is not its fencing token.
pub const CREATE_REVISION: &str = "etcd/created";
