{{- /* Compares the values with the objects that exist. Under `helm template`, `lookup` finds nothing, and all checks pass. */}}

{{- $name := include "wardlock.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace $name }}

{{- if .Values.restore.enabled }}
  {{- if or $nodes (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-2" $name)) }}
    {{- fail "a restore makes a new cluster: uninstall the old one and delete its volume claims first" }}
  {{- end }}
{{- else if $nodes }}
  {{- $claim := (first $nodes.spec.volumeClaimTemplates).spec }}
  {{- $size := $claim.resources.requests.storage }}
  {{- /* The API server rewrites 1024Gi as 1Ti, so only sizes with the same unit are compared. */}}
  {{- $sameUnit := eq (trimAll "0123456789" $size) (trimAll "0123456789" .Values.storage.size) }}
  {{- $class := $claim.storageClassName | default "" }}
  {{- if or (and $sameUnit (ne $size .Values.storage.size)) (ne $class .Values.storage.className) }}
    {{- fail (printf "storage: Kubernetes cannot change the size %s or the class %q of a StatefulSet; see \"Grow the volumes\" in deploy/KUBERNETES.md" $size $class) }}
  {{- end }}
  {{- range $nodes.spec.template.spec.volumes }}
    {{- if and (has .name (list "tls" "certs")) (ne (contains "tls.crt" (toJson .)) (eq $.Values.certificates.source "cert-manager")) }}
      {{- if and (ne $.Values.certificates.source "secret") (not $.Values.certificates.certManager.issuerRef) }}
        {{- fail "certificates.source: this change makes a new CA, which the running nodes do not trust" }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- else }}
  {{- range (lookup "batch/v1" "Job" $namespace "").items }}
    {{- if and (hasPrefix (print $name "-restore-") .metadata.name) (not .status.succeeded) }}
      {{- fail (printf "the job %s has not completed the restore, so the nodes would start an empty cluster" .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $source := .Values.certificates.source }}
{{- if or (eq $source "secret") (and (eq $source "generated") (not (lookup "v1" "Secret" $namespace (print $name "-ca")))) }}
  {{- with $secret := lookup "v1" "Secret" $namespace (include "wardlock.certsSecret" .) }}
    {{- range $holder := include "wardlock.holders" $ | splitList " " }}
      {{- range list "ca.pem" (print $holder ".pem") (print $holder ".key") }}
        {{- if not (hasKey ($secret.data | default dict) .) }}
          {{- $other := eq $source "secret" | ternary "" (printf ", or put ca.pem and ca.key into the Secret %s-ca" $name) }}
          {{- fail (printf "the Secret %s has no %s: add it%s" $secret.metadata.name . $other) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
