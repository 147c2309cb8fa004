//! The Rust client of Wardlock: distributed locks, leader election, configuration and service discovery.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use wardlock_client::Client;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::at("http://127.0.0.1:7400", None).await?; // the address of `wardlock dev`
//! let guard = client.lock("orders/42").wait(Duration::from_secs(5)).acquire().await?;
//! println!("fencing token {}", guard.fencing_token());
//! guard.release().await?;
//! client.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | start at |
//! |---|---|
//! | connect | [`Client::at`], [`Client::builder`] |
//! | take a lock, or several at once | [`Client::lock`], [`Client::locks`] |
//! | bind locks to a session of your own | [`Client::session`], then [`Session::lock`] |
//! | elect or follow a leader | [`Client::election`], [`Client::observe_leader`] |
//! | read and write configuration | [`Client::config`], [`Client::snapshot`], [`Client::txn`] |
//! | register or find a service | [`Client::register`], [`Client::service`] |
//! | follow changes | [`Client::watch`] |
//! | read without a call | [`Client::cache_values`], [`Client::cache_locks`], [`Client::cache_services`] |
//! | test your code against a real cluster | [`testing::DevCluster`] |
//! | operate a cluster | [`Client::admin`] |
//! | send single commands, as a gateway does | [`Client::raw`] |
//!
//! Calls need a tokio runtime. The connections and keep-alives run on a background thread, so a program that blocks its
//! runtime keeps its locks. Waits and holds are `tracing` spans. The feature `metrics` records their times, and the
//! margin of keep-alives, through the `metrics` crate.
//!
//! # Guarantees
//!
//! 1. Only [`Error::OutcomeUnknown`] means that a failed write may have been applied. After every other error nothing
//!    was changed, or the client undoes it: it cancels an acquire of [`Client::lock`] that has had no answer.
//! 2. A holder learns that it has lost its lock before a server can grant the lock to another session. This holds while
//!    the clocks of two machines differ in speed by at most 1 % and the process is not paused. A process that was
//!    paused learns of the loss when it asks, and otherwise within half a second. An operator's break or revocation
//!    frees the lock at once, and the holder learns of it by its next keep-alive.
//! 3. If a caller stops waiting for a lock, the client cancels the request in the background, so the lock does not stay
//!    held.

#![forbid(unsafe_code)]

pub mod admin;
mod background;
mod cache;
mod client;
mod clock;
mod closing;
mod config;
mod connect;
mod deadlock;
mod election;
mod error;
mod guard;
mod job;
mod lock;
mod lock_set;
mod pool;
pub mod raw;
mod routing;
mod services;
mod session;
mod snapshot;
mod telemetry;
pub mod testing;
#[cfg(test)]
mod tests;
mod txn;
mod watch;
mod work;

pub use wardlock_link::tls::{Identity, TlsError};
pub use wardlock_placement::{GroupId, NodeId};
pub use wardlock_protocol::{
    AddressError, Blob, Blocked, ConfigView, Configured, Content, DeadlockCycle, DeadlockStep, EndReason, Event,
    EventKind, Grant, Health, HierarchyMode, History, InstanceSpec, InstanceView, Key, Kind, Limit, LockId, Metadata,
    Millis, Mode, Name, NameError, Object, PastGrant, PathError, Pattern, Registered, Revision, ServicePage,
    ServiceView, SessionId, Token, Version, Waiting, WallMs, limits,
};

pub use self::{
    admin::{Admin, AdminError},
    cache::Cache,
    client::Client,
    clock::{BootClock, BootTime, Clock},
    config::{ConfigEntry, ConfigError},
    connect::{ClientBuilder, ConnectError, discover::DiscoverError},
    election::{Candidate, Election, Leader, LeaderWatch, Leadership},
    error::Error,
    guard::Guard,
    job::{Job, JobResult},
    lock::{Lock, LockError},
    lock_set::{Guards, LockSet, SetError},
    raw::Raw,
    services::{
        RegisterError, Registration, RegistrationBuilder, Service,
        lasting::{LastingRegistration, LastingRegistrationBuilder},
        spelling::SpellingError,
        watch::{Endpoint, ServiceWatch},
    },
    session::{OpenError, Session, SessionBuilder, liveness::SessionState},
    snapshot::Snapshot,
    txn::{Committed, Transaction, TxnError, TxnStepResult},
    watch::{ParseTokenError, Watch, WatchBuilder, WatchError, WatchEvent, WatchToken},
};

/// The parts that the gateway and the nodes share with the client. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        admin::{
            cluster::{BusiestClients, busiest_clients, delays, finalize, node_metrics, send_heartbeat},
            comparison::compare_replicas,
            wait_search::{WaitReport, search_waits},
        },
        background::in_background,
        client::with_clocks,
        clock::less_drift,
        connect::{
            address::split_host_port,
            for_few_calls,
            gateway::fetch,
            settings::{list_items, variable},
        },
        deadlock::{common_waits, find as find_deadlocks},
        election::{
            LeaderChange, LeaderTracker,
            source::{ElectionSource, EventSource},
        },
        error::text::{blocked_text, limit_text},
        job::{
            list::read_jobs,
            run::{Run, Start, start_job},
            steps::{JobSteps, Taken},
        },
        lock::own::own_obstacle,
        routing::{measure::mark_as_gateway, retry_budget::failing_fast, witness::set_witnesses},
        services::{
            lasting::open_registration,
            spelling::{Spellings, dns_label},
            watch::changed_endpoints,
        },
        session::home::{session_for, session_id_for},
        snapshot::subscription::{Subscription, Update},
        watch::{backlog::WatchMemory, pattern_index::PatternIndex},
    };
}

/// Compiles the code in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
