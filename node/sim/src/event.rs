//! The events of a run, as its clients and its operator see them. The checks get them, and the trace has a line for
//! each.

use std::{fmt, sync::Arc, time::Duration};

use wardlock_protocol::{EndReason, Health, LockId, Mode, RunOutcome, SessionId, Token};

/// Asks a guard whether its holder may still believe in it.
#[derive(Clone)]
pub struct Believes(Arc<dyn Fn() -> bool + Send + Sync>);

impl Believes {
    /// Asks with this function.
    pub fn new(is_valid: impl Fn() -> bool + Send + Sync + 'static) -> Believes {
        Believes(Arc::new(is_valid))
    }

    /// Whether the holder believes in it now.
    pub fn now(&self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for Believes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("?")
    }
}

/// The number of a request in a run.
pub type Op = u64;

/// The actions of a diner, each with the name of a fork.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Dines {
    Wants(String),
    Has(String),
    /// The request failed. The flag says whether the diner certainly does not have the fork.
    Unwanted(String, bool),
    /// The request failed because of a deadlock, with this cycle.
    Victim(String, Vec<(SessionId, String)>),
    Lets(String),
    /// The flag says whether the release was confirmed.
    Let(String, bool),
    /// It closes its session.
    Leaves,
}

/// An event that a watch delivers.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Delivered {
    Granted { token: Token, mode: Mode },
    Ended { token: Token },
    Version { version: u64, deleted: bool, value: Option<String> },
    Registered { instance: String, session: SessionId },
    Deregistered { instance: String, reason: EndReason },
    Health { instance: String, health: Health },
}

/// The facts about a failed call through a gateway that can explain its error.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// The time since the call was first sent.
    pub took: Duration,
    /// The `wait` of an acquire.
    pub wait: Option<Duration>,
    /// Whether the session's deadline has passed.
    pub session_is_over: bool,
    /// Whether the lease may have ended.
    pub lease_is_over: bool,
    /// Whether the session has made so many later calls that a shard may have forgotten the result.
    pub may_be_forgotten: bool,
}

/// An event. A `name` is that of a lock or an election, a `path` is one of the configuration. `early` is the time by
/// which something ended too soon, in milliseconds of its holder's clock.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Event {
    Opened {
        client: u32,
        session: SessionId,
        ttl: u64,
    },
    Closing {
        client: u32,
        session: SessionId,
    },
    SessionLost {
        client: u32,
        session: SessionId,
        early: u64,
    },
    Requested {
        client: u32,
        session: SessionId,
        op: Op,
        name: String,
        mode: Mode,
        waits: bool,
    },
    /// The lock is granted, and its holder changes the mode before it relies on the grant.
    Converts {
        op: Op,
        name: String,
    },
    Granted {
        client: u32,
        op: Op,
        name: String,
        mode: Mode,
        token: Token,
        /// The lock-delay in milliseconds.
        delay: u64,
        believes: Believes,
    },
    Refused {
        client: u32,
        op: Op,
        name: String,
        why: String,
        /// Whether it was certainly not granted.
        known: bool,
        /// Whether it may have been proposed. If not, a replica or the client refused it before.
        proposed: bool,
    },
    Renewed {
        client: u32,
        name: String,
        token: Token,
        done: bool,
    },
    Releasing {
        client: u32,
        name: String,
        token: Token,
    },
    Released {
        client: u32,
        name: String,
        token: Token,
        done: bool,
    },
    Lost {
        client: u32,
        name: String,
        token: Token,
        early: u64,
    },
    Disconnected {
        client: u32,
    },
    Reconnected {
        client: u32,
    },
    ReadBegan {
        op: Op,
        name: String,
    },
    Read {
        op: Op,
        name: String,
        holders: Vec<LockId>,
    },
    ReadFailed {
        op: Op,
        name: String,
        why: String,
    },
    Campaigning {
        op: Op,
        client: u32,
        name: String,
    },
    Elected {
        op: Op,
        client: u32,
        name: String,
        token: Token,
    },
    /// A leader has proclaimed its next stage. Stages count from 1.
    Proclaimed {
        op: Op,
        name: String,
        token: Token,
        stage: u32,
    },
    /// A leader resigns for a candidate with a higher priority.
    Outranked {
        client: u32,
        name: String,
        token: Token,
    },
    /// The leader with its token and its last stage, 0 before the first one.
    LeaderSeen {
        observer: u32,
        name: String,
        leader: Option<(Token, u32)>,
    },
    PathChangeBegan {
        client: u32,
        op: Op,
        path: String,
        expected: Option<u64>,
        deletes: bool,
    },
    PathChanged {
        op: Op,
        path: String,
        version: u64,
        /// `None` for a deletion.
        value: Option<String>,
    },
    PathMismatch {
        op: Op,
        path: String,
        current: u64,
    },
    PathRefused {
        op: Op,
        path: String,
        why: String,
        /// Whether nothing was certainly changed.
        known: bool,
    },
    PathReadBegan {
        op: Op,
        path: String,
    },
    PathRead {
        op: Op,
        path: String,
        /// 0 if it has no value.
        version: u64,
        value: Option<String>,
    },
    PathReadFailed {
        op: Op,
        path: String,
        why: String,
    },
    Registered {
        client: u32,
        op: Op,
        service: String,
        instance: String,
        session: SessionId,
        revision: u64,
        /// Whether its client believes in its session, and has not removed the instance.
        believes: Believes,
    },
    NotRegistered {
        client: u32,
        op: Op,
        service: String,
        instance: String,
        why: String,
    },
    InstancesReadBegan {
        op: Op,
        service: String,
    },
    InstancesRead {
        op: Op,
        service: String,
        /// The shard's revision of the list.
        revision: u64,
        /// The ids, each with the revision of its last change.
        ids: Vec<(String, u64)>,
    },
    InstancesReadFailed {
        op: Op,
        service: String,
        why: String,
    },
    /// A watch has begun, which goes on until the end.
    WatchOpened {
        watcher: u32,
    },
    Delivered {
        watcher: u32,
        shard: u32,
        revision: u64,
        name: Arc<str>,
        delivered: Delivered,
    },
    WatchBroken {
        watcher: u32,
        why: String,
    },
    StaleBegan {
        op: Op,
        path: String,
        /// In milliseconds.
        max_age: Option<u64>,
    },
    StaleRead {
        op: Op,
        path: String,
        /// 0 if it has no value.
        version: u64,
        value: Option<String>,
        /// In milliseconds.
        age: Option<u64>,
    },
    StaleFailed {
        op: Op,
        path: String,
        why: String,
    },
    /// A diner does something with a fork.
    Dines {
        client: u32,
        session: SessionId,
        what: Dines,
    },
    /// A client has acquired a set of locks.
    SetTaken {
        client: u32,
        session: SessionId,
        requested: usize,
        held: usize,
    },
    /// All accounts, read in one transaction.
    Audited {
        amounts: Vec<i64>,
    },
    /// All accounts, as a cache shows them.
    Cached {
        amounts: Vec<i64>,
    },
    /// All accounts, as a snapshot of their prefix has them.
    Snapshot {
        amounts: Vec<i64>,
    },
    /// A holder relies on its grant for this many milliseconds without the cluster, and has this lock-delay.
    Relies {
        length: u64,
        delay: u64,
    },
    BackupBegan {
        op: Op,
    },
    /// The times, in milliseconds, for which a restore of this backup waits at least.
    RestoreWaits {
        op: Op,
        length: u64,
        delay: u64,
    },
    NotAudited {
        why: String,
    },
    /// All accounts, as a backup has them.
    BackedUp {
        amounts: Vec<i64>,
    },
    NotBackedUp {
        why: String,
    },
    Transferred {
        client: u32,
        from: String,
        to: String,
        moved: i64,
        how: String,
    },
    /// A read after a transfer that was acknowledged with the version `written`.
    TransferRead {
        path: String,
        written: u64,
        read: u64,
    },
    /// The function of a job begins, in a call that was made at `called`.
    JobBegan {
        client: u32,
        name: String,
        called: Duration,
        at_least: Duration,
    },
    /// A read has found a job's lock held, and a later read has found this outcome in the job's record.
    JobHeld {
        name: String,
        holder: LockId,
        record: Option<RunOutcome>,
    },
    /// A client of a gateway leads an election, or has a Redis or etcd key.
    Holds {
        client: u32,
        op: Op,
        name: String,
        believes: Believes,
    },
    /// A gateway has told a client that its acquire is cancelled, released or refused.
    Settled {
        op: Op,
        /// Whether it must be gone now. Otherwise the gateway may clean up in the background.
        at_once: bool,
    },
    /// The acquires of the gateways' clients that hold a name or wait for it, as a read shows them.
    Inspected {
        name: String,
        began: Duration,
        holders: Vec<Op>,
        waiters: Vec<Op>,
    },
    /// A call through a gateway has failed, with a code of the API.
    Failed {
        client: u32,
        call: String,
        code: String,
        circumstances: Circumstances,
    },
    Fault {
        what: String,
    },
    /// An acquire is answered again, after so many other requests that its outcome was evicted.
    Repeated {
        session: SessionId,
        first: Token,
        /// The token that the retry has got, if any.
        again: Option<Token>,
    },
    /// All faults have ended. The cluster must become healthy within a limit.
    Healed,
    /// A node is given a small memory budget, so its shards may refuse writes and drop history.
    MemoryLimited,
    /// The cluster is healthy, as far as the operator can see.
    Healthy,
}

impl Event {
    /// The name under which the event is counted.
    pub fn kind(&self) -> &'static str {
        match self {
            Event::Opened { .. } => "opened",
            Event::Closing { .. } => "closed",
            Event::SessionLost { .. } => "sessions lost",
            Event::Requested { .. } => "requested",
            Event::Converts { .. } => "converted",
            Event::Granted { .. } => "granted",
            Event::Refused { .. } => "refused",
            Event::Renewed { .. } => "renewed",
            Event::Releasing { .. } => "releasing",
            Event::Released { .. } => "released",
            Event::Lost { .. } => "lost",
            Event::Disconnected { .. } => "clients disconnected",
            Event::Reconnected { .. } => "clients reconnected",
            Event::ReadBegan { .. } => "reading",
            Event::Read { .. } => "read",
            Event::ReadFailed { .. } => "reads failed",
            Event::Campaigning { .. } => "campaigning",
            Event::Elected { .. } => "elected",
            Event::Proclaimed { .. } => "proclaimed",
            Event::Outranked { .. } => "outranked",
            Event::LeaderSeen { .. } => "leaders seen",
            Event::PathChangeBegan { .. } => "paths to change",
            Event::PathChanged { .. } => "paths changed",
            Event::PathMismatch { .. } => "paths changed by others",
            Event::PathRefused { .. } => "paths not changed",
            Event::PathReadBegan { .. } => "paths to read",
            Event::PathRead { .. } => "paths read",
            Event::PathReadFailed { .. } => "paths not read",
            Event::Registered { .. } => "instances registered",
            Event::NotRegistered { .. } => "instances not registered",
            Event::InstancesReadBegan { .. } => "services to list",
            Event::InstancesRead { .. } => "services listed",
            Event::InstancesReadFailed { .. } => "services not listed",
            Event::WatchOpened { .. } => "watches",
            Event::Delivered { .. } => "events watched",
            Event::WatchBroken { .. } => "watches broken",
            Event::StaleBegan { .. } => "paths to read stale",
            Event::StaleRead { .. } => "paths read stale",
            Event::StaleFailed { .. } => "paths not read stale",
            Event::Dines { .. } => "dined",
            Event::SetTaken { .. } => "sets taken",
            Event::Audited { .. } => "audits",
            Event::Cached { .. } => "states of caches",
            Event::Snapshot { .. } => "snapshots read",
            Event::Relies { .. } => "grants relied on",
            Event::BackupBegan { .. } => "backups begun",
            Event::RestoreWaits { .. } => "waits of restores",
            Event::NotAudited { .. } => "audits failed",
            Event::BackedUp { .. } => "backups",
            Event::NotBackedUp { .. } => "backups failed",
            Event::Transferred { how, .. } if how == "done" => "transfers",
            Event::Transferred { .. } => "transfers not made",
            Event::TransferRead { .. } => "transfers read back",
            Event::JobBegan { .. } => "jobs run",
            Event::JobHeld { .. } => "jobs seen held",
            Event::Holds { .. } => "keys and leaderships",
            Event::Settled { .. } => "acquires settled",
            Event::Inspected { .. } => "names inspected",
            Event::Failed { .. } => "calls failed",
            Event::Repeated { .. } => "acquires repeated after their eviction",
            Event::Fault { .. } => "faults",
            Event::MemoryLimited => "memory limited",
            Event::Healed => "healed",
            Event::Healthy => "healthy",
        }
    }
}
