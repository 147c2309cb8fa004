# Three nodes in the namespace `wardlock`, for Kubernetes 1.31 or later. ../INSTALL.md has the commands.
apiVersion: v1
kind: ConfigMap
metadata: {name: wardlock, namespace: wardlock}
data:
  wardlock.toml: |
    data_dir = "/var/lib/wardlock/data"
    certs = "/certs"
    listen_quic = "0.0.0.0:7401"
    listen_http = "0.0.0.0:7400"
    listen_probes = "0.0.0.0:7409"
    shards = 3

    [peers]
    1 = "wardlock-1.nodes.wardlock.svc:7401"
    2 = "wardlock-2.nodes.wardlock.svc:7401"
    3 = "wardlock-3.nodes.wardlock.svc:7401"
---
# Gives each node its name.
apiVersion: v1
kind: Service
metadata: {name: nodes, namespace: wardlock}
spec:
  clusterIP: None
  # A node gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: wardlock}
  ports:
    - {name: quic, port: 7401, protocol: UDP}
    - {name: probes, port: 7409}
---
# HTTPS at any node that is ready.
apiVersion: v1
kind: Service
metadata: {name: api, namespace: wardlock}
spec:
  selector: {app.kubernetes.io/name: wardlock}
  ports:
    - {name: https, port: 7400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: wardlock, namespace: wardlock}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: wardlock}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: wardlock, namespace: wardlock}
spec:
  serviceName: nodes
  # As many as `peers`. Add a new node there and to the certificates first; `wardlock cluster remove` one that you retire.
  replicas: 3
  ordinals: {start: 1}
  # No node gets ready alone, so OrderedReady would wait for ever: at the first start, and whenever all pods have stopped.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops a pod even while one with a lower number is down, and so loses the majority.
  # A changed template therefore restarts nothing by itself: ../INSTALL.md has the loop that does.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: wardlock}
  template:
    metadata:
      labels: {app.kubernetes.io/name: wardlock}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          # Or two machines would do, and one of them would have the majority.
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: wardlock}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: wardlock}
      containers:
        - name: wardlock
          image: wardlock:0.2.0
          args: [node, --config=/etc/wardlock/wardlock.toml]
          env:
            - name: WARDLOCK_NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - {name: WARDLOCK_ADVERTISE_HTTP, value: "api.wardlock.svc:7400"}
            # For the command line in the pod.
            - {name: WARDLOCK_SERVER, value: "127.0.0.1:7401"}
            - {name: WARDLOCK_CERTS, value: /certs}
          ports:
            - {name: https, containerPort: 7400}
            - {name: quic, containerPort: 7401, protocol: UDP}
            - {name: probes, containerPort: 7409}
          # A node reads its log before it listens.
          startupProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
          # The service `api` must stop sending here before the gateway closes.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          # No CPU limit: a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/wardlock}
            - {name: config, mountPath: /etc/wardlock, readOnly: true}
            # Without subPath, so that renewed certificates arrive.
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: config
          configMap: {name: wardlock}
        - name: certs
          secret: {secretName: wardlock-certs, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
