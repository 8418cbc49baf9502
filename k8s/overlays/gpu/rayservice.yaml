# Written by `python -m k8s.render` from serve_config.yaml, pools.yaml and ../../base/worker.yaml; change those.
apiVersion: ray.io/v1
kind: RayService
metadata:
  name: aiprod
spec:
  serveConfigV2: |
    # AIPROD v2 on GPUs: denoiser and refiner on H100, encoders and decoders on L4. The weights are yours, on the volume that every pod mounts
    # at /models.

    proxy_location: EveryNode

    http_options:
      host: 0.0.0.0
      port: 8000
      keep_alive_timeout_s: 620  # more than a cloud's load balancer keeps idle connections, or it answers 502 now and then

    grpc_options:
      port: 9000
      grpc_servicer_functions:
        - deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server
        - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server

    applications:
      - name: aiprod
        route_prefix: null
        import_path: deployments.graph:family
        args: &aiprod {name: aiprod, weights: /models/aiprod}
        autoscaling_policy:  # scale by the work of live jobs, within what each pool's pods can hold
          policy_function: deployments.autoscaling:WorkPolicy
          policy_kwargs: {horizon_seconds: 20}
        deployments:
          - name: text_encoder  # two share a GPU
            autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 1, num_gpus: 0.5, label_selector: {aiprod-pool: text}}
          - name: vae_encoder
            autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
          - name: audio_encoder
            graceful_shutdown_timeout_s: 30
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
          - name: denoiser
            max_queued_requests: 64
            autoscaling_config: {min_replicas: 1, max_replicas: 8, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 2, num_gpus: 1, label_selector: {aiprod-pool: denoise}}
          - name: upsampler  # one of each small stage fits on a GPU
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
          - name: refiner
            max_queued_requests: 64
            autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 2, num_gpus: 1, label_selector: {aiprod-pool: refine}}
          - name: audio_decoder
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
          - name: vae_decoder  # also encodes the file, which needs CPUs
            max_queued_requests: 64
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 8}
            ray_actor_options: {num_cpus: 4, num_gpus: 1, label_selector: {aiprod-pool: decode}}
          - name: optical_flow  # few requests need it: its pod starts with the first of them
            autoscaling_config: {min_replicas: 0, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 4}
            ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: flow}}
          - name: family  # for programs with a Serve handle; its process starts with their first call
            autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}

      - name: api
        route_prefix: /
        import_path: deployments.graph:api
        args:
          families: [*aiprod]
          keys: true
          database: postgresql+psycopg://  # PGHOST, PGUSER and PGDATABASE of the ConfigMap, PGPASSWORD of the Secret
          artifacts: s3://aiprod-videos/artifacts
        deployments:
          - name: ingress
            num_replicas: 2
            ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
          - name: dispatcher
            num_replicas: 2
            user_config: {slots: 16, lease_seconds: 15}
            ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
  rayClusterConfig:
    workerGroupSpecs:
    - groupName: cpu
      replicas: 2
      minReplicas: 2
      maxReplicas: 4
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: cpu
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: cpu
            aiprod-api: 'yes'
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: PGPASSWORD
            - name: AIPROD_PEPPER
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_PEPPER
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '4'
                memory: 16Gi
              limits:
                cpu: '4'
                memory: 16Gi
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          tolerations:
          - key: aiprod-pool
            operator: Equal
            value: cpu
            effect: NoSchedule
    - groupName: text
      replicas: 1
      minReplicas: 1
      maxReplicas: 2
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: text
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: text
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '4'
                memory: 32Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '4'
                memory: 32Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-L4
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: text
            effect: NoSchedule
    - groupName: small
      replicas: 1
      minReplicas: 1
      maxReplicas: 2
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: small
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: small
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '4'
                memory: 32Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '4'
                memory: 32Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-L4
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: small
            effect: NoSchedule
    - groupName: denoise
      replicas: 1
      minReplicas: 1
      maxReplicas: 8
      idleTimeoutSeconds: 600
      labels:
        aiprod-pool: denoise
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: denoise
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '8'
                memory: 96Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '8'
                memory: 96Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: denoise
            effect: NoSchedule
    - groupName: refine
      replicas: 1
      minReplicas: 1
      maxReplicas: 4
      idleTimeoutSeconds: 600
      labels:
        aiprod-pool: refine
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: refine
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '8'
                memory: 96Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '8'
                memory: 96Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: refine
            effect: NoSchedule
    - groupName: decode
      replicas: 1
      minReplicas: 1
      maxReplicas: 4
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: decode
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: decode
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '8'
                memory: 32Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '8'
                memory: 32Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-L4
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: decode
            effect: NoSchedule
    - groupName: flow
      replicas: 0
      minReplicas: 0
      maxReplicas: 2
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: flow
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: flow
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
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
            - name: serve
              containerPort: 8000
            - name: serve-grpc
              containerPort: 9000
            - name: metrics
              containerPort: 8080
            envFrom:
            - configMapRef:
                name: aiprod
            env:
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_ACCESS_KEY_ID
                  optional: true
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AWS_SECRET_ACCESS_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            lifecycle:
              preStop:
                exec:
                  command:
                  - bash
                  - /app/k8s/drain.sh
                  - '840'
            startupProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 60
            livenessProbe:
              httpGet:
                path: /api/local_raylet_healthz
                port: 52365
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 12
            readinessProbe:
              httpGet:
                path: /-/healthz
                port: 8000
              periodSeconds: 5
              timeoutSeconds: 5
              failureThreshold: 2
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop:
                - ALL
            volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '4'
                memory: 16Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '4'
                memory: 16Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          nodeSelector:
            nvidia.com/gpu.product: NVIDIA-L4
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: flow
            effect: NoSchedule
