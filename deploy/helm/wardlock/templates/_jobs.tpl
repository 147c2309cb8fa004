{{/*
A job's pod is the template "wardlock.COMPONENTPod". No job that changes anything is a Helm hook, so Helm, GitOps tools and
`kubectl apply` treat them alike.
*/}}

{{/* Takes the same as "wardlock.podMetadata". */}}
{{- define "wardlock.jobTemplate" -}}
template:
  metadata:
    {{- include "wardlock.podMetadata" . | nindent 4 }}
  spec:
    # A pod that has failed keeps its log.
    restartPolicy: Never
    {{- include "wardlock.pod" (first .) | nindent 4 }}
    {{- include (printf "wardlock.%sPod" (index . 1)) (first .) | nindent 4 }}
{{- end }}

{{/* Takes (list $ COMPONENT RETRIES). A Job is immutable, so each version of it has its own name. */}}
{{- define "wardlock.job" -}}
{{- $template := include "wardlock.jobTemplate" (initial .) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "wardlock.metadata" (list (first .) (printf "%s-%.8s" (index . 1) (sha256sum $template))) | nindent 2 }}
spec:
  backoffLimit: {{ last . }}
  {{- $template | nindent 2 }}
{{- end }}

{{/* Takes (list $ COMPONENT SCHEDULE SECONDS). Without the deadline, a run that hangs would block all later ones. */}}
{{- define "wardlock.cronJob" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "wardlock.metadata" (slice . 0 2) | nindent 2 }}
spec:
  schedule: {{ index . 2 | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ last . }}
      {{- include "wardlock.jobTemplate" (slice . 0 2) | nindent 6 }}
{{- end }}

{{- define "wardlock.jobResources" -}}
resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {memory: 256Mi}
{{- end }}

{{/*
Lets a job's service account write the named objects, and no others. Takes (list $ COMPONENT METADATA RESOURCE NAMES).
`create` can be limited to names because the jobs create with server-side apply.
*/}}
{{- define "wardlock.role" -}}
{{- $ := first . }}
{{- $metadata := include "wardlock.metadata" (slice . 0 3) -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [{{ index . 3 }}]
    resourceNames: {{ toJson (last .) }}
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ (fromYaml $metadata).name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "wardlock.name" $ }}-{{ index . 1 }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}

{{- define "wardlock.jobEnv" -}}
{{ include "wardlock.env" . }}
{{- if eq .Values.logFormat "json" }}
- {name: WARDLOCK_OUTPUT, value: json}
{{- end }}
{{- end }}
