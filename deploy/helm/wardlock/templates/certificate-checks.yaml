{{- /* Compares the certificates that the values name with those that exist. Under `helm template`, all checks pass. */}}

{{- $name := include "wardlock.name" . }}
{{- $namespace := .Release.Namespace }}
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

{{- range ((((lookup "apps/v1" "StatefulSet" $namespace $name).spec).template).spec).volumes }}
  {{- if has .name (list "tls" "certs") }}
    {{- $present := (.secret).secretName | default ((first ((.projected).sources | default list)).secret).name }}
    {{- $next := eq $source "cert-manager" | ternary (print $name "-client") (include "wardlock.certsSecret" $) }}
    {{- if and (ne $present $next) (not $.Values.certificates.certManager.issuerRef) }}
      {{- $signer := get (dict "generated" (print $name "-ca") "cert-manager" (print $name "-issuer") "secret" $next) $source }}
      {{- $trusted := include "wardlock.authorities" (list $ $present) | fromJsonArray }}
      {{- $new := include "wardlock.authorities" (list $ $signer) | fromJsonArray | default (include "wardlock.authorities" (list $ $next) | fromJsonArray) }}
      {{- $both := concat $trusted $new }}
      {{- if and $trusted (eq (len $both) (len (uniq $both))) }}
        {{- fail (printf "certificates: this change makes a new CA, which the running nodes do not trust: put the CA of the Secret %s into the Secret %s, or uninstall the release and install it again" $present $signer) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
