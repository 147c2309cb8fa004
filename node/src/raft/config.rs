//! The library's settings.

use std::time::Duration;

use crate::config::Timing;

/// The library's settings, checked.
pub type Config = openraft::Config;

/// The settings of every group of a node.
///
/// # Errors
/// The library's reason, if the timing makes no sense to it.
pub fn config(timing: &Timing) -> Result<Config, String> {
    let ms = |time: Duration| time.as_millis() as u64;
    openraft::Config {
        cluster_name: "wardlock".to_owned(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        // One timer of the node sends the heartbeats of all its groups.
        enable_heartbeat: false,
        // The library would take a hibernation for a lost quorum, and hold back the heartbeat that ends it. So `liveness`
        // has that rule.
        quorum_loss_probe_interval: None,
        // Without it, a node that returns after a partition ends a healthy leadership.
        enable_pre_vote: Some(true),
        // A leader that restarts has lost the state that it did not log: the sessions' deadlines and the clock.
        enable_leader_restore: Some(false),
        // The host takes snapshots, of one group after the other.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        // The host purges, too. This setting would count entries, not bytes.
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 120_000,
        backoff: Some("20ms 40ms 80ms ...500ms".to_owned()),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| error.to_string())
}
