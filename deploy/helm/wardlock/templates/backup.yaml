{{/* The pod of a backup or a restore. Takes (list $ ARGUMENTS MOUNTS VOLUMES), the last two as lists of its own. */}}
{{- define "wardlock.storagePod" -}}
{{- $ := first . }}
{{- $backup := $.Values.backup -}}
automountServiceAccountToken: false
{{- with $backup.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with $backup.tool.image }}
initContainers:
  - name: tool
    image: {{ include "wardlock.image" (list $ .) }}
    command: [cp, {{ quote $backup.tool.path }}, /tools/]
    {{- include "wardlock.restricted" $ | nindent 4 }}
    {{- include "wardlock.jobResources" $ | nindent 4 }}
    volumeMounts:
      - {name: tools, mountPath: /tools}
{{- end }}
containers:
  - name: wardlock
    {{- include "wardlock.container" $ | nindent 4 }}
    args:
      {{- index . 1 | toYaml | nindent 6 }}
    env:
      {{- include "wardlock.jobEnv" $ | nindent 6 }}
      {{- include "wardlock.clientEnv" $ | nindent 6 }}
      - {name: PATH, value: "/tools:/usr/local/bin:/usr/bin:/bin"}
      - {name: HOME, value: /tmp}
      - {name: WARDLOCK_CLUSTER, value: {{ include "wardlock.cluster" $ | trimSuffix (has "--drill" (index . 1) | ternary "-drill" "") | quote }}}
      {{- include "wardlock.extraEnv" (list $backup 6) }}
    {{- with $backup.envSecret }}
    envFrom:
      - secretRef: {name: {{ quote . }}}
    {{- end }}
    {{- include "wardlock.resources" $backup.resources | nindent 4 }}
    volumeMounts:
      {{- concat (index . 2) ($backup.extraVolumeMounts | default list) | toYaml | nindent 6 }}
      - {name: tools, mountPath: /tools, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      {{- if $backup.claimName }}
      - {name: backups, mountPath: /backups}
      {{- end }}
volumes:
  {{- concat (last .) ($backup.extraVolumes | default list) | toYaml | nindent 2 }}
  - {name: tools, emptyDir: {}}
  - {name: tmp, emptyDir: {}}
  {{- with $backup.claimName }}
  - name: backups
    persistentVolumeClaim: {claimName: {{ quote . }}}
  {{- end }}
{{- end }}

{{- define "wardlock.backupPod" -}}
{{- $args := list "backup" "save" "--compress" }}
{{- with .Values.backup }}
{{- if .claimName }}{{ $args = concat $args (list "--dir=/backups" (print "--keep=" (int .keep))) }}{{ end }}
{{- with .upload }}{{ $args = append $args (print "--upload=" .) }}{{ end }}
{{- range .recipients }}{{ $args = append $args (print "--recipient=" .) }}{{ end }}
{{- end }}
{{- $mounts := list (dict "name" "tls" "mountPath" "/certs" "readOnly" true) }}
{{- include "wardlock.storagePod" (list . $args $mounts (include "wardlock.clientVolume" . | fromYamlArray)) }}
{{- end }}

{{- define "wardlock.restorePod" -}}
{{- $mounts := list (dict "name" "data" "mountPath" "/var/lib/wardlock") }}
{{- /* The kubelet creates this directory. A node that finds it without data refuses to bootstrap a cluster. */}}
{{- $mounts = append $mounts (dict "name" "data" "mountPath" "/restore-begun" "subPath" "restore-begun") }}
{{- $claim := dict "claimName" (printf "data-%s-1" (include "wardlock.name" .)) }}
{{- $volumes := list (dict "name" "data" "persistentVolumeClaim" $claim) }}
{{- with .Values.affinity }}
{{- /* This pod decides the zone or machine of node 1's volume. */ -}}
{{ toYaml (dict "affinity" .) }}
{{ end }}
{{- with .Values.restore }}
{{- $source := empty .file | ternary (print "--download=" .download) (print "/backups/" .file) }}
{{- $args := list "backup" "restore" $source "--data-dir=/var/lib/wardlock/data" }}
{{- if not (has "--drill" .args) }}{{ $args = append $args (print "--stopped-at=" .stoppedAt) }}{{ end }}
{{- with .identitySecret }}
{{- $args = append $args "--identity=/identity/identity" }}
{{- $mounts = append $mounts (dict "name" "identity" "mountPath" "/identity" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "identity" "secret" (dict "secretName" . "defaultMode" 0440)) }}
{{- end }}
{{- include "wardlock.storagePod" (list $ (concat $args (.args | default list)) $mounts $volumes) }}
{{- end }}
{{- end }}

{{/* The annotations of an object that outlives its release. */}}
{{- define "wardlock.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}

{{- if .Values.restore.enabled }}
# The StatefulSet finds this claim by its name, after the release has let go of it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- $own := dict "name" (printf "data-%s-1" (include "wardlock.name" .)) "labels" (include "wardlock.selector" (list . "") | fromYaml) }}
  {{- include "wardlock.metadata" (list . "" (set $own "annotations" (include "wardlock.keep" . | fromYaml))) | nindent 2 }}
spec:
  {{- include "wardlock.claimSpec" . | nindent 2 }}
---
{{ include "wardlock.job" (list . "restore" 1) }}
{{- else if and .Values.backup.enabled (not (include "wardlock.offline" .)) }}
{{ include "wardlock.cronJob" (list . "backup" .Values.backup.schedule 3000) }}
{{- end }}
