//! The consensus library, behind types of our own: [`Raft`] is a handle on one replica.
//!
//! Architecture invariant: only this folder, [its types](crate::raft_types) and the log's storage (`disk/log/`) name the
//! library in their code. The same holds for the database, redb, and `disk/`. A test below checks both.

mod builder;
mod catch_up;
mod config;
pub(crate) mod contacts;
mod digest;
mod duty_cycle;
mod election;
mod election_timer;
mod favorite;
mod followers;
mod handle;
mod hibernation;
mod inbound;
pub(crate) mod latency;
mod liveness;
mod members;
pub mod network;
mod outbox;
mod outcomes;
mod proposals;
pub(crate) mod replica;
pub mod snapshot;
pub mod store;
mod throttle;
pub(crate) mod timeouts;

pub(crate) use self::digest::digest_timeout;
pub use self::{
    config::{Config, config},
    handle::{Leadership, LeadershipWatch, LogEnds, Raft, Voter},
    hibernation::Beat,
    timeouts::Timing,
};

/// The default filter of the log. It leaves out the library's errors about events that are normal here.
pub const LOG_FILTER: &str = "info,openraft=error,openraft::raft::raft_inner=off,openraft::core::heartbeat=off";

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    /// The Rust files below a folder.
    fn files(folder: &Path) -> Vec<std::path::PathBuf> {
        let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }

    /// Each library, and where it may be named.
    const RULES: [(&str, &[&str]); 2] = [
        ("openraft::", &["raft.rs", "raft", "raft_types.rs", "raft_types", "disk/log.rs", "disk/log"]),
        // The tests of the store keep their snapshots in memory.
        ("redb::", &["raft.rs", "disk.rs", "disk", "raft/store.rs"]),
    ];

    #[test]
    fn libraries_are_named_only_where_they_may_be() {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        for path in files(&source) {
            let text = fs::read_to_string(&path).unwrap();
            let file = path.strip_prefix(&source).unwrap();
            for (library, allowed) in RULES {
                let names = |line: &str| line.contains(library) && !line.trim_start().starts_with("//");
                let may = allowed.iter().any(|own| file.starts_with(own));
                assert!(may || !text.lines().any(names), "{} names {library} (see raft.rs)", file.display());
            }
        }
    }
}
