{{- /* Formats and relations of values. The schema could report them only as a regular expression or a failed `oneOf`. */}}

{{- $name := include "wardlock.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
  {{- fail (printf "choose another release name: %q must start with a letter, and have at most 45 letters, digits and dashes" $name) }}
{{- end }}
{{- if not (regexMatch "^([1-9][0-9]*(\\.[0-9]+)?[GT]|[1-9][0-9]{3,}M)i?$" .Values.storage.size) }}
  {{- fail (printf "storage.size: %q must be a size of at least 1Gi, such as 20Gi" .Values.storage.size) }}
{{- end }}
{{- if regexMatch "[:@][^/]*$" .Values.image.repository }}
  {{- fail "image.repository: put the tag or digest into image.tag" }}
{{- else if contains "://" .Values.image.repository }}
  {{- fail "image.repository: write it without a scheme, such as registry.example.net/wardlock" }}
{{- else if not (regexMatch "^(\\w[\\w.-]*(@\\w+:[0-9a-f]+)?)?$" .Values.image.tag) }}
  {{- fail (printf "image.tag: write %q as TAG or TAG@sha256:DIGEST" .Values.image.tag) }}
{{- end }}
{{- range $section, $values := dict "" .Values "routers." .Values.routers "backup." .Values.backup }}
  {{- range $kind, $amounts := $values.resources }}
    {{- /* Kubernetes accepts 512 as bytes, and 512m as half a byte. */}}
    {{- if and $amounts.memory (not (regexMatch "^[0-9.]+([MGT]i?|Ki|k)$" (toString $amounts.memory))) }}
      {{- fail (printf "%sresources.%s.memory: %v must be a size such as 512Mi or 2Gi" $section $kind $amounts.memory) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $path := list "certificates.secretName" "backup.claimName" "backup.envSecret" "restore.identitySecret" }}
  {{- $keys := splitList "." $path }}
  {{- if not (regexMatch "^[a-z0-9.-]*$" (index $.Values (first $keys) (last $keys))) }}
    {{- /* The value is not shown, because it may be the secret itself. */}}
    {{- fail (printf "%s must be the name of an object in the namespace %s, not its content or a path" $path $.Release.Namespace) }}
  {{- end }}
{{- end }}
{{- if gt (int (.Values.settings).replicas) (int .Values.nodes) }}
  {{- fail (printf "settings.replicas: %v replicas need as many nodes, but there are %v" .Values.settings.replicas .Values.nodes) }}
{{- end }}
{{- range $label, $_ := pick (.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/part-of" }}
  {{- fail (printf "podLabels: the chart selects its pods by %s, so it cannot be changed" $label) }}
{{- end }}
{{- range $key, $value := .Values.settings }}
  {{- if and (regexMatch "_m?s$" $key) (kindIs "string" $value) (not (regexMatch "^([0-9.]+ ?(ms|s|m|h|d)? ?)+$" $value)) }}
    {{- fail (printf "settings.%s: %q must be a duration, such as 500ms or 10m" $key $value) }}
  {{- end }}
{{- end }}
{{- range $section, $values := pick .Values "access" "backup" }}
  {{- if not (regexMatch "^(@.+|\\S+( +\\S+){4})$" $values.schedule) }}
    {{- fail (printf "%s.schedule: %q must be a cron schedule with five fields, such as \"0 * * * *\"" $section $values.schedule) }}
  {{- end }}
{{- end }}

{{- with .Values.certificates }}
  {{- if and (eq .source "generated") (eq .secretName (print $name "-ca")) }}
    {{- fail (printf "certificates.secretName: %s holds the CA's key, so choose another name" .secretName) }}
  {{- end }}
  {{- range .hosts }}
    {{- if not (regexMatch "^((\\*\\.)?[A-Za-z0-9.-]+|([0-9A-Fa-f]*:){2}[0-9A-Fa-f:]*)$" .) }}
      {{- fail (printf "certificates.hosts: %q must be a host name or an IP address, without a scheme or a port" .) }}
    {{- else if regexMatch "^(node-[0-9]+|(.*\\.)?client|\\*)\\.wardlock$" (lower .) }}
      {{- fail (printf "certificates.hosts: %q would be taken for the identity of a node or a client" .) }}
    {{- end }}
  {{- end }}
  {{- if and .certManager.issuerRef (or (ne .source "cert-manager") (not .certManager.issuerRef.name)) }}
    {{- fail "certificates.certManager.issuerRef needs a name, and certificates.source: cert-manager" }}
  {{- end }}
  {{- if not (regexMatch "^[1-9][0-9]*h$" .certManager.duration) }}
    {{- fail "certificates.certManager.duration must be a number of hours, such as 2160h" }}
  {{- end }}
{{- end }}

{{- with .Values.access }}
  {{- if and (not .enabled) (or .roles .quotas .publishCA) }}
    {{- fail "access.roles, access.quotas and access.publishCA need access.enabled: true" }}
  {{- end }}
  {{- range .publishCA }}
    {{- if not (regexMatch "^[a-z0-9-]+$" .) }}
      {{- fail (printf "access.publishCA: %q must be the name of one namespace" .) }}
    {{- end }}
  {{- end }}
  {{- $named := "(read|write|break) +(\\*|lock|election|service)|(read|write) +config|(read|break) +(session|webhook)" }}
  {{- $unnamed := "(read|administer) +cluster|write +(session|webhook)" }}
  {{- $rule := printf "(?i)^((%s) +([^*]+|[^*]*\\*)|(%s)( +\\*)?)$" $named $unnamed }}
  {{- range $role, $_ := .roles }}
    {{- if has $role (list "wardlock-admin" "wardlock-routers") }}
      {{- fail (printf "access.roles.%s: the chart defines this role, so choose another name" $role) }}
    {{- else if not (or .serviceAccounts .members) }}
      {{- fail (printf "access.roles.%s needs serviceAccounts or members" $role) }}
    {{- end }}
    {{- range .serviceAccounts }}
      {{- if not (regexMatch "^[a-z0-9-]+/([a-z0-9.-]+|[a-z0-9.-]*\\*)$" .) }}
        {{- fail (printf "access.roles.%s.serviceAccounts: write %q as NAMESPACE/NAME or NAMESPACE/*" $role .) }}
      {{- end }}
    {{- end }}
    {{- range .members }}
      {{- if regexMatch "\\*.|^[^:]*/|^system:" . }}
        {{- fail (printf "access.roles.%s.members: %q is no identity or prefix; pods go into serviceAccounts" $role .) }}
      {{- end }}
    {{- end }}
    {{- range .rules }}
      {{- if not (regexMatch $rule (trim .)) }}
        {{- fail (printf "access.roles.%s.rules: %q must be VERB KIND NAME, such as \"write lock orders/*\"; see deploy/ACCESS.md" $role .) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $quota, $_ := .quotas }}
    {{- if or (eq (empty .identity) (empty .prefix)) (lt (len .) 2) }}
      {{- fail (printf "access.quotas.%s needs either an identity or a prefix, and a limit" $quota) }}
    {{- else if hasKey . (empty .prefix | ternary "bytes" "sessions") }}
      {{- fail (printf "access.quotas.%s: bytes can be limited only by prefix, and sessions only by identity" $quota) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with .Values.networkPolicy }}
  {{- if and (not .enabled) (or .clients .monitoring) }}
    {{- fail "networkPolicy.clients and networkPolicy.monitoring need networkPolicy.enabled: true" }}
  {{- else if and .enabled $.Values.monitoring.monitors (not .monitoring) }}
    {{- fail "networkPolicy.monitoring must select your Prometheus, or the policy blocks its scrapes" }}
  {{- end }}
{{- end }}

{{- with .Values.backup }}
  {{- range .recipients }}
    {{- if not (regexMatch "^age1[a-z0-9]{58}$" .) }}
      {{- /* The value is not shown, because it may be the private key. */}}
      {{- fail "backup.recipients must be public keys from `age-keygen`, which start with age1 and have 62 characters" }}
    {{- end }}
  {{- end }}
  {{- if and .enabled (eq (empty .claimName) (empty .upload)) }}
    {{- fail "backup needs either backup.claimName or backup.upload" }}
  {{- else if and .enabled .upload (not .recipients) }}
    {{- fail "backup.upload needs backup.recipients, because a backup holds all secrets of the cluster" }}
  {{- else if and (or .upload $.Values.restore.download) (not .tool.image) }}
    {{- fail "backup.upload and restore.download need backup.tool.image, the image that has their command" }}
  {{- end }}
  {{- $tool := base .tool.path }}
  {{- range $path, $command := dict "backup.upload" .upload "restore.download" $.Values.restore.download }}
    {{- $unquoted := regexReplaceAll "'[^']*'|\"[^\"]*\"" $command "_" }}
    {{- if regexMatch "\\s(\\|\\|?|&&|;|<|>>?)\\s" $unquoted }}
      {{- fail (printf "%s runs without a shell, so it cannot have pipes or redirections" $path) }}
    {{- else if and $command (ne (regexFind "\\S+" $command | trimPrefix "/tools/") $tool) }}
      {{- fail (printf "%s must start with %s, the only binary that backup.tool.path copies into the pod" $path $tool) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if .Values.restore.enabled }}
  {{- with .Values.restore }}
    {{- if eq (empty .file) (empty .download) }}
      {{- fail "restore needs either restore.file or restore.download" }}
    {{- else if and .file (not $.Values.backup.claimName) }}
      {{- fail "restore.file needs backup.claimName, the claim that has the file" }}
    {{- else if not (regexMatch "^(now$|[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:)" .stoppedAt) }}
      {{- fail "restore.stoppedAt must say when the old cluster stopped: a time such as 2026-01-01T10:00:00Z, or now" }}
    {{- end }}
  {{- end }}
{{- end }}
