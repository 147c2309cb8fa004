# Gives each node its name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "wardlock.nodesService" . }}
  {{- include "wardlock.namespaceAndLabels" . | nindent 2 }}
spec:
  clusterIP: None
  # A node gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "wardlock.selector" (list . "") | nindent 4 }}
  ports:
    - {name: quic, port: 7401, protocol: UDP}
    - {name: probes, port: 7409}
---
# Leads to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "wardlock.apiService" . }}
  {{- include "wardlock.gatewayService" (list . "") }}
