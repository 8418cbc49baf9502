# Replicas, CPUs and autoscaling are named here and nowhere else. As it stands it fits a machine of two CPUs:
#   serve run serve_config.yaml

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: miniature
    route_prefix: null
    import_path: deployments.graph:family
    args: {name: miniature}
    deployments:
      # A stage with one thread and one slot: what waits, waits in its caller, in order, and is refused (429) beyond the bound.
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 4
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 30
        health_check_period_s: 10
        health_check_timeout_s: 30
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.1}
      - name: vae_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 30
        health_check_period_s: 10
        health_check_timeout_s: 30
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.1}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300  # above the longest request: downscaling does not look whether a replica is busy
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.5}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 30
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.1}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.5}
      - name: vae_decoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 120
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.3}
      - name: family  # ties the stages together; the API does not pass through it
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        ray_actor_options: {num_cpus: 0}

  - name: api  # stages report to its dispatcher by this name
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [{name: miniature}]}
    deployments:
      - name: ingress
        num_replicas: 1
        max_ongoing_requests: 2000  # a waiting client costs little; the job queue's own bounds say when it is too much
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 0.1}
      - name: dispatcher
        num_replicas: 1
        max_ongoing_requests: 1000  # messages of stages, each a moment long
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 2, lease_seconds: 15}  # jobs at once: one is denoised while another is decoded
        ray_actor_options: {num_cpus: 0.1}
