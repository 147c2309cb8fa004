//! Sends a snapshot, as [`snapshot`](crate::raft::snapshot) describes.

use std::{fmt::Display, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use openraft::errors::{RPCError, Unreachable};
use tokio::time::{Instant, sleep_until, timeout};
use wardlock_placement::Level;
use wardlock_wire::{
    Lane,
    raft::{RaftReply, RaftRequest, SnapshotMeta, Vote},
};

use super::ReplicaClient;
use crate::{
    disk::snapshots::Reader,
    raft::{snapshot::SnapshotData, store::run_blocking, types::Types},
};

/// The rate in bytes a second, unless the log grows too fast for it.
const RATE: f64 = (16 << 20) as f64;
/// The number of parts in flight, so that a distant node's round trip is not the limit.
const PARTS_IN_FLIGHT: usize = 4;
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the receiver may take to install a snapshot, and a second more for each MiB.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

impl ReplicaClient {
    /// Returns the answer to the last message.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: SnapshotData,
    ) -> Result<RaftReply, RPCError<Types>> {
        if let Some(at) = self.follower.next_snapshot() {
            sleep_until(at).await;
        }
        let level = self.transport.level(self.node).ok_or_else(|| failed("not connected"))?;
        let (last, index) = (meta.last, meta.last.map_or(0, |last| last.index));
        let part = |offset, data| self.call(Lane::Bulk, PART_TIMEOUT, RaftRequest::SnapshotPart { last, offset, data });
        if level > Level::FIRST {
            // A replica that is away must not take the node's turn. Offset 1 only asks whether it is there.
            part(1, Bytes::new()).await?;
        }
        let _turn = self.traffic.sending.acquire().await;
        let replaced = || failed("there is a newer snapshot");
        self.follower.sending(index, 0, 0);
        let (snapshots, group) = match data {
            SnapshotData::Stored(snapshots, group) if level > Level::FIRST => (snapshots, group),
            whole => {
                let data = whole.load(last).await.map_err(failed)?.ok_or_else(replaced)?;
                return self.install(index, data.len() as u64, RaftRequest::Snapshot { vote, meta, data }).await;
            }
        };
        let reader = run_blocking(move || snapshots.reader(group)).await.map_err(failed)?.map_err(failed)?;
        let reader = reader.filter(|reader| reader.meta().last == last).ok_or_else(replaced)?;
        part(0, Bytes::new()).await?;
        let (began, total, checksum) = (Instant::now(), reader.len(), reader.checksum());
        let parts = stream::try_unfold((reader, 0), |(reader, offset)| self.next_part(reader, offset, began));
        let sent = parts.map_ok(|(offset, data)| {
            self.follower.sending(index, offset, total);
            part(offset, data)
        });
        let mut answers = sent.try_buffered(PARTS_IN_FLIGHT).boxed();
        while answers.try_next().await?.is_some() {}
        self.install(index, total, RaftRequest::SnapshotEnd { vote, meta, checksum }).await
    }

    /// The part at `offset` when it is due, and the place of the next one.
    async fn next_part(
        &self,
        mut reader: Reader,
        offset: u64,
        began: Instant,
    ) -> Result<Option<((u64, Bytes), (Reader, u64))>, RPCError<Types>> {
        if !self.follower.must_hurry() {
            sleep_until(began + Duration::from_secs_f64(offset as f64 / RATE)).await;
        }
        let read = move || {
            let mut data = Vec::new();
            let has_more = reader.read(&mut data).map_err(failed)?;
            let end = offset + data.len() as u64;
            Ok(has_more.then(|| ((offset, data.into()), (reader, end))))
        };
        run_blocking(read).await.map_err(failed)?
    }

    /// Sends the last message. The snapshot counts as on its way until the answer, so that the log behind it stays.
    async fn install(&self, index: u64, total: u64, request: RaftRequest) -> Result<RaftReply, RPCError<Types>> {
        let mut answer = pin!(self.call(Lane::Bulk, INSTALL_TIMEOUT + Duration::from_secs(total >> 20), request));
        loop {
            self.follower.sending(index, total, total);
            if let Ok(answer) = timeout(Duration::from_secs(1), &mut answer).await {
                return answer;
            }
        }
    }
}

fn failed(why: impl Display) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}
