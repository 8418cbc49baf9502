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
