//! The `wardlock` binary as a library: its commands, and the modules of the server from [`wardlock_node`].
//!
//! Imports run one way: [`cli`] → [`dev`] → `common`.

#![forbid(unsafe_code)]

pub mod cli;
mod common;
pub mod dev;

pub use wardlock_node::*;
