# Alerts for Wardlock. `page` wakes an operator, `warn` waits for the morning. Each comment gives the reason for a threshold.
groups:
  - name: wardlock.alerts
    rules:
      # An election takes less than a second: three scrapes in a row do not meet one. If no node answers, no shard
      # reports.
      - alert: WardlockShardsDown
        expr: cluster:wardlock_shards_without_leader:count > 0 or max by (cluster) (up{job="wardlock"}) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "Shards of {{ $labels.cluster }} have no leader, or no node answers"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockshardsdown

      # A restart takes seconds.
      - alert: WardlockNodeDown
        expr: instance:wardlock_node_down
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: &silent '{{ or $labels.instance (print "Node " $labels.node) }} of {{ $labels.cluster }} does not answer'
          # The number that commands take. A node that is down has told it before.
          node: &node >-
            {{ $labels.node }}{{ range printf "last_over_time(wardlock_node_info{cluster=%q, instance=%q}[1d])" $labels.cluster $labels.instance
            | query }}{{ .Labels.node }}{{ end }}
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknodedown

      # Of three nodes no further one may fail.
      - alert: WardlockNodeDown
        expr: instance:wardlock_node_down
        for: 10m
        labels: {severity: page}
        annotations:
          summary: *silent
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknodedown

      # systemd restarts a node within a second, so a crash loop never looks down for long. An upgrade and its rollback
      # are two.
      - alert: WardlockNodeRestarts
        expr: changes(process_start_time_seconds{job="wardlock"}[15m]) > 3
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.cluster }} restarts again and again"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknoderestarts

      # The other nodes have a leader, and this one does not hear it. A node whose disk hangs cannot follow a new leader either.
      - alert: WardlockNodeCutOff
        expr: |
          wardlock_shards_without_leader > 0
            unless on (cluster) cluster:wardlock_shards_without_leader:count > 0
            unless on (cluster, instance) wardlock_node_delay_seconds{what="fsync"} > 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.cluster }} runs, but does not hear the leaders"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknodecutoff

      # A load balancer then has nowhere to send a call, so no process counts the failures. While the nodes are down,
      # the routers are not the cause.
      - alert: WardlockNoRouter
        expr: |
          max by (cluster) (cluster_job:wardlock_down{job="wardlock-router"})
            unless on (cluster) cluster_job:wardlock_down{job="wardlock"}
            unless on (cluster) ALERTS{alertname="WardlockShardsDown", alertstate="firing"}
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "All routers of {{ $labels.cluster }} are down or cut off from the nodes"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknorouter

      # A restart takes seconds. Other alerts cover the loss of all routers, and an outage of the nodes.
      - alert: WardlockRouterDown
        expr: |
          instance:wardlock_router_serving == 0
            unless on (cluster) cluster_job:wardlock_down
            unless on (cluster) cluster:wardlock_shards_without_leader:count > 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: &not-serving "The router {{ $labels.instance }} of {{ $labels.cluster }} is down or cut off from the nodes"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrouterdown

      # Nothing has repaired it by itself, and the other routers carry its load.
      - alert: WardlockRouterDown
        expr: |
          instance:wardlock_router_serving == 0
            unless on (cluster) cluster_job:wardlock_down
            unless on (cluster) ALERTS{alertname="WardlockShardsDown", alertstate="firing"}
        for: 10m
        labels: {severity: page}
        annotations:
          summary: *not-serving
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrouterdown

      # Each crash fails the calls in flight and loses their count. An upgrade and its rollback are two restarts.
      - alert: WardlockRouterRestarts
        expr: changes(process_start_time_seconds{job="wardlock-router"}[15m]) > 3
        labels: {severity: page}
        annotations:
          summary: "The router {{ $labels.instance }} of {{ $labels.cluster }} restarts again and again"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrouterrestarts

      # A change counts twice, where it ends and where it begins. A rolling restart moves a leadership up to twice for
      # each replica.
      - alert: WardlockLeadersFlap
        expr: count by (cluster) (sum by (cluster, shard) (increase(wardlock_leader_changes_total[10m])) > 24)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.cluster }} change their leader again and again"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockleadersflap

      # It lacks an entry that another replica had a minute ago. Less is only the time between two scrapes.
      - alert: WardlockReplicaBehind
        expr: |
          count by (cluster, instance) (
            wardlock_raft_proposals_applied_total
              < on (cluster, shard) group_left () max by (cluster, shard) (wardlock_raft_proposals_applied_total offset 1m)
          )
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} of {{ $labels.cluster }} are more than a minute behind"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockreplicabehind

      # Only while all nodes run and the shard has a leader: other alerts name those causes.
      - alert: WardlockReplicaMissing
        expr: |
          count by (cluster) (
            (max by (cluster, shard) (wardlock_shard_replicas{state="present"}) > 0)
              < max by (cluster, shard) (wardlock_shard_replicas{state="wanted"})
          ) unless on (cluster) instance:wardlock_node_down
            unless on (cluster) max by (cluster, node) (wardlock_member_up) == 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.cluster }} lack a replica although all nodes run"
          node: >-
            {{ range printf "topk(1, sum by (node) (wardlock_member_lag_entries{cluster=%q})) > 0" $labels.cluster
            | query }}{{ .Labels.node }}{{ end }}
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockreplicamissing

      # No fault makes the digests of equal states differ, so one comparison is proof.
      - alert: WardlockReplicaDiffers
        expr: wardlock_replicas_differing > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} of {{ $labels.cluster }} differ from the others"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockreplicadiffers

      # Six commits of 50 ms in a row are the silence that starts an election.
      - alert: WardlockDiskSlow
        expr: instance:wardlock_slow_fsyncs:ratio_rate5m > 0.01
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the fsyncs on {{ $labels.instance }} take more than 50 ms"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockdiskslow

      # An fsync that never ends is in no histogram.
      - alert: WardlockDiskSlow
        expr: wardlock_node_delay_seconds{what="fsync"} > 5
        for: 1m
        labels: {severity: warn, fsync: hangs}
        annotations:
          summary: &hangs "An fsync on {{ $labels.instance }} of {{ $labels.cluster }} has taken {{ $value | humanizeDuration }}"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockdiskslow

      # Such a node is as good as down.
      - alert: WardlockDiskSlow
        expr: wardlock_node_delay_seconds{what="fsync"} > 5
        for: 10m
        labels: {severity: page, fsync: hangs}
        annotations:
          summary: *hangs
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockdiskslow

      # Four times the mark below which the node refuses new locks, as in `wardlock doctor`.
      - alert: WardlockDiskFull
        expr: wardlock_disk_free_bytes < 4 * wardlock_disk_low_bytes
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockdiskfull

      # The node works until it stops, and nothing else shows that its data would then be gone.
      - alert: WardlockDataDirLost
        expr: wardlock_data_dir_lost == 1
        labels: {severity: page}
        annotations:
          summary: "The data directory of {{ $labels.instance }} of {{ $labels.cluster }} has lost files: restart no node"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockdatadirlost

      # The moves after a node has joined take minutes. A node that is cut off may have an old shard map.
      - alert: WardlockSinglePointOfFailure
        expr: min by (cluster, failure) (wardlock_shards_at_risk) > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.cluster }} would not survive the loss of one {{ $labels.failure }}"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocksinglepointoffailure

      # A leak fills the last fifth quickly, and then every client is refused.
      - alert: WardlockMemoryFull
        expr: wardlock_memory_used_bytes / wardlock_memory_budget_bytes >= 0.8
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory budget"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockmemoryfull

      # In the last fifth of a certificate's lifetime, as in `wardlock doctor`.
      - alert: WardlockCertificateEnds
        expr: |
          wardlock_cert_renewal_timestamp_seconds < time()
            or wardlock_client_cert_renewal_timestamp_seconds < time()
        for: 1m
        labels: {severity: warn}
        annotations:
          summary: "The certificate of {{ $labels.instance }}, of its CA or of a client there is due for renewal"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockcertificateends

      # One wrong token is a typo. A steady stream is a rotated key of an issuer, or a credential that has expired.
      - alert: WardlockUnauthenticated
        expr: sum by (cluster) (rate(wardlock_access_refusals_total{result="unauthenticated"}[5m])) > 0
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.cluster }} keeps refusing credentials"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockunauthenticated

      # At 1 requests are refused. The last fifth is the time to act.
      - alert: WardlockLimitNear
        expr: |
          wardlock_limit_used_ratio > 0.8
            or label_replace(process_open_fds{job=~"wardlock(-router)?"} / process_max_fds, "limit", "open_files", "", "") > 0.8
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of the limit {{ $labels.limit }}
            {{- if eq $labels.limit "locks_per_session" }}
            {{- range printf "topk(1, wardlock_fullest_session_ratio{cluster=%q, instance=%q})" $labels.cluster $labels.instance
            | query }}, for a session of the client {{ printf "%q" .Labels.client }}{{ end }}{{ end }}
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocklimitnear

      # Waits and watches are refused already. The use drops below 1 whenever a connection ends, so its peak counts.
      - alert: WardlockGatewayFull
        expr: max_over_time(wardlock_limit_used_ratio{limit="http_connections"}[1m]) >= 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has reached its limit of HTTP connections, and refuses waits and watches"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockgatewayfull

      # Single clients die every day. One in twenty at once is a network or a release.
      - alert: WardlockSessionsLost
        expr: |
          sum by (cluster) (increase(wardlock_session_expired_total{reason="session-expired"}[5m]))
            > 10 + 0.05 * sum by (cluster) (wardlock_sessions)
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize }} sessions of {{ $labels.cluster }} expired within five minutes"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocksessionslost

      # Clients send a keep-alive with two thirds of the TTL left. With a fifth left they have missed one and are late.
      - alert: WardlockSessionsAtRisk
        expr: cluster:wardlock_late_keepalives:ratio_rate5m > 0.01
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the keep-alives of {{ $labels.cluster }} come almost too late"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocksessionsatrisk

      # One stuck lock hides behind a thousand busy ones in every rate. Waiters that time out and retry never grow old,
      # but the grant in their way does. An old waiter without such a grant starves. Elections do not count.
      - alert: WardlockQueueStands
        expr: |
          max by (cluster, lock, holder) (last_over_time(wardlock_blocking_hold_seconds[2m])) > 300
            or on (cluster) max by (cluster) (wardlock_oldest_seconds{what="waiter"}) > 300
        for: 5m
        labels: {severity: page}
        annotations:
          summary: >-
            {{ if eq $labels.lock "(hidden)" }}A lock with waiters has had the same holder
            {{- else if $labels.lock }}{{ printf "%q has held the lock %q" $labels.holder $labels.lock }}
            {{- else }}A request has waited for a lock{{ end }} in {{ $labels.cluster }} for {{ $value | humanizeDuration }}
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockqueuestands

      # A job that no host calls needs a rule with its period: see router/JOBS.md.
      - alert: WardlockScheduledJobFails
        expr: max by (cluster, name) (last_over_time(wardlock_job_failures[1m])) > 0
        labels: {severity: warn}
        annotations:
          summary: 'The job {{ printf "%q" $labels.name }} of {{ $labels.cluster }} has not succeeded in its last {{ $value }} runs'
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockscheduledjobfails

      # A former leader's series counts for up to a minute, so a run that ends soon after a skipped tick fires nothing.
      - alert: WardlockScheduledJobHangs
        expr: max by (cluster, name) (last_over_time(wardlock_job_overrun_seconds[1m])) > 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: 'The job {{ printf "%q" $labels.name }} of {{ $labels.cluster }} has run for {{ $value | humanizeDuration }}, and blocks its next runs'
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockscheduledjobhangs

      # A client that retries in a tight loop, or a fleet whose members share one client id.
      - alert: WardlockClientDominates
        expr: |
          (sum by (cluster, client) (wardlock_dominant_client_acquire_rate) > 50)
            / on (cluster) group_left () sum by (cluster) (rate(wardlock_requests_total{kind="acquire"}[5m])) > 0.8
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: 'The client {{ printf "%q" $labels.client }} sends most of the acquires of {{ $labels.cluster }}'
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockclientdominates

      # The pairs of windows are those of "Alerting on SLOs" in Google's SRE workbook. These two use 2 % of a month's error
      # budget in an hour, or 5 % in six. Each short window ends the alert after a repair. A few requests wake nobody, and
      # neither does the tail of an outage that has paged already. The minute lets that outage's own alert fire first.
      - alert: WardlockRequestsFail
        expr: |
          max by (cluster) (
            cluster:wardlock_burn_rate{objective="availability", window="5m"} > 14.4
              and on (cluster) cluster:wardlock_burn_rate{objective="availability", window="1h"} > 14.4
              and on (cluster) cluster:wardlock_misses:increase5m{objective="availability"} >= 10
              unless on (cluster) max_over_time(ALERTS{alertname=~"Wardlock(ShardsDown|NoRouter|NotScraped)", alertstate="firing"}[6m])
            or cluster:wardlock_burn_rate{objective="availability", window="30m"} > 6
              and on (cluster) cluster:wardlock_burn_rate{objective="availability", window="6h"} > 6
              and on (cluster) max_over_time(cluster:wardlock_misses:increase5m{objective="availability"}[30m]) >= 10
              unless on (cluster) max_over_time(ALERTS{alertname=~"Wardlock(ShardsDown|NoRouter|NotScraped)", alertstate="firing"}[36m])
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: &failing >-
            Failed and refused requests use the error budget of {{ $labels.cluster }} {{ printf "%.1f" $value }} times too
            fast{{ range printf `topk(1, sum by (instance, protocol, outcome)
            (rate(wardlock_requests_total{cluster=%q, outcome=~"refused|failed"}[5m]))) > 0` $labels.cluster
            | query }}; most are {{ .Labels.outcome }} on {{ .Labels.instance }}, over {{ .Labels.protocol }}{{ end }}
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsfail

      # This pair uses 10 % of the budget in three days. With less than six hours of history, one failover would exceed it.
      - alert: WardlockRequestsFail
        expr: |
          max by (cluster) (cluster:wardlock_burn_rate{objective="availability", window="3d"}) > 1
            and on (cluster) cluster:wardlock_burn_rate{objective="availability", window="6h"} > 1
            and on (cluster) count_over_time(cluster:wardlock_requests:increase5m[3d] offset 6h)
        labels: {severity: warn}
        annotations:
          summary: *failing
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsfail

      # The same for the latency objective.
      - alert: WardlockRequestsSlow
        expr: |
          max by (cluster) (
            cluster:wardlock_burn_rate{objective="latency", window="5m"} > 14.4
              and on (cluster) cluster:wardlock_burn_rate{objective="latency", window="1h"} > 14.4
              and on (cluster) cluster:wardlock_misses:increase5m{objective="latency"} >= 10
              unless on (cluster) max_over_time(ALERTS{alertname=~"Wardlock(ShardsDown|NoRouter|NotScraped)", alertstate="firing"}[6m])
            or cluster:wardlock_burn_rate{objective="latency", window="30m"} > 6
              and on (cluster) cluster:wardlock_burn_rate{objective="latency", window="6h"} > 6
              and on (cluster) max_over_time(cluster:wardlock_misses:increase5m{objective="latency"}[30m]) >= 10
              unless on (cluster) max_over_time(ALERTS{alertname=~"Wardlock(ShardsDown|NoRouter|NotScraped)", alertstate="firing"}[36m])
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: &slow >-
            Slow requests use the error budget of {{ $labels.cluster }} {{ printf "%.1f" $value }} times too
            fast{{ range printf "topk(1, wardlock_node_delay_seconds{cluster=%q})" $labels.cluster
            | query }}; the longest delay is the {{ .Labels.what }} of {{ .Labels.instance }}, {{ .Value | humanizeDuration }}{{ end }}
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsslow

      - alert: WardlockRequestsSlow
        expr: |
          max by (cluster) (cluster:wardlock_burn_rate{objective="latency", window="3d"}) > 1
            and on (cluster) cluster:wardlock_burn_rate{objective="latency", window="6h"} > 1
            and on (cluster) count_over_time(cluster:wardlock_requests:increase5m[3d] offset 6h)
        labels: {severity: warn}
        annotations:
          summary: *slow
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockrequestsslow

      # Calls that never arrive are in no metric of the cluster.
      - alert: WardlockProbeFails
        expr: |
          probe_success{job="wardlock-probe"} == 0
            unless on (cluster) ALERTS{alertname="WardlockShardsDown"}
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} does not serve {{ $labels.instance }}"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockprobefails

      # Each dead letter is an event that its target has not got.
      - alert: WardlockWebhooksDead
        expr: sum by (cluster) (increase(wardlock_webhook_deliveries_total{result="dead"}[1h])) > 0
        labels: {severity: warn}
        annotations:
          summary: "Webhooks of {{ $labels.cluster }} gave up on {{ $value | humanize }} events within an hour"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockwebhooksdead

      # The age also shows a backup that hangs, which counts no failure. A node without any backup reports the time 0, and
      # gets ten minutes for its first one.
      - alert: WardlockBackupOld
        expr: time() - wardlock_backup_last_success_timestamp_seconds > 3 * (wardlock_backup_interval_seconds > 0)
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.cluster }} has missed three scheduled backups, or has never saved one"
          node: *node
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlockbackupold

      # Without targets all other alerts are silent.
      - alert: WardlockNotScraped
        expr: absent(up{job="wardlock"})
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "Prometheus has no target in the job wardlock"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknotscraped

      # A cluster that has left service discovery has no `up` that could be 0.
      - alert: WardlockNotScraped
        expr: group by (cluster) (last_over_time(up{job="wardlock"}[6h])) unless on (cluster) up{job="wardlock"}
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "All nodes of {{ $labels.cluster }} have disappeared from the targets of Prometheus"
          runbook_url: file:///usr/share/doc/wardlock/deploy/RUNBOOKS.md#wardlocknotscraped
