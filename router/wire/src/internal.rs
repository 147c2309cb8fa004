//! For Wardlock's own crates. It can change in any release.

use wardlock_protocol::{Change, Command, internal::Extension};

use crate::{Body, Op, access::ClientCall};

/// Whether an operation goes first under overload, because it keeps or ends what a client has. It never waits for a lock.
pub fn is_urgent(op: &Op) -> bool {
    match op {
        Op::KeepAlive { .. }
        | Op::Write(
            Command::Release { .. }
            | Command::Renew { .. }
            | Command::CloseSession { .. }
            | Command::Cancel { .. }
            | Command::Withdraw { .. }
            | Command::Claim { .. }
            | Command::Break { .. }
            | Command::BreakGrant { .. }
            | Command::Deregister { .. }
            | Command::DecideTxn(_),
        ) => true,
        Op::Write(Command::Configure(ask)) => ask.change == Change::Delete,
        Op::Write(command) => !command.is_public(),
        _ => false,
    }
}

/// The operation of a call to a shard, for whichever caller.
pub fn operation(body: &Body) -> Option<&Op> {
    match body {
        Body::Shard { op, .. } => Some(op),
        Body::For(_, call) => match &**call {
            ClientCall::Shard(.., op) => Some(op),
            _ => None,
        },
        _ => None,
    }
}

/// Whether an operation has an [`Extension`].
pub fn is_extended(op: &Op) -> bool {
    matches!(op, Op::Write(Command::Acquire(acquire)) if Extension::of(acquire).is_some())
}
