{{- /* The pods of the 0.2.0 manifest stop as soon as they are told to, even if the majority needs them. */}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "wardlock.name" .) }}
  {{- if not (has "--safe-stop" (first .spec.template.spec.containers).args) }}
    {{- $image := (first .spec.template.spec.containers).image }}
    {{- if eq $image (include "wardlock.container" $ | fromYaml).image }}
      {{- fail (printf "image.tag: the pods of 0.2.0 run %s, which lacks the chart's flags: build the new image with another tag" $image) }}
    {{- end }}
    {{- $pods := int .spec.replicas }}
    {{- if lt (int .status.readyReplicas) $pods }}
      {{- fail (printf "only %d of %d pods are ready, and those of 0.2.0 do not wait for each other: repair the cluster before this upgrade" (int .status.readyReplicas) $pods) }}
    {{- end }}
    {{- if and $pods (ne (int $.Values.nodes) $pods) }}
      {{- fail (printf "nodes: upgrade from 0.2.0 with the present number, %d, and change it afterwards" $pods) }}
    {{- end }}
  {{- end }}
{{- end }}
