# LTX-2's distilled checkpoint on a cluster of three L4 (24 GB) and three H100: small stages on L4, denoiser and refiners on H100.
#   serve deploy examples/ltx2/l4-h100.yaml     # into a Ray cluster whose nodes have these GPUs
# One denoiser and two refiners have an H100 each, since the refinement is twice the work of the draft; the upsampler is beside the denoiser. One
# L4 has the text encoder, which fits it only in float8. The other two decode, one of them together with VAE encoder and audio stages.
# Every node needs /models, and the same long random text as AIPROD_PEPPER.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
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
        ray_actor_options: {num_cpus: 1, num_gpus: 1, accelerator_type: L4}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, accelerator_type: L4}
      - name: audio_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, accelerator_type: L4}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 10  # as many as slots: up to eight take their steps together
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.9, accelerator_type: H100}
      - name: upsampler
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, accelerator_type: H100}
      - name: refiner
        num_replicas: 2
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, accelerator_type: H100}
      - name: audio_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.15, accelerator_type: L4}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        num_replicas: 2
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.7, accelerator_type: L4}
      - name: optical_flow
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, accelerator_type: L4}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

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
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 10, lease_seconds: 15}  # a batch is denoised while others are encoded, refined and decoded
        ray_actor_options: {num_cpus: 0.5}
