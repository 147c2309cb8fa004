//! Times a call to a shard on the node that answers it.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use wardlock_placement::{GroupId, NodeId};
use wardlock_protocol::Name;
use wardlock_wire::internal::{
    Body, FinishedRequest, LeaderTiming, Refusal, RequestKind, RequestTrace, Response, shard_call,
};

use super::{Protocol, SLOW, Sender, record};
use crate::ClientPeer;

/// The latency from which a leader tells where the time went. It is below [`SLOW`], because other hops add to it.
const NOTABLE: Duration = Duration::from_millis(SLOW.as_millis() as u64 / 2);

/// A client whose request enters here, and this node.
pub(crate) type Caller<'a> = (&'a Arc<ClientPeer>, NodeId);

/// The time of one call.
pub(crate) struct Stopwatch {
    arrived: Instant,
    may_queue: bool,
    /// The times of the call's entry or round, in microseconds, because a shard keeps very many of these.
    disk: u32,
    replication: u32,
    /// `None` if the sender measures the request.
    entry: Option<Entry>,
}

/// What a node needs to count and log a request.
struct Entry {
    kind: RequestKind,
    name: Option<Name>,
    destination: (GroupId, NodeId),
    client: Arc<ClientPeer>,
}

impl Stopwatch {
    /// `None` if the call is no client's request.
    pub(crate) fn start(body: &Body, caller: Option<Caller<'_>>, arrived: Instant) -> Option<Stopwatch> {
        let (shard, op) = shard_call(body)?;
        let kind = op.request_kind()?;
        let entry = caller.map(|(client, here)| {
            let node = if let Body::Relay(to, _) = body { *to } else { here };
            Entry { kind, name: op.name().cloned(), destination: (shard, node), client: Arc::clone(client) }
        });
        Some(Stopwatch { arrived, may_queue: op.may_queue(), disk: 0, replication: 0, entry })
    }

    pub(crate) fn committed(&mut self, disk: Duration, replication: Duration) {
        let micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        self.disk = micros(disk);
        self.replication = micros(replication);
    }

    /// Counts the request if it has entered and ends here. Otherwise returns the timing for a slow call's sender.
    pub(crate) fn stop(self, result: Result<&Response, &Refusal>) -> Option<LeaderTiming> {
        let took = self.arrived.elapsed();
        let queued = match self.may_queue {
            true => result.ok().and_then(Response::queued_for).unwrap_or(took),
            false => Duration::ZERO,
        };
        let latency = took.saturating_sub(queued);
        let leader = (latency >= NOTABLE).then(|| {
            let disk = Duration::from_micros(self.disk.into());
            let replication = Duration::from_micros(self.replication.into());
            LeaderTiming { queue: latency.saturating_sub(disk + replication), disk, replication }
        });
        let Some(Entry { kind, name, destination, client }) = self.entry else { return leader };
        let outcome = result.map_or_else(Refusal::request_outcome, Response::request_outcome)?;
        let trace = RequestTrace { name, destination: Some(destination), leader, ..RequestTrace::default() };
        record(Protocol::Quic, FinishedRequest { kind, outcome, latency, trace }, || Sender::named(client));
        None
    }
}
