//! Proposals: entries on their way through the consensus library to the state machine.

use bytes::Bytes;
use openraft::{errors::ClientWriteError, impls::ProgressResponder};
use wardlock_machine::{Batch, Outcome, RangeEpoch, Stamp, Term, WallMs};
use wardlock_placement::Change;
use wardlock_wire::Refusal;

use super::{
    Raft,
    entry::Maintenance,
    types::{Applied, CommittedLeaderId, Proposal},
};

impl Raft {
    /// Hands a batch to the library, in the order of the calls, and returns the wait for its outcomes. The library
    /// refuses the entry unless this replica still leads in `term`, because the entry has that leader's time stamp.
    pub async fn propose(
        &self,
        term: Term,
        batch: &Batch,
    ) -> impl Future<Output = Result<Vec<Outcome>, Refusal>> + Send + use<> {
        self.wake_for_entry().await;
        let (responder, answer) = ProgressResponder::complete_only();
        // The log keeps these bytes, so they get no spare capacity.
        let length = postcard::serialize_with_flavor(batch, postcard::ser_flavors::Size::default());
        let encoded = length.and_then(|length| postcard::to_extend(batch, Vec::with_capacity(length))).map(Bytes::from);
        let sent = match encoded {
            Ok(bytes) => {
                let write = self.library.write(Proposal(bytes)).responder(responder);
                write.with_leader(CommittedLeaderId::new(term.0)).await.map_err(|_| Refusal::Stopping)
            }
            Err(error) => Err(Refusal::Malformed(error.to_string())),
        };
        async move {
            sent?;
            match answer.await {
                Ok(Ok(written)) => match written.data {
                    Applied::Outcomes(outcomes) => Ok(outcomes),
                    _ => Err(Refusal::OutcomeUnknown),
                },
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(Refusal::NotLeader { hint: None }),
                Ok(Err(_)) | Err(_) => Err(Refusal::OutcomeUnknown),
            }
        }
    }

    /// Proposes to trim the shard's history, and waits until that is done or has failed.
    pub(crate) async fn propose_trim(&self, keep: u64) {
        // This batch leaves the clock as it is, so it is valid in any term.
        let batch = Batch { at: Stamp(0), wall: WallMs(0), epoch: RangeEpoch(0), commands: Vec::new() };
        let entry = postcard::to_stdvec(&(batch, Maintenance::TrimHistory { keep })).expect("numbers always encode");
        self.commit(entry).await;
    }

    /// Proposes a change to the placement group, and returns whether it was accepted. `None`: the outcome is unknown,
    /// because this replica has lost the leadership or has stopped.
    pub async fn propose_change(&self, change: &Change) -> Option<Result<(), String>> {
        match self.commit(change.encode()).await? {
            Applied::Placement(verdict) => Some(verdict),
            _ => Some(Ok(())),
        }
    }

    async fn commit(&self, entry: Vec<u8>) -> Option<Applied> {
        self.wake().await;
        let (responder, answer) = ProgressResponder::complete_only();
        self.library.write(Proposal(entry.into())).responder(responder).await.ok()?;
        Some(answer.await.ok()?.ok()?.data)
    }
}
