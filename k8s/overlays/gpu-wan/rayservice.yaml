# Written by `aiprod k8s render`. Change serve_config.yaml or pools.yaml, or add a patch.
apiVersion: ray.io/v1
kind: RayService
metadata:
  name: aiprod
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  serveConfigV2: |
    # Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
    #
    # a pool for each stage, split: true; on h100 (7 × H100), h100-part2 (1 × H100)
    #   wan.text_encoder: 1 on h100-part2, 0% busy
    #   wan.denoiser: 7 on h100 and 1 on h100-part2, 65% busy
    #   wan.denoiser_2: 7 on h100, 40% busy
    #   wan.vae_decoder: 1 on h100-part2, 2% busy
    #   wan.optical_flow: 1 on h100, 0% busy
    #   left out: 2 of l4, which would add little
    # memory of wan: sized for 1280x720x81
    # 115 videos an hour, using 98% of the GPUs; $31.60 an hour, $275.51 for 1,000 videos
    # bottleneck: wan.denoiser; encoding takes 0.1 cores
    # not chosen: shared processes; 115 videos an hour, using 98% of the GPUs; $31.60 an hour, $275.51 for 1,000 videos
    # times: computed from the GPUs' data sheets, not measured

    proxy_location: EveryNode
    http_options: {host: 0.0.0.0, port: 8000, keep_alive_timeout_s: 620}
    grpc_options:
      port: 9000
      grpc_servicer_functions: [deployments.api.front.grpc.add_video_service, grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server, deployments.api.leaving.stop_grpc_when_unlisted]
    applications:
    - name: wan
      route_prefix: null
      import_path: deployments.graph:family
      args: &id001 {name: wan, weights: /models/Wan2.2-T2V-A14B, split: true}
      deployments:
      - name: text_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 5}
        ray_actor_options:
          num_cpus: 0.02
          num_gpus: 0.3333
          label_selector: {aiprod-pool: h100-part2}
        max_replicas_per_node: 1
        graceful_shutdown_timeout_s: 300
      - name: denoiser
        autoscaling_config: {min_replicas: 1, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 3, batch: 1}
        ray_actor_options:
          num_cpus: 0.02
          num_gpus: 0.3333
          label_selector: {aiprod-pool: 'in(h100,h100-part2)'}
        max_replicas_per_node: 1
      - name: denoiser_2
        autoscaling_config: {min_replicas: 1, max_replicas: 7, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 3, batch: 1}
        ray_actor_options:
          num_cpus: 0.02
          num_gpus: 0.3333
          label_selector: {aiprod-pool: h100}
        max_replicas_per_node: 1
      - name: vae_decoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 5}
        ray_actor_options:
          num_cpus: 0.02
          num_gpus: 0.3333
          runtime_env:
            env_vars: {AIPROD_VAE_ROOM_GB: '19.633'}
          label_selector: {aiprod-pool: h100-part2}
        max_replicas_per_node: 1
      - name: optical_flow
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 7, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 3}
        ray_actor_options:
          num_cpus: 0.02
          num_gpus: 0.3333
          label_selector: {aiprod-pool: h100}
        max_replicas_per_node: 1
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
        ray_actor_options:
          num_cpus: 0.02
          label_selector: {aiprod-pool: cpu}
      autoscaling_policy:
        policy_function: deployments.autoscaling:WorkPolicy
        policy_kwargs: {horizon_seconds: 300}
    - name: api
      route_prefix: /
      import_path: deployments.graph:api
      args:
        families:
        - *id001
        keys: true
        database: postgresql+psycopg://
        artifacts: s3://aiprod-videos/artifacts
      deployments:
      - name: ingress
        num_replicas: 2
        max_replicas_per_node: 1
        ray_actor_options:
          num_cpus: 1
          label_selector: {aiprod-pool: cpu}
      - name: dispatcher
        num_replicas: 2
        max_replicas_per_node: 1
        user_config: {slots: 13}
        ray_actor_options:
          num_cpus: 1
          label_selector: {aiprod-pool: cpu}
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
    - groupName: h100
      replicas: 1
      minReplicas: 1
      maxReplicas: 7
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: h100
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      scaleStrategy: {}
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: h100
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
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '3'
                memory: 76Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '3'
                memory: 76Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: h100
            effect: NoSchedule
          affinity:
            nodeAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                - matchExpressions:
                  - key: nvidia.com/gpu.product
                    operator: In
                    values:
                    - NVIDIA-H100-80GB-HBM3
                    - NVIDIA-H100-PCIe
                    - NVIDIA-H100-NVL
                - matchExpressions:
                  - key: cloud.google.com/gke-accelerator
                    operator: In
                    values:
                    - nvidia-h100-80gb
                    - nvidia-h100-mega-80gb
                - matchExpressions:
                  - key: karpenter.k8s.aws/instance-gpu-name
                    operator: In
                    values:
                    - h100
                - matchExpressions:
                  - key: eks.amazonaws.com/instance-gpu-name
                    operator: In
                    values:
                    - h100
    - groupName: h100-part2
      replicas: 1
      minReplicas: 1
      maxReplicas: 1
      idleTimeoutSeconds: 300
      labels:
        aiprod-pool: h100-part2
      rayStartParams:
        metrics-export-port: '8080'
        dashboard-agent-listen-port: '52365'
      scaleStrategy: {}
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            aiprod-pool: h100-part2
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
            - name: models
              mountPath: /models
              readOnly: true
            resources:
              requests:
                cpu: '5'
                memory: 57Gi
                nvidia.com/gpu: '1'
              limits:
                cpu: '5'
                memory: 57Gi
                nvidia.com/gpu: '1'
          volumes:
          - name: tmp
            emptyDir:
              sizeLimit: 20Gi
          - name: models
            persistentVolumeClaim:
              claimName: aiprod-models
              readOnly: true
          tolerations:
          - key: nvidia.com/gpu
            operator: Exists
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: h100-part2
            effect: NoSchedule
          - key: aiprod-pool
            operator: Equal
            value: h100
            effect: NoSchedule
          affinity:
            nodeAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                - matchExpressions:
                  - key: nvidia.com/gpu.product
                    operator: In
                    values:
                    - NVIDIA-H100-80GB-HBM3
                    - NVIDIA-H100-PCIe
                    - NVIDIA-H100-NVL
                - matchExpressions:
                  - key: cloud.google.com/gke-accelerator
                    operator: In
                    values:
                    - nvidia-h100-80gb
                    - nvidia-h100-mega-80gb
                - matchExpressions:
                  - key: karpenter.k8s.aws/instance-gpu-name
                    operator: In
                    values:
                    - h100
                - matchExpressions:
                  - key: eks.amazonaws.com/instance-gpu-name
                    operator: In
                    values:
                    - h100
    headGroupSpec:
      template:
        metadata:
          annotations:
            aiprod-config: e36a4109bad83919
