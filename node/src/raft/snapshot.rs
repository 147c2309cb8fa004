//! Snapshots on their way between two replicas.
//!
//! A snapshot travels in parts and at a bounded rate, so that it neither fills the connection ahead of heartbeats nor
//! takes the processor from requests. A node sends one at a time and receives one at a time. The sender reads it from
//! its disk only when the receiver has answered, because the library asks again and again for a replica that is away.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};
use wardlock_placement::{GroupId, ReplicaId};
use wardlock_wire::{
    Refusal,
    raft::{LogPos, SnapshotMeta},
};

use super::favorite::Favorite;
use crate::{disk::snapshots::Snapshots, environment::Environment, memory::Memory, pacer::load::Load};

/// Smaller parts are joined.
const PART_BYTES: usize = 64 << 10;
/// Installing a snapshot takes this many times its size: for its bytes, and for the state in them.
const INSTALL_FACTOR: u64 = 3;
/// The silence of a sender after which another one may take its place.
const ABANDONED: Duration = Duration::from_secs(3);

/// The data of a snapshot, as the library passes it around.
pub enum SnapshotData {
    /// The current snapshot of a group on this node's disk.
    Stored(Arc<Snapshots>, GroupId),
    /// The bytes that have arrived from the leader.
    Received(Bytes),
}

impl SnapshotData {
    /// Reads the data. `None`: a newer snapshot has replaced the one that ends at `last`.
    pub(super) async fn load(self, environment: &Environment, last: Option<LogPos>) -> io::Result<Option<Bytes>> {
        match self {
            SnapshotData::Received(data) => Ok(Some(data)),
            SnapshotData::Stored(snapshots, group) => {
                let loaded =
                    environment.run_blocking(move || snapshots.load(group)).await?.map_err(io::Error::other)?;
                Ok(loaded.filter(|(meta, _)| meta.last == last).map(|(_, data)| data))
            }
        }
    }
}

/// The snapshots that a node sends and receives, and the pace of its appends. All its groups share this.
#[derive(Debug)]
pub struct Traffic {
    pub(super) sending: Semaphore,
    arriving: Mutex<Option<Arriving>>,
    memory: Arc<Memory>,
    pub(super) load: Arc<Load>,
    pub(super) favorite: Favorite,
    pub(super) environment: Environment,
}

/// The receiving replica, the sending one, and the end of the snapshot.
pub(super) type Shipment = (ReplicaId, ReplicaId, Option<LogPos>);

#[derive(Debug)]
struct Arriving {
    shipment: Shipment,
    /// One growing buffer would be copied again and again, on the runtime.
    parts: Vec<Vec<u8>>,
    len: usize,
    checksum: u32,
    heard: Instant,
}

impl Default for Traffic {
    fn default() -> Traffic {
        Traffic::within(Arc::default(), Arc::default(), Environment::default())
    }
}

impl Traffic {
    pub(crate) fn within(memory: Arc<Memory>, load: Arc<Load>, environment: Environment) -> Traffic {
        let favorite = Favorite::new(Instant::now());
        Traffic { sending: Semaphore::new(1), arriving: Mutex::default(), memory, load, favorite, environment }
    }

    /// Takes a part. Parts must come in order, and an empty one at offset 0 starts again.
    pub(super) fn take_part(&self, shipment: Shipment, offset: u64, data: &[u8]) -> Result<(), Refusal> {
        let (mut slot, now) = (self.arriving.lock(), Instant::now());
        if data.is_empty() && offset > 0 {
            return Ok(());
        }
        if data.is_empty() {
            if slot.as_ref().is_some_and(|other| other.shipment.0 != shipment.0 && now - other.heard < ABANDONED) {
                return Err(Refusal::Overloaded);
            }
            *slot = Some(Arriving { shipment, parts: Vec::new(), len: 0, checksum: 0, heard: now });
            return Ok(());
        }
        let follows = |known: &&mut Arriving| known.shipment == shipment && known.len as u64 == offset;
        let arriving = slot.as_mut().filter(follows).ok_or_else(out_of_order)?;
        if self.memory.state.get() + INSTALL_FACTOR * (arriving.len + data.len()) as u64 > self.memory.limit() {
            *slot = None;
            return Err(Refusal::SnapshotTooLarge { memory_mib: self.memory.limit() >> 20 });
        }
        match arriving.parts.last_mut() {
            Some(last) if last.len() < PART_BYTES => last.extend_from_slice(data),
            _ => arriving.parts.push(data.to_vec()),
        }
        arriving.len += data.len();
        (arriving.checksum, arriving.heard) = (crc32c::crc32c_append(arriving.checksum, data), now);
        Ok(())
    }

    /// Ends a shipment, and returns its data.
    pub(super) async fn finish(
        &self,
        to: ReplicaId,
        from: ReplicaId,
        meta: &SnapshotMeta,
        checksum: u32,
    ) -> Result<Bytes, Refusal> {
        let whole = self.arriving.lock().take_if(|known| known.shipment == (to, from, meta.last));
        let whole = whole.filter(|whole| whole.checksum == checksum).ok_or_else(out_of_order)?;
        self.environment.run_blocking(move || whole.parts.concat().into()).await.map_err(|_| Refusal::Stopping)
    }

    /// Frees the parts of a snapshot whose sender has gone.
    pub(crate) fn drop_abandoned(&self) {
        self.arriving.lock().take_if(|arriving| arriving.heard.elapsed() > 10 * ABANDONED);
    }
}

fn out_of_order() -> Refusal {
    Refusal::Malformed("parts of the snapshot are missing".to_owned())
}

#[cfg(test)]
mod tests {
    use wardlock_wire::raft::Members;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_snapshot_arrives_at_a_time_and_only_whole() {
        let traffic = Traffic::default();
        let meta =
            SnapshotMeta { last: Some(LogPos { term: 1, index: 9 }), members_at: None, members: Members::default() };
        let (one, other) = ((ReplicaId(1), ReplicaId(2), meta.last), (ReplicaId(3), ReplicaId(4), meta.last));
        let finish = |checksum| traffic.finish(one.0, one.1, &meta, checksum);
        traffic.take_part(one, 0, b"").unwrap();
        assert_eq!(traffic.take_part(other, 0, b""), Err(Refusal::Overloaded));
        traffic.take_part(one, 0, b"ab").unwrap();
        assert!(traffic.take_part(one, 0, b"ab").is_err() && traffic.take_part(other, 2, b"c").is_err());
        traffic.take_part(one, 2, b"c").unwrap();
        assert_eq!(finish(crc32c::crc32c(b"abc")).await, Ok(Bytes::from("abc")));

        traffic.take_part(one, 0, b"").unwrap();
        assert!(finish(crc32c::crc32c(b"abc")).await.is_err(), "a late duplicate of the first part has emptied it");
        traffic.take_part(one, 0, b"").unwrap();
        tokio::time::sleep(ABANDONED).await;
        assert_eq!(traffic.take_part(other, 0, b""), Ok(()));
    }
}
