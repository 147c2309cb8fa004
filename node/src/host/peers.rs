//! This node's dealings with the other nodes, apart from Raft's own messages.
//!
//! Each module uses only those before it:
//! - [`detour`] sends this node's reports around a broken link.
//! - [`conditions`] measures this node and its links, for the timeouts, the planner and `wardlock doctor`.
//! - [`succession`] decides about every transfer of a leadership, and hands all over when the node stops.
//! - [`address_check`] checks that other nodes can dial this one.
//! - [`heartbeat`] sends the heartbeats of all groups at once.
//! - [`witness`] shows the votes of this node's replicas to the clients that read.

pub(super) mod address_check;
pub(super) mod conditions;
pub(super) mod detour;
pub(super) mod heartbeat;
pub(super) mod succession;
pub(super) mod witness;
