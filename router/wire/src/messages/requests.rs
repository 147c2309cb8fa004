//! The terms in which the clients' requests are measured, on every protocol.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wardlock_placement::{GroupId, NodeId};
use wardlock_protocol::{Command, FailedMember, Limit, MemberFailure, Name, Outcome, QueryTarget};

use super::{Op, Refusal, Response};

/// The words by which a [`Refusal::OverQuota`] shows that the node is full, not the caller's quota.
pub const BUDGET_REACHED: &str = "has reached its memory budget";

/// The size above which a request or an answer is large. Its duration depends on that size, which the caller chose.
pub const LARGE_BYTES: usize = 16 << 10;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestKind {
    /// A lock, a set of locks or a leadership.
    Acquire,
    /// Any other change.
    Write,
    /// A read.
    Read,
    /// The keep-alive of a session or a lease.
    KeepAlive,
    /// A watch, a handshake, or a request that names no known call.
    Other,
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOutcome {
    /// It got a true answer, which may be that the lock is held or the session has ended.
    Served,
    /// It was malformed, not allowed, over its caller's quota, over a limit of its own session or lock, or cancelled.
    ClientError,
    /// The cluster had no room for it.
    Refused,
    /// It found no leader, its outcome is unknown, or its caller gave up.
    Failed,
}

/// Where the time of a slow log entry or read round went, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitTiming {
    /// In the leader's own commit to disk.
    pub disk_ms: u32,
    /// Waiting for a majority beyond that, including the followers' disks.
    pub replication_ms: u32,
}

/// The path of a request through the cluster. Of several calls to shards, it describes the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestTrace {
    /// The lock, election, path or service.
    pub name: Option<Name>,
    /// The shard, and the node that was asked last.
    pub destination: Option<(GroupId, NodeId)>,
    /// The number of attempts after the first.
    pub retries: u32,
    /// The time until the last attempt began, in milliseconds.
    pub retry_ms: u32,
    /// The leader sends this only if the entry or round was slow.
    pub commit: Option<CommitTiming>,
}

/// A request that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedRequest {
    /// What it asked for.
    pub kind: RequestKind,
    /// How it ended.
    pub outcome: RequestOutcome,
    /// Its duration, without the time that it chose to wait for a lock or an event.
    pub latency: Duration,
    /// Its path.
    pub trace: RequestTrace,
}

/// The recent rates of one client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientRates {
    /// The client id of its sessions. For requests without a session, its identity or address.
    pub client: String,
    /// Its requests per second, without keep-alives and watches.
    pub requests: f64,
    /// The acquires among them, per second.
    pub acquires: f64,
}

impl CommitTiming {
    /// The timing of an entry or round that took this long, of which the leader's disk accounts for a part.
    pub fn new(took: Duration, disk: Duration) -> CommitTiming {
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        CommitTiming { disk_ms: millis(disk), replication_ms: millis(took.saturating_sub(disk)) }
    }
}

impl RequestKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [RequestKind; 5] =
        [RequestKind::Acquire, RequestKind::Write, RequestKind::Read, RequestKind::KeepAlive, RequestKind::Other];

    /// The value of the label `kind`.
    pub fn name(self) -> &'static str {
        match self {
            RequestKind::Acquire => "acquire",
            RequestKind::Write => "write",
            RequestKind::Read => "read",
            RequestKind::KeepAlive => "keep_alive",
            RequestKind::Other => "other",
        }
    }
}

impl RequestOutcome {
    /// All outcomes, in the order of their numbers.
    pub const ALL: [RequestOutcome; 4] =
        [RequestOutcome::Served, RequestOutcome::ClientError, RequestOutcome::Refused, RequestOutcome::Failed];

    /// The outcome of a request that is over quota for this reason.
    pub fn over_quota(why: &str) -> RequestOutcome {
        if why.contains(BUDGET_REACHED) { RequestOutcome::Refused } else { RequestOutcome::ClientError }
    }

    /// The outcome of a request that has reached this limit. More capacity would not help with the limits of one request,
    /// session or lock, and they affect no other session or lock.
    pub fn at_limit(limit: Limit) -> RequestOutcome {
        match limit {
            Limit::Field | Limit::TxnBytes | Limit::GrantsPerSession | Limit::Holders | Limit::Waiters => {
                RequestOutcome::ClientError
            }
            Limit::Sessions
            | Limit::Tokens
            | Limit::Configs
            | Limit::ConfigBytes
            | Limit::Instances
            | Limit::InstanceBytes
            | Limit::Hooks
            | Limit::HookBytes
            | Limit::Txns => RequestOutcome::Refused,
        }
    }

    /// The value of the label `outcome`.
    pub fn name(self) -> &'static str {
        match self {
            RequestOutcome::Served => "served",
            RequestOutcome::ClientError => "client_error",
            RequestOutcome::Refused => "refused",
            RequestOutcome::Failed => "failed",
        }
    }
}

impl Op {
    /// The kind of this operation; `None` for the work of nodes and operators, and for the polls behind watches.
    #[inline]
    pub fn request_kind(&self) -> Option<RequestKind> {
        match self {
            Op::Write(
                Command::Acquire(_) | Command::Reserve(_) | Command::Convert(_) | Command::ReplaceHolder { .. },
            ) => Some(RequestKind::Acquire),
            // A cancel belongs to the request that it takes back.
            Op::Write(Command::Cancel { .. } | Command::Retract { .. } | Command::Withdraw { .. }) => None,
            Op::Write(command) => command.is_public().then_some(RequestKind::Write),
            Op::Read(_) | Op::Marked(_) | Op::Stale { .. } => Some(RequestKind::Read),
            Op::KeepAlive { .. } => Some(RequestKind::KeepAlive),
            Op::Watch { .. } | Op::ReadIndex | Op::LeaderQuery(_) | Op::Backup(_) => None,
        }
    }

    /// The name that this operation is about, if it is about one.
    #[inline]
    pub fn name(&self) -> Option<&Name> {
        match self {
            Op::Write(command) => command.key().map(|key| &key.name),
            Op::Read(query) | Op::Stale { query, .. } => match query.target() {
                QueryTarget::Key(key) => Some(&key.name),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether this operation has more than [`LARGE_BYTES`].
    #[inline]
    pub fn is_large(&self) -> bool {
        matches!(self, Op::Write(command) if command.size() > LARGE_BYTES)
    }

    /// Whether this operation may queue for a lock.
    #[inline]
    pub fn may_queue(&self) -> bool {
        match self {
            Op::Write(Command::Acquire(ask)) => ask.wait.0 > 0,
            Op::Write(Command::Reserve(ask)) => ask.wait.0 > 0,
            Op::Write(Command::Convert(ask)) => ask.wait.0 > 0,
            _ => false,
        }
    }
}

impl Response {
    /// The outcome of the request with this response; `None` if the client retries it.
    #[inline]
    pub fn request_outcome(&self) -> Option<RequestOutcome> {
        let Response::Outcome(outcome) = self else { return Some(RequestOutcome::Served) };
        match outcome {
            Outcome::StaleEpoch { .. } => None,
            Outcome::KeyReused | Outcome::Cancelled => Some(RequestOutcome::ClientError),
            Outcome::Limit(limit) | Outcome::Hindered(FailedMember { why: MemberFailure::Limit(limit), .. }) => {
                Some(RequestOutcome::at_limit(*limit))
            }
            Outcome::Unsupported | Outcome::TooManyJobs => Some(RequestOutcome::Refused),
            Outcome::NotAttached => Some(RequestOutcome::Failed),
            _ => Some(RequestOutcome::Served),
        }
    }

    /// Whether this response has more than [`LARGE_BYTES`]. It visits the whole response.
    pub fn is_large(&self) -> bool {
        postcard::experimental::serialized_size(self).is_ok_and(|bytes| bytes > LARGE_BYTES)
    }

    /// How long a request that [may queue](Op::may_queue) has done so; `None` if that may be all of its time.
    #[inline]
    pub fn queued_for(&self) -> Option<Duration> {
        match self {
            Response::Outcome(Outcome::Granted(grant)) => Some(Duration::from_millis(grant.waited.0)),
            Response::Outcome(Outcome::AlreadyHeld(_) | Outcome::Mismatch { .. } | Outcome::Limit(_)) => {
                Some(Duration::ZERO)
            }
            _ => None,
        }
    }
}

impl Refusal {
    /// The outcome of the request with this refusal; `None` if the client retries it.
    pub fn request_outcome(&self) -> Option<RequestOutcome> {
        match self {
            Refusal::DiskFull | Refusal::SnapshotTooLarge { .. } => Some(RequestOutcome::Refused),
            Refusal::OverQuota(why) => Some(RequestOutcome::over_quota(why)),
            Refusal::NotAllowed(_)
            | Refusal::Malformed(_)
            | Refusal::Denied(_)
            | Refusal::Unauthenticated(_)
            | Refusal::CredentialExpired
            | Refusal::TtlTooLong { .. } => Some(RequestOutcome::ClientError),
            Refusal::NotLeader { .. }
            | Refusal::NoQuorum
            | Refusal::StaleEpoch { .. }
            | Refusal::NoReplica { .. }
            | Refusal::Overloaded
            | Refusal::Stopping
            | Refusal::OutcomeUnknown
            | Refusal::TooStale
            | Refusal::Locked
            | Refusal::PolicyUnconfirmed
            | Refusal::Unreachable
            | Refusal::RaisingVersion => None,
        }
    }
}
