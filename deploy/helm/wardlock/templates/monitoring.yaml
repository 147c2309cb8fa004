{{- $name := include "wardlock.name" . }}
{{- if .Values.monitoring.monitors }}
{{- range $component, $job := dict "" "wardlock" "router" "wardlock-router" }}
{{- if or (not $component) $.Values.routers.replicas }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "wardlock.metadata" (list $ $component (dict "labels" $.Values.monitoring.labels)) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "wardlock.selector" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: probes
      interval: 15s
      # The rules and dashboards rely on these labels.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: cluster, replacement: {{ $.Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "wardlock.metadata" (list . "" (dict "labels" .Values.monitoring.labels)) | nindent 2 }}
spec:
  groups:
    {{- $recording := .Files.Get "files/recording.yml" | fromYaml }}
    {{- $objectives := dict "availability" "availability" "latency_seconds" "latencySeconds" "latency_share" "latencyShare" }}
    {{- range $rule := (first $recording.groups).rules }}
    {{- with get $.Values.monitoring (get $objectives (trimPrefix "wardlock:objective:" $rule.record)) }}
    {{- $_ := set $rule "expr" (printf "vector(%v)" .) }}
    {{- end }}
    {{- end }}
    {{- concat $recording.groups (.Files.Get "files/alerts.yml" | fromYaml).groups | toYaml | nindent 4 }}
    {{- $jobs := printf "{namespace=%q, cronjob=~\"%s-(certs|access|backup)\"}" .Release.Namespace $name }}
    - name: wardlock.kubernetes
      rules:
        # A pod without an address is no target, so WardlockNodeDown cannot see it.
        - alert: WardlockPodMissing
          expr: count by (cluster) (up{job="wardlock", cluster="{{ .Release.Namespace }}/{{ $name }}"}) < {{ .Values.nodes }}
          for: 10m
          labels: {severity: page}
          annotations:
            summary: {{ quote "Only {{ $value }} nodes of {{ $labels.cluster }} have a running pod" }}
            runbook_url: file:///usr/share/doc/wardlock/deploy/KUBERNETES.md#troubleshooting
        # These metrics come from kube-state-metrics.
        - alert: WardlockJobFails
          expr: |
            kube_cronjob_status_last_schedule_time{{ $jobs }}
              unless kube_cronjob_status_last_schedule_time <= kube_cronjob_status_last_successful_time
          for: 1h
          labels: {severity: warn, cluster: {{ .Release.Namespace }}/{{ $name }}}
          annotations:
            summary: {{ quote "The CronJob {{ $labels.cronjob }} has been failing for an hour" }}
            runbook_url: file:///usr/share/doc/wardlock/deploy/KUBERNETES.md#troubleshooting
{{- end }}

{{- if .Values.monitoring.dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "wardlock.metadata" (list . "dashboards" (dict "labels" .Values.monitoring.dashboardLabels)) | nindent 2 }}
data:
  {{- /* The sidecar writes the files of all ConfigMaps into one directory. */}}
  {{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
  wardlock-{{ base $path }}: {{ $.Files.Get $path | toRawJson }}
  {{- end }}
{{- end }}
