//! The cluster version that each message needs. A peer closes its connection at a message that it cannot read, and a
//! replica stops at such a command. So calls above a peer's version are not sent, and commands above the cluster's are
//! not logged.
//!
//! Only what is newer than the previous release is listed here.

use wardlock_placement::ClusterVersion;
use wardlock_protocol::{Acquire, Change, Command, Configure, Convert, Mode, Query, Txn};

use super::{Body, Op, Refusal, operation};

impl Body {
    /// Fails if a peer that reads only this version could not decode the call.
    pub fn check_readable(&self, peer: ClusterVersion) -> Result<(), Refusal> {
        let needed = match operation(self) {
            Some(Op::Write(command)) => min_cluster_version(command),
            Some(Op::Read(query) | Op::Marked(query) | Op::Watch { query, .. } | Op::Stale { query, .. })
                if matches!(
                    query,
                    Query::Values { .. }
                        | Query::Changes { .. }
                        | Query::Evaluate { .. }
                        | Query::Waiter { .. }
                        | Query::LockWaits { .. }
                ) =>
            {
                ClusterVersion::LATEST
            }
            None if matches!(self, Body::Votes(..)) => ClusterVersion::LATEST,
            _ => ClusterVersion::OLDEST,
        };
        if needed > peer {
            let why = "the node runs an older version, which cannot do this: upgrade all nodes";
            return Err(Refusal::NotAllowed(why.to_owned()));
        }
        Ok(())
    }
}

/// The lowest cluster version at which a command may be logged.
pub fn min_cluster_version(command: &Command) -> ClusterVersion {
    match command {
        Command::RaiseVersion { .. } | Command::ReleaseHeld { .. } | Command::StoreInstance(_) => {
            ClusterVersion::LATEST
        }
        Command::Acquire(Acquire { key, mode: Mode::Tree(_), .. })
        | Command::Convert(Convert { key, mode: Mode::Tree(_), .. })
            if !key.name.as_str().starts_with('{') =>
        {
            ClusterVersion::LATEST
        }
        Command::RaiseTokens { .. } | Command::AgreeOnTime { .. } | Command::Retract { .. } => ClusterVersion::LATEST,
        Command::StageRecord(_) | Command::StagePart(_) | Command::ApplyTxn(_) | Command::ProbeTxn { .. } => {
            ClusterVersion::LATEST
        }
        Command::Transact(_) | Command::BeginTxn(_) | Command::PrepareTxn(_)
            if command.txn().is_some_and(Txn::keeps_types) =>
        {
            ClusterVersion::LATEST
        }
        Command::Configure(Configure { change: Change::Store { .. }, .. }) => ClusterVersion::LATEST,
        Command::EndLockDelay { .. } => ClusterVersion::LATEST,
        _ => ClusterVersion::OLDEST,
    }
}
