//! Tests of a whole cluster on one thread, with an in-memory network, in-memory disks and tokio's clock paused. The host,
//! group, session, placement and log code is the same as in a process.

mod access;
mod backup;
mod deadlocks;
mod dns;
mod etcd;
mod health;
mod hibernation;
mod idempotency;
mod large_answers;
mod load;
#[path = "../log/support.rs"]
mod log_support;
mod members;
mod nodes;
mod pacing;
mod quorum;
mod read_barrier;
mod redis;
mod retries;
mod sessions;
mod sets;
mod stale_reads;
mod support;
mod transactions;
mod workers;
