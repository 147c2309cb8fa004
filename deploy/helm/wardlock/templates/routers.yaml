{{- if and .Values.routers.replicas (not (include "wardlock.offline" .)) }}
{{- $routers := list . "router" }}
{{- $selector := include "wardlock.selector" $routers | printf "{%s}" }}
{{ include "wardlock.gatewayService" (append $routers (print (include "wardlock.name" .) "-router")) }}
---
{{ include "wardlock.disruptionBudget" $routers }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "wardlock.metadata" $routers | nindent 2 }}
spec:
  replicas: {{ .Values.routers.replicas }}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- include "wardlock.podMetadata" $routers | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- include "wardlock.pod" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $selector }}
      containers:
        - name: wardlock
          {{- include "wardlock.container" . | nindent 10 }}
          args:
            {{- include "wardlock.routerArgs" . | nindent 12 }}
          env:
            {{- include "wardlock.routerEnv" . | nindent 12 }}
            {{- include "wardlock.extraEnv" (list .Values.routers 12) }}
          ports:
            {{- include "wardlock.ports" . | nindent 12 }}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
          # The Service must stop sending here before the gateway closes.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          {{- include "wardlock.resources" .Values.routers.resources | nindent 10 }}
          volumeMounts:
            - {name: tls, mountPath: /certs, readOnly: true}
            {{- with .Values.routers.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- $files := dict "ca.pem" "ca.pem" "client.pem" "router.pem" "client.key" "router.key" }}
        {{- include "wardlock.filesVolume" (list . "tls" $files) | nindent 8 }}
        {{- with .Values.routers.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
