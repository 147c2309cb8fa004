//! The commands and queries that Wardlock's own crates use, with all that the crate's root exports. This module can
//! change in any release.
//!
//! The root has types of the same names, which are frozen.

pub use crate::{
    commands::{Acquire, Batch, CREATE_REVISION, Command, Outcome, jobs::*},
    compat::NotReleased,
    queries::{Answer, Query},
    *,
};
