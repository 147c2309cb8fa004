{{- if and .Values.routers.replicas (not .Values.restore.enabled) }}
{{- $routers := list . "router" }}
{{- $selector := include "wardlock.selector" $routers | printf "{%s}" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "wardlock.name" . }}-router
  {{- include "wardlock.gatewayService" $routers }}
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
            - router
            - --join={{ include "wardlock.seeds" . }}
            - --certs=/certs
            - --listen-http=0.0.0.0:7400
            - --listen-probes=0.0.0.0:7409
            {{- range $name, $port := omit (include "wardlock.clientPorts" . | fromYaml) "https" }}
            - --{{ $name }}-listen=0.0.0.0:{{ $port }}
            {{- end }}
            {{- range .Values.routers.args }}
            - {{ quote . }}
            {{- end }}
          env:
            - {name: WARDLOCK_LOG_FORMAT, value: {{ .Values.logFormat }}}
            {{- /* A client gets the same answer from a router as from a node. */}}
            {{- $settings := .Values.settings | default dict }}
            {{- $targets := concat ($settings.webhook_targets | default list) ($settings.webhook_private_targets | default list) }}
            {{- range $key, $value := set (pick $settings "cluster" "console" "http_origins") "webhook_targets" $targets }}
            {{- if $value }}
            - {name: WARDLOCK_{{ upper $key }}, value: {{ join "," $value | quote }}}
            {{- end }}
            {{- end }}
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
          resources:
            {{- toYaml .Values.routers.resources | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /certs, readOnly: true}
      volumes:
        {{- $files := dict "ca.pem" "ca.pem" "client.pem" "router.pem" "client.key" "router.key" }}
        {{- include "wardlock.filesVolume" (list . "tls" $files) | nindent 8 }}
{{- end }}
