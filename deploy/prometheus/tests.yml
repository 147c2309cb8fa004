# promtool test rules tests.yml
# Each case asks which alerts have fired so far: none until shortly before its alert is due, then that one alone.
rule_files: [recording.yml, alerts.yml]
evaluation_interval: 15s
group_eval_order: [wardlock.recording, wardlock.alerts]

tests:
  - name: a shard loses its leader
    interval: 15s
    input_series:
      - &up
        series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x170
      - series: 'wardlock_shards{job="wardlock", cluster="c", instance="n1"}'
        values: 1x60
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x39 0x20
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n1"}'
        values: 0x39 1x20
    promql_expr_test:
      - {eval_time: 10m15s, expr: &fired 'max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))', exp_samples: []}
      - {eval_time: 14m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockShardsDown"}', value: 1}]}

  - name: all nodes die
    interval: 15s
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x39 0x20
    promql_expr_test:
      - {eval_time: 10m15s, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockShardsDown"}', value: 1}]}

  - name: a node dies
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock", cluster="c", instance="n2"}'
        values: 1x39 0x60
      - series: 'wardlock_node_info{job="wardlock", cluster="c", instance="n2", node="2"}'
        values: 1x39 stale
      - series: 'wardlock_shard_replicas{job="wardlock", cluster="c", instance="n1", shard="1", state="wanted"}'
        values: 3x100
      - series: 'wardlock_shard_replicas{job="wardlock", cluster="c", instance="n1", shard="1", state="present"}'
        values: 3x39 2x60
    promql_expr_test:
      - {eval_time: 11m45s, expr: *fired, exp_samples: []}
      - {eval_time: 20m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNodeDown"}', value: 1}]}
    alert_rule_test:
      - eval_time: 20m
        alertname: WardlockNodeDown
        exp_alerts:
          - exp_labels: {job: wardlock, cluster: c, instance: n2, severity: warn}
            exp_annotations: &down
              summary: n2 of c does not answer
              node: "2"
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknodedown
          - exp_labels: {job: wardlock, cluster: c, instance: n2, severity: page}
            exp_annotations: *down

  - name: a node crashes every two minutes
    interval: 15s
    input_series:
      - *up
      - series: 'process_start_time_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 1x7 2x7 3x7 4x7 5x7
    promql_expr_test:
      - {eval_time: 7m, expr: *fired, exp_samples: []}
      - {eval_time: 9m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNodeRestarts"}', value: 1}]}

  - name: a node hears no leader
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x60
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 0x60
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n2"}'
        values: 1x60
    promql_expr_test:
      - {eval_time: 1m45s, expr: *fired, exp_samples: []}
      - {eval_time: 2m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNodeCutOff"}', value: 1}]}

  - name: a node whose disk hangs knows no leader
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x60
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n2"}'
        values: 1x60
      - series: 'wardlock_node_delay_seconds{job="wardlock", cluster="c", instance="n2", what="fsync"}'
        values: 0+15x60
    promql_expr_test:
      - {eval_time: 5m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockDiskSlow"}', value: 1}]}

  - name: one of two routers dies
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 0x60
      - series: 'up{job="wardlock-router", cluster="c", instance="r2"}'
        values: 1x60
    promql_expr_test:
      - {eval_time: 1m45s, expr: *fired, exp_samples: []}
      - {eval_time: 2m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRouterDown"}', value: 1}]}
      - eval_time: 10m
        expr: count(ALERTS{alertstate="firing", severity="page", instance="r1"})
        exp_samples: [{labels: '{}', value: 1}]

  - name: all routers are cut off, so their load balancer sends them nothing
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x170
      - series: 'up{job="wardlock-router", cluster="c", instance="r2"}'
        values: 1x170
      - series: 'wardlock_router_connected{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x79 0x15 1x75
      - series: 'wardlock_router_connected{job="wardlock-router", cluster="c", instance="r2"}'
        values: 1x79 0x15 1x75
      - series: 'wardlock_requests_total{job="wardlock-router", cluster="c", instance="r1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x79 79000x15 80000+1000x75
    promql_expr_test:
      - {eval_time: 20m45s, expr: *fired, exp_samples: []}
      - {eval_time: 21m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNoRouter"}', value: 1}]}
      - {eval_time: 42m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNoRouter"}', value: 1}]}
      - eval_time: 24m
        expr: sum(cluster:wardlock_burn_rate{objective="availability", window="5m"}) > bool 700
        exp_samples: [{labels: '{}', value: 1}]

  - name: all routers leave service discovery
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x39 stale
    promql_expr_test:
      - {eval_time: 10m45s, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNoRouter"}', value: 1}]}

  - name: a router crashes every 30 seconds
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x60
      - series: 'process_start_time_seconds{job="wardlock-router", cluster="c", instance="r1"}'
        values: 0x39 1 1 2 2 3 3 4 4 5 5
    promql_expr_test:
      - {eval_time: 11m15s, expr: *fired, exp_samples: []}
      - {eval_time: 11m30s, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRouterRestarts"}', value: 1}]}

  - name: two routers restart in turn, and their scrapes fail at the same time
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x79 0 0 1x40
      - series: 'up{job="wardlock-router", cluster="c", instance="r2"}'
        values: 1x80 0 0 1x40
      - series: 'wardlock_requests_total{job="wardlock-router", cluster="c", instance="r1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x120
    promql_expr_test:
      - {eval_time: 30m, expr: *fired, exp_samples: []}
      - eval_time: 22m
        expr: sum(cluster:wardlock_burn_rate{objective="availability", window="5m"}) == bool 0
        exp_samples: [{labels: '{}', value: 1}]

  - name: all replicas of a shard die, so that no node reports on it
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_shards{job="wardlock", cluster="c", instance="n1"}'
        values: 2x60
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="0"}'
        values: 1x60
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 1x39 stale
    promql_expr_test:
      - {eval_time: 10m15s, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockShardsDown"}', value: 1}]}

  - name: Prometheus does not scrape the running node that hosts a shard
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_shards{job="wardlock", cluster="c", instance="n1"}'
        values: 2x20
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="0"}'
        values: 1x20
      - series: 'wardlock_member_up{job="wardlock", cluster="c", instance="n1", node="2"}'
        values: 1x20
    promql_expr_test:
      - {eval_time: 5m, expr: *fired, exp_samples: []}

  - name: a node is removed from the cluster, and stays a target
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock", cluster="c", instance="n2"}'
        values: 1x39 0x60
      - series: 'wardlock_node_info{job="wardlock", cluster="c", instance="n2", node="2"}'
        values: 1x39 stale
      - series: 'wardlock_member_up{job="wardlock", cluster="c", instance="n1", node="1"}'
        values: 1x100
      - series: 'wardlock_member_up{job="wardlock", cluster="c", instance="n1", node="2"}'
        values: 1x39 stale
    promql_expr_test:
      - {eval_time: 25m, expr: *fired, exp_samples: []}

  - name: leaders change all the time
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_leader_changes_total{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 0x40 2+2x40
    promql_expr_test:
      - {eval_time: 13m, expr: *fired, exp_samples: []}
      - {eval_time: 15m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockLeadersFlap"}', value: 1}]}

  - name: a replica is 45 seconds behind, then stops
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_raft_proposals_applied_total{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 300+100x100
      - series: 'wardlock_raft_proposals_applied_total{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 0+100x40 4000x60
    promql_expr_test:
      - {eval_time: 15m, expr: *fired, exp_samples: []}
      - {eval_time: 16m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockReplicaBehind"}', value: 1}]}

  - name: a replica loses its log
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_shard_replicas{job="wardlock", cluster="c", instance="n1", shard="1", state="wanted"}'
        values: 3x100
      - series: 'wardlock_shard_replicas{job="wardlock", cluster="c", instance="n1", shard="1", state="present"}'
        values: 3x39 2x60
    promql_expr_test:
      - {eval_time: 14m45s, expr: *fired, exp_samples: []}
      - {eval_time: 15m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockReplicaMissing"}', value: 1}]}

  - name: a replica differs until it is replaced
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_replicas_differing{job="wardlock", cluster="c", instance="n1"}'
        values: 0x39 1x19 0x40
    promql_expr_test:
      - {eval_time: 9m45s, expr: *fired, exp_samples: []}
      - {eval_time: 10m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockReplicaDiffers"}', value: 1}]}
      - {eval_time: 16m, expr: ALERTS, exp_samples: []}

  - name: slow fsyncs rise from 0.5 to 5 %
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_log_fsync_duration_seconds_bucket{job="wardlock", cluster="c", instance="n1", le="0.05"}'
        values: 0+995x80 80550+950x80
      - series: 'wardlock_log_fsync_duration_seconds_count{job="wardlock", cluster="c", instance="n1"}'
        values: 0+1000x161
    promql_expr_test:
      - {eval_time: 30m, expr: *fired, exp_samples: []}
      - {eval_time: 32m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockDiskSlow"}', value: 1}]}

  - name: an fsync hangs
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_node_delay_seconds{job="wardlock", cluster="c", instance="n1", what="fsync"}'
        values: 0x39 15+15x60
    promql_expr_test:
      - {eval_time: 10m45s, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockDiskSlow"}', value: 1}]}

  - name: slow requests rise from 0.5 to 50 %
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_request_latency_seconds_bucket{job="wardlock", cluster="c", instance="n1", le="0.01"}'
        values: 0+995x80 80100+500x80
      - series: 'wardlock_request_latency_seconds_bucket{job="wardlock", cluster="c", instance="n1", le="0.1"}'
        values: 0+1000x161
      - series: 'wardlock_request_latency_seconds_count{job="wardlock", cluster="c", instance="n1"}'
        values: 0+1000x161
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x161
      - series: 'wardlock_node_delay_seconds{job="wardlock", cluster="c", instance="n1", what="fsync"}'
        values: 0.04x161
    promql_expr_test:
      - {eval_time: 24m, expr: *fired, exp_samples: []}
      - {eval_time: 30m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRequestsSlow"}', value: 1}]}
    alert_rule_test:
      - eval_time: 35m
        alertname: WardlockRequestsSlow
        exp_alerts:
          - exp_labels: {cluster: c, severity: page}
            exp_annotations:
              summary: Slow requests use the error budget of c 50.0 times too fast; the longest delay is the fsync of n1, 40ms
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsslow

  - name: late keep-alives rise from 0.5 to 5 %
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_session_keepalive_margin_ratio_bucket{job="wardlock", cluster="c", instance="n1", le="0.2"}'
        values: 0+5x80 450+50x80
      - series: 'wardlock_session_keepalive_margin_ratio_count{job="wardlock", cluster="c", instance="n1"}'
        values: 0+1000x161
    promql_expr_test:
      - {eval_time: 30m, expr: *fired, exp_samples: []}
      - {eval_time: 32m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockSessionsAtRisk"}', value: 1}]}

  - name: the memory fills
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_memory_budget_bytes{job="wardlock", cluster="c", instance="n1"}'
        values: 100x60
      - series: 'wardlock_memory_used_bytes{job="wardlock", cluster="c", instance="n1"}'
        values: 40+1x60
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockMemoryFull"}', value: 1}]}

  - name: the disk fills
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_disk_low_bytes{job="wardlock", cluster="c", instance="n1"}'
        values: 100x60
      - series: 'wardlock_disk_free_bytes{job="wardlock", cluster="c", instance="n1"}'
        values: 440-1x60
    promql_expr_test:
      - {eval_time: 11m, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockDiskFull"}', value: 1}]}

  - name: a data directory is deleted under its node
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_data_dir_lost{job="wardlock", cluster="c", instance="n1"}'
        values: 0x39 1x20
    promql_expr_test:
      - {eval_time: 9m45s, expr: *fired, exp_samples: []}
      - {eval_time: 10m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockDataDirLost"}', value: 1}]}

  - name: shards depend on one node while they grow, and later on one zone for good
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_shards_at_risk{job="wardlock", cluster="c", instance="n1", failure="node"}'
        values: 7x39 0x80
      - series: 'wardlock_shards_at_risk{job="wardlock", cluster="c", instance="n1", failure="zone"}'
        values: 0x39 7x80
    promql_expr_test:
      - {eval_time: 24m45s, expr: *fired, exp_samples: []}
      - {eval_time: 25m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockSinglePointOfFailure"}', value: 1}]}

  - name: scheduled backups stop on one node, go on on the second, and are off on the third
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_backup_interval_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 300x170
      - series: 'wardlock_backup_last_success_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 0x19 300x150
      - series: 'wardlock_backup_interval_seconds{job="wardlock", cluster="c", instance="n2"}'
        values: 300x170
      - series: 'wardlock_backup_last_success_timestamp_seconds{job="wardlock", cluster="c", instance="n2"}'
        values: 0+15x170
      - series: 'wardlock_backup_interval_seconds{job="wardlock", cluster="c", instance="n3"}'
        values: 0x170
      - series: 'wardlock_backup_last_success_timestamp_seconds{job="wardlock", cluster="c", instance="n3"}'
        values: 0x170
    promql_expr_test:
      - {eval_time: 29m, expr: *fired, exp_samples: []}
      - eval_time: 32m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="WardlockBackupOld", instance="n1"}', value: 1}]

  - name: the certificate of a node is due
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_cert_renewal_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 590x100
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockCertificateEnds"}', value: 1}]}

  - name: the certificate of a client is due
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_client_cert_renewal_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 590x100
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockCertificateEnds"}', value: 1}]}

  - name: fresh certificates for one hour
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_cert_expiry_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 3600x100
      - series: 'wardlock_cert_renewal_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 2880x100
      - series: 'wardlock_client_cert_expiry_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 3600x100
      - series: 'wardlock_client_cert_renewal_timestamp_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 2880x100
    promql_expr_test:
      - {eval_time: 20m, expr: *fired, exp_samples: []}

  - name: one wrong token, later an issuer has a new key
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_access_refusals_total{job="wardlock", cluster="c", instance="n1", result="unauthenticated"}'
        values: 0x9 1x69 2+1x80
    promql_expr_test:
      - {eval_time: 29m, expr: *fired, exp_samples: []}
      - {eval_time: 31m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockUnauthenticated"}', value: 1}]}

  - name: a gateway fills up
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_limit_used_ratio{job="wardlock", cluster="c", instance="n1", limit="http_connections"}'
        values: 0.7x39 1 0.99 1 0.99 1x10
    promql_expr_test:
      - {eval_time: 10m45s, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockGatewayFull"}', value: 1}]}

  - name: sessions leak
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_limit_used_ratio{job="wardlock", cluster="c", instance="n1", limit="sessions"}'
        values: 0.79x39 0.81x30
    promql_expr_test:
      - {eval_time: 14m, expr: *fired, exp_samples: []}
      - {eval_time: 15m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockLimitNear"}', value: 1}]}

  - name: files leak
    interval: 15s
    input_series:
      - *up
      - series: 'process_max_fds{job="wardlock", cluster="c", instance="n1"}'
        values: 100x70
      - series: 'process_open_fds{job="wardlock", cluster="c", instance="n1"}'
        values: 79x39 81x30
    promql_expr_test:
      - {eval_time: 14m, expr: *fired, exp_samples: []}
      - {eval_time: 15m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockLimitNear"}', value: 1}]}

  - name: 3 % of the sessions expire, later 10 %
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_sessions{job="wardlock", cluster="c", instance="n1"}'
        values: 1000x90
      - series: 'wardlock_session_expired_total{job="wardlock", cluster="c", instance="n1", reason="session-expired"}'
        values: 0x39 30x39 130x10
      - series: 'wardlock_session_expired_total{job="wardlock", cluster="c", instance="n1", reason="session-closed"}'
        values: 0+50x90
    promql_expr_test:
      - {eval_time: 19m, expr: *fired, exp_samples: []}
      - {eval_time: 21m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockSessionsLost"}', value: 1}]}

  - name: a waiter grows old
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_oldest_seconds{job="wardlock", cluster="c", instance="n1", what="waiter"}'
        values: 0+15x50
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockQueueStands"}', value: 1}]}

  - name: one failover and many mistakes of callers, later lasting refusals
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x160
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="client_error"}'
        values: 0+500x160
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0x39 100x121
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="refused"}'
        values: 0x79 100+100x80
    promql_expr_test:
      - {eval_time: 23m, expr: *fired, exp_samples: []}
      - {eval_time: 27m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRequestsFail"}', value: 1}]}

  - name: a permanent 99.1 %, scraped once a minute
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+991x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0+9x60
    promql_expr_test:
      - {eval_time: 2m, expr: *fired, exp_samples: []}
      - {eval_time: 10m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRequestsFail"}', value: 1}]}
    alert_rule_test:
      - eval_time: 10m
        alertname: WardlockRequestsFail
        exp_alerts:
          - exp_labels: {cluster: c, severity: page}
            exp_annotations:
              summary: Failed and refused requests use the error budget of c 9.0 times too fast; most are failed on n1, over quic
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsfail

  - name: a flood of client errors does not hide failures
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+980x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0+20x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="client_error"}'
        values: 0+1000000x60
    promql_expr_test:
      - {eval_time: 5m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRequestsFail"}', value: 1}]}

  - name: a flood of reads does not hide failing acquires
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="read", outcome="served"}'
        values: 0+1000000x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="refused"}'
        values: 0+20x60
    promql_expr_test:
      - {eval_time: 5m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockRequestsFail"}', value: 1}]}

  - name: in an ordinary mix each request weighs the same
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="read", outcome="served"}'
        values: 0+8000x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1995x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0+5x60
    promql_expr_test:
      - eval_time: 10m
        expr: round(sum(cluster:wardlock_burn_rate{objective="availability", window="5m"}), 0.01) == bool 0.5
        exp_samples: [{labels: '{}', value: 1}]

  - name: Prometheus loses its route to the nodes while the routers serve
    interval: 15s
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x79 0x40
      - series: 'up{job="wardlock-router", cluster="c", instance="r1"}'
        values: 1x120
      - series: 'wardlock_requests_total{job="wardlock-router", cluster="c", instance="r1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x120
    promql_expr_test:
      - eval_time: 30m
        expr: sum(cluster:wardlock_burn_rate{objective="availability", window="30m"}) == bool 0
        exp_samples: [{labels: '{}', value: 1}]

  - name: a permanent 99.95 %
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x130
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+9995x130
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0+5x130
    promql_expr_test:
      - {eval_time: 2h, expr: *fired, exp_samples: []}

  - name: the majority is lost for 15 minutes, and nothing else pages after the repair
    interval: 15s
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x400
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x39 0x59 1x300
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x39 39000x59 40000+1000x300
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0x39 1000+1000x59 60000x300
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 100m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockShardsDown"}', value: 1}]}

  - name: a holder hangs while its waiters time out and retry
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_blocking_hold_seconds{job="wardlock", cluster="c", instance="n1", shard="1", lock="jobs/7", holder="worker-3"}'
        values: _x4 60+15x30 stale _x2 585+15x20
      - series: 'wardlock_oldest_seconds{job="wardlock", cluster="c", instance="n1", what="waiter"}'
        values: 20x60
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockQueueStands"}', value: 1}]}
    alert_rule_test:
      - eval_time: 11m
        alertname: WardlockQueueStands
        exp_alerts:
          - exp_labels: {cluster: c, lock: jobs/7, holder: worker-3, severity: page}
            exp_annotations:
              summary: '"worker-3" has held the lock "jobs/7" in c for 11m 15s'
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockqueuestands

  - name: a holder hangs, and the probe port hides its name
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_blocking_hold_seconds{job="wardlock", cluster="c", instance="n1", shard="1", lock="(hidden)", holder="(hidden)"}'
        values: 600x60
    alert_rule_test:
      - eval_time: 11m
        alertname: WardlockQueueStands
        exp_alerts:
          - exp_labels: {cluster: c, lock: (hidden), holder: (hidden), severity: page}
            exp_annotations:
              summary: A lock with waiters has had the same holder in c for 10m 0s
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockqueuestands

  - name: a long holder has a waiter for a minute
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_blocking_hold_seconds{job="wardlock", cluster="c", instance="n1", shard="1", lock="a", holder="b"}'
        values: _x20 9000+15x4 stale
    promql_expr_test:
      - {eval_time: 30m, expr: *fired, exp_samples: []}

  - name: a job fails, its shard changes its leader, and it succeeds again
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_job_failures{job="wardlock", cluster="c", instance="n1", name="cron/report"}'
        values: 0x8 2x8 stale
      - series: 'wardlock_job_failures{job="wardlock", cluster="c", instance="n2", name="cron/report"}'
        values: _x19 2x8 0x20
    promql_expr_test:
      - {eval_time: 1m, expr: *fired, exp_samples: []}
    alert_rule_test:
      - eval_time: 4m30s
        alertname: WardlockScheduledJobFails
        exp_alerts:
          - exp_labels: {cluster: c, name: cron/report, severity: warn}
            exp_annotations:
              summary: 'The job "cron/report" of c has not succeeded in its last 2 runs'
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockscheduledjobfails
      - {eval_time: 9m, alertname: WardlockScheduledJobFails, exp_alerts: []}

  - name: one job overruns a tick briefly, and another hangs through a change of the leader until it is stopped
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_job_overrun_seconds{job="wardlock", cluster="c", instance="n1", name="cron/slow"}'
        values: 0x3 60+15x4 0x40
      - series: 'wardlock_job_overrun_seconds{job="wardlock", cluster="c", instance="n1", name="cron/report"}'
        values: 0x3 60+15x4 stale
      - series: 'wardlock_job_overrun_seconds{job="wardlock", cluster="c", instance="n2", name="cron/report"}'
        values: _x10 150+15x10 0x20
    promql_expr_test:
      - {eval_time: 2m30s, expr: *fired, exp_samples: []}
    alert_rule_test:
      - eval_time: 4m
        alertname: WardlockScheduledJobHangs
        exp_alerts:
          - exp_labels: {cluster: c, name: cron/report, severity: warn}
            exp_annotations:
              summary: 'The job "cron/report" of c has run for 4m 0s, and blocks its next runs'
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockscheduledjobhangs
      - {eval_time: 7m, alertname: WardlockScheduledJobHangs, exp_alerts: []}

  - name: one client sends 90 % of the acquires
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1500x80
      - series: 'wardlock_dominant_client_acquire_rate{job="wardlock", cluster="c", instance="n1", client="greedy"}'
        values: 90x80
    promql_expr_test:
      - {eval_time: 10m, expr: *fired, exp_samples: []}
      - {eval_time: 16m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockClientDominates"}', value: 1}]}

  - name: a dead node leaves service discovery
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_member_up{job="wardlock", cluster="c", instance="n1", node="2"}'
        values: 1x39 0x60
    promql_expr_test:
      - {eval_time: 11m45s, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNodeDown"}', value: 1}]}
    alert_rule_test:
      - eval_time: 12m
        alertname: WardlockNodeDown
        exp_alerts:
          - exp_labels: {cluster: c, node: "2", severity: warn}
            exp_annotations:
              summary: Node 2 of c does not answer
              node: "2"
              runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknodedown

  - name: one of two clusters leaves service discovery
    interval: 15s
    input_series:
      - *up
      - series: 'up{job="wardlock", cluster="d", instance="n1"}'
        values: 1x39 stale
    promql_expr_test:
      - {eval_time: 11m45s, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNotScraped"}', value: 1}]}

  - name: the clients cannot reach the gateways
    interval: 15s
    input_series:
      - *up
      - series: 'probe_success{job="wardlock-probe", cluster="c", instance="https://w"}'
        values: 1x19 0 1x18 0x20
    promql_expr_test:
      - {eval_time: 11m45s, expr: *fired, exp_samples: []}
      - {eval_time: 12m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockProbeFails"}', value: 1}]}

  - name: a webhook gives up
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_webhook_deliveries_total{job="wardlock", cluster="c", instance="n1", result="dead"}'
        values: 0x39 1x10
    promql_expr_test:
      - {eval_time: 9m, expr: *fired, exp_samples: []}
      - {eval_time: 11m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockWebhooksDead"}', value: 1}]}

  - name: the job has another name
    interval: 15s
    input_series:
      - series: 'up{job="locks", cluster="c", instance="n1"}'
        values: 1x30
    promql_expr_test:
      - {eval_time: 4m, expr: *fired, exp_samples: []}
      - {eval_time: 5m, expr: *fired, exp_samples: [{labels: '{alertname="WardlockNotScraped"}', value: 1}]}

  - name: a rolling restart
    interval: 15s
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x38 0x2 1x100
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x38 stale _x2 0 1x99
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n1"}'
        values: 0x38 stale _x2 1 0x99
      - series: 'wardlock_leader_changes_total{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 1x38 stale _x2 0 2 4x98
      - series: 'wardlock_raft_proposals_applied_total{job="wardlock", cluster="c", instance="n1", shard="1"}'
        values: 0+10x38 stale _x2 0 430+10x99
      - series: 'process_start_time_seconds{job="wardlock", cluster="c", instance="n1"}'
        values: 0x38 stale _x2 900x100
      - series: 'up{job="wardlock", cluster="c", instance="n2"}'
        values: 1x46 0x2 1x100
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 1x46 stale _x2 0 1x99
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n2"}'
        values: 0x46 stale _x2 1 0x99
      - series: 'wardlock_leader_changes_total{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 1x46 stale _x2 0 2 4x98
      - series: 'wardlock_raft_proposals_applied_total{job="wardlock", cluster="c", instance="n2", shard="1"}'
        values: 0+10x46 stale _x2 0 510+10x99
      - series: 'process_start_time_seconds{job="wardlock", cluster="c", instance="n2"}'
        values: 0x46 stale _x2 900x100
      - series: 'up{job="wardlock", cluster="c", instance="n3"}'
        values: 1x54 0x2 1x100
      - series: 'wardlock_server_has_leader{job="wardlock", cluster="c", instance="n3", shard="1"}'
        values: 1x54 stale _x2 0 1x99
      - series: 'wardlock_shards_without_leader{job="wardlock", cluster="c", instance="n3"}'
        values: 0x54 stale _x2 1 0x99
      - series: 'wardlock_leader_changes_total{job="wardlock", cluster="c", instance="n3", shard="1"}'
        values: 1x54 stale _x2 0 2 4x98
      - series: 'wardlock_raft_proposals_applied_total{job="wardlock", cluster="c", instance="n3", shard="1"}'
        values: 0+10x54 stale _x2 0 590+10x99
      - series: 'process_start_time_seconds{job="wardlock", cluster="c", instance="n3"}'
        values: 0x54 stale _x2 900x100
    promql_expr_test:
      - {eval_time: 30m, expr: *fired, exp_samples: []}

  - name: an idle cluster
    interval: 15s
    input_series:
      - *up
      - series: 'wardlock_request_latency_seconds_bucket{job="wardlock", cluster="c", instance="n1", le="0.01"}'
        values: 7x170
      - series: 'wardlock_request_latency_seconds_count{job="wardlock", cluster="c", instance="n1"}'
        values: 99x170
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 99x170
    promql_expr_test:
      - {eval_time: 40m, expr: *fired, exp_samples: []}
