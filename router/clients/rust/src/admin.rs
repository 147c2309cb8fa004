//! The calls for operators: membership, access control, statistics and deadlocks.
//!
//! [`Client::admin`] returns them. The `wardlock` command line is built on the same calls.
//!
//! Unlike the rest of this crate, the types that they return follow the server's release: any release can add a variant
//! or a field to them.
//!
//! ```no_run
//! # async fn example(client: wardlock_client::Client) -> Result<(), wardlock_client::Error> {
//! use std::time::Duration;
//! use wardlock_client::admin::Contention;
//!
//! for lock in client.admin().hot_locks(Contention::Waiters, 10, Duration::from_secs(5)).await?.locks {
//!     println!("{}", lock.name);
//! }
//! # Ok(())
//! # }
//! ```

mod access;
pub(crate) mod cluster;
pub(crate) mod comparison;
mod deadlocks;
mod members;
mod stats;
pub(crate) mod wait_search;

pub use wardlock_placement::{Order as MembershipChange, Progress as Membership};
pub use wardlock_protocol::{SessionView, Wait, WebhookView};
pub use wardlock_wire::{
    ClientCertificate, Commits, Heat as Contention, HotLock, Hottest as HotLocks, NodeHealth,
    Outstanding as WebhookBacklog, SessionNearExpiry, ShardLoad, Status as NodeStatus,
    access::{AuditPage, Introduction as Caller, PolicyState, SeenPage as RecentRequests},
    policy::{AccessMode, Edit as PolicyEdit, Policy},
};

pub use crate::deadlock::{Deadlock, WaitSnapshot};
use crate::{Client, Error};

/// The operators' calls of a [`Client`]. See the [module](self).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Admin<'a> {
    client: &'a Client,
}

impl Client {
    /// Returns the calls for operators: membership, access control, statistics and deadlocks.
    pub fn admin(&self) -> Admin<'_> {
        Admin { client: self }
    }
}

/// The reason why the membership or the policy was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The cluster has declined the change, for this reason. Nothing was changed.
    #[error("{0}")]
    Declined(String),
    /// The call failed. The change may have been accepted all the same; a retry is safe.
    #[error(transparent)]
    Call(#[from] Error),
}
