{{- define "wardlock.certsSecret" -}}
{{ .Values.certificates.secretName | default (printf "%s-certs" (include "wardlock.name" .)) }}
{{- end }}

{{/* The names by which clients reach a gateway, separated by commas. `localhost` is for `kubectl port-forward`. */}}
{{- define "wardlock.hosts" -}}
{{- $hosts := list "localhost" }}
{{- range list (include "wardlock.apiService" .) (print (include "wardlock.name" .) "-router") (include "wardlock.nodesService" .) }}
{{- $name := print . "." $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $name (print $name ".svc") (print $name ".svc." $.Values.clusterDomain)) }}
{{- end -}}
{{ concat $hosts (.Values.certificates.hosts | default list) | uniq | join "," }}
{{- end }}

{{/* The names of all certificates, separated by spaces. */}}
{{- define "wardlock.holders" -}}
client{{ range until (int .Values.nodes) }} node-{{ add1 . }}{{ end }}{{ if .Values.routers.replicas }} router{{ end }}
{{- end }}

{{/*
A volume of certificate files. Takes (list $ VOLUME FILES), where FILES maps each path to a file such as `node-1.key`.
No file is optional: the kubelet would create a directory for a missing subPath, which then hides the file for good.
*/}}
{{- define "wardlock.filesVolume" -}}
{{- $ := first . -}}
- name: {{ index . 1 }}
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- if eq $.Values.certificates.source "cert-manager" }}
      {{- range $path, $file := last . }}
      {{- $holder := trimSuffix (ext $file) $file }}
      {{- $key := eq $holder "ca" | ternary "ca.crt" (hasSuffix ".key" $file | ternary "tls.key" "tls.crt") }}
      - secret:
          name: {{ include "wardlock.name" $ }}-{{ eq $holder "ca" | ternary "client" $holder }}
          items: [{key: {{ $key }}, path: {{ $path }}}]
      {{- end }}
      {{- else }}
      - secret:
          name: {{ include "wardlock.certsSecret" $ }}
          items:
            {{- range $path, $file := last . }}
            - {key: {{ $file }}, path: {{ $path }}}
            {{- end }}
      {{- end }}
      {{- if hasKey (last .) "ca.pem" }}
      - secret:
          name: {{ include "wardlock.certsSecret" $ }}
          optional: true
          items: [{key: clients-ca.pem, path: clients-ca.pem}]
      {{- end }}
{{- end }}

{{/* The volume `tls` with the administrator's certificate. */}}
{{- define "wardlock.clientVolume" -}}
{{ include "wardlock.filesVolume" (list . "tls" (dict "ca.pem" "ca.pem" "client.pem" "client.pem" "client.key" "client.key")) }}
{{- end }}

{{- define "wardlock.nodeCertVolumes" -}}
{{- $files := dict "ca.pem" "ca.pem" "client.pem" "client.pem" "client.key" "client.key" }}
{{- $keys := dict }}
{{- range until (int .Values.nodes) }}
{{- $node := printf "node-%d" (add1 .) }}
{{- $_ := set $files (print $node ".pem") (print $node ".pem") }}
{{- $_ := set $keys (print $node ".key") (print $node ".key") }}
{{- end -}}
{{ include "wardlock.filesVolume" (list . "tls" $files) }}
{{ include "wardlock.filesVolume" (list . "keys" $keys) }}
{{- end }}

{{- define "wardlock.nodeCertMounts" -}}
# Without subPath, so that renewed certificates arrive.
- {name: tls, mountPath: /certs, readOnly: true}
# Only this node's key. Such a mount is never updated, so a renewal keeps the key.
- {name: keys, mountPath: /keys/node.key, subPathExpr: node-$(WARDLOCK_NODE).key, readOnly: true}
{{- end }}

{{/* The CAs in an existing Secret, as a JSON array. Takes (list $ SECRET). */}}
{{- define "wardlock.authorities" -}}
{{- $data := (lookup "v1" "Secret" (first .).Release.Namespace (last .)).data | default dict }}
{{- $pem := get $data "ca.pem" | default (get $data "ca.crt") | b64dec | nospace }}
{{- regexFindAll "BEGINCERTIFICATE-----[^-]+" $pem -1 | uniq | toJson }}
{{- end }}
