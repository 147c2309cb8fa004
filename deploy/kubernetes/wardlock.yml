# Three nodes in the namespace "wardlock", for Kubernetes 1.31 or later. ../KUBERNETES.md has the commands.
# Generated: deploy/kubernetes/generate > deploy/kubernetes/wardlock.yml
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock
  namespace: wardlock
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: wardlock
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-certs
  namespace: wardlock
---
# With any values, because pods still use it while the cluster shrinks to three nodes.
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-zone
  namespace: wardlock
---
# It stays with the volumes, so that the next installation can compare its values with theirs.
apiVersion: v1
kind: ConfigMap
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock
  namespace: wardlock
data:
  wardlock.toml: |
    cluster = "wardlock"
    data_dir = "/var/lib/wardlock/data"
    certs = "/certs"
    listen_quic = "[::]:7401"
    listen_http = "[::]:7400"
    listen_probes = "[::]:7409"
    shards = 6
    [peers]
    1 = "wardlock-1.nodes.wardlock.svc:7401"
    2 = "wardlock-2.nodes.wardlock.svc:7401"
    3 = "wardlock-3.nodes.wardlock.svc:7401"
---
# Once nodes run, the API server refuses another name, and a return to a restore or a recovery. A tool that gets this error
# deletes nothing.
apiVersion: v1
kind: ConfigMap
metadata:
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-cluster
  namespace: wardlock
immutable: true
data:
  name: "wardlock"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-certs
  namespace: wardlock
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: ["wardlock-certs","wardlock-ca"]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-certs
  namespace: wardlock
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: wardlock-certs}
subjects:
  - {kind: ServiceAccount, name: wardlock-certs, namespace: "wardlock"}
---
# Gives each node its name.
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: nodes
  namespace: wardlock
spec:
  clusterIP: None
  # A node gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: wardlock
  ports:
    - {name: quic, port: 7401, targetPort: 7401, protocol: UDP}
    - {name: probes, port: 7409, targetPort: 7409, protocol: TCP}
---
# Leads to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: api
  namespace: wardlock
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: wardlock
  ports:
    - {name: https, port: 7400, targetPort: 7400, protocol: TCP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock
  namespace: wardlock
spec:
  serviceName: nodes
  replicas: 3
  ordinals: {start: 1}
  # No node gets ready alone, so OrderedReady would wait for ever: at the first start, and whenever all pods have stopped.
  podManagementPolicy: Parallel
  # The controller deletes a pod even while one with a lower number is down; --safe-stop keeps it serving until the others
  # can do without it. With an explicit partition, a deleted pod always comes back with the new template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: wardlock}
  template:
    metadata:
      annotations:
        checksum/settings: e9046e07decb396534af9fee2f0716dae9484786c16b319e73ccb5fb7d3fbebd
      labels:
        app.kubernetes.io/name: wardlock
        app.kubernetes.io/part-of: wardlock
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 86400
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          # Two nodes on one machine can be the majority of a shard.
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
          image: "wardlock:0.7.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args: [node, --config=/etc/wardlock/wardlock.toml, --safe-stop, --sync-members]
          env:
            - name: WARDLOCK_NODE
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # In a copy of the namespace these two differ, and the process refuses to start.
            - {name: WARDLOCK_SERVICE_NAMESPACE, value: "wardlock"}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.namespace"}
            - name: WARDLOCK_CLUSTER
              valueFrom:
                configMapKeyRef: {name: wardlock-cluster, key: name, optional: true}
            - {name: WARDLOCK_ADVERTISE_HTTP, value: "api.wardlock.svc:7400"}
            - {name: WARDLOCK_KEY_FILE, value: /keys/node.key}
            - name: POD_ZONE
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            # For the command line in the pod.
            - {name: WARDLOCK_SERVER, value: "127.0.0.1:7401"}
            - {name: WARDLOCK_CERTS, value: /certs}
          ports:
            - {name: quic, containerPort: 7401, protocol: UDP}
            - {name: https, containerPort: 7400, protocol: TCP}
            - {name: probes, containerPort: 7409, protocol: TCP}
          # A node reads its log before it listens.
          startupProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 2
            failureThreshold: 300
            # A process that hangs does not get the pod's long grace period.
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            timeoutSeconds: 5
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
          # The Service must stop sending here before the gateway closes.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/wardlock}
            - {name: config, mountPath: /etc/wardlock, readOnly: true}
            # Without subPath, so that renewed certificates arrive.
            - {name: tls, mountPath: /certs, readOnly: true}
            # Only this node's key. Such a mount is never updated, so a renewal keeps the key.
            - {name: keys, mountPath: /keys/node.key, subPathExpr: node-$(WARDLOCK_NODE).key, readOnly: true}
      volumes:
        - name: config
          configMap: {name: wardlock}
        - name: tls
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: wardlock-certs
                  items:
                    - {key: ca.pem, path: ca.pem}
                    - {key: client.key, path: client.key}
                    - {key: client.pem, path: client.pem}
                    - {key: node-1.pem, path: node-1.pem}
                    - {key: node-2.pem, path: node-2.pem}
                    - {key: node-3.pem, path: node-3.pem}
              - secret:
                  name: wardlock-certs
                  optional: true
                  items: [{key: clients-ca.pem, path: clients-ca.pem}]
        - name: keys
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: wardlock-certs
                  items:
                    - {key: node-1.key, path: node-1.key}
                    - {key: node-2.key, path: node-2.key}
                    - {key: node-3.key, path: node-3.key}
  # This list is compared as a whole, so it has all fields that the API server would add.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      status: {phase: Pending}
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        resources:
          requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-certs-28d288e4
  namespace: wardlock
spec:
  backoffLimit: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: wardlock-certs
        app.kubernetes.io/part-of: wardlock
    spec:
      # A pod that has failed keeps its log.
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: wardlock-certs
      containers:
        - name: wardlock
          image: "wardlock:0.7.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - kubernetes
            - certs
            - --secret=wardlock-certs
            - --ca-secret=wardlock-ca
            - --nodes=3
            - "--hosts=localhost,api,api.wardlock,api.wardlock.svc,api.wardlock.svc.cluster.local,wardlock-router,wardlock-router.wardlock,wardlock-router.wardlock.svc,wardlock-router.wardlock.svc.cluster.local,nodes,nodes.wardlock,nodes.wardlock.svc,nodes.wardlock.svc.cluster.local"
          env:
            # In a copy of the namespace these two differ, and the process refuses to start.
            - {name: WARDLOCK_SERVICE_NAMESPACE, value: "wardlock"}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.namespace"}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  labels:
    app.kubernetes.io/part-of: wardlock
  name: wardlock-certs
  namespace: wardlock
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 600
      template:
        metadata:
          labels:
            app.kubernetes.io/name: wardlock-certs
            app.kubernetes.io/part-of: wardlock
        spec:
          # A pod that has failed keeps its log.
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: wardlock-certs
          containers:
            - name: wardlock
              image: "wardlock:0.7.0"
              imagePullPolicy: IfNotPresent
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              args:
                - kubernetes
                - certs
                - --secret=wardlock-certs
                - --ca-secret=wardlock-ca
                - --nodes=3
                - "--hosts=localhost,api,api.wardlock,api.wardlock.svc,api.wardlock.svc.cluster.local,wardlock-router,wardlock-router.wardlock,wardlock-router.wardlock.svc,wardlock-router.wardlock.svc.cluster.local,nodes,nodes.wardlock,nodes.wardlock.svc,nodes.wardlock.svc.cluster.local"
              env:
                # In a copy of the namespace these two differ, and the process refuses to start.
                - {name: WARDLOCK_SERVICE_NAMESPACE, value: "wardlock"}
                - name: POD_NAMESPACE
                  valueFrom:
                    fieldRef: {apiVersion: v1, fieldPath: "metadata.namespace"}
              resources:
                requests: {cpu: 10m, memory: 64Mi}
                limits: {memory: 256Mi}
