//! The command that changes the mode of a grant.

use serde::{Deserialize, Serialize};

use crate::{ids::*, terms::*};

/// Changes the mode of a grant in one apply, so that no other session gets the lock in between. The result is a new
/// grant with its own lock id and token and the terms of the old one. Its lease starts anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Convert {
    /// Makes a retry harmless.
    pub request: RequestId,
    /// The lock.
    pub key: Key,
    /// The grant to change.
    pub lock_id: LockId,
    /// The new mode: exclusive, shared, or a mode of a hierarchy.
    pub mode: Mode,
    /// The longest wait if other holders are in the way; zero tries once. The upgrade waits before all sessions that do
    /// not hold the lock, and the old grant stays meanwhile.
    pub wait: Millis,
}
