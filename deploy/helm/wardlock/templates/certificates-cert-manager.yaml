{{- if eq .Values.certificates.source "cert-manager" }}
{{- $name := include "wardlock.name" . }}
{{- $options := .Values.certificates.certManager }}
{{- if not $options.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "wardlock.metadata" (list . "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "wardlock.metadata" (list . "issuer") | nindent 2 }}
spec:
  secretName: {{ $name }}-issuer
  issuerRef: {name: {{ $name }}-self-signed}
  isCA: true
  commonName: Wardlock
  duration: 87600h0m0s
  # With the same key, certificates from before and after a renewal of the CA trust each other.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "wardlock.metadata" (list . "issuer") | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-issuer}
{{- end }}
{{- $hosts := list }}
{{- $addresses := list }}
{{- range include "wardlock.hosts" . | splitList "," }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- range include "wardlock.holders" . | splitList " " }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "wardlock.metadata" (list $ .) | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ . }}
  issuerRef: {{ $options.issuerRef | default (dict "name" (print $name "-issuer")) | toJson }}
  duration: {{ $options.duration }}0m0s
  {{- $identity := eq . "router" | ternary "router.client.wardlock" (print . ".wardlock") }}
  commonName: {{ $identity }}
  {{- if eq . "client" }}
  dnsNames: [{{ $identity }}]
  usages: [digital signature, client auth]
  {{- else }}
  dnsNames: {{ prepend $hosts $identity | toJson }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, server auth, client auth]
  {{- end }}
  {{- /* A running node never sees a new key. */}}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: {{ hasPrefix "node-" . | ternary "Never" "Always" }}}
{{- end }}
{{- end }}
