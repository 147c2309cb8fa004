//! The help text of each metric.

use metrics::{describe_counter, describe_gauge, describe_histogram};

pub(super) fn describe() {
    describe_gauge!("wardlock_member_up", "1 if this node hears from the member");
    describe_gauge!(
        "wardlock_member_lag_entries",
        "Log entries that the member lacks, in the shards that this node leads"
    );
    describe_gauge!(
        "wardlock_blocking_hold_seconds",
        "Age of a shard's oldest grant with waiters, once it exceeds a minute"
    );
    describe_gauge!(
        "wardlock_dominant_client_acquire_rate",
        "Acquires per second of a client that sends most of them here"
    );
    describe_gauge!(
        "wardlock_job_failures",
        "Runs of a job since its last success that have failed, timed out, were lost or did not start"
    );
    describe_gauge!(
        "wardlock_job_overrun_seconds",
        "Length of a run that has kept the next one from starting, or else 0"
    );
    describe_gauge!("wardlock_job_success_age_seconds", "Time since a job's last success, or else since its first run");
    describe_gauge!(
        "wardlock_node_delay_seconds",
        "This node's present fsync time, round trip to a majority, and stall"
    );
    describe_gauge!("wardlock_node_avoids_leadership", "1 if this node leads only what no other node can");
    describe_gauge!("wardlock_build_info", "Always 1; the label is the version of this binary");
    describe_gauge!("wardlock_cpu_cores", "Whole cores that this process may use");
    describe_gauge!("wardlock_connections", "Open connections of a listener");
    describe_gauge!("wardlock_connections_max", "Connections that a listener lets stay open");
    describe_counter!("wardlock_shard_requests_total", "Reads and writes that reached this node's shards");
    describe_gauge!("wardlock_node_info", "1, with the number of this node");
    describe_gauge!("wardlock_server_is_leader", "1 if this node leads the shard and a majority answers it");
    describe_gauge!(
        "wardlock_shard_replicas",
        "Replicas that the shard should have, and that its leader finds present"
    );
    describe_gauge!("wardlock_replicas_differing", "Replicas here whose state differs from that of other replicas");
    describe_gauge!("wardlock_limit_used_ratio", "Fraction of a hard limit that is in use, in the fullest shard");
    describe_gauge!(
        "wardlock_oldest_seconds",
        "Age of the oldest wait, contended grant, prepared transaction and move"
    );
    describe_gauge!(
        "wardlock_backup_last_success_timestamp_seconds",
        "Unix time of this node's newest scheduled backup; 0 without one"
    );
    describe_gauge!(
        "wardlock_backup_interval_seconds",
        "Time between this node's scheduled backups; 0 without a schedule"
    );
    describe_counter!("wardlock_backup_failures_total", "Scheduled backups of this node that failed");
    describe_gauge!("wardlock_shards_at_risk", "Shards that the failure of one node, or of one zone, would stop");
    describe_gauge!("wardlock_cluster_level", "Cluster version: the message and snapshot formats that all nodes read");
    describe_gauge!(
        "wardlock_replica_moves",
        "Shards whose replicas move, or need to and cannot; on the placement leader"
    );
    describe_histogram!("wardlock_replica_move_seconds", "Time of one move of a shard's replicas");
    describe_histogram!(
        "wardlock_commit_duration_seconds",
        "Time from the arrival of an entry's first write to its apply"
    );
    describe_gauge!("wardlock_server_has_leader", "1 if this node's replica of the shard knows a leader");
    describe_gauge!("wardlock_shards", "Shards of the cluster, including the placement group");
    describe_gauge!("wardlock_router_connected", "1 if this router has the shard map and reaches a node");
    describe_gauge!("wardlock_fullest_session_ratio", "Fraction of its limit of locks that a nearly full session uses");
    describe_gauge!("wardlock_shards_without_leader", "Replicas here that know no leader");
    describe_counter!("wardlock_leader_changes_total", "Leaderships that began or ended on this node");
    describe_counter!("wardlock_raft_proposals_committed_total", "Log entries proposed here that committed");
    describe_counter!("wardlock_raft_proposals_failed_total", "Log entries proposed here whose outcome is unknown");
    describe_gauge!("wardlock_raft_proposals_pending", "Log entries proposed here and not yet applied");
    describe_gauge!("wardlock_raft_apply_lag_entries", "Log entries here that are not yet applied");
    describe_counter!("wardlock_raft_proposals_applied_total", "Log entries applied on this node");
    describe_histogram!("wardlock_proposal_commands_entries", "Commands in one log entry");
    describe_histogram!(
        "wardlock_session_keepalive_margin_ratio",
        "Fraction of a session's TTL that was left at a keep-alive"
    );
    describe_counter!("wardlock_fence_checks_total", "Fencing tokens checked, by result");
    describe_counter!("wardlock_stale_reads_total", "Stale reads, by result");
    describe_histogram!("wardlock_stale_read_age_seconds", "Age of the answers to stale reads");
    describe_counter!("wardlock_redis_refusals_total", "Redis commands and scripts refused, on any key or none");
    describe_counter!("wardlock_redis_held_key_refusals_total", "Redis commands and scripts refused on a held key");
    describe_counter!("wardlock_etcd_refusals_total", "etcd calls refused as unsupported or beyond a limit");
    describe_counter!("wardlock_dns_queries_total", "DNS queries, by type and answer");
    describe_histogram!("wardlock_request_duration_seconds", "Time of an HTTP request, by call and status");
    describe_histogram!("wardlock_log_fsync_duration_seconds", "Time of one commit of the log, with its fsync");
    describe_histogram!("wardlock_log_batch_entries", "Log entries in one commit to disk");
    describe_gauge!("wardlock_log_bytes", "Bytes of the log that are not yet in a snapshot");
    describe_counter!("wardlock_snapshots_total", "Snapshots that this node has taken");
    describe_gauge!("wardlock_snapshot_bytes", "Size of the latest snapshot of a shard");
    describe_histogram!(
        "wardlock_snapshot_duration_seconds",
        "Time to write a snapshot, while its shard keeps serving"
    );
    describe_histogram!("wardlock_snapshot_pause_seconds", "Time for which a snapshot keeps its shard from applying");
    describe_gauge!("wardlock_memory_used_bytes", "Estimated memory of the state of this node's shards");
    describe_gauge!("wardlock_memory_budget_bytes", "Memory of the state at which this node's shards refuse new data");
    describe_counter!("wardlock_requests_shed_total", "Requests that leaders refused as overloaded");
    describe_gauge!("wardlock_disk_free_bytes", "Free space of the data directory's file system");
    describe_gauge!(
        "wardlock_data_dir_lost",
        "1 if files of the data directory were deleted or replaced under this node"
    );
    describe_gauge!("wardlock_disk_low_bytes", "Free space below which this node refuses new data");
    describe_histogram!("wardlock_lock_wait_seconds", "Time in the queue of a lock, by outcome");
    describe_histogram!("wardlock_lock_hold_seconds", "Time for which a lock was held");
    describe_counter!("wardlock_relayed_requests_total", "Requests passed on for callers that cannot reach the leader");
    describe_counter!(
        "wardlock_slow_readers_total",
        "Connections closed to free memory because their clients did not read"
    );
    describe_counter!("wardlock_deadlocks_total", "Waits that this node ended to resolve a deadlock");
    describe_counter!("wardlock_lock_grants_total", "Locks and elections granted by this node");
    describe_counter!("wardlock_lock_lost_total", "Grants that ended without a release, by reason");
    describe_gauge!("wardlock_locks_held", "Grants in the shards that this node leads");
    describe_gauge!("wardlock_configurations", "Configuration paths with a value, in the shards that this node leads");
    describe_gauge!(
        "wardlock_configuration_bytes",
        "Bytes of the configuration in the shards that this node leads: current values, and earlier versions"
    );
    describe_gauge!("wardlock_transactions_prepared", "Parts of transactions that wait for the decision");
    describe_gauge!("wardlock_services", "Services with an instance, in the shards that this node leads");
    describe_gauge!(
        "wardlock_service_instances",
        "Instances of services in the shards that this node leads, by health"
    );
    describe_gauge!("wardlock_sockets", "Open WebSockets at this gateway");
    describe_counter!("wardlock_socket_closes_total", "WebSockets that have closed, by reason");
    describe_gauge!("wardlock_watchers", "Open watches at this gateway");
    describe_histogram!("wardlock_watch_lag_seconds", "Time from a change to its delivery to a watch, by wall clocks");
    describe_counter!("wardlock_watch_resets_total", "Watches that restarted because events were missing, by reason");
    describe_counter!("wardlock_webhook_deliveries_total", "Attempts to deliver to webhook targets, by result");
    describe_histogram!(
        "wardlock_webhook_lag_seconds",
        "Time from a change to its delivery to a target, by wall clocks"
    );
    describe_gauge!("wardlock_webhook_outstanding", "Events that wait for delivery to webhook targets");
    describe_counter!(
        "wardlock_access_refusals_total",
        "Calls that access control has refused, or would have, by result"
    );
    describe_gauge!("wardlock_access_mode", "The mode of access control: 0 off, 1 observe, 2 on");
    describe_gauge!("wardlock_access_policy_version", "The version of the access policy that this node uses");
    describe_gauge!("wardlock_lock_waiters", "Queued requests in the shards that this node leads");
    describe_gauge!("wardlock_sessions", "Open sessions in the shards that this node leads");
    describe_counter!("wardlock_session_expired_total", "Sessions that ended, by reason");
    describe_gauge!("wardlock_cert_expiry_timestamp_seconds", "Unix time at which this process's certificate expires");
    describe_gauge!(
        "wardlock_client_cert_expiry_timestamp_seconds",
        "Unix time at which the first certificate of the connected clients expires"
    );
    describe_gauge!(
        "wardlock_cert_renewal_timestamp_seconds",
        "Unix time from which this process's certificate or its CA is due for renewal"
    );
    describe_gauge!(
        "wardlock_client_cert_renewal_timestamp_seconds",
        "Unix time from which the first certificate of the connected clients is due for renewal"
    );
}
