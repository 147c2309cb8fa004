# Scrapes Wardlock. Write your hosts into nodes.yml and routers.yml beside this file.
# The rules and dashboards rely on the names of the jobs and on the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [recording.yml, alerts.yml]

# Without an Alertmanager, alerts show only on the pages of Prometheus and Grafana.
# alerting:
#   alertmanagers:
#     - static_configs: [{targets: ["localhost:9093"]}]

scrape_configs:
  - job_name: wardlock
    file_sd_configs:
      - files: [nodes.yml]
  - job_name: wardlock-router
    file_sd_configs:
      - files: [routers.yml]
  # The view from outside: a blackbox exporter beside your clients calls the URLs in probes.yml.
  - job_name: wardlock-probe
    metrics_path: /probe
    params: {module: [wardlock]}
    file_sd_configs:
      - files: [probes.yml]
    relabel_configs:
      - {source_labels: [__address__], target_label: __param_target}
      - {source_labels: [__address__], target_label: instance}
      - {source_labels: [exporter], target_label: __address__}
