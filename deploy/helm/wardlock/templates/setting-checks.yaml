{{- /* The rules of `wardlock node --check` for `settings`, so that they also hold at an install, and without hooks. */}}

{{- $settings := .Values.settings | default dict }}
{{- $numbers := dict "heartbeat_ms" 150 "election_min_ms" 170 "election_max_ms" 300 "disk_low_mark_mib" 512 "disk_reserve_mib" 64 }}
{{- $milliseconds := dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000 "d" 86400000 }}
{{- range $key, $value := $settings }}
  {{- $unit := regexFind "_m?s$" $key | trimPrefix "_" | default (eq $key "max_connection_age" | ternary "s" "") }}
  {{- if and $unit (kindIs "string" $value) }}
    {{- if not (regexMatch "^([0-9]*\\.?[0-9]+|([0-9]+(\\.[0-9]+)? ?(ms|s|m|h|d) ?)+)$" (trim $value)) }}
      {{- fail (printf "settings.%s: %q must be a duration, such as 500ms or 10m" $key $value) }}
    {{- end }}
    {{- $sum := 0 }}
    {{- range regexFindAll "[0-9.]+[a-z]*" (nospace $value) -1 }}
      {{- $sum = addf $sum (mulf (regexFind "[0-9.]+" .) (get $milliseconds (regexFind "[a-z]+" . | default $unit))) }}
    {{- end }}
    {{- $value = divf $sum (get $milliseconds $unit) | ceil }}
  {{- end }}
  {{- $_ := set $numbers $key (int $value) }}
{{- end }}

{{- range $key, $range := dict "heartbeat_ms" (list 1 60000) "election_max_ms" (list 1 60000) "max_session_ttl_s" (list 1 86400) "webhook_retry_s" (list 0 604800) }}
  {{- if and (hasKey $numbers $key) (or (lt (get $numbers $key) (first $range)) (gt (get $numbers $key) (last $range))) }}
    {{- fail (printf "settings.%s: %d must be between %d and %d" $key (get $numbers $key) (first $range) (last $range)) }}
  {{- end }}
{{- end }}
{{- range $low, $high := dict "heartbeat_ms" "election_min_ms" "election_min_ms" "election_max_ms" "disk_reserve_mib" "disk_low_mark_mib" }}
  {{- if ge (get $numbers $low) (get $numbers $high) }}
    {{- fail (printf "settings.%s: %d must be less than settings.%s, which is %d" $low (get $numbers $low) $high (get $numbers $high)) }}
  {{- end }}
{{- end }}
{{- $elections := add $numbers.election_min_ms $numbers.election_max_ms }}
{{- if ge (mul $numbers.heartbeat_ms 5) (mul $elections 2) }}
  {{- fail (printf "settings.heartbeat_ms: %d × 2.5 must be less than election_min_ms + election_max_ms = %d" $numbers.heartbeat_ms $elections) }}
{{- end }}
{{- if gt (int $settings.replicas) (int .Values.nodes) }}
  {{- fail (printf "settings.replicas: %v replicas need as many nodes, but there are %v" $settings.replicas .Values.nodes) }}
{{- end }}

{{- if not (regexMatch "^[\\w.-]{1,64}$" (include "wardlock.cluster" .)) }}
  {{- fail (printf "settings.cluster: %q must be 1 to 64 letters, digits, '-', '_' or '.'" $settings.cluster) }}
{{- end }}
{{- range $key, $origins := pick $settings "webhook_targets" "webhook_private_targets" "http_origins" }}
  {{- range $origins }}
    {{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" | default "443" | atoi }}
    {{- if or (not (regexMatch "(?i)^https?://([\\w.-]+|\\[[0-9a-f:.]+\\])(:[0-9]+)?$" .)) (eq $port 0) (gt $port 65535) }}
      {{- /* The value is not shown, because the path of a webhook's URL is often its secret. */}}
      {{- fail (printf "settings.%s: write each as http(s)://HOST or http(s)://HOST:PORT, without a path or a final slash" $key) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with $file := $settings.webhook_ca }}
  {{- $isMounted := regexMatch "^/(etc/ssl/|certs/(clients-)?ca\\.pem$)" $file }}
  {{- range $.Values.extraVolumeMounts }}
    {{- $isMounted = or $isMounted (hasPrefix (print (clean .mountPath) "/") (print $file "/")) }}
  {{- end }}
  {{- if not $isMounted }}
    {{- fail "settings.webhook_ca must be the path of a PEM file that extraVolumes and extraVolumeMounts put into the pod" }}
  {{- end }}
{{- end }}
