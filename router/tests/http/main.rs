//! The HTTP gateway: most tests run it on a fake cluster, which answers as the test tells it.

#[path = "../authority/mod.rs"]
mod authority;
mod support;

mod api;
mod attached;
mod batch;
mod bodies;
mod cluster;
mod config;
mod deadlocks;
mod elections;
mod fence;
mod history;
mod idempotency;
mod leader_stream;
mod locks;
mod openapi;
mod order;
mod paths;
mod probes;
mod redis;
mod server;
mod services;
mod sessions;
mod sets;
mod socket;
mod stale;
mod trees;
mod txn;
mod watch;
mod webhooks;
