//! One node of a Wardlock cluster: its Raft groups, its disk and its access control. [`node`] puts the parts together.
//!
//! A generic or `async` function is compiled in each crate that calls it, with that crate's optimization, and so is
//! everything generic or `async` that it reaches. So the large entry points of this crate pass their work to a private
//! function that takes trait objects or returns a boxed future.

#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
pub mod barrier;
pub mod certs;
pub mod clock;
mod compat;
pub mod config;
pub mod connections;
pub mod disk;
pub mod dns;
mod environment;
pub mod error_chain;
pub mod gateway;
pub mod group;
pub mod hooks;
pub mod host;
mod memory;
pub mod metrics;
pub mod node;
pub mod notify;
pub mod pacer;
pub mod raft;
pub mod recover;
pub mod threads;

/// For Wardlock's own crates. It can change in any release.
#[doc(hidden)]
pub mod internal {
    use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

    use futures_util::future::BoxFuture;
    use wardlock_placement::NodeId;
    use wardlock_router::open_files::Beside;

    use crate::{
        disk::log::LogWriter,
        host::{Host, HostError, Parts},
        memory,
    };
    pub use crate::{
        disk::page_cache::{CachedFile, write_back},
        environment::{Environment, Executor, Job},
        memory::{ResourceLimit, default_budget, gateway_in_node, gateway_in_router, resource_limit},
    };

    /// Like [`Host::start`], in another environment than that of a real process.
    pub fn start_host(parts: Parts, environment: Environment) -> BoxFuture<'static, Result<Arc<Host>, HostError>> {
        Host::start_in(parts, environment)
    }

    /// The nodes to which a host would give no leadership now.
    pub fn avoided_nodes(host: &Host) -> BTreeSet<NodeId> {
        host.avoided_nodes()
    }

    /// Lets a host lead only what no other node can.
    pub fn avoid_leadership(host: &Host) {
        host.avoid_leadership();
    }

    /// Fails with the reason and the advice if a data directory is marked as a copy.
    pub fn check_not_a_copy(dir: &Path) -> Result<(), String> {
        crate::disk::starts::check_not_marked(dir)
    }

    /// Runs a log whose syncs take this long by tokio's clock.
    pub fn run_log(writer: LogWriter, fsync: Duration) -> BoxFuture<'static, ()> {
        let workers = if fsync.is_zero() { 1 } else { usize::MAX };
        Box::pin(writer.run_with_latency(workers, Box::new(move || fsync)))
    }

    /// The same for a disk whose speed changes.
    pub fn run_log_with(
        writer: LogWriter,
        fsync: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        Box::pin(writer.run_with_latency(usize::MAX, Box::new(fsync)))
    }

    /// Adds a thread to a host's load. The function returns its total busy time, part of which is spent
    /// waiting for a core.
    pub fn watch_thread(host: &Host, mut busy: Box<dyn FnMut() -> Duration + Send>) {
        host.load().watch(Box::new(move || {
            let busy = busy();
            crate::pacer::load::Times { running: busy / 2, waiting: busy / 4 }
        }));
    }

    /// Sets the memory limit of a host's process and its budget, in bytes.
    pub fn set_memory(host: &Host, limit: Option<u64>, budget: Option<u64>) {
        host.set_memory(limit, budget);
    }

    /// The memory for the gateway of this process, in bytes. Without nodes beside it, that is nearly all.
    pub fn gateway_memory(beside: Beside) -> u64 {
        if beside.nodes > 0 { gateway_in_node(memory::limit()) } else { gateway_in_router(memory::limit()) }
    }

    /// The bytes that count towards a host's budget.
    pub fn memory_used(host: &Host) -> u64 {
        host.memory().state.get()
    }

    /// The default budget of a node that has this process for itself, in bytes.
    pub fn default_memory_budget() -> u64 {
        default_budget(memory::limit())
    }
}
