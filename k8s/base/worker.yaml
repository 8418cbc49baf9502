# The pod of a worker group. `aiprod k8s render` adds what an overlay's pools.yaml sets for its pool.
metadata:
  labels:
    app.kubernetes.io/part-of: aiprod
    app.kubernetes.io/component: ray
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  restartPolicy: Never
  # More than the longest graceful_shutdown_timeout_s of a stage, plus the time in which its replacement loads. A spot node that is taken
  # back leaves less, whatever stands here: `notice_seconds` of the pool.
  terminationGracePeriodSeconds: 900
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: ray-worker
      image: aiprod
      imagePullPolicy: IfNotPresent
      ports:
        - {name: serve, containerPort: 8000}
        - {name: serve-grpc, containerPort: 9000}
        - {name: metrics, containerPort: 8080}
      envFrom:
        - configMapRef:
            name: aiprod
      env: []
      lifecycle:
        # Drain the Ray node, within fewer seconds than the pod has; rendering replaces the number for pools of spot nodes.
        preStop:
          exec:
            command: [bash, /app/k8s/drain.sh, "840"]
      startupProbe:
        httpGet: {path: /api/local_raylet_healthz, port: 52365}
        periodSeconds: 5
        timeoutSeconds: 5
        failureThreshold: 60
      livenessProbe:
        httpGet: {path: /api/local_raylet_healthz, port: 52365}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 12
      # Serve runs a proxy wherever it has a replica. A pod without one is not ready.
      readinessProbe:
        httpGet: {path: /-/healthz, port: 8000}
        periodSeconds: 5
        timeoutSeconds: 5
        failureThreshold: 2
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: tmp
          mountPath: /tmp
  volumes:
    - name: tmp
      emptyDir:
        sizeLimit: 20Gi
