//! The content of a shard's log entry.

use serde::{Deserialize, Serialize};
use wardlock_machine::{Batch, Machine, internal::trim_history};

/// Work of the cluster itself. `Command` is frozen, so it follows the entry's batch, and runs before it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Maintenance {
    /// See [`trim_history`]. It needs [`Level::BUDGET`](wardlock_placement::Level::BUDGET).
    TrimHistory { keep: u64 },
}

/// Applies the entry's maintenance, if it has any, and returns its batch.
pub(crate) fn begin_entry(machine: &mut Machine, entry: &[u8]) -> postcard::Result<Batch> {
    let (batch, rest) = postcard::take_from_bytes(entry)?;
    if !rest.is_empty() {
        let Maintenance::TrimHistory { keep } = postcard::from_bytes(rest)?;
        trim_history(machine, keep as usize);
    }
    Ok(batch)
}
