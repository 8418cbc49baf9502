# LTX-2, the distilled checkpoint, on a cluster of three L4 (24 GB) and three H100: what is small goes to small cards.
#   serve deploy examples/ltx2/l4-h100.yaml     # of a Ray cluster whose nodes have these cards
# One denoiser and two refiners, an H100 each (the refinement is twice the work of the draft), the upsampler beside the denoiser. One L4
# has the text encoder, which fits it in float8 only; the two others decode, one of them with the VAE encoder and the sound beside it.
# /models lies on every node, and AIPROD_PEPPER is the same long random text on all of them.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled, precision: float8}
    deployments:
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, accelerator_type: L4}
      - name: vae_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, accelerator_type: L4}
      - name: audio_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, accelerator_type: L4}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.9, accelerator_type: H100}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, accelerator_type: H100}
      - name: refiner
        num_replicas: 2
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, accelerator_type: H100}
      - name: audio_decoder
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.15, accelerator_type: L4}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        num_replicas: 2
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 120
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.7, accelerator_type: L4}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        ray_actor_options: {num_cpus: 0}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args:
      families: [*ltx2]
      keys: true
      database: postgresql+psycopg://aiprod@db/aiprod  # the password: PGPASSWORD, on all nodes
      artifacts: s3://aiprod/videos  # credentials: the environment of all nodes
    deployments:
      - name: ingress
        num_replicas: 1
        max_ongoing_requests: 2000
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        max_ongoing_requests: 1000
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 8, lease_seconds: 15}  # one video is denoised while others are encoded, refined and decoded
        ray_actor_options: {num_cpus: 0.5}
