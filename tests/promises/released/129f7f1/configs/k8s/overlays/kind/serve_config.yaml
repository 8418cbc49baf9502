# The miniature on CPUs, on a cluster in one's own machine (kind): two pools, of which `denoise` grows with the work.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: miniature
    route_prefix: null
    import_path: deployments.graph:family
    args: &miniature {name: miniature}
    deployments:
      - name: text_encoder
        max_ongoing_requests: 4
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 30
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 4, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
      - name: vae_encoder
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 30
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
      - name: denoiser  # the two that work most have pods of their own
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: denoise}}
      - name: upsampler
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: cpu}}
      - name: refiner
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: denoise}}
      - name: vae_decoder
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 120}
        user_config: {threads: 1}
        ray_actor_options: {num_cpus: 0.4, label_selector: {aiprod-pool: cpu}}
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
      families: [*miniature]
      keys: true
      database: postgresql+psycopg://  # PGHOST, PGUSER and PGDATABASE of the ConfigMap, PGPASSWORD of the Secret
      artifacts: s3://aiprod/artifacts
    deployments:
      - name: ingress
        num_replicas: 1
        max_ongoing_requests: 2000
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
      - name: dispatcher
        num_replicas: 1
        max_ongoing_requests: 1000
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 4, lease_seconds: 15}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
