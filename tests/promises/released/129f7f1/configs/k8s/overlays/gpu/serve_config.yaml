# AIPROD v2 on GPUs, each kind of work on cards of its own: what denoises on H100, what encodes and decodes on L4. The weights are the
# operator's, in the volume that is /models on every pod.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: aiprod
    route_prefix: null
    import_path: deployments.graph:family
    args: &aiprod {name: aiprod, weights: /models/aiprod}
    autoscaling_policy:  # by the work that live jobs want of each stage; bounds are what a pool's pods hold at least and at most
      policy_function: deployments.autoscaling:WorkPolicy
      policy_kwargs: {horizon_seconds: 20}
    deployments:
      - name: text_encoder  # two on a card
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.5, label_selector: {aiprod-pool: text}}
      - name: vae_encoder
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: denoiser
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 8, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 2, num_gpus: 1, label_selector: {aiprod-pool: denoise}}
      - name: upsampler  # a card has room for one of each small stage, and some to spare
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: refiner
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 2, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 4, num_gpus: 1, label_selector: {aiprod-pool: decode}}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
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
        max_ongoing_requests: 2000
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
      - name: dispatcher
        num_replicas: 2
        max_ongoing_requests: 1000
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 16, lease_seconds: 15}
        ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
