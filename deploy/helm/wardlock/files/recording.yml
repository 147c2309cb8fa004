# The ratios that alerts.yml judges. Each uses the edge of a bucket, which is exact where a quantile is an estimate.
# Without traffic a ratio is NaN, which exceeds no threshold.
groups:
  - name: wardlock.recording
    rules:
      - record: cluster:wardlock_slow_commits:ratio_rate5m
        expr: |
          1 - sum by (cluster) (rate(wardlock_commit_duration_seconds_bucket{le="0.1"}[5m]))
            / sum by (cluster) (rate(wardlock_commit_duration_seconds_count[5m]))

      - record: instance:wardlock_slow_fsyncs:ratio_rate5m
        expr: |
          1 - sum by (cluster, instance) (rate(wardlock_log_fsync_duration_seconds_bucket{le="0.05"}[5m]))
            / sum by (cluster, instance) (rate(wardlock_log_fsync_duration_seconds_count[5m]))

      # Rust clients export this histogram, too. The nodes count each keep-alive once.
      - record: cluster:wardlock_late_keepalives:ratio_rate5m
        expr: |
          sum by (cluster) (rate(wardlock_session_keepalive_margin_ratio_bucket{job="wardlock", le="0.2"}[5m]))
            / sum by (cluster) (rate(wardlock_session_keepalive_margin_ratio_count{job="wardlock"}[5m]))

      # The window is shorter than the `for` of its alert, so that the errors of one failover wake no operator.
      - record: cluster:wardlock_failed_requests:ratio_rate2m
        expr: |
          sum by (cluster) (rate(wardlock_request_duration_seconds_count{op!~"livez|readyz|metrics", code=~"5.."}[2m]))
            / sum by (cluster) (rate(wardlock_request_duration_seconds_count{op!~"livez|readyz|metrics"}[2m]))
