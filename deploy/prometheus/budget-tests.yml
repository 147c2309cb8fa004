# promtool test rules budget-tests.yml
# The cases that take hours, with a scrape and an evaluation each minute.
rule_files: [recording.yml, alerts.yml]
evaluation_interval: 1m
group_eval_order: [wardlock.recording, wardlock.alerts]

tests:
  - name: an outage of 15 seconds in every hour warns without a break, and never pages
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x540
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+5975x540
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0x57 1500x59 3000x59 4500x59 6000x59 7500x59 9000x59 10500x59 12000x59 13500x59
    promql_expr_test:
      - eval_time: 9h
        expr: absent(count(max_over_time(ALERTS{alertstate="firing", severity="page"}[1d])))
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 9h
        expr: sum(count_over_time(ALERTS{alertstate="firing", severity="warn"}[2h])) >= bool 120
        exp_samples: [{labels: '{}', value: 1}]

  - name: six seconds of failures in every ten minutes page once, without a break
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x720
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+5940x720
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: >-
          0x360 600x9 1200x9 1800x9 2400x9 3000x9 3600x9 4200x9 4800x9 5400x9 6000x9 6600x9 7200x9 7800x9 8400x9 9000x9
          9600x9 10200x9 10800x9 11400x9 12000x9 12600x9 13200x9 13800x9 14400x9 15000x9 15600x9 16200x9 16800x9 17400x9
          18000x9 18600x9 19200x9 19800x9 20400x9 21000x9 21600x9
    promql_expr_test:
      - eval_time: 9h
        expr: absent(count(max_over_time(ALERTS{alertstate="firing", severity="page"}[1d])))
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 12h
        expr: sum(count_over_time(ALERTS{alertstate="firing", severity="page"}[2h])) >= bool 120
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 12h
        expr: sum(changes(ALERTS_FOR_STATE{severity="page"}[5h])) == bool 0
        exp_samples: [{labels: '{}', value: 1}]

  - name: a permanent 99.8 % warns once there are six hours of history
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x370
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+998x370
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="failed"}'
        values: 0+2x370
    promql_expr_test:
      - eval_time: 6h
        expr: absent(count(max_over_time(ALERTS{alertstate="firing", severity="warn"}[1d])))
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 6h5m
        expr: count(max_over_time(ALERTS{alertstate="firing", severity="warn"}[1d]))
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 6h5m
        expr: absent(count(max_over_time(ALERTS{alertstate="firing", severity="page"}[1d])))
        exp_samples: [{labels: '{}', value: 1}]

  - name: an hour without any node counts as failed, and pages only as an outage
    interval: 1m
    input_series:
      - series: 'up{job="wardlock", cluster="c", instance="n1"}'
        values: 1x120 0x59 1x60
      - series: 'wardlock_requests_total{job="wardlock", cluster="c", instance="n1", protocol="quic", kind="acquire", outcome="served"}'
        values: 0+1000x120 stale _x59 0+1000x60
    promql_expr_test:
      - eval_time: 3h
        expr: sum(cluster:wardlock_burn_rate{objective="availability", window="1h"}) > bool 900
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 4h
        expr: abs(sum(cluster:wardlock_burn_rate{objective="availability", window="6h"}) - 250) < bool 15
        exp_samples: [{labels: '{}', value: 1}]
      - eval_time: 4h
        expr: absent(count(max_over_time(ALERTS{alertstate="firing", alertname="WardlockRequestsFail"}[1d])))
        exp_samples: [{labels: '{}', value: 1}]
