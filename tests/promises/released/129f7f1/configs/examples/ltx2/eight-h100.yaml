# LTX-2 with guidance on one machine of eight H100 of 80 GB: 30 steps of four passes, then 3 of the refiner, whose distilled LoRA is fused
# into its weights (/models/LTX-2.3/loras/distilled.safetensors).
#   aiprod serve --config examples/ltx2/eight-h100.yaml
# A guided draft takes eight times as long as its refinement, so of eight cards six denoise and one refines. Encoders, decoders and the
# upsampler share the eighth (some 37 GB of weights, computed; they are busy for a fraction of a second a video): their shares of it are
# one card together, and a card that a denoiser fills has no room for them, so Ray puts them nowhere else.

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3, variant: dev, precision: bfloat16}
    deployments:
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4}
      - name: vae_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: audio_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: denoiser
        num_replicas: 6
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1}
      - name: audio_decoder
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 120
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.25}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        ray_actor_options: {num_cpus: 0}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*ltx2]}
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
        user_config: {slots: 12, lease_seconds: 15}  # more than denoisers: they must never wait for work
        ray_actor_options: {num_cpus: 0.5}
