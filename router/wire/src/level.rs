//! The level that each message needs. A peer closes its connection at a message that it cannot read, and a replica
//! stops at such a command. So calls above a peer's level are not sent, and answers take a form that it reads.

use wardlock_placement::Level;
use wardlock_protocol::{Command, Outcome};

use crate::{
    Body, LeaderQuery, Op, Refusal, Response,
    access::{AccessCall, ClientCall},
    raft::RaftRequest,
};

impl Body {
    /// The lowest level that reads this call.
    pub fn level(&self) -> Level {
        match self {
            Body::Shard { op, .. } => op.level(),
            Body::Raft { request: RaftRequest::SnapshotPart { .. } | RaftRequest::SnapshotEnd { .. }, .. }
            | Body::Clients
            | Body::Hibernating(_)
            | Body::Presence(_)
            | Body::Members(_) => Level::ELASTIC,
            Body::Health | Body::Findings(_) | Body::DialBack(_) => Level::HEALTH,
            Body::For(_, call) if matches!(**call, ClientCall::Health) => Level::HEALTH,
            Body::For(_, call) => match &**call {
                ClientCall::Shard(.., op) => op.level().max(Level::ACCESS),
                ClientCall::Access(call) => call.level(),
                _ => Level::ACCESS,
            },
            Body::Access(call) => call.level(),
            Body::PolicySync(_) => Level::ACCESS,
            Body::Raft { .. }
            | Body::Map { .. }
            | Body::Report(_)
            | Body::Transfer { .. }
            | Body::Status
            | Body::Confirm(_) => Level::FIRST,
        }
    }
}

impl AccessCall {
    fn level(&self) -> Level {
        if matches!(self, AccessCall::Rights) { Level::HEALTH } else { Level::ACCESS }
    }
}

impl Op {
    /// The lowest level that reads this operation.
    pub fn level(&self) -> Level {
        match self {
            Op::Write(Command::BreakGrant { .. } | Command::AdmitSession { .. })
            | Op::Recall(LeaderQuery::Outstanding { .. }) => Level::ELASTIC,
            Op::Write(
                Command::OpenOwnedSession { .. } | Command::AdmitOwnedSession { .. } | Command::SetOwnedHook { .. },
            ) => Level::ACCESS,
            Op::Backup(_) => Level::HEALTH,
            Op::Recall(LeaderQuery::Load) => Level::HEALTH,
            _ => Level::FIRST,
        }
    }
}

impl Response {
    /// This response for a caller of the first level.
    pub fn at_first_level(self) -> Result<Response, Refusal> {
        match self {
            Response::WholeMap(map) => Ok(Response::Map(Some((*map).into()))),
            Response::Outcome(Outcome::KeyReused) => {
                Err(Refusal::Malformed("the idempotency key was used for another request".to_owned()))
            }
            other => Ok(other),
        }
    }
}

impl Refusal {
    /// This refusal for a caller below [`Level::ACCESS`].
    pub fn below_access_level(self) -> Refusal {
        match self {
            Refusal::Denied(_) | Refusal::Unauthenticated(_) | Refusal::CredentialExpired => {
                Refusal::NotAllowed(self.to_string())
            }
            Refusal::OverQuota(_) => Refusal::Overloaded,
            Refusal::PolicyUnconfirmed => Refusal::NoQuorum,
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use wardlock_placement::GroupId;
    use wardlock_protocol::RangeEpoch;

    use super::*;

    #[test]
    fn a_node_of_version_0_1_is_not_asked_for_load_or_rights() {
        let shard = |op| Body::Shard { group: GroupId(1), epoch: RangeEpoch(1), timeout_ms: 1, op };
        let access = |call| Body::Access(Box::new(call));
        let levels = |body: Body| (body.level(), body.on_behalf_of(&Arc::default()).level());
        assert_eq!(levels(shard(Op::Recall(LeaderQuery::Load))), (Level::HEALTH, Level::HEALTH));
        assert_eq!(levels(access(AccessCall::Rights)), (Level::HEALTH, Level::HEALTH));
        assert_eq!(levels(shard(Op::ReadIndex)), (Level::FIRST, Level::ACCESS));
        assert_eq!(levels(access(AccessCall::Introduce)), (Level::ACCESS, Level::ACCESS));
    }
}
