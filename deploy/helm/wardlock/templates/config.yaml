{{- $annotations := dict "helm.sh/resource-policy" "keep" }}
# It stays with the volumes, so that the next installation can compare its values with theirs.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "wardlock.metadata" (list . "" (dict "annotations" $annotations)) | nindent 2 }}
data:
  wardlock.toml: |
    {{- include "wardlock.configFile" . | nindent 4 | replace "    \n" "\n" }}
---
# Once nodes run, the API server refuses another name, and a return to a restore or a recovery. A tool that gets this error
# deletes nothing.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "wardlock.metadata" (list . "cluster" (dict "annotations" (dict "argocd.argoproj.io/sync-wave" "-1"))) | nindent 2 }}
immutable: {{ empty (include "wardlock.offline" .) }}
data:
  name: {{ include "wardlock.cluster" . | quote }}
