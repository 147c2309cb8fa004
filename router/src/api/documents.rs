//! The API's JSON documents. The command line's `-o json` and the deliveries of webhooks use them, too.
//!
//! [`exact`] has those in which a JSON value of the configuration must stay as it was written.

use serde::Serialize;
use serde_json::Value;
use wardlock_client::{
    admin::{Deadlock, WaitSnapshot},
    raw::AcquiredSet,
};
use wardlock_protocol::{
    ConfigView, Configured, DeadLetter, Grant, History, InstanceView, JobRecord, Limit, Millis, Name, Object, Outcome,
    Revision, ServiceView, SessionView, TreeView, WallMs, WebhookView,
};
use wardlock_wire::{Heat, Hottest, KeepAliveStats, Outstanding};

use crate::api::{
    documents::{
        common::Seconds,
        config::{ConfiguredDoc, ListedConfigDoc},
        deadlocks::Deadlocks,
        elections::LeaderDoc,
        history::{HistoryDoc, HotLocks},
        jobs::JobDoc,
        locks::{Granted, HolderDoc, LockDoc, LockNow},
        services::{InstanceDoc, ServiceDoc},
        sessions::SessionDoc,
        sets::GrantedSet,
        trees::Tree,
        webhooks::WebhookDoc,
    },
    outcome,
};

pub(crate) mod common;
pub(crate) mod config;
pub(crate) mod deadlocks;
pub(crate) mod elections;
pub(crate) mod events;
pub mod exact;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod locks;
pub mod moves;
pub(crate) mod services;
pub(crate) mod sessions;
pub(crate) mod sets;
pub(crate) mod snapshot;
pub(crate) mod trees;
pub(crate) mod txn;
pub(crate) mod webhooks;

/// The response to an acquire or a renewal.
pub fn granted(grant: &Grant) -> Value {
    document(&Granted::from(grant))
}

/// The response to an acquire of several locks.
pub fn granted_set(set: &AcquiredSet) -> Value {
    document(&GrantedSet::from(set))
}

/// The sentence about a limit that is reached.
pub fn bound(limit: Limit) -> String {
    outcome::refusal(Outcome::Limit(limit)).detail().to_owned()
}

/// A holder of a lock.
pub fn holder(grant: &Grant) -> Value {
    document(&HolderDoc::from(grant))
}

/// A lock with its holders and its queue.
pub fn lock(object: &Object) -> Value {
    document(&LockDoc::from(object))
}

/// A part of a hierarchy.
pub fn tree(view: &TreeView) -> Value {
    document(&Tree::from(view))
}

/// A lock with its holders, its queue and the forecast of its release. `null` if it is not in use.
pub fn lock_now(history: &History, now: WallMs) -> Value {
    history.object.as_ref().map_or(Value::Null, |object| document(&LockNow::new(object, history, now)))
}

/// The current and the earlier holders of a lock, or leaders of an election.
pub fn history(name: &Name, history: &History) -> Value {
    document(&HistoryDoc::new(name, history))
}

/// A job with its last run.
pub fn job(job: &JobRecord, now: WallMs) -> Value {
    document(&JobDoc::new(job, now))
}

/// The most contended locks.
pub fn hottest(by: Heat, found: &Hottest) -> Value {
    document(&HotLocks::new(by, found))
}

/// The current deadlocks, with the details that the snapshot has of their victims.
pub fn deadlocks(found: &[Deadlock], seen: &WaitSnapshot) -> Value {
    document(&Deadlocks::new(found, seen))
}

/// An election with its candidates. The leader's fields are `null` if there is none.
pub fn leader(object: Option<&Object>) -> Value {
    document(&LeaderDoc::new(object, object.map_or(Revision::default(), |object| object.revision)))
}

/// A duration in seconds.
pub fn seconds(length: Millis) -> Value {
    document(&Seconds(length))
}

/// A session with the times of its keep-alives.
pub fn session(view: &SessionView, keep_alives: KeepAliveStats) -> Value {
    document(&SessionDoc::new(view, keep_alives))
}

/// The response to a change of the configuration.
pub fn configured(path: &Name, done: &Configured) -> Value {
    document(&ConfiguredDoc::new(path, done))
}

/// One version of a path, without its value.
pub fn config_version(view: &ConfigView) -> Value {
    document(&ListedConfigDoc::from(view))
}

/// An instance of a service.
pub fn instance(service: &Name, view: &InstanceView) -> Value {
    document(&InstanceDoc::new(service, view))
}

/// A service with the number of its instances.
pub fn service(view: &ServiceView) -> Value {
    document(&ServiceDoc { service: &view.service, total: view.total, healthy: view.healthy })
}

/// The notice that some events are no longer stored.
pub fn gap() -> Value {
    serde_json::json!({ "event": "compacted" })
}

/// The id of a delivery: the same for each attempt, and different for each event.
pub fn delivery_id(letter: &DeadLetter) -> String {
    match letter.event {
        Some(_) => format!("{}-{}", letter.shard, letter.revision),
        None => format!("gap-{}", letter.revision),
    }
}

/// A webhook, without its secret.
pub fn webhook(view: &WebhookView) -> Value {
    document(&WebhookDoc::from(view))
}

/// A webhook with its outstanding events, if they are known.
pub fn webhook_with(view: &WebhookView, outstanding: Option<&Outstanding>) -> Value {
    document(&WebhookDoc::from(view).with(outstanding))
}

fn document(of: &impl Serialize) -> Value {
    // Serialization cannot fail: the documents only have strings, numbers and lists of them.
    serde_json::to_value(of).unwrap_or_default()
}
