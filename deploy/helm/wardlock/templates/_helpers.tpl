{{/* The name of the StatefulSet, and the prefix of the other objects' names. */}}
{{- define "wardlock.name" -}}
{{ .Release.Name }}{{ if not (contains "wardlock" .Release.Name) }}-wardlock{{ end }}
{{- end }}

{{/* The release `wardlock` has the Services of the 0.2.0 manifest, whose names have no prefix. */}}
{{- define "wardlock.nodesService" -}}
{{ if ne .Release.Name "wardlock" }}{{ include "wardlock.name" . }}-{{ end }}nodes
{{- end }}

{{- define "wardlock.apiService" -}}
{{ if ne .Release.Name "wardlock" }}{{ include "wardlock.name" . }}-{{ end }}api
{{- end }}

{{- define "wardlock.apiHost" -}}
{{ include "wardlock.apiService" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Takes (list $ NUMBER). */}}
{{- define "wardlock.nodeHost" -}}
{{- $ := first . -}}
{{ include "wardlock.name" $ }}-{{ last . }}.{{ include "wardlock.nodesService" $ }}.{{ $.Release.Namespace }}.svc
{{- end }}

{{/* The QUIC addresses of the first three nodes, from which a client learns the others. */}}
{{- define "wardlock.seeds" -}}
{{ range until 3 }}{{ if . }},{{ end }}{{ include "wardlock.nodeHost" (list $ (add1 .)) }}:7401{{ end }}
{{- end }}

{{/*
The next four take (list $ COMPONENT), where the nodes' component is "". A StatefulSet's selector is immutable, and that
of 0.2.0 has only this label, so its value must tell releases and components apart.
*/}}
{{- define "wardlock.selector" -}}
app.kubernetes.io/name: {{ include "wardlock.name" (first .) }}{{ with last . }}-{{ . }}{{ end }}
{{- end }}

{{- define "wardlock.metadata" -}}
name: {{ include "wardlock.name" (first .) }}{{ with last . }}-{{ . }}{{ end }}
{{ include "wardlock.namespaceAndLabels" (first .) }}
{{- end }}

{{- define "wardlock.podLabels" -}}
{{ include "wardlock.selector" . }}
{{ include "wardlock.labels" (first .) }}
{{- with (first .).Values.podLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "wardlock.podMetadata" -}}
labels:
  {{- include "wardlock.podLabels" . | nindent 2 }}
{{- with (first .).Values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* No label has a version, so a new chart alone restarts no pod. */}}
{{- define "wardlock.labels" -}}
app.kubernetes.io/part-of: {{ include "wardlock.name" . }}
{{- end }}

{{- define "wardlock.namespaceAndLabels" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "wardlock.labels" . | nindent 2 }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "wardlock.pod" -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" }}
{{- if $value }}
{{ toYaml (dict $field $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers with Wardlock's image share. */}}
{{- define "wardlock.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{ include "wardlock.restricted" . }}
{{- end }}

{{- define "wardlock.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The ports of the Service `api`, by name. */}}
{{- define "wardlock.clientPorts" -}}
https: 7400
{{ if .Values.redis.enabled }}redis: 6379{{ end }}
{{ if .Values.etcd.enabled }}etcd: 2379{{ end }}
{{- end }}

{{/* The Service of the nodes' gateways or of the routers, without its name. Takes (list $ COMPONENT). */}}
{{- define "wardlock.gatewayService" -}}
{{- $ := first . }}
  {{- include "wardlock.namespaceAndLabels" $ | nindent 2 }}
  {{- with $.Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $.Values.service.type }}
  selector:
    {{- include "wardlock.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "wardlock.clientPorts" $ | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}

{{/* The TCP ports of a node or a router. */}}
{{- define "wardlock.ports" -}}
{{- range $name, $port := include "wardlock.clientPorts" . | fromYaml -}}
- {name: {{ $name }}, containerPort: {{ $port }}}
{{ end -}}
- {name: probes, containerPort: 7409}
{{- end }}

{{/* The environment of a job that calls the cluster. It mounts "wardlock.clientVolume" at /certs. */}}
{{- define "wardlock.clientEnv" -}}
- {name: WARDLOCK_SERVER, value: {{ include "wardlock.seeds" . | quote }}}
- {name: WARDLOCK_CERTS, value: /certs}
{{- end }}

{{/* A flat map as TOML. `toToml` would write the integers of a values file as floats. */}}
{{- define "wardlock.toml" -}}
{{- range $key, $value := . }}
{{ $key }} = {{ toRawJson $value }}
{{- end }}
{{- end }}

{{/* The nodes' configuration file, without the members. */}}
{{- define "wardlock.settings" -}}
data_dir = "/var/lib/wardlock/data"
certs = "/certs"
listen_quic = "0.0.0.0:7401"
listen_http = "0.0.0.0:7400"
listen_probes = "0.0.0.0:7409"
shards = {{ .Values.shards }}
{{- if .Values.redis.enabled }}
redis_listen = "0.0.0.0:6379"
{{- end }}
{{- include "wardlock.toml" .Values.settings }}
{{- end }}

{{/* Settings that 0.2.0 lacks. A pod of 0.2.0 that restarts during an upgrade would reject them in the shared file. */}}
{{- define "wardlock.nodeEnv" -}}
- {name: WARDLOCK_KEY_FILE, value: /keys/node.key}
{{- if ne .Values.logFormat "text" }}
- {name: WARDLOCK_LOG_FORMAT, value: {{ .Values.logFormat }}}
{{- end }}
{{- if .Values.etcd.enabled }}
- {name: WARDLOCK_ETCD_LISTEN, value: "0.0.0.0:2379"}
{{- end }}
{{- end }}

{{- define "wardlock.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.storage.size }}}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "wardlock.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "wardlock.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "wardlock.selector" . | nindent 6 }}
{{- end }}
