//! The queries of a shard, and their answers. A query changes nothing and is not logged. The node makes it linearizable
//! before it asks the machine.

pub(crate) mod path_list;
pub(crate) mod size;
pub(crate) mod views;

use serde::{Deserialize, Serialize};

use self::views::*;
use crate::{
    Prepared, Txn,
    commands::{jobs::JobRecord, txn::TxnId, webhooks::DeadLetter},
    event::{EventPage, NoEvents, PageTxns, Pattern, TxnMark},
    ids::*,
    waits::{Wait, WaitPage},
};

/// A query to one shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Query {
    /// One lock or election, with its holders and its queue.
    Object {
        /// The object.
        key: Key,
    },
    /// A page of this shard's objects, in the order of their names.
    List {
        /// The kind: locks or elections.
        kind: Kind,
        /// The beginning of the names.
        prefix: String,
        /// Only objects with a holder (`true`), or only those with waiters, held or not (`false`).
        held: Option<bool>,
        /// Only objects that this session holds or waits for.
        session: Option<SessionId>,
        /// Only names after this one.
        after: Option<String>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// One session, at its home.
    Session {
        /// The session.
        session: SessionId,
    },
    /// A page of the sessions at home here, in the order of their ids.
    Sessions {
        /// Only ids after this one.
        after: Option<SessionId>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// Checks whether tokens belong to present grants.
    Fence {
        /// Locks and tokens.
        checks: Vec<(Key, Token)>,
    },
    /// One path of the configuration.
    Config {
        /// The object.
        key: Key,
        /// The version; `None` for the present one.
        version: Option<Version>,
    },
    /// The stored versions of a path.
    Versions {
        /// The object.
        key: Key,
    },
    /// A page of the paths with a value, in order.
    Configs {
        /// The beginning of the paths.
        prefix: String,
        /// Only paths after this one.
        after: Option<String>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// A page of events, in order.
    Events {
        /// Only events after this revision.
        after: Revision,
        /// Only events that match one of these.
        patterns: Vec<Pattern>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// A page of a service's instances, in the order of their ids.
    Service {
        /// The service.
        key: Key,
        /// Only healthy instances.
        healthy: bool,
        /// Only instances with this tag.
        tag: Option<String>,
        /// Only ids after this one.
        after: Option<String>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// One instance of a service.
    Instance {
        /// The service.
        key: Key,
        /// The instance's id.
        instance: Name,
    },
    /// A page of the services, in the order of their names.
    Services {
        /// The beginning of the names.
        prefix: String,
        /// Only names after this one.
        after: Option<String>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
    },
    /// Some healthy instances of a service, drawn by weight.
    Sample {
        /// The service.
        key: Key,
        /// The number of instances, at most [`limits::SAMPLE`](crate::limits::SAMPLE).
        count: u32,
        /// The source of chance: the same seed draws the same instances from the same service.
        seed: u64,
    },
    /// One webhook.
    Webhook {
        /// The object.
        key: Key,
    },
    /// A page of this shard's webhooks, in the order of their ids.
    Webhooks {
        /// Only ids after this one.
        after: Option<String>,
        /// The most entries, at most [`limits::HOOK_PAGE`](crate::limits::HOOK_PAGE).
        limit: u32,
    },
    /// The dead letters of a webhook.
    DeadLetters {
        /// The object.
        key: Key,
    },
    /// A page of the waiters for locks for which a serial session waits, from which deadlocks are found.
    Waits {
        /// Only of locks after this one.
        after: Option<Key>,
    },
    /// A node of a hierarchy and the nodes below it.
    Tree {
        /// The node.
        key: Key,
    },
    /// Whether a transaction has ended here. A leader answers when it has.
    TxnEnded {
        /// A key of this shard.
        key: Key,
        /// The transaction.
        id: TxnId,
    },
    /// One lock or election with its history.
    History {
        /// The object.
        key: Key,
        /// The most ended grants.
        limit: u32,
    },
    /// [`Query::Jobs`] without its filter. Only 0.6.0 sends it, until it learns that the cluster version is 7.
    UnfilteredJobs {
        /// The beginning of the names.
        prefix: String,
        /// Only names after this one.
        after: Option<String>,
        /// Maximum number of entries, at most [`JOB_PAGE`](crate::JOB_PAGE).
        limit: u32,
    },
    /// A full page of the jobs for a backup, whose right does not depend on their names. The answer is [`Answer::Jobs`].
    JobsToSave {
        /// Only names after this one.
        after: Option<String>,
    },
    /// A page of the jobs, in the order of their names.
    Jobs {
        /// The beginning of the names.
        prefix: String,
        /// Only names after this one.
        after: Option<String>,
        /// Maximum number of entries, at most [`JOB_PAGE`](crate::JOB_PAGE).
        limit: u32,
        /// Only jobs that are [unhealthy](JobRecord::is_unhealthy) at this time.
        unhealthy_at: Option<WallMs>,
    },
    /// A page of the paths with a value, in order. Unlike [`Query::Configs`] it waits for no transaction, so its
    /// reader must follow it with [`Query::Changes`] if one may be under way.
    Values {
        /// The beginning of the paths.
        prefix: String,
        /// Only paths after this one.
        after: Option<String>,
        /// The most entries.
        limit: u32,
        /// The most bytes of the page; the machine has a bound, too.
        bytes: u32,
        /// Selects the fields that the shard returns for each path.
        detail: ScanDetail,
    },
    /// [`Query::Events`] with their transactions. The answer is [`Answer::Events`] if there are none.
    Changes {
        /// Only events after this revision.
        after: Revision,
        /// Only events that match one of these.
        patterns: Vec<Pattern>,
        /// The most entries; the machine has a bound, too.
        limit: u32,
        /// A read is answered when none of these transactions is prepared in the shard. At most
        /// [`limits::PAGE`](crate::limits::PAGE), in order.
        awaited: Vec<TxnMark>,
    },
    /// The results of a transaction that [only reads paths](Txn::only_reads_paths), or of one shard's part of it.
    Evaluate {
        /// The transaction, or the part.
        txn: Txn,
        /// The first key of the whole transaction, with which it counts for a quota.
        first: Key,
        /// The most bytes of values that both branches may read together; the machine has a bound, too.
        bytes: u32,
    },
    /// [`Query::Object`], but the queue shows only the waiter with this request, however far back it is.
    Waiter {
        /// The lock or the election.
        key: Key,
        /// The request that waits.
        request: RequestId,
    },
    /// A page of the waiters of all locks, whatever their sessions are. Candidates are left out, because they wait for as
    /// long as their leader lives.
    LockWaits {
        /// Only of locks after this one.
        after: Option<Key>,
    },
}

/// The answer to a [`Query`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// `None` if it has neither holders nor waiters nor a lock-delay.
    Object(Option<Object>),
    /// In the order of names.
    List(Vec<Object>),
    /// `Err` if the session is not open or closing.
    Session(Result<SessionView, SessionGone>),
    /// In the order of ids.
    Sessions(Vec<SessionView>),
    /// One result for each check, in order.
    Fence(Vec<bool>),
    /// With its value. `None` if the path has no value, or the version is not stored.
    Config(Option<ConfigView>),
    /// Newest first, without values.
    Versions(Vec<ConfigView>),
    /// In the order of paths, without values.
    Configs(Vec<ConfigView>),
    /// In the order of revisions.
    Events(Result<EventPage, NoEvents>),
    /// In the order of ids; empty for an unknown service.
    Service(ServicePage),
    /// `None` if it is not registered.
    Instance(Option<InstanceView>),
    /// In the order of names.
    Services(Vec<ServiceView>),
    /// In the order of the draw, each once.
    Sample(Vec<InstanceView>),
    /// `None` if it does not exist.
    Webhook(Option<WebhookView>),
    /// In the order of ids.
    Webhooks(Vec<WebhookView>),
    /// Those that wait for another delivery, then the others, oldest first, as far as they fit. `None` if the webhook
    /// does not exist.
    DeadLetters(Option<Vec<DeadLetter>>),
    /// In the order of the locks' names, each queue from its front.
    Waits {
        /// The waits that fit. The last lock of a page has all of its waits.
        waits: Vec<Wait>,
        /// There are more waits.
        more: bool,
    },
    /// Whether the transaction has ended here, or never was here.
    TxnEnded(bool),
    /// The node, and the nodes below it that are in use.
    Tree(TreeView),
    /// Empty for an unknown lock.
    History(Box<History>),
    /// In the order of names.
    Jobs(Vec<JobRecord>),
    /// In the order of paths.
    Values {
        /// The entries that fit, which may be none.
        values: Vec<ConfigView>,
        /// There are more entries.
        more: bool,
        /// The shard has applied no transaction after this revision. `None` if a prepared one may write a path with the
        /// prefix.
        settled: Option<Revision>,
    },
    /// In the order of revisions.
    Changes(EventPage, PageTxns),
    /// The state of a transaction's paths.
    Evaluated {
        /// For each of the [keys](Txn::keys), the version that its next change gets. Every change raises it, even if
        /// the path is deleted and forgotten again.
        next_versions: Vec<Version>,
        /// `None` if the values have too many bytes.
        results: Option<Box<Prepared>>,
        /// None of the paths has changed after this revision.
        changed: Revision,
        /// The shard's present revision.
        revision: Revision,
    },
    /// In the order of the locks' names, each queue from its front.
    LockWaits(WaitPage),
    /// [`Answer::Values`] for [`ScanDetail::Paths`].
    Paths {
        /// The paths that fit, in their order.
        paths: path_list::PathList,
        /// There are more paths.
        more: bool,
        /// As in [`Answer::Values`].
        settled: Option<Revision>,
    },
}

/// Selects the fields that a shard returns for each path of a scan, so that it copies only those that the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanDetail {
    /// Every field except the value.
    Versions,
    /// Every field, including the value.
    Values,
    /// Only the path. The answer is [`Answer::Paths`].
    Paths,
}

impl Answer {
    /// The page of an answer to [`Query::Events`] or [`Query::Changes`].
    pub fn events(&self) -> Option<Result<&EventPage, NoEvents>> {
        match self {
            Answer::Events(page) => Some(page.as_ref().map_err(|gap| *gap)),
            Answer::Changes(page, _) => Some(Ok(page)),
            _ => None,
        }
    }
}
