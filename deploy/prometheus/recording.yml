# The objectives, and the ratios that alerts.yml judges. Each ratio uses the edge of a bucket, which is exact where a
# quantile is an estimate. Without traffic a ratio is NaN, which exceeds no threshold.
groups:
  - name: wardlock.recording
    rules:
      # Set your objectives in these three rules. The alerts and the overview follow them.
      # The share of requests that neither fail nor are refused.
      - record: wardlock:objective:availability
        expr: vector(0.999)
      # One of 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25 and 0.5, which are the edges of buckets.
      - record: wardlock:objective:latency_seconds
        expr: vector(0.01)
      # The share of requests that take at most this long.
      - record: wardlock:objective:latency_share
        expr: vector(0.99)

      - record: cluster:wardlock_requests:increase5m
        expr: sum by (cluster) (increase(wardlock_requests_total[5m]))

      # The requests that have missed each objective.
      - record: cluster:wardlock_misses:increase5m
        labels: {objective: availability}
        expr: sum by (cluster) (increase(wardlock_requests_total{outcome=~"refused|failed"}[5m]))
      - record: cluster:wardlock_misses:increase5m
        labels: {objective: latency}
        expr: |
          sum by (cluster) (increase(wardlock_request_latency_seconds_count[5m]))
            - sum by (cluster) (
              increase(wardlock_request_latency_seconds_bucket[5m])
                and on (le) count_values("le", wardlock:objective:latency_seconds)
            )

      # The number of requests whose error budget those misses have used up.
      - record: cluster:wardlock_budget_spent:increase5m
        expr: |
          cluster:wardlock_misses:increase5m{objective="availability"} / (1 - scalar(wardlock:objective:availability))
            or cluster:wardlock_misses:increase5m{objective="latency"} / (1 - scalar(wardlock:objective:latency_share))

      # At a burn rate of 1, the error budget lasts exactly for its period.
      - record: cluster:wardlock_burn_rate
        labels: {window: 5m}
        expr: cluster:wardlock_budget_spent:increase5m / on (cluster) group_left () cluster:wardlock_requests:increase5m
      - record: cluster:wardlock_burn_rate
        labels: {window: 30m}
        expr: |
          sum_over_time(cluster:wardlock_budget_spent:increase5m[30m])
            / on (cluster) group_left () sum_over_time(cluster:wardlock_requests:increase5m[30m])
      - record: cluster:wardlock_burn_rate
        labels: {window: 1h}
        expr: |
          sum_over_time(cluster:wardlock_budget_spent:increase5m[1h])
            / on (cluster) group_left () sum_over_time(cluster:wardlock_requests:increase5m[1h])
      - record: cluster:wardlock_burn_rate
        labels: {window: 6h}
        expr: |
          sum_over_time(cluster:wardlock_budget_spent:increase5m[6h])
            / on (cluster) group_left () sum_over_time(cluster:wardlock_requests:increase5m[6h])
      - record: cluster:wardlock_burn_rate
        labels: {window: 3d}
        expr: |
          sum_over_time(cluster:wardlock_budget_spent:increase5m[3d])
            / on (cluster) group_left () sum_over_time(cluster:wardlock_requests:increase5m[3d])

      - record: instance:wardlock_slow_fsyncs:ratio_rate5m
        expr: |
          1 - sum by (cluster, instance) (rate(wardlock_log_fsync_duration_seconds_bucket{le="0.05"}[5m]))
            / sum by (cluster, instance) (rate(wardlock_log_fsync_duration_seconds_count[5m]))

      # Rust clients export this histogram, too. The nodes count each keep-alive once.
      - record: cluster:wardlock_late_keepalives:ratio_rate5m
        expr: |
          sum by (cluster) (rate(wardlock_session_keepalive_margin_ratio_bucket{job="wardlock", le="0.2"}[5m]))
            / sum by (cluster) (rate(wardlock_session_keepalive_margin_ratio_count{job="wardlock"}[5m]))
