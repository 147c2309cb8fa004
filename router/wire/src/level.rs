//! The level that each message needs. A peer closes its connection at a message that it cannot read, and a replica
//! stops at such a command. So calls above a peer's level are not sent, and answers take a form that it reads.

use wardlock_placement::Level;
use wardlock_protocol::{Command, Outcome};

use crate::{Body, LeaderQuery, Op, Refusal, Response, access::ClientCall, raft::RaftRequest};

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
            Body::For(_, call) if matches!(**call, ClientCall::Shard(.., Op::Backup(_))) => Level::HEALTH,
            Body::For(..) | Body::Access(_) | Body::PolicySync(_) => Level::ACCESS,
            Body::Raft { .. }
            | Body::Map { .. }
            | Body::Report(_)
            | Body::Transfer { .. }
            | Body::Status
            | Body::Confirm(_) => Level::FIRST,
        }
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
