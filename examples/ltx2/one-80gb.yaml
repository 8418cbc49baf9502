# LTX-2's distilled checkpoint on one GPU with 80 GB: 8 + 3 network calls for a video, without guidance.
#   aiprod serve --config examples/ltx2/one-80gb.yaml
# All nine stages share the GPU. Their weights take about 64 GB in float8 (computed); in bfloat16 they would take 113 GB and not fit.
# One default video in each stage nearly fills the rest, so `batch` is 1. docs/tuning/performance.md says when to raise it.

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions:
    - deployments.api.front.grpc.add_video_service
    - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled, precision: float8}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.15}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: audio_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: denoiser
        num_replicas: 1
        user_config: {threads: 4, batch: 1}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.25}
      - name: upsampler
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: refiner
        num_replicas: 1
        user_config: {threads: 4, batch: 1}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.25}
      - name: audio_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        num_replicas: 1
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.1}
      - name: optical_flow
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*ltx2]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 4, lease_seconds: 15}  # one video is denoised while others are encoded, refined and decoded
        ray_actor_options: {num_cpus: 0.5}
