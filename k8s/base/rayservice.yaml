# The graph on KubeRay 1.7, without its pools. Each overlay adds worker groups and Serve config with its own rayservice.yaml.
apiVersion: ray.io/v1
kind: RayService
metadata:
  name: aiprod
  labels:
    app.kubernetes.io/part-of: aiprod
  # KubeRay would add this by writing the whole object. It would then own the worker groups, and the next apply would conflict.
  finalizers: [ray.io/rayservice-finalizer]
spec:
  # Start a new cluster, and remove the old one when the new one serves. The incremental strategy does not route gRPC.
  upgradeStrategy:
    type: NewCluster
  # The most time for the old cluster to finish its jobs and calls. The supervisor deletes it as soon as it has.
  rayClusterDeletionDelaySeconds: 900
  # The head receives no requests from outside.
  excludeHeadPodFromServeSvc: true
  serveService:
    metadata:
      name: aiprod
      labels:
        app.kubernetes.io/part-of: aiprod
    spec:
      ports:
        - name: serve
          port: 8000
          targetPort: 8000
          appProtocol: http
        - name: serve-grpc
          port: 9000
          targetPort: 9000
          appProtocol: kubernetes.io/h2c
    # As Go writes it, so that a controller's update of the metadata does not count as a new spec.
    status: {loadBalancer: {}}
  rayClusterConfig:
    rayVersion: 2.61.0
    # Ray's ports need a token, because replicas execute pickled calls. KubeRay creates one for each cluster.
    authOptions:
      mode: token
    enableInTreeAutoscaling: true
    autoscalerOptions:
      version: v2
      upscalingMode: Default
      idleTimeoutSeconds: 300
      # Ray's autoscaler exits when it cannot reach the API server, and KubeRay lets no container of the head start again.
      args:
        - |
          trap 'exit 0' TERM
          while true; do
            ray kuberay-autoscaler --cluster-name "$RAY_CLUSTER_NAME" --cluster-namespace "$RAY_CLUSTER_NAMESPACE" &
            wait $!
            echo "the autoscaler has ended with exit code $?, and starts again in 5 s"
            sleep 5
          done
      env:
        - {name: NVIDIA_VISIBLE_DEVICES, value: void}
        - {name: RAY_LOGGER_LEVEL, valueFrom: {configMapKeyRef: {name: aiprod, key: RAY_LOGGER_LEVEL, optional: true}}}
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {cpu: 500m, memory: 1Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: tmp
          mountPath: /tmp
    # Workers continue while the head restarts, because its state is in Redis. The overlay has the address.
    gcsFaultToleranceOptions:
      backend: redis
      redisAddress: redis://redis:6379
      redisPassword:
        valueFrom:
          secretKeyRef:
            name: aiprod
            key: REDIS_PASSWORD
    headGroupSpec:
      rayStartParams:
        # No replicas on the head, which has the cluster's state and Serve's controller.
        num-cpus: "0"
        num-gpus: "0"
        dashboard-host: 0.0.0.0
        metrics-export-port: "8080"
        dashboard-agent-listen-port: "52365"
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: head
        spec:
          # The autoscaler, a second container, changes the RayCluster; KubeRay gives it a service account for that.
          automountServiceAccountToken: true
          enableServiceLinks: false
          restartPolicy: Never
          terminationGracePeriodSeconds: 60
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: ray-head
              image: aiprod
              imagePullPolicy: IfNotPresent
              # KubeRay creates the Service from ports with the names `serve` and `serve-grpc`.
              ports:
                - {name: gcs-server, containerPort: 6379}
                - {name: dashboard, containerPort: 8265}
                - {name: serve, containerPort: 8000}
                - {name: serve-grpc, containerPort: 9000}
                - {name: metrics, containerPort: 8080}
                - {name: as-metrics, containerPort: 44217}
                - {name: dash-metrics, containerPort: 44227}
              envFrom:
                - configMapRef:
                    name: aiprod
              # Serve may build an application here, which reads the model's configs.
              env:
                - {name: HF_TOKEN, valueFrom: {secretKeyRef: {name: aiprod, key: HF_TOKEN, optional: true}}}
                # Where NVIDIA's runtime is the default, the image would see all cards of its node.
                - {name: NVIDIA_VISIBLE_DEVICES, value: void}
              resources:
                requests: {cpu: "2", memory: 8Gi}
                limits: {cpu: "2", memory: 8Gi}
              startupProbe:
                httpGet: {path: /api/gcs_healthz, port: 8265}
                periodSeconds: 5
                timeoutSeconds: 5
                failureThreshold: 60
              livenessProbe:
                httpGet: {path: /api/healthz, port: 52365}
                periodSeconds: 10
                timeoutSeconds: 5
                failureThreshold: 12
              readinessProbe:
                httpGet: {path: /api/gcs_healthz, port: 8265}
                periodSeconds: 5
                timeoutSeconds: 5
                failureThreshold: 3
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: tmp
                  mountPath: /tmp
                - name: redis-ca
                  mountPath: /etc/redis-ca
                  readOnly: true
          volumes:
            # For a Redis with a private authority, which RAY_REDIS_CA_CERT then names.
            - name: redis-ca
              secret:
                secretName: aiprod
                optional: true
                items:
                  - {key: REDIS_CA, path: ca.crt}
            - name: tmp
              emptyDir:
                sizeLimit: 20Gi
