# Train a LoRA on two GPUs of a Ray cluster that ends with the run. The same job again goes on where the run was.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: aiprod-training
  labels:
    app.kubernetes.io/part-of: aiprod
  # KubeRay would add this by writing the whole object. It would then own the worker groups, and the next apply would conflict.
  finalizers: [ray.io/rayjob-finalizer]
spec:
  # The head has no GPU, so the command names the device and the memory of each card.
  # The model is fetched to /data/cache. For weights of your own, put them below /data, and name them with --weights.
  # To train a new model from an archive instead:
  #   aiprod data split /data/archive -o /data/clips --workers 16 && aiprod data caption /data/clips --workers 2 &&
  #   aiprod train /data/clips --folder /data/runs/mine --new-model specified --output /data/mine --workers 2
  #   device=cuda card=h100 threads=8
  entrypoint: >-
    aiprod train /data/clips --folder /data/runs/zorb --trigger zorb --model wan2.2-5b --workers 2
    device=cuda memory=80
  # KubeRay asks the head itself: the NetworkPolicies let no other pod submit jobs.
  submissionMode: HTTPMode
  shutdownAfterJobFinishes: true
  ttlSecondsAfterFinished: 600
  rayClusterSpec:
    rayVersion: 2.61.0
    authOptions:
      mode: token
    headGroupSpec:
      rayStartParams:
        num-cpus: "0"
        num-gpus: "0"
        dashboard-host: 0.0.0.0
      template:
        metadata:
          labels:
            app.kubernetes.io/part-of: aiprod
            app.kubernetes.io/component: ray
            # Not `head`: the service's disruption budget, PodMonitor and access to Redis select that.
            aiprod-pool: training-head
        spec: &pod
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - &container
              name: ray
              image: aiprod
              imagePullPolicy: IfNotPresent
              env:
                - {name: HOME, value: /tmp}
                - {name: XDG_CACHE_HOME, value: /data/cache}
                - {name: AIPROD_DATA, value: /data}
                - {name: RAY_USAGE_STATS_ENABLED, value: "0"}
                # With Ray's defaults, the task of a node that has vanished is not repeated for many minutes.
                - {name: RAY_grpc_client_keepalive_time_ms, value: "10000"}
                - {name: RAY_grpc_client_keepalive_timeout_ms, value: "5000"}
                - {name: HF_TOKEN, valueFrom: {secretKeyRef: {name: aiprod, key: HF_TOKEN, optional: true}}}
              resources:
                requests: {cpu: "4", memory: 16Gi}
                limits: {cpu: "4", memory: 16Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                - {name: training, mountPath: /data}
          volumes:
            - name: tmp
              emptyDir:
                sizeLimit: 20Gi
            - name: training
              persistentVolumeClaim:
                claimName: aiprod-training
    workerGroupSpecs:
      - groupName: training
        replicas: 2
        minReplicas: 2
        maxReplicas: 2
        rayStartParams: {}
        template:
          metadata:
            labels:
              app.kubernetes.io/part-of: aiprod
              app.kubernetes.io/component: ray
              aiprod-pool: training
          spec:
            <<: *pod
            tolerations:
              - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
            containers:
              - <<: *container
                resources:
                  requests: {cpu: "8", memory: 128Gi, nvidia.com/gpu: "1"}
                  limits: {cpu: "8", memory: 128Gi, nvidia.com/gpu: "1"}
