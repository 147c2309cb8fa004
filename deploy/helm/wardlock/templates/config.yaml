apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "wardlock.metadata" (list . "") | nindent 2 }}
data:
  wardlock.toml: |
    {{- include "wardlock.settings" . | nindent 4 }}

    [peers]
    {{- range until (int .Values.nodes) }}
    {{ add1 . }} = "{{ include "wardlock.nodeHost" (list $ (add1 .)) }}:7401"
    {{- end }}
