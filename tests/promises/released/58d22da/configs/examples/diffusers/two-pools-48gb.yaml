# Wan 2.2 A14B in bfloat16 on three GPUs with 48 GB: a pool for each of its two transformers, and one GPU for the other stages.
#   aiprod serve --config examples/diffusers/two-pools-48gb.yaml
# Each transformer takes 29 GB (computed). With more GPUs, raise num_replicas of each pool by its share of a video's steps.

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
    args: &wan {name: wan, weights: /models/Wan2.2-T2V-A14B, split: true}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.5}
      - name: denoiser
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 1}
      - name: denoiser_2
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 1}
      - name: vae_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.5}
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
        user_config: {slots: 6, lease_seconds: 15}
        ray_actor_options: {num_cpus: 0.5}
