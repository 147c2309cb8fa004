{{- /* Compares the values with the objects that exist. Under `helm template`, `lookup` finds nothing, and all checks pass. */}}

{{- $name := include "wardlock.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $delete := printf "kubectl -n %s delete" $namespace }}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $pinned := lookup "v1" "ConfigMap" $namespace (print $name "-cluster") }}
{{- $file := dig "data" "wardlock.toml" "" (lookup "v1" "ConfigMap" $namespace $name) }}

{{- /* The nodes' claims by number, and the NAME of every cluster that has claims. */}}
{{- $claims := dict }}
{{- $owners := list }}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
  {{- $owners = append $owners (regexReplaceAll "^data-|-[0-9]+$" .metadata.name "") }}
  {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
    {{- $_ := set $claims (regexFind "[0-9]+$" .metadata.name) . }}
  {{- end }}
{{- end }}

{{- if not $nodes }}
  {{- range (lookup "v1" "ConfigMap" $namespace "").items }}
    {{- $other := .metadata.name }}
    {{- $isOwn := and (dig "data" "wardlock.toml" "" .) (eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name) }}
    {{- if and $isOwn (has $other $owners) (not (has $other (include "wardlock.allNames" $ | splitList " "))) }}
      {{- fail (printf "this release has its data under the name %s, so %s would be a new, empty cluster: set fullnameOverride to %s, or give up the old cluster with `%s configmap %s`" $other $name $other $delete $other) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if .Values.restore.enabled }}
  {{- /* The claim of an earlier attempt belongs to Helm. */}}
  {{- $isRetry := dig "1" "metadata" "annotations" "helm.sh/resource-policy" "" $claims }}
  {{- if or $nodes $pinned.immutable (omit $claims (empty $isRetry | ternary "" "1")) }}
    {{- fail "a restore makes a new cluster: uninstall the old one and delete its volume claims first; see \"Restore\" in deploy/KUBERNETES-RECOVERY.md" }}
  {{- end }}
{{- else if or $pinned.immutable (and $file $claims) }}
  {{- $present := ($pinned.data).name | default (regexFind "(?m)^cluster = .*" $file | trimPrefix "cluster = " | trimAll "\"") | default "wardlock" }}
  {{- if ne $present (include "wardlock.cluster" .) }}
    {{- fail (printf "settings.cluster: the volumes belong to the cluster %q, which cannot be renamed: keep that name. If it is not theirs, run `%s configmap %s %s-cluster`, and retry" $present $delete $name $name) }}
  {{- end }}
{{- end }}

{{- if (.Values.recover).enabled }}
  {{- $from := toStrings .Values.recover.from }}
  {{- if or $nodes $pinned.immutable }}
    {{- fail (printf "a recovery ends all sessions, and may lose writes. If the majority is permanently lost, stop the nodes first: `%s statefulset/%s configmap/%s-cluster`" $delete $name $name) }}
  {{- end }}
  {{- range $from }}
    {{- if and (or $file $claims) (not (hasKey $claims .)) }}
      {{- fail (printf "recover.from: the claim data-%s-%s does not exist" $name .) }}
    {{- end }}
  {{- end }}
  {{- range $number, $claim := $claims }}
    {{- if lookup "v1" "Pod" $namespace (print $name "-" $number) }}
      {{- fail (printf "the pod %s-%s still exists: wait until it has stopped, or delete it with --force if its machine is gone" $name $number) }}
    {{- else if and $.Values.recover.confirm (not (has $number $from)) }}
      {{- fail (printf "node %s could come back with the old cluster's data: add it to recover.from, or run `%s pvc %s`" $number $delete $claim.metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if not (include "wardlock.offline" .) }}
  {{- if $nodes }}
    {{- $claim := (first $nodes.spec.volumeClaimTemplates).spec }}
    {{- $size := include "wardlock.quantity" $claim.resources.requests.storage }}
    {{- $class := $claim.storageClassName | default "" }}
    {{- if or (ne $size (include "wardlock.quantity" .Values.storage.size)) (ne $class .Values.storage.className) }}
      {{- fail (printf "storage: Kubernetes cannot change the size %s or the class %q of a StatefulSet; see \"Grow the volumes\" in deploy/KUBERNETES.md" $size $class) }}
    {{- end }}
  {{- else }}
    {{- range (lookup "batch/v1" "Job" $namespace "").items }}
      {{- if .status.succeeded }}
      {{- else if regexMatch (printf "^%s-restore-[0-9a-f]{8}$" $name) .metadata.name }}
        {{- fail (printf "the job %s has not completed the restore, so the nodes would start an empty cluster: wait for it, or read its log and correct the values of `restore`" .metadata.name) }}
      {{- else if and (regexMatch (printf "^%s-(recover|sender)-[0-9a-f]{8}$" $name) .metadata.name) (contains "--force-new" (toJson .spec)) }}
        {{- fail (printf "the job %s has not completed the recovery: wait for it, or see \"If a job fails\" in deploy/KUBERNETES-RECOVERY.md" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- /* Only a running node can hand its replicas over. Without the file, any claim may be a member's. */}}
  {{- if not ($nodes.spec).replicas }}
    {{- $members := 0 }}
    {{- range $number, $claim := $claims }}
      {{- if and $claim.spec.volumeName (or (not $file) (contains (printf "\n%s = " $number) $file)) }}
        {{- $members = max $members $number }}
      {{- end }}
    {{- end }}
    {{- if gt $members (int .Values.nodes) }}
      {{- fail (printf "nodes: the volumes are those of %d nodes, and shards could lose their majority with fewer: start with nodes=%d, and lower it once the cluster runs" $members $members) }}
    {{- end }}
  {{- end }}
{{- end }}
