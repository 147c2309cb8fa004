//! The gateway of Wardlock: the [`api`] with its [`http`], [`redis`] and [`etcd`] fronts, and a [`dns`] server. They
//! call the cluster through the Rust client, which this crate re-exports. A program that needs only the client
//! depends on [`wardlock_client`].

#![forbid(unsafe_code)]

pub mod api;
mod compat;
mod connections;
pub mod dns;
pub mod etcd;
pub mod findings;
pub mod forecast;
pub mod front;
pub mod http;
#[doc(hidden)]
pub mod internal;
pub mod link;
mod logins;
mod memory;
pub mod open_files;
pub mod redis;
mod refusal_log;
mod spares;
mod turnover;
pub mod webhook;

#[doc(no_inline)]
#[allow(deprecated, reason = "programs written for the earlier names still compile")]
pub use client::{Builder, Config, Connected, Registering, ServerError, StepDone, TreeMode, Watched};
#[doc(no_inline)]
pub use client::{
    Candidate, Client, ClientBuilder, Clock, Committed, ConfigEntry, ConfigError, ConnectError, Dialer, DirectDialer,
    DiscoverError, Election, Endpoint, Error, Guard, Guards, Kind, Leader, LeaderWatch, Leadership, Lock, LockError,
    LockSet, Mode, OpenError, PatternIndex, RegisterError, Registration, RegistrationBuilder, Service, ServiceWatch,
    Session, SessionState, SetError, Transaction, TxnError, TxnStepResult, Watch, WatchBuilder, WatchError, WatchEvent,
    WatchToken, split_host_port,
};
pub use wardlock_client::deadlock;
use wardlock_client::internal::{blocked_text, limit_text};
use wardlock_link::address_shares;
pub use wardlock_link::{LogThrottle, random, tls};

#[doc(hidden)]
pub use self::compat::ttl_cap;

/// The whole of [`wardlock_client`], with its low-level types.
pub mod client {
    #[doc(no_inline)]
    pub use wardlock_client::{
        internal::{
            ElectionSource, EventSource, LeaderChange, LeaderTracker, PatternIndex, blocked_text, failing_fast, fetch,
            finishing, in_background, less_drift, limit_text, node_delays, record_run, split_bearer, split_host_port,
        },
        raw::{AcquireSetError, AcquiredLock, AcquiredSet, Dialer, DirectDialer, LockSetRequest, SetId},
        *,
    };
}
