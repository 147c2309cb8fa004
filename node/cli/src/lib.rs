//! The `wardlock` binary as a library: its commands, and the modules of the server from [`wardlock_node`].
//!
//! Imports run one way: [`cli`] → [`dev`] → `common`.

#![forbid(unsafe_code)]

pub mod cli;
mod common;
pub mod dev;

pub use wardlock_node::*;

/// For the binary and its tests. It can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::common::log::{abort_on_panic, set_format as set_log_format};
}
