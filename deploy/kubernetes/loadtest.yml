# Four load generators that start together: loadtest/README.md shows how to set their time and merge their reports.
# Create it in a namespace of the chart's `access.publishCA`, with a role for its service account in `access.roles`.
apiVersion: batch/v1
kind: Job
metadata:
  name: wardlock-loadtest
spec:
  completions: 4
  parallelism: 4
  # A retry would come too late.
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: generator
          image: wardlock:0.7.0
          command: [wardlock-loadtest, run]
          # The rate and the connections of each generator.
          args: [--start-at=START_AT, --protocol=socket, --connections=250, --rate=10000, --duration=60s, --json=-]
          env:
            - {name: WARDLOCK_SERVER, value: "https://api.wardlock.svc:7400"}
            - {name: WARDLOCK_CERTS, value: /wardlock}
            - {name: WARDLOCK_TOKEN_FILE, value: /wardlock/token}
          # There is no CPU limit, because a throttled generator adds its own delays to the latency.
          resources:
            requests: {cpu: "1", memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: wardlock, mountPath: /wardlock, readOnly: true}
      volumes:
        - name: wardlock
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: wardlock}
              - configMap: {name: wardlock-ca}
