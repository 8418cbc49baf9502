# Wan 2.2 A14B on one GPU with 80 GB: videos from text.
#   aiprod serve --config examples/diffusers/one-80gb.yaml
# All stages share the GPU. Their weights take about 37 GB in float8 (computed); in bfloat16 they would take 69 GB, and leave little room to work.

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
  - name: wan
    route_prefix: null
    import_path: deployments.graph:family
    args: &wan {name: wan, weights: /models/Wan2.2-T2V-A14B, precision: float8}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.2}
      - name: denoiser
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.6}
      - name: vae_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.2}
      - name: optical_flow  # on the CPU, from its first request on
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.1}
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*wan]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 4, lease_seconds: 15}  # others are prepared and encoded while one computes
        ray_actor_options: {num_cpus: 0.5}
