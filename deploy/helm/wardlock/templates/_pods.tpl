{{/* The fields that all pods share. */}}
{{- define "wardlock.pod" -}}
{{- $security := dict }}
{{- range $field, $value := .Values.podSecurityContext }}
  {{- $assigned := and $.Values.openShift (has $field (list "runAsUser" "runAsGroup" "fsGroup")) }}
  {{- if not (or $assigned (kindIs "invalid" $value)) }}{{ $_ := set $security $field $value }}{{ end }}
{{- end }}
{{- $secrets := list }}
{{- range concat ((.Values.global).imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
  {{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) | uniq }}
{{- end -}}
enableServiceLinks: false
{{ merge (dict "securityContext" $security "imagePullSecrets" $secrets) (pick .Values "nodeSelector" "tolerations") | include "wardlock.fields" }}
{{- end }}

{{/* Takes (list $ IMAGE). The first part of an image's name is a registry if it has a dot or a port, or is `localhost`. */}}
{{- define "wardlock.image" -}}
{{- $image := last . }}
{{- with ((first .).Values.global).imageRegistry }}
  {{- $registry := print (trimSuffix "/" .) "/" }}
  {{- if not (hasPrefix $registry $image) }}
    {{- $image = print $registry (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $image "") }}
  {{- end }}
{{- end }}
{{- quote $image }}
{{- end }}

{{/* The fields that all containers with Wardlock's image share. */}}
{{- define "wardlock.container" -}}
image: {{ include "wardlock.image" (list . (print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion))) }}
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

{{/* Takes the `resources` of a container. */}}
{{- define "wardlock.resources" -}}
{{- $resources := dict }}
{{- range $kind, $amounts := . }}
  {{- range $name, $amount := $amounts }}
    {{- $resources = merge $resources (dict $kind (dict $name (include "wardlock.quantity" $amount))) }}
  {{- end }}
{{- end }}
{{- toYaml (dict "resources" $resources) }}
{{- end }}

{{/* The TCP ports of a node or a router. */}}
{{- define "wardlock.ports" -}}
{{- range $name, $port := include "wardlock.clientPorts" . | fromYaml -}}
- {name: {{ $name }}, containerPort: {{ $port }}, protocol: TCP}
{{ end -}}
- {name: probes, containerPort: 7409, protocol: TCP}
{{- end }}

{{/* The environment of all containers with Wardlock's image. */}}
{{- define "wardlock.env" -}}
# In a copy of the namespace these two differ, and the process refuses to start.
- {name: WARDLOCK_SERVICE_NAMESPACE, value: {{ quote .Release.Namespace }}}
{{ include "wardlock.fieldEnv" (list "POD_NAMESPACE" "metadata.namespace") }}
{{- if ne .Values.logFormat "text" }}
- {name: WARDLOCK_LOG_FORMAT, value: {{ .Values.logFormat }}}
{{- end }}
{{- end }}

{{/* Takes (list VARIABLE FIELD). */}}
{{- define "wardlock.fieldEnv" -}}
- name: {{ first . }}
  valueFrom:
    fieldRef: {apiVersion: v1, fieldPath: {{ last . | quote }}}
{{- end }}

{{/* The environment of a command that calls the cluster, with a client certificate in /certs. */}}
{{- define "wardlock.clientEnv" -}}
- {name: WARDLOCK_SERVER, value: {{ include "wardlock.seeds" . | quote }}}
- {name: WARDLOCK_CERTS, value: /certs}
{{- end }}

{{/* The `extraEnv` of a section of the values, as the API server stores it. Takes (list SECTION INDENT). */}}
{{- define "wardlock.extraEnv" -}}
{{- range (first .).extraEnv }}
  {{- $variable := include "wardlock.fields" . | fromYaml }}
  {{- with ($variable.valueFrom).fieldRef }}{{ $_ := set . "apiVersion" "v1" }}{{ end }}
  {{- list $variable | toYaml | nindent (last $) }}
{{- end }}
{{- end }}
