# Written by `aiprod k8s render`. Change serve_config.yaml or pools.yaml, or add a patch.
apiVersion: ray.io/v1
kind: RayService
metadata:
  name: aiprod
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  serveConfigV2: |
    # The miniature on CPUs, for a cluster on your own machine (kind). Of its pools `denoise` grows with the work, and `flow` is empty until it is needed.

    proxy_location: EveryNode

    http_options:
      host: 0.0.0.0
      port: 8000

    grpc_options:
      port: 9000
      grpc_servicer_functions:
        - deployments.api.front.grpc.add_video_service
        - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server
        - deployments.api.leaving.stop_grpc_when_unlisted

    applications:
      - name: miniature
        route_prefix: null
        import_path: deployments.graph:family
        args: &miniature {name: miniature}
        deployments:
          - name: text_encoder
            max_ongoing_requests: 4
            graceful_shutdown_timeout_s: 30
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 4, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
          - name: vae_encoder
            graceful_shutdown_timeout_s: 30
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
          - name: audio_encoder
            graceful_shutdown_timeout_s: 30
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
          - name: denoiser  # denoiser and refiner do most of the work, in a pool of their own
            autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: denoise}}
          - name: reward  # few requests need it: it starts with the first of them
            autoscaling_config: {min_replicas: 0, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
          - name: upsampler
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
          - name: refiner
            autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: denoise}}
          - name: audio_decoder
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
          - name: vae_decoder
            graceful_shutdown_timeout_s: 300
            autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.4, label_selector: {aiprod-pool: cpu}}
          - name: optical_flow  # few requests need it: its pod starts with the first of them
            autoscaling_config: {min_replicas: 0, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
            user_config: {threads: 1}
            ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: flow}}
          - name: family  # the root that Serve requires; it does no work, and needs no process
            autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}

      - name: api
        route_prefix: /
        import_path: deployments.graph:api
        args:
          families: [*miniature]
          keys: true
          database: postgresql+psycopg://  # PGHOST, PGUSER and PGDATABASE of the ConfigMap, PGPASSWORD of the Secret
          artifacts: s3://aiprod/artifacts
          links: false  # only pods reach the bucket, so files go through the API
        deployments:
          - name: ingress
            num_replicas: 1
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
          - name: dispatcher
            num_replicas: 1
            user_config: {slots: 4, lease_seconds: 15}
            ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
  rayClusterConfig:
    workerGroupSpecs:
    - groupName: cpu
      replicas: 1
      minReplicas: 1
      maxReplicas: 2
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: cpu
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      scaleStrategy: {}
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
            - name: NVIDIA_VISIBLE_DEVICES
              value: void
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
            - name: AIPROD_ADMIN_DATABASE
              value: postgresql+psycopg://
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
            - name: GOOGLE_SERVICE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: GOOGLE_SERVICE_ACCOUNT_KEY
                  optional: true
            - name: AZURE_STORAGE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AZURE_STORAGE_ACCOUNT_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            - name: HF_TOKEN
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: HF_TOKEN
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
            resources:
              requests:
                cpu: '2'
                memory: 5Gi
              limits:
                cpu: '2'
                memory: 5Gi
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          tolerations:
          - key: aiprod-pool
            operator: Equal
            value: cpu
            effect: NoSchedule
    - groupName: denoise
      replicas: 1
      minReplicas: 1
      maxReplicas: 3
      idleTimeoutSeconds: 60
      labels:
        aiprod-pool: denoise
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      scaleStrategy: {}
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
            - name: NVIDIA_VISIBLE_DEVICES
              value: void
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
            - name: GOOGLE_SERVICE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: GOOGLE_SERVICE_ACCOUNT_KEY
                  optional: true
            - name: AZURE_STORAGE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AZURE_STORAGE_ACCOUNT_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            - name: HF_TOKEN
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: HF_TOKEN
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
            resources:
              requests:
                cpu: '1'
                memory: 3Gi
              limits:
                cpu: '1'
                memory: 3Gi
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          tolerations:
          - key: aiprod-pool
            operator: Equal
            value: denoise
            effect: NoSchedule
    - groupName: flow
      replicas: 0
      minReplicas: 0
      maxReplicas: 2
      idleTimeoutSeconds: 60
      labels:
        aiprod-pool: flow
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      scaleStrategy: {}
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
            - name: NVIDIA_VISIBLE_DEVICES
              value: void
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
            - name: GOOGLE_SERVICE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: GOOGLE_SERVICE_ACCOUNT_KEY
                  optional: true
            - name: AZURE_STORAGE_ACCOUNT_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AZURE_STORAGE_ACCOUNT_KEY
                  optional: true
            - name: AIPROD_WATERMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: AIPROD_WATERMARK_KEY
                  optional: true
            - name: HF_TOKEN
              valueFrom:
                secretKeyRef:
                  name: aiprod
                  key: HF_TOKEN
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
            resources:
              requests:
                cpu: '1'
                memory: 3Gi
              limits:
                cpu: '1'
                memory: 3Gi
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          tolerations:
          - key: aiprod-pool
            operator: Equal
            value: flow
            effect: NoSchedule
    headGroupSpec:
      template:
        metadata:
          annotations:
            aiprod-config: '59bd0d1be74c3646'
