//! One node of a Wardlock cluster: its Raft groups, its disk and its access control. [`node`] puts the parts together.

#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
pub mod barrier;
pub mod certs;
pub mod clock;
pub mod config;
pub mod connections;
pub mod disk;
pub mod dns;
pub mod error_chain;
pub mod group;
pub mod hooks;
pub mod host;
pub mod metrics;
pub mod node;
pub mod notify;
pub mod pacer;
pub mod raft;
pub mod recover;
pub mod threads;
