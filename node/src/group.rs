//! One replica of a shard, as the node runs it.
//!
//! Requests arrive in an [`Inbox`]. One task for each group, the [`runner`], takes all of them at a time. The writes
//! become one entry of the log, and the linearizable reads share one round, in which the leader asks a majority. The
//! next batch forms until the [pacer](crate::pacer) starts it, so batches grow under load and hold one request when idle.
//!
//! Writes that do not fit into the next entry wait in the `backlog`, which sheds load.
//!
//! [`leader::Leader`] holds the state that a leader does not log: the deadlines of sessions, the connections of
//! waiters, the calls to other shards. It is built from the machine's state alone when the first entry of the leader's
//! term is applied, and dropped when the leadership ends.

mod backlog;
mod blocked_jobs;
mod breaks;
mod commit_times;
mod fair_queue;
pub(crate) mod freshness;
mod heat;
mod inbox;
pub(crate) mod leader;
mod numbered;
pub(crate) mod range_check;
mod room;
pub(crate) mod runner;
mod sessions;
mod shard_calls;
mod txn_waiters;
mod unattached;
pub mod waiters;
mod watches;
mod weight;
mod window;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use wardlock_link::Replier;
use wardlock_machine::{Usage, UsageScan};
use wardlock_placement::{GroupId, NodeId, ReplicaId};
use wardlock_wire::{Op, Witness};

pub(crate) use self::{freshness::Freshness, inbox::Inbox};
use crate::{
    disk::log::GroupLog,
    raft::{Raft, replica::Replica},
};

/// A log of this size is never full: it may consist of entries that are not committed yet.
const SMALL_LOG_BYTES: u64 = 4 << 20;

/// An operation that a client or another shard has sent.
pub(crate) struct ShardRequest {
    /// The operation.
    pub(crate) op: Op,
    /// When the caller stops waiting for the answer, by the node's clock.
    pub(crate) until: Duration,
    /// The way back to the caller.
    pub(crate) reply: Replier,
    /// The vote that came with a read, and the node that sent it. A client checks the vote by itself.
    pub(crate) witness: Option<(Option<NodeId>, Witness)>,
}

impl ShardRequest {
    /// A request without a witness.
    pub(crate) fn new(op: Op, until: Duration, reply: Replier) -> ShardRequest {
        ShardRequest { op, until, reply, witness: None }
    }
}

/// A handle on a running replica.
#[derive(Clone)]
pub(crate) struct Group {
    /// The group.
    pub(crate) id: GroupId,
    /// The replica's own id.
    pub(crate) replica_id: ReplicaId,
    /// The consensus library's side.
    pub(crate) raft: Raft,
    /// The applied state.
    pub(crate) replica: Arc<Replica>,
    /// The replica's log. It has the durable vote.
    pub(crate) log: GroupLog,
    /// The requests for the runner.
    pub(crate) inbox: Arc<Inbox>,
    /// The age of the applied state, and the stale reads that wait for a younger one.
    pub(crate) freshness: Arc<Mutex<Freshness<Replier>>>,
    /// Ends the replica's tasks, when it closes or the node stops.
    pub(crate) stop: CancellationToken,
    /// The runner's numbers for the metrics, while it leads.
    pub(crate) leader_view: Arc<Mutex<Option<leader::LeaderView>>>,
    /// See [`Group::is_outvoted`].
    pub(crate) outvoted: Arc<AtomicBool>,
}

impl Group {
    /// Whether this replica leads a shard and has applied all entries of earlier leaders.
    pub(crate) fn is_serving(&self) -> bool {
        self.leader_view.lock().is_some()
    }

    /// Whether a comparison has shown that this replica's state differs from that of a majority.
    pub(crate) fn is_outvoted(&self) -> bool {
        self.outvoted.load(Ordering::Relaxed)
    }

    /// Whether the log must wait for a snapshot before it grows.
    pub(crate) fn is_log_full(&self) -> bool {
        self.log.node_bytes() > self.replica.memory.for_logs() && self.log.bytes() > SMALL_LOG_BYTES
    }

    /// The use of the shard's limits. The node serves its calls between the steps of the scan. `None` for the placement
    /// group.
    pub(crate) async fn scan(&self, scan: &mut UsageScan) -> Option<Usage> {
        loop {
            if let Some(usage) = self.replica.machine(|machine| machine.scan_usage(scan))? {
                return Some(usage);
            }
            tokio::task::yield_now().await;
        }
    }

    /// The same for another thread. Entries are applied between the steps.
    pub(crate) fn scan_blocking(&self, scan: &mut UsageScan) -> Option<Usage> {
        std::iter::from_fn(|| self.replica.machine(|machine| machine.scan_usage(scan))).flatten().next()
    }
}
