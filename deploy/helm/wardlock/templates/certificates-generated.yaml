{{- define "wardlock.certsPod" -}}
serviceAccountName: {{ include "wardlock.name" . }}-certs
containers:
  - name: wardlock
    {{- include "wardlock.container" . | nindent 4 }}
    args:
      - kubernetes
      - certs
      - --secret={{ include "wardlock.certsSecret" . }}
      - --ca-secret={{ include "wardlock.name" . }}-ca
      - --nodes={{ .Values.nodes }}
      - {{ printf "--hosts=%s" (include "wardlock.hosts" .) | quote }}
      {{- if .Values.routers.replicas }}
      - --router
      {{- end }}
    env:
      {{- include "wardlock.jobEnv" . | nindent 6 }}
    {{- include "wardlock.jobResources" . | nindent 4 }}
{{- end }}

{{- if eq .Values.certificates.source "generated" }}
{{- $secrets := list (include "wardlock.certsSecret" .) (printf "%s-ca" (include "wardlock.name" .)) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "wardlock.metadata" (list . "certs") | nindent 2 }}
---
{{ include "wardlock.role" (list . "certs" dict "secrets" $secrets) }}
---
{{ include "wardlock.job" (list . "certs" 10) }}
---
{{ include "wardlock.cronJob" (list . "certs" "17 3 * * *" 600) }}
{{- end }}
