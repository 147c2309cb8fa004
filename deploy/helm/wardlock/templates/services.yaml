# Gives each node its name.
apiVersion: v1
kind: Service
metadata:
  {{- include "wardlock.metadata" (list . "" (dict "name" (include "wardlock.nodesService" .))) | nindent 2 }}
spec:
  {{- include "wardlock.fields" (set (pick .Values.service "ipFamilyPolicy" "ipFamilies") "clusterIP" "None") | nindent 2 }}
  # A node gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "wardlock.selector" (list . "") | nindent 4 }}
  ports:
    - {name: quic, port: 7401, targetPort: 7401, protocol: UDP}
    - {name: probes, port: 7409, targetPort: 7409, protocol: TCP}
---
# Leads to any node that is ready.
{{ include "wardlock.gatewayService" (list . "" (include "wardlock.apiService" .)) }}
